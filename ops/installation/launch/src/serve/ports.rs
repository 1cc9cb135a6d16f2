//! Chooses the internal ports, and keeps them across restarts.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::directory;
use crate::certs::files;
use crate::setup::HOST;

const FILE: &str = "ports.json";
/// Above the ports of outgoing connections, which could take one while its process restarts.
const RANGE: Range<u16> = 61_000..65_000;
/// The time for the children of a killed supervisor to release their ports.
const RELEASE_MAX: Duration = Duration::from_secs(10);
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

/// The port of each process, by name.
pub(super) type Ports = BTreeMap<String, u16>;

/// Returns a free port other than `public` for each name, and records it.
pub(super) async fn assign(dir: &Path, names: &[&str], public: u16, is_new: bool) -> Result<Ports> {
    let path = dir.join(FILE);
    let previous: Ports = if !path.try_exists()? {
        Ports::new()
    } else {
        let ports = serde_json::from_str(&files::read(&path)?);
        ports.with_context(|| format!("cannot parse {}", path.display()))?
    };
    let is_free = |port: u16| port != public && TcpListener::bind((HOST, port)).is_ok();
    let deadline = Instant::now() + RELEASE_MAX;
    while !previous.values().all(|port| is_free(*port)) && Instant::now() < deadline {
        sleep(RELEASE_INTERVAL).await;
    }
    // Installations on one machine start at different places, so that they rarely compete.
    let ports = choose(&previous, names, rand::random_range(RANGE), is_free)?;
    // A copy of the directory must not run beside the original, whose backup it would write to.
    if let Some(port) = previous.get("node").filter(|_| !is_new) {
        ensure!(ports["node"] == *port, "the store needs {HOST}:{port}; stop what is using it");
    }
    directory::write(dir, FILE, &serde_json::to_string_pretty(&ports)?)?;
    Ok(ports)
}

fn choose(
    previous: &Ports,
    names: &[&str],
    first: u16,
    is_free: impl Fn(u16) -> bool,
) -> Result<Ports> {
    let all = (first..RANGE.end).chain(RANGE.start..first);
    let mut unused = all.filter(|port| previous.values().all(|old| old != port) && is_free(*port));
    let assign = |name: &&str| {
        let kept = previous.get(*name).copied().filter(|port| is_free(*port));
        Ok((name.to_string(), kept.or_else(|| unused.next()).context("no port is free")?))
    };
    names.iter().map(assign).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_was_taken_moves() {
        let previous = serde_json::from_str(r#"{"b": 61000, "c": 61001}"#).unwrap();
        let ports = choose(&previous, &["a", "b", "c"], 64_999, |port| port != 61_000).unwrap();
        assert_eq!(Vec::from_iter(ports.into_values()), [64_999, 61_002, 61_001]);
    }
}

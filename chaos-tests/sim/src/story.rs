//! Collects the faults, elections and process logs of a run, so that a failure can be diagnosed
//! without a replay.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::runtime::{Handle, Id};
use tracing_subscriber::EnvFilter;

use crate::world;

const DEFAULT_FILTER: &str = "platbook=info";
/// Later lines are dropped.
const BYTES_MAX: usize = 16 << 20;

/// Each process runs one simulation.
static STORY: Mutex<Story> =
    Mutex::new(Story { text: String::new(), hosts: Vec::new(), is_printed: false });

struct Story {
    text: String,
    /// Each start of a host has its own runtime, which identifies the author of a log line.
    hosts: Vec<(Id, String)>,
    is_printed: bool,
}

fn story() -> MutexGuard<'static, Story> {
    STORY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts collecting logs. With `RUST_LOG`, every line is also printed.
pub(crate) fn begin() {
    let chosen = EnvFilter::try_from_default_env().ok();
    story().is_printed = chosen.is_some();
    let filter = chosen.unwrap_or_else(|| EnvFilter::new(DEFAULT_FILTER));
    let format = tracing_subscriber::fmt().without_time().with_ansi(false).with_target(false);
    format.with_env_filter(filter).with_writer(|| LogWriter).init();
}

/// Names the host whose code is running.
pub(crate) fn name_host(name: &str) {
    story().hosts.push((Handle::current().id(), name.to_string()));
}

/// Adds a line, with the simulated time and the current host.
pub(crate) fn tell(what: &str) {
    let mut story = story();
    let current = Handle::try_current().ok().map(|handle| handle.id());
    let host = story.hosts.iter().rfind(|(id, _)| Some(*id) == current);
    let host = host.map_or("-", |(_, name)| name);
    let line = format!("{:>8} {host:<7} {}\n", world::now_ms(), what.trim());
    if story.is_printed {
        eprint!("{line}");
    }
    if story.text.len() < BYTES_MAX {
        story.text.push_str(&line);
    }
}

/// Returns all lines so far.
pub(crate) fn text() -> String {
    story().text.clone()
}

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        tell(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

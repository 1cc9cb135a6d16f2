//! Certificates for benchmarks over TLS.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::store::platbook;

/// Name of the certificate that clients present.
pub(super) const CLIENT: &str = "ingest";

/// Runs `platbook certs` to create one certificate directory per process in `dir`.
pub(super) fn make(dir: &Path, nodes: usize) -> anyhow::Result<PathBuf> {
    let (authority, made) = (dir.join("ca"), dir.join("tls"));
    certs(&["init"], &[&authority])?;
    let nodes = (1..=nodes).map(|id| ("node", format!("node-{id}")));
    let others = [("router", "router"), ("client", CLIENT)];
    let others = others.map(|(role, name)| (role, name.to_string()));
    for (role, name) in nodes.chain(others) {
        let (ca, out) = (Path::new("--ca"), Path::new("--out"));
        let mut words = vec!["issue", role, &name];
        words.extend((role == "client").then_some("--allow=read,write,follow"));
        certs(&words, &[ca, &authority, out, &made.join(&name)])?;
    }
    Ok(made)
}

fn certs(words: &[&str], more: &[&Path]) -> anyhow::Result<()> {
    let output = Command::new(platbook()?).arg("certs").args(words).args(more).output();
    let output = output.context("running platbook certs")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

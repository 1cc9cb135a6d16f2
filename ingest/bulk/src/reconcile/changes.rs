//! The list of pending repairs, kept on disk because it may cover most of the store.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::differ::Differing;

const FAILED: &str = "writing a temporary file";

/// Writes the listings that differ to a file.
pub(super) struct Changes {
    path: PathBuf,
    out: BufWriter<File>,
}

impl Changes {
    /// Creates the file in `dir`.
    pub(super) fn try_new(dir: &Path) -> anyhow::Result<Changes> {
        let path = dir.join("changes");
        let out = BufWriter::new(File::create(&path).context(FAILED)?);
        Ok(Changes { path, out })
    }

    /// Appends a difference.
    pub(super) fn put(&mut self, differing: &Differing) -> anyhow::Result<()> {
        serde_json::to_writer(&mut self.out, differing).context(FAILED)?;
        self.out.write_all(b"\n").context(FAILED)
    }

    /// Flushes the file and returns the path to pass to [`read`].
    pub(super) fn finish(mut self) -> anyhow::Result<PathBuf> {
        self.out.flush().context(FAILED)?;
        Ok(self.path)
    }
}

/// Returns the differences in insertion order.
pub(super) fn read(path: &Path) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Differing>>> {
    let file = BufReader::new(File::open(path).context("reading a temporary file")?);
    Ok(file.lines().map(|line| {
        let line = line.context("reading a temporary file")?;
        serde_json::from_str(&line).context("reading a temporary file")
    }))
}

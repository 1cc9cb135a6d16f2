//! The output of an export.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use bytes::Bytes;
use platbook_server::durable;

/// The zstd compression level.
const ZSTD_LEVEL: i32 = 3;

/// A line-oriented output: standard output, or a file that is renamed into place once complete.
pub struct Target {
    out: Box<dyn Finish>,
    /// The temporary and final paths.
    names: Option<(PathBuf, PathBuf)>,
}

/// A writer that must be finalized, for example to write a compression trailer.
trait Finish: Write {
    fn finish(self: Box<Self>) -> io::Result<Option<File>>;
}

impl Finish for io::Stdout {
    fn finish(mut self: Box<Self>) -> io::Result<Option<File>> {
        self.flush().map(|()| None)
    }
}

impl Finish for BufWriter<File> {
    fn finish(self: Box<Self>) -> io::Result<Option<File>> {
        self.into_inner().map(Some).map_err(io::IntoInnerError::into_error)
    }
}

impl Finish for zstd::stream::write::Encoder<'static, File> {
    fn finish(self: Box<Self>) -> io::Result<Option<File>> {
        zstd::stream::write::Encoder::finish(*self).map(Some)
    }
}

impl Finish for flate2::write::GzEncoder<File> {
    fn finish(self: Box<Self>) -> io::Result<Option<File>> {
        flate2::write::GzEncoder::finish(*self).map(Some)
    }
}

impl Target {
    /// Opens the output, with compression if the name ends in `.gz` or `.zst`.
    pub fn open(path: Option<&Path>) -> anyhow::Result<Target> {
        let Some(path) = path else {
            return Ok(Target { out: Box::new(io::stdout()), names: None });
        };
        Target::open_at(path, 0)
    }

    /// Continues the partial file after its first `length` bytes, as returned by
    /// [`Target::suspend`]. Compressed output starts a new gzip member or zstd frame.
    pub(super) fn open_at(path: &Path, length: u64) -> anyhow::Result<Target> {
        let partial = with_suffix(path, ".partial");
        let failed = || format!("cannot write {}", partial.display());
        let file = File::options().create(true).append(true).open(&partial).with_context(failed)?;
        ensure!(
            file.metadata().with_context(failed)?.len() >= length,
            "{} is shorter than its checkpoint; export again without --resume",
            partial.display()
        );
        file.set_len(length).with_context(failed)?;
        let out: Box<dyn Finish> = match path.extension().and_then(|ending| ending.to_str()) {
            Some("gz") => {
                Box::new(flate2::write::GzEncoder::new(file, flate2::Compression::default()))
            }
            Some("zst") => {
                let encoder = zstd::stream::write::Encoder::new(file, ZSTD_LEVEL);
                Box::new(encoder.with_context(failed)?)
            }
            _ => Box::new(BufWriter::new(file)),
        };
        Ok(Target { out, names: Some((partial, path.to_owned())) })
    }

    /// Writes each line followed by a line feed.
    pub fn write(&mut self, lines: &[Bytes]) -> anyhow::Result<()> {
        for line in lines {
            self.out.write_all(line)?;
            self.out.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Syncs the partial file and returns its length.
    pub(super) fn suspend(self) -> io::Result<u64> {
        let Some(file) = self.out.finish()? else { return Ok(0) };
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }

    /// Syncs the file and renames it to its final path.
    pub fn finish(self) -> anyhow::Result<()> {
        let file = self.out.finish()?;
        if let (Some(file), Some((partial, path))) = (file, self.names) {
            let failed = || format!("cannot write {}", path.display());
            file.sync_all().with_context(failed)?;
            durable::publish(&partial, &path).with_context(failed)?;
        }
        Ok(())
    }
}

/// Appends `suffix` to the file name.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use platbook_ingest::lines::Lines;

    use super::*;

    #[test]
    fn the_output_file_appears_only_when_complete() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.ndjson", "a.ndjson.gz", "a.ndjson.zst"] {
            let path = dir.path().join(name);
            let mut target = Target::open(Some(&path)).unwrap();
            target.write(&[Bytes::from_static(b"{}")]).unwrap();
            let length = target.suspend().unwrap();
            let mut interrupted = Target::open_at(&path, length).unwrap();
            interrupted.write(&[Bytes::from_static(b"after the checkpoint")]).unwrap();
            assert!(Target::open_at(&path, interrupted.suspend().unwrap() + 1).is_err());
            let mut target = Target::open_at(&path, length).unwrap();
            target.write(&[Bytes::from_static(b"[]")]).unwrap();
            assert!(!path.exists());
            target.finish().unwrap();
            let mut lines = Lines::new(vec![path], Arc::default());
            let mut next = || lines.try_next().unwrap().map(|line| line.text);
            assert_eq!([next(), next(), next()], [Some("{}".into()), Some("[]".into()), None]);
        }
    }
}

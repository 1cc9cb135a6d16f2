//! Reads lines from plain or compressed files in bounded memory.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::bufread::MultiGzDecoder;

/// Longest line that is read, in bytes.
pub const LINE_BYTES_MAX: u64 = 16 << 20;

/// An error reading a line.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A line is too long or is not valid UTF-8.
    #[error("{path}, line {line}: {reason}")]
    Bad {
        /// The file.
        path: PathBuf,
        /// The 1-based line number.
        line: u64,
        /// A description of the problem.
        reason: &'static str,
    },
}

/// One line that is not blank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The index of the file.
    pub file: usize,
    /// The 1-based line number within the file.
    pub number: u64,
    /// The text, without the line terminator.
    pub text: String,
}

/// Reads the lines of several files in sequence. Files ending in `.gz` or `.zst` are decompressed,
/// and `-` is standard input.
pub struct Lines {
    files: Vec<PathBuf>,
    /// The index of the current file.
    at: usize,
    number: u64,
    open: Option<Box<dyn BufRead + Send>>,
    bytes_read: Arc<AtomicU64>,
}

impl Lines {
    /// Creates a reader that adds the bytes it reads, before decompression, to `bytes_read`.
    pub fn new(files: Vec<PathBuf>, bytes_read: Arc<AtomicU64>) -> Lines {
        Lines { files, at: 0, number: 0, open: None, bytes_read }
    }

    /// Bytes of all files; `None` with standard input.
    pub fn total_bytes(files: &[PathBuf]) -> Option<u64> {
        let size = |path: &PathBuf| std::fs::metadata(path).ok().map(|meta| meta.len());
        files.iter().map(size).sum()
    }

    /// The next line; `None` after the last one of the last file. Blocks.
    pub fn try_next(&mut self) -> Result<Option<Line>, LineError> {
        while let Some(path) = self.files.get(self.at) {
            let lines = match &mut self.open {
                Some(lines) => lines,
                None => self.open.insert(open(path, &self.bytes_read)?),
            };
            match next_line(lines, path, self.number)? {
                Some(text) => {
                    self.number += 1;
                    if !text.trim().is_empty() {
                        return Ok(Some(Line { file: self.at, number: self.number, text }));
                    }
                }
                None => {
                    self.at += 1;
                    self.number = 0;
                    self.open = None;
                }
            }
        }
        Ok(None)
    }
}

fn next_line(
    lines: &mut impl BufRead,
    path: &Path,
    number: u64,
) -> Result<Option<String>, LineError> {
    let mut line = Vec::new();
    let read = lines.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
    let read = read.map_err(|source| LineError::Read { path: path.to_owned(), source })?;
    if read == 0 {
        return Ok(None);
    }
    let bad = |reason| LineError::Bad { path: path.to_owned(), line: number + 1, reason };
    if read as u64 == LINE_BYTES_MAX && line.last() != Some(&b'\n') {
        return Err(bad("longer than 16 MiB"));
    }
    while line.last().is_some_and(|byte| matches!(byte, b'\n' | b'\r')) {
        line.pop();
    }
    String::from_utf8(line).map(Some).map_err(|_| bad("not UTF-8; save the file in that encoding"))
}

fn open(path: &Path, bytes_read: &Arc<AtomicU64>) -> Result<Box<dyn BufRead + Send>, LineError> {
    if path == Path::new("-") {
        return Ok(Box::new(BufReader::new(std::io::stdin())));
    }
    let fail = |source| LineError::Read { path: path.to_owned(), source };
    let file = File::open(path).map_err(fail)?;
    let file = BufReader::new(Counted { inner: file, bytes: Arc::clone(bytes_read) });
    Ok(match path.extension().and_then(|extension| extension.to_str()) {
        Some("gz") => Box::new(BufReader::new(MultiGzDecoder::new(file))),
        Some("zst") => {
            let decoder = zstd::stream::read::Decoder::with_buffer(file).map_err(fail)?;
            Box::new(BufReader::new(decoder))
        }
        _ => Box::new(file),
    })
}

/// A reader that counts the bytes read.
struct Counted {
    inner: File,
    bytes: Arc<AtomicU64>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let got = self.inner.read(buffer)?;
        self.bytes.fetch_add(got as u64, Ordering::Relaxed);
        Ok(got)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_plain_and_compressed_files_are_numbered_per_file() {
        let dir = tempfile::tempdir().unwrap();
        let text = "a\n\nb\r\nlast";
        let plain = dir.path().join("plain.ndjson");
        std::fs::write(&plain, text).unwrap();
        let packed = dir.path().join("packed.ndjson.zst");
        std::fs::write(&packed, zstd::encode_all(text.as_bytes(), 1).unwrap()).unwrap();
        let files = vec![plain, packed];
        let total = Lines::total_bytes(&files).unwrap();
        let read = Arc::new(AtomicU64::new(0));
        let mut lines = Lines::new(files, read.clone());
        let mut found = Vec::new();
        while let Some(line) = lines.try_next().unwrap() {
            found.push((line.file, line.number, line.text));
        }
        let expected =
            |file| [(1, "a"), (3, "b"), (4, "last")].map(|(n, text)| (file, n, text.to_string()));
        assert_eq!(found, [expected(0), expected(1)].concat());
        assert_eq!(read.load(Ordering::Relaxed), total);
    }

    #[test]
    fn invalid_text_is_reported_with_its_position() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("bad.ndjson");
        std::fs::write(&path, b"{}\n\xff\n").unwrap();
        let mut lines = Lines::new(vec![path], Arc::default());
        lines.try_next().unwrap();
        let error = lines.try_next().expect_err("not UTF-8").to_string();
        assert!(error.contains("bad.ndjson, line 2: not UTF-8; save"), "{error}");
    }
}

//! Reads listing files in any supported format for `load`, `reconcile` and `put`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use platbook_input::{BadRecord, Shape};
use platbook_parser::Zone;
use platbook_program::screen::Screen;
use platbook_source::completeness::{Completeness, has_fixed_columns};
use platbook_source::unclear_flags::{check_flags_ahead, check_flags_of};
use platbook_source::verbatim::{VerbatimArgs, is_verbatim};
use platbook_source::{Keys, Source, SourceArgs};

use crate::own_files::{VERBATIM_HINT, undo_message};

/// The location of a record: the index of its file, and its line or record number.
pub(crate) type Place = (usize, u64);

/// Options for parsing input files.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct InputArgs {
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    /// Time zone for timestamps without an offset, such as `America/New_York` [default: the
    /// router's]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<Zone>,
    /// The advice to pass `--verbatim`, where that flag could help.
    #[arg(skip)]
    pub(crate) hint: Option<&'static str>,
}

/// Adds a hint to the error about an unclear display flag.
fn with_hint(error: anyhow::Error, hint: Option<&str>) -> anyhow::Error {
    match hint {
        Some(hint) => anyhow!("{error:#}\nhint: {hint}"),
        None => error,
    }
}

impl InputArgs {
    /// Applies the `--verbatim` flag of a command that reads `files`.
    pub(crate) fn set_verbatim(&mut self, verbatim: VerbatimArgs, files: &[PathBuf]) {
        verbatim.apply_to(&mut self.source);
        let is_table = |file: &PathBuf| {
            file.extension().is_some_and(|end| end == "csv" || end == "tsv" || end == "xlsx")
        };
        let could_help = !verbatim.is_set() && !files.iter().all(is_table);
        self.hint = could_help.then_some(VERBATIM_HINT);
    }

    /// Returns the records of `files` in order; `-` is standard input. `bytes_read` counts the
    /// bytes consumed, before decompression.
    pub fn records(
        &self,
        files: &[PathBuf],
        keys: Keys,
        bytes_read: Arc<AtomicU64>,
    ) -> anyhow::Result<Records> {
        let source = self.source.open(keys)?;
        check_flags_ahead(&source, files).map_err(|error| with_hint(error, self.hint))?;
        Ok(Records {
            files: files.to_vec(),
            source,
            last_notes: Vec::new(),
            mapped_columns: BTreeSet::new(),
            at: 0,
            count: 0,
            open: None,
            bytes_read,
            completeness: Completeness::default(),
            has_fixed_columns: false,
            rejects_blank: false,
            is_quiet: false,
            hint: self.hint,
            is_undo_file: false,
        })
    }
}

/// Returns the total size of the files, or `None` if it is unknown, as with standard input.
pub(crate) fn total_bytes(files: &[PathBuf]) -> Option<u64> {
    files.iter().map(|path| std::fs::metadata(path).ok().map(|meta| meta.len())).sum()
}

/// A reader over the records of several files.
pub struct Records {
    files: Vec<PathBuf>,
    source: Source,
    /// The pages of one download have the same notes, which are shown once.
    last_notes: Vec<String>,
    /// The columns that a mapping has read in the finished files, with the fields they supply.
    pub(crate) mapped_columns: BTreeSet<(String, &'static str)>,
    at: usize,
    /// The number of records read from the current file.
    count: u64,
    open: Option<platbook_source::Records<CountingReader>>,
    bytes_read: Arc<AtomicU64>,
    /// What the finished files say about missing records.
    pub(crate) completeness: Completeness,
    /// Set once a file is seen to be a table or a `$select` page.
    pub(crate) has_fixed_columns: bool,
    rejects_blank: bool,
    is_quiet: bool,
    hint: Option<&'static str>,
    /// Whether `--verbatim` has found only undo messages in the current file.
    is_undo_file: bool,
}

/// One record of a file.
pub struct FileRecord {
    /// The location of the record in the input.
    pub(crate) place: Place,
    /// A listing or message as JSON, or why it cannot be read.
    pub content: Result<Bytes, BadRecord>,
}

impl Records {
    /// Returns the next record, or `None` after the last file. This call blocks.
    pub fn try_next(&mut self) -> anyhow::Result<Option<FileRecord>> {
        while let Some(path) = self.files.get(self.at) {
            let context = || format!("cannot read {}", path.display());
            let reader = match &mut self.open {
                Some(reader) => reader,
                None => {
                    let content = CountingReader::open(path, &self.bytes_read)?;
                    self.open.insert(self.source.read(path, content).with_context(context)?)
                }
            };
            let next = reader.try_next().with_context(context)?;
            let notes = reader.take_notes();
            if !self.is_quiet && !notes.is_empty() && notes != self.last_notes {
                for note in &notes {
                    Screen::new().say(&format!("{}: {note}", path.display()));
                }
                self.last_notes = notes;
            }
            // A page may reveal its query before its records or after them.
            if (self.count == 0) == next.is_some() && has_fixed_columns(reader) {
                self.has_fixed_columns = true;
            }
            if let Some(mut record) = next {
                self.count += 1;
                // A JSON array may be on a single line, so number its elements instead.
                let is_list = matches!(reader.input().shape(), Some(Shape::List | Shape::Page));
                let number = if is_list { self.count } else { record.line };
                let place = (self.at, number);
                let content = record.content.as_deref().ok().filter(|_| !is_verbatim(&self.source));
                let checked = content.map_or(Ok(()), check_flags_of);
                checked
                    .map_err(|error| with_hint(error, self.hint))
                    .with_context(|| format!("stopped at {}:{number}", path.display()))?;
                // In an undo file, it is the listings inside the messages that are verbatim.
                if is_verbatim(&self.source) && (self.count == 1 || self.is_undo_file) {
                    let message = record.content.as_ref().ok().and_then(undo_message);
                    self.is_undo_file = message.is_some();
                    record.content = message.map_or(record.content, Ok);
                }
                return Ok(Some(FileRecord { place, content: record.content }));
            }
            self.mapped_columns.extend(reader.mapped_columns());
            self.completeness.add_file(path, self.count, reader);
            if !self.is_quiet && reader.input().ends_inside_row() {
                let warning = "the last row lacks cells and a line ending: it may be truncated";
                Screen::new().say(&format!("{}: warning: {warning}", path.display()));
            }
            (self.at, self.count, self.open) = (self.at + 1, 0, None);
        }
        ensure!(
            !(self.rejects_blank && self.completeness.is_blank()),
            "the files contain no listings, and not even a header or an empty page"
        );
        Ok(None)
    }

    /// Suppresses the notes about the files, for a reading that another one will follow.
    pub(crate) fn quietly(self) -> Records {
        Records { is_quiet: true, ..self }
    }

    /// Makes blank input an error. A poll that found nothing is not blank.
    pub(crate) fn rejecting_blank(self) -> Records {
        Records { rejects_blank: true, ..self }
    }

    /// Returns the `id_prefix` of the mapping, which may be empty, or `None` without a mapping.
    pub(crate) fn id_prefix(&self) -> Option<&str> {
        self.source.id_prefix()
    }

    /// Returns whether the homes may be stored a second time, under new keys.
    pub(crate) fn accepts_other_keys(&self) -> bool {
        self.source.accepts_other_keys()
    }
}

/// Reads a file or standard input and counts the bytes.
struct CountingReader {
    inner: Box<dyn Read + Send>,
    bytes: Arc<AtomicU64>,
}

impl CountingReader {
    fn open(path: &Path, bytes: &Arc<AtomicU64>) -> anyhow::Result<CountingReader> {
        let inner: Box<dyn Read + Send> = match path == Path::new("-") {
            true => Box::new(std::io::stdin()),
            false => {
                let file = File::open(path);
                Box::new(file.with_context(|| format!("cannot read {}", path.display()))?)
            }
        };
        Ok(CountingReader { inner, bytes: Arc::clone(bytes) })
    }
}

impl Read for CountingReader {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let got = self.inner.read(buffer)?;
        self.bytes.fetch_add(got as u64, Ordering::Relaxed);
        Ok(got)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(files: &[PathBuf]) -> (Vec<Place>, bool, u64) {
        let read = Arc::new(AtomicU64::new(0));
        let mut records =
            InputArgs::default().records(files, Keys::Required, read.clone()).unwrap();
        let next = || records.try_next().unwrap().map(|record| record.place);
        let places = std::iter::from_fn(next).collect();
        (places, records.completeness.findings(2, None).is_unfinished, read.load(Ordering::Relaxed))
    }

    #[test]
    fn records_report_their_location_in_every_format() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, bytes: &[u8]| {
            let path = dir.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            path
        };
        let lines = b"{\"ListingKey\":\"1\"}\n\n{\"ListingKey\":\"2\"}\r\n";
        let compressed = zstd::encode_all(&lines[..], 1).unwrap();
        let list = b"[{\"ListingKey\":\"1\"},{\"ListingKey\":\"2\"}]";
        let page = b"{\"value\":[{\"ListingKey\":\"1\"}],\"@odata.nextLink\":\"p2\"}";
        let last = b"{\"value\":[{\"ListingKey\":\"2\"}]}";
        let lines = [file("a", lines), file("packed", &compressed)];
        let (places, lacks_pages, bytes) = read(&lines);
        assert_eq!(places, [(0, 1), (0, 3), (1, 1), (1, 3)]);
        assert_eq!((lacks_pages, Some(bytes)), (false, total_bytes(&lines)));
        assert_eq!(read(&[file("list", list)]).0, [(0, 1), (0, 2)]);
        let (page, last) = (file("page", page), file("last", last));
        assert!(!read(&[page.clone(), last.clone()]).1);
        assert!(!read(&[last, page.clone()]).1);
        assert!(read(&[page]).1, "the page links to a missing page");
        assert!(read(&[file("cut", b"ListingKey,PostalCode,ListPrice\n1,98103,5\n2,98")]).1);
        assert!(!read(&[file("whole", b"ListingKey,PostalCode,ListPrice\n1,98103\n2,98103,5")]).1);
    }

    #[test]
    fn an_empty_poll_is_not_an_error_but_a_blank_file_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_poll) in [
            (r#"{"@odata.context":"x","value":[]}"#, true),
            ("[]", true),
            ("ListingKey,ListPrice\n", true),
            ("", false),
            (" \n", false),
            ("Too many requests, try later\n", false),
        ] {
            std::fs::write(&file, text).unwrap();
            let files = [file.path().to_owned()];
            let records = InputArgs::default().records(&files, Keys::Required, Arc::default());
            let next = records.unwrap().rejecting_blank().try_next();
            assert_eq!(matches!(next, Ok(None)), is_poll, "{text:?}");
        }
    }
}

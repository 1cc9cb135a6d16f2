//! The backup file: JSON lines with a header, the records and a BLAKE3 checksum of both.

use std::fmt;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};

use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};

use crate::backend::Database;
use crate::database;
use crate::database::records::Record;

/// The format level of a backup, which is the same for both back ends.
const FORMAT: u32 = 4;
/// Well above the largest search that a request can save.
const LINE_BYTES_MAX: u64 = 32 << 20;

#[derive(Deserialize, Serialize)]
struct Header {
    /// The format level.
    platbook_alerts_backup: u32,
    /// The time of the backup in Unix milliseconds.
    at: u64,
}

impl Header {
    fn parse(line: &[u8]) -> anyhow::Result<Header> {
        let header: Header = serde_json::from_slice(line)
            .map_err(|_| anyhow!("expected an uncompressed file from `platbook alerts backup`"))?;
        let found = header.platbook_alerts_backup;
        ensure!(found <= FORMAT, "backup format {found} is newer than {FORMAT}; upgrade Platbook");
        Ok(header)
    }
}

#[derive(Deserialize, Serialize)]
struct Trailer {
    checksum: String,
}

/// The number of records of each kind.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    searches: u64,
    accounts: u64,
    favourites: u64,
    entries: u64,
    suppressions: u64,
}

impl Counts {
    pub(super) fn add(&mut self, record: &Record) {
        match record {
            Record::Search(_) => self.searches += 1,
            Record::Account { .. } => self.accounts += 1,
            Record::Favourite { .. } => self.favourites += 1,
            Record::Suppression { .. } => self.suppressions += 1,
            Record::Entry { .. } => self.entries += 1,
            Record::Home(_) | Record::Reported { .. } => {}
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "searches: {}, accounts: {}, ", self.searches, self.accounts)?;
        write!(f, "favourites: {}, suppressions: {}", self.favourites, self.suppressions)?;
        if self.entries > 0 { write!(f, ", entries: {}", self.entries) } else { Ok(()) }
    }
}

/// Writes a backup from one snapshot. Must be called on a blocking thread.
pub(crate) fn write(database: &Database, at: u64, out: impl Write) -> database::Result<()> {
    write_records(at, out, |emit| database.export(emit))
}

/// Writes a backup of the records that `export` emits.
pub(super) fn write_records(
    at: u64,
    out: impl Write,
    export: impl FnOnce(&mut dyn FnMut(Record) -> database::Result<()>) -> database::Result<()>,
) -> database::Result<()> {
    let mut out = BufWriter::with_capacity(64 << 10, out);
    let mut hasher = blake3::Hasher::new();
    let mut write_line = |line: String| {
        hasher.update(line.as_bytes());
        writeln!(out, "{line}")
    };
    write_line(serde_json::to_string(&Header { platbook_alerts_backup: FORMAT, at })?)?;
    export(&mut |record| Ok(write_line(serde_json::to_string(&record)?)?))?;
    let trailer = Trailer { checksum: hasher.finalize().to_string() };
    writeln!(out, "{}", serde_json::to_string(&trailer)?)?;
    Ok(out.flush()?)
}

fn next_line(input: &mut impl BufRead) -> anyhow::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    line.truncate(line.trim_ascii_end().len());
    Ok(line)
}

/// Returns the time of a backup in Unix milliseconds.
pub(super) fn time(input: impl Read) -> anyhow::Result<u64> {
    Ok(Header::parse(&next_line(&mut BufReader::new(input))?)?.at)
}

/// Visits every record. The records are valid only if this function then succeeds.
pub(crate) fn read(
    input: impl Read,
    mut visit: impl FnMut(Record) -> database::Result<()>,
) -> anyhow::Result<Counts> {
    let mut input = BufReader::new(input);
    let mut next_line = || next_line(&mut input);
    let mut line = next_line()?;
    Header::parse(&line)?;
    let mut hasher = blake3::Hasher::new();
    let mut counts = Counts::default();
    for number in 2_u64.. {
        hasher.update(&line);
        line = next_line()?;
        let record = serde_json::from_slice(&line).ok();
        if record.is_none()
            && let Ok(Trailer { checksum }) = serde_json::from_slice(&line)
        {
            let is_intact = checksum == hasher.finalize().to_string();
            ensure!(is_intact, "the backup is corrupt: its checksum does not match");
            ensure!(next_line()?.is_empty(), "the backup has extra data after line {number}");
            break;
        }
        let record = record
            .with_context(|| format!("the backup is truncated or corrupt at line {number}"))?;
        counts.add(&record);
        visit(record)?;
    }
    Ok(counts)
}

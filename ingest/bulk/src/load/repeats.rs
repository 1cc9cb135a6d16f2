//! Makes the last row of a repeated key win, unless modification times say otherwise.
//!
//! Batches arrive in any order, so [`Repeats`] numbers the versions of each key, and each is sent a
//! millisecond later than the one before. That settles the outcome, but every load of an appended
//! export would put its sold homes back on the market for a moment. [`Superseded`] therefore reads
//! ahead to find the rows that need not be sent at all.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::ensure;
use platbook_client::ListingId;
use platbook_parser::{Order, Parsed};
use platbook_program::screen::Screen;
use platbook_source::replacement::{Columns, Profile, objection};
use platbook_source::{Keys, SourceArgs};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

/// The number of keys that are remembered, in a table of 104 MiB. Later keys are only compared
/// with these.
const KEYS_MAX: usize = 7_000_000;
/// The number of repeated keys whose earlier rows are skipped. They take about 120 MB.
const SUPERSEDED_KEYS_MAX: usize = 900_000;
/// The highest version. By default, the router accepts send times up to 30 seconds ahead.
pub(super) const VERSIONS_MAX: u16 = 10_000;
const PROGRESS_RECORDS: u64 = 50_000;

/// The hash of an ID. Unlike an integer, it needs no padding in a table.
pub(super) type Key = [u8; 8];

pub(super) fn key(id: &ListingId) -> Key {
    xxh3_64(id.as_str().as_bytes()).to_le_bytes()
}

fn id_of<'p>(parsed: &'p Parsed<'_>) -> Option<&'p ListingId> {
    match parsed {
        Parsed::Upsert(listing) => Some(&listing.id),
        Parsed::Delete { id, .. } => Some(id),
        Parsed::Pointer { .. } => None,
    }
}

/// Returns whether only its position in the input orders a record.
pub(super) fn is_undated(parsed: &Parsed<'_>) -> bool {
    match parsed {
        Parsed::Upsert(listing) => listing.modified.is_none() && listing.order == Order::default(),
        Parsed::Delete { order, .. } => *order == Order::default(),
        Parsed::Pointer { .. } => false,
    }
}

/// The keys of a load so far.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(super) struct Repeats {
    /// The number of listings whose key has occurred before.
    pub(super) count: u64,
    /// The hash of the last record that was sent for each key, or 0.
    #[serde(skip)]
    contents: HashMap<Key, u32>,
    /// The last version of each key that has several.
    #[serde(skip)]
    versions: HashMap<Key, u16>,
    #[serde(skip)]
    example: Option<String>,
}

impl Repeats {
    /// Adds a record, with its text if it is sent, and returns its version. A row that equals the
    /// previous one is the same version, so the store recognizes a duplicate.
    pub(super) fn add(&mut self, parsed: &Parsed<'_>, sent: Option<&[u8]>) -> u16 {
        let Some(id) = id_of(parsed) else { return 0 };
        let key = key(id);
        if self.contents.len() == KEYS_MAX && !self.contents.contains_key(&key) {
            return 0;
        }
        let content = sent.map_or(0, |record| (xxh3_64(record) as u32).max(1));
        let Some(previous) = self.contents.insert(key, content) else { return 0 };
        if matches!(parsed, Parsed::Upsert(_)) {
            self.count += 1;
            self.example.get_or_insert_with(|| format!("{:.60}", id.as_str()));
        }
        let version = self.versions.entry(key).or_default();
        *version = VERSIONS_MAX.min(*version + u16::from(previous != 0 && previous != content));
        *version
    }

    /// Returns warnings about a load of so many `listings`.
    pub(super) fn advice(&self, listings: u64) -> impl Iterator<Item = String> {
        let repeated = self.example.as_ref().map(|id| {
            format!(
                "{} of {listings} records repeat an earlier key, such as {id:?}, and only the \
                 latest of each becomes the listing; if they are different listings or sales, set \
                 id to a list of columns in a --mapping file",
                self.count
            )
        });
        let limit = (self.contents.len() == KEYS_MAX).then(|| {
            format!(
                "only repetitions of the first {KEYS_MAX} keys were counted; if later keys repeat \
                 without modification times, load the input in smaller parts"
            )
        });
        repeated.into_iter().chain(limit)
    }
}

/// Returns whether the input can be read more than once, unlike a pipe.
pub(super) fn is_rereadable(files: &[PathBuf]) -> bool {
    files.iter().all(|file| file != Path::new("-") && file.is_file())
}

/// For each key whose earlier rows can be skipped, the number of its last record in the input.
#[derive(Clone, Debug, Default)]
pub(super) struct Superseded(Arc<HashMap<Key, u64>>);

impl Superseded {
    /// Reads ahead, unless the input is a pipe or starts with a dated listing. Blocks.
    pub(super) fn find(
        args: &SourceArgs,
        files: &[PathBuf],
        stop: &CancellationToken,
    ) -> anyhow::Result<Superseded> {
        // The load itself reports an unreadable file when it gets there.
        let found = is_rereadable(files).then(|| Superseded::search(args, files, stop)).flatten();
        ensure!(!stop.is_cancelled(), "interrupted");
        Ok(found.unwrap_or_default())
    }

    fn search(
        args: &SourceArgs,
        files: &[PathBuf],
        stop: &CancellationToken,
    ) -> Option<Superseded> {
        let mut repeats = Repeats::default();
        scan(args, files, stop, |_, parsed| {
            repeats.add(parsed, None);
        })?;
        let repeated = repeats.versions.into_keys().take(SUPERSEDED_KEYS_MAX);
        drop(repeats.contents);
        let mut last: HashMap<Key, (u64, Profile)> =
            repeated.map(|key| (key, Default::default())).collect();
        if last.is_empty() {
            return None;
        }
        scan(args, files, stop, |number, parsed| {
            let Some(key) = id_of(parsed).map(key) else { return };
            let Some((_, earlier)) = last.remove(&key).filter(|_| is_undated(parsed)) else {
                return;
            };
            let Parsed::Upsert(listing) = parsed else {
                last.insert(key, (number, Profile::default()));
                return;
            };
            // A row that the guard may reject supersedes nothing, so all rows of its key are sent.
            let later =
                Profile::of_record(listing.id.as_str(), &listing.body, &mut Columns::default());
            if objection(&later, &earlier, false).is_none() {
                last.insert(key, (number, later));
            }
        })?;
        let numbers = last.into_iter().map(|(key, (number, _))| (key, number));
        Some(Superseded(Arc::new(numbers.collect())))
    }

    /// Returns whether the record with this number in the input need not be sent.
    pub(super) fn contains(&self, parsed: &Parsed<'_>, number: u64) -> bool {
        id_of(parsed).and_then(|id| self.0.get(&key(id))).is_some_and(|last| number < *last)
    }
}

/// Visits each valid record with its number. Returns `None` if it stops before the end.
fn scan(
    args: &SourceArgs,
    files: &[PathBuf],
    stop: &CancellationToken,
    mut visit: impl FnMut(u64, &Parsed<'_>),
) -> Option<()> {
    let parser = platbook_listing::parser().without_summaries();
    let source = args.open(Keys::Required).ok()?;
    let mut screen = Screen::new();
    let mut count = 0_u64;
    let mut has_undated_listing = false;
    for path in files {
        let mut records = source.read(path, File::open(path).ok()?).ok()?;
        while let Some(record) = records.try_next().ok().filter(|_| !stop.is_cancelled())? {
            count += 1;
            if count.is_multiple_of(PROGRESS_RECORDS) {
                screen.progress(count, 0, &format!("{count} records searched for repeated keys"));
            }
            let content = record.content.ok().filter(|line| parser.key_only(line).is_none());
            let Some(Ok(parsed)) = content.as_ref().map(|line| parser.message(line)) else {
                continue;
            };
            // The store orders dated listings by itself, so most input is read only once.
            if !has_undated_listing && !is_undated(&parsed) {
                return None;
            }
            has_undated_listing |= matches!(parsed, Parsed::Upsert(_));
            visit(count - 1, &parsed);
        }
    }
    screen.end();
    Some(())
}

#[cfg(test)]
mod tests {
    use platbook_parser::Parser;

    use super::*;

    const FIRST: &str = r#"{"ListingKey":"a","PostalCode":"98103","ListPrice":1}"#;
    const SECOND: &str = r#"{"ListingKey":"a","PostalCode":"98103","ListPrice":2}"#;
    const DELETE: &str = r#"{"op":"delete","id":"a"}"#;

    fn parse(line: &str) -> Parsed<'_> {
        Parser::default().message(line.as_bytes()).unwrap()
    }

    #[test]
    fn each_change_of_a_key_is_a_later_version() {
        let mut repeats = Repeats::default();
        let versions = [FIRST, FIRST, SECOND, DELETE, FIRST]
            .map(|line| repeats.add(&parse(line), Some(line.as_bytes())));
        assert_eq!((versions, repeats.count), ([0, 0, 1, 2, 3], 3));
    }

    #[test]
    fn only_a_whole_listing_or_a_delete_supersedes_a_row() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let dated = SECOND.replace('}', r#","ModificationTimestamp":"2024-05-06"}"#);
        for (later, expected) in [
            (SECOND, true),
            (DELETE, true),
            (r#"{"ListingKey":"a"}"#, false),
            (r#"{"ListingKey":"a","ListPrice":2}"#, false),
            (dated.as_str(), false),
        ] {
            std::fs::write(&file, format!("{FIRST}\n{later}\n")).unwrap();
            let files = [file.path().into()];
            let found = Superseded::find(&SourceArgs::default(), &files, &CancellationToken::new())
                .unwrap();
            assert_eq!(found.contains(&parse(FIRST), 0), expected, "{later}");
            assert!(!found.contains(&parse(later), 1));
        }
    }
}

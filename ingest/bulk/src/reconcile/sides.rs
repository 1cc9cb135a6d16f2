//! Reads the records of the copy and the listings of the store into their partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_listing::history::without_history;
use platbook_parser::{Listing, ListingError, Order, Parsed, Parser, WarningKind};
use platbook_program::screen::Screen;
use platbook_protocol::problem::Code;
use platbook_protocol::{Digest, ListingId, TimeMs};
use platbook_source::Keys;
use platbook_source::completeness::Completeness;
use platbook_source::replacement::{Columns, Profile};
use platbook_source::verbatim::as_listing;

use super::run::ReconcileArgs;
use super::spill::{Side, Spill, Spilled};
use crate::input::Place;
use crate::own_files::DoubtfulDeletes;

/// The maximum number of unreadable records to print for each side.
const UNREADABLE_SHOWN: u64 = 10;
/// The number of ambiguous records that are compared with the store at once.
const AMBIGUOUS_MAX: usize = 100;

/// The provider's copy.
pub(super) struct ProviderCopy {
    pub(super) listings: Spilled,
    pub(super) completeness: Completeness,
    /// The `id_prefix` of the mapping, or `None` without one.
    pub(super) id_prefix: Option<String>,
    pub(super) counts: CopyCounts,
    columns: Columns,
}

/// Figures about the records of a copy.
#[derive(Default)]
pub(super) struct CopyCounts {
    /// The number of listings and keys.
    pub(super) readable: u64,
    pub(super) unreadable: u64,
    /// The number of key-only records.
    pub(super) keys: u64,
    /// Warnings about the listings, by kind.
    pub(super) warnings: BTreeMap<&'static str, u64>,
    /// The earliest modification time.
    pub(super) oldest: Option<TimeMs>,
    /// Whether a record was rejected because it looks like an operation.
    has_unknown_op: bool,
    doubtful_deletes: DoubtfulDeletes,
}

/// Parses a listing. One from the store may consist of only a key, or look like an operation.
pub(super) fn listing<'a>(parser: &Parser, line: &'a [u8]) -> Option<Listing<'a>> {
    if parser.key_only(line).is_some() {
        return as_listing(parser, line);
    }
    match parser.message(line) {
        Ok(Parsed::Upsert(listing)) => Some(listing),
        Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) => None,
        Err(_) => as_listing(parser, line),
    }
}

/// Returns the digest of a listing as its provider sent it, so that an observed history is no
/// difference.
pub(super) fn digest(listing: &Listing<'_>) -> Digest {
    let Some(body) = without_history(&listing.body) else { return listing.digest() };
    let mut plain = listing.clone();
    plain.body = body.into();
    plain.digest()
}

/// Combines a profile with the modification time by which the store orders the listing.
fn side(listing: &Listing<'_>, digest: Option<Digest>, profile: Profile) -> Side {
    let modified = listing.modified.map(|time| time.at);
    Side { digest, profile: Profile { modified, ..profile }, is_deleted: false }
}

/// Returns for each listing whether it equals the stored one.
pub(super) type Holds<'a> = dyn Fn(&[&Listing<'_>]) -> anyhow::Result<Vec<bool>> + 'a;

/// Reads the files of the copy. Blocks.
pub(super) fn read_copy(
    args: &ReconcileArgs,
    parser: &Parser,
    holds: &Holds<'_>,
    spill: Spill,
    screen: &mut Screen,
) -> anyhow::Result<ProviderCopy> {
    let mut reader = CopyReader {
        args,
        parser,
        holds,
        spill,
        screen,
        counts: CopyCounts::default(),
        columns: Columns::default(),
        ambiguous: Vec::new(),
    };
    let mut records = args.input.records(&args.files, Keys::Required, Arc::default())?;
    while let Some(record) = records.try_next()? {
        match record.content {
            Ok(line) => reader.add(record.place, &line)?,
            Err(bad) => reader.reject(record.place, &bad.detail),
        }
    }
    reader.settle_ambiguous()?;
    let CopyReader { spill, counts, columns, .. } = reader;
    let id_prefix = records.id_prefix().map(String::from);
    let completeness = records.completeness;
    Ok(ProviderCopy { listings: spill.finish()?, completeness, id_prefix, counts, columns })
}

/// A record that is not a valid message. It is a listing only if it equals the stored one, as a
/// line of an export with `"Removed":"Y"` does.
struct Ambiguous {
    place: Place,
    listing: Listing<'static>,
    /// Why it is not a valid message.
    reason: ListingError,
}

/// The records of the copy that have been read so far.
struct CopyReader<'a> {
    args: &'a ReconcileArgs,
    parser: &'a Parser,
    holds: &'a Holds<'a>,
    spill: Spill,
    screen: &'a mut Screen,
    counts: CopyCounts,
    columns: Columns,
    /// The records that have yet to be compared with the store.
    ambiguous: Vec<Ambiguous>,
}

impl CopyReader<'_> {
    fn add(&mut self, place: Place, line: &[u8]) -> anyhow::Result<()> {
        if let Some(id) = self.parser.key_only(line) {
            self.counts.keys += 1;
            let profile = Profile::of_record(id.as_str(), line, &mut Columns::default());
            return self.put(&id, Side { digest: None, profile, is_deleted: false });
        }
        match self.parser.message(line) {
            Ok(Parsed::Upsert(listing)) => self.put_listing(&listing)?,
            // A delete with its own time belongs to a log of messages, and not to a copy.
            Ok(Parsed::Delete { id, order }) if order == Order::default() => {
                self.counts.doubtful_deletes.add(self.parser, line, &id);
                self.put(
                    &id,
                    Side { digest: None, profile: Profile::default(), is_deleted: true },
                )?;
            }
            Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) => {
                self.reject(place, "not a listing")
            }
            Err(error) => match as_listing(self.parser, line) {
                Some(listing) => {
                    self.ambiguous.push(Ambiguous { place, listing, reason: error });
                }
                None => self.reject(place, &error.to_string()),
            },
        }
        if self.ambiguous.len() >= AMBIGUOUS_MAX { self.settle_ambiguous() } else { Ok(()) }
    }

    fn settle_ambiguous(&mut self) -> anyhow::Result<()> {
        let ambiguous = std::mem::take(&mut self.ambiguous);
        let listings: Vec<_> = ambiguous.iter().map(|one| &one.listing).collect();
        for (one, is_held) in ambiguous.iter().zip((self.holds)(&listings)?) {
            if is_held {
                self.put_listing(&one.listing)?;
            } else {
                self.counts.has_unknown_op |= one.reason.code() == Code::UnknownOp;
                self.reject(one.place, &one.reason.to_string());
            }
        }
        Ok(())
    }

    fn put_listing(&mut self, listing: &Listing<'_>) -> anyhow::Result<()> {
        for kind in listing.warnings.iter().map(|warning| warning.kind) {
            if kind != WarningKind::TimeWithoutZone || self.args.input.time_zone.is_none() {
                *self.counts.warnings.entry(kind.as_str()).or_default() += 1;
            }
        }
        let profile = Profile::of_record(listing.id.as_str(), &listing.body, &mut self.columns);
        self.put(&listing.id, side(listing, Some(digest(listing)), profile))
    }

    fn put(&mut self, id: &ListingId, side: Side) -> anyhow::Result<()> {
        // The last record of a key counts, so an earlier one must not be put after this one.
        if self.ambiguous.iter().any(|one| one.listing.id == *id) {
            self.settle_ambiguous()?;
        }
        self.counts.readable += u64::from(!side.is_deleted);
        self.counts.oldest = self.counts.oldest.into_iter().chain(side.profile.modified).min();
        self.spill.put(id.as_str(), side)
    }

    fn reject(&mut self, (file, number): Place, reason: &str) {
        self.counts.unreadable += 1;
        if self.counts.unreadable <= UNREADABLE_SHOWN {
            self.screen.say(&format!("{}:{number}: {reason}", self.args.files[file].display()));
        }
    }
}

/// Explains why a stored listing is not compared.
fn why_unreadable(parser: &Parser, line: &[u8]) -> String {
    match as_listing(parser, line) {
        Some(listing) => format!(
            "the stored listing {:?} looks like a delete, and is compared only with --verbatim",
            listing.id.as_str()
        ),
        None => format!(
            "a stored listing is not compared, because it has no {} or is not a valid listing: \
             {:.200}",
            parser.id_name(),
            String::from_utf8_lossy(line).trim_end().replace(char::is_control, " ")
        ),
    }
}

/// The listings of the store that have been read so far.
pub(super) struct StoreReader {
    pub(super) spill: Spill,
    pub(super) unreadable: u64,
    /// The number of listings that lack the mapping's `id_prefix`.
    pub(super) unprefixed: u64,
    /// Why the first unreadable listings are not compared.
    reasons: Vec<String>,
}

impl StoreReader {
    pub(super) fn new(spill: Spill) -> StoreReader {
        StoreReader { spill, unreadable: 0, unprefixed: 0, reasons: Vec::new() }
    }

    /// Explains the unreadable listings of the store, and whether `--verbatim` would help the copy.
    pub(super) fn notes(&self, args: &ReconcileArgs, copy: &ProviderCopy) -> Vec<String> {
        let deletes = copy.counts.doubtful_deletes.advice().map(|text| format!("warning: {text}"));
        let hint = args.input.hint.filter(|_| copy.counts.has_unknown_op);
        let hint = hint.map(|hint| format!("hint: {hint}"));
        self.reasons.iter().cloned().chain(deletes).chain(hint).collect()
    }

    /// Adds a stored listing. Blocks.
    pub(super) fn add(
        &mut self,
        args: &ReconcileArgs,
        parser: &Parser,
        copy: &ProviderCopy,
        line: &[u8],
    ) -> anyhow::Result<()> {
        let found =
            if args.verbatim.is_set() { as_listing(parser, line) } else { listing(parser, line) };
        let Some(listing) = found else {
            self.unreadable += 1;
            if self.unreadable <= UNREADABLE_SHOWN {
                self.reasons.push(why_unreadable(parser, line));
            }
            return Ok(());
        };
        let id = listing.id.as_str();
        if !args.all_sources && !id.starts_with(copy.id_prefix.as_deref().unwrap_or_default()) {
            self.unprefixed += 1;
            return Ok(());
        }
        let is_mapped = copy.id_prefix.is_some();
        let profile = Profile::of_stored(id, &listing.body, &copy.columns, is_mapped);
        self.spill.put(id, side(&listing, Some(digest(&listing)), profile))
    }
}

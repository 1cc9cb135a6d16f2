//! Reads the records of the copy and the listings of the store into their partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_protocol::listing::{Listing, Order, Parsed, Parser, WarningKind};
use platbook_protocol::{Digest, TimeMs};
use platbook_source::Keys;
use platbook_source::internal::Completeness;
use platbook_source::internal::replacement::{Columns, Profile};

use super::run::ReconcileArgs;
use super::spill::{Side, Spill, Spilled};
use crate::screen::Screen;

/// The maximum number of unreadable records to print.
const UNREADABLE_SHOWN: u64 = 10;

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
}

/// Parses a listing, which may consist of only a key if it comes from the store.
pub(super) fn listing<'a>(parser: &Parser, line: &'a [u8]) -> Result<Listing<'a>, String> {
    let wrapped = parser
        .key_only(line)
        .map(|_| [&b"{\"op\":\"upsert\",\"listing\":"[..], line, b"}"].concat());
    let parsed = match &wrapped {
        Some(wrapped) => parser.message(wrapped).map(Parsed::into_owned),
        None => parser.message(line),
    };
    match parsed.map_err(|error| error.to_string())? {
        Parsed::Upsert(listing) => Ok(listing),
        Parsed::Delete { .. } | Parsed::Pointer { .. } => Err("not a listing".to_string()),
    }
}

/// Combines a profile with the modification time by which the store orders the listing.
fn side(listing: &Listing<'_>, digest: Option<Digest>, profile: Profile) -> Side {
    let modified = listing.modified.map(|time| time.at);
    Side { digest, profile: Profile { modified, ..profile }, is_deleted: false }
}

/// Reads the files of the copy. Blocks.
pub(super) fn read_copy(
    args: &ReconcileArgs,
    parser: &Parser,
    mut spill: Spill,
    screen: &mut Screen,
) -> anyhow::Result<ProviderCopy> {
    let mut counts = CopyCounts::default();
    let mut columns = Columns::default();
    let mut records = args.input.records(&args.files, Keys::Required, Arc::default())?;
    while let Some(record) = records.try_next()? {
        let read = record.content.map_err(|bad| bad.detail).and_then(|line| {
            if let Some(id) = parser.key_only(&line) {
                counts.keys += 1;
                let profile = Profile::of_record(id.as_str(), &line, &mut Columns::default());
                return Ok((id, Side { digest: None, profile, is_deleted: false }));
            }
            let listing = match parser.message(&line).map_err(|error| error.to_string())? {
                Parsed::Upsert(listing) => listing,
                // A delete with its own time belongs to a log of messages, and not to a copy.
                Parsed::Delete { id, order } if order == Order::default() => {
                    return Ok((
                        id,
                        Side { digest: None, profile: Profile::default(), is_deleted: true },
                    ));
                }
                Parsed::Delete { .. } | Parsed::Pointer { .. } => {
                    return Err("not a listing".to_string());
                }
            };
            for kind in listing.warnings.iter().map(|warning| warning.kind) {
                if kind != WarningKind::TimeWithoutZone || args.input.time_zone.is_none() {
                    *counts.warnings.entry(kind.as_str()).or_default() += 1;
                }
            }
            let profile = Profile::of_record(listing.id.as_str(), &listing.body, &mut columns);
            Ok((listing.id.clone(), side(&listing, Some(listing.digest()), profile)))
        });
        match read {
            Ok((id, side)) => {
                counts.readable += u64::from(!side.is_deleted);
                counts.oldest = counts.oldest.into_iter().chain(side.profile.modified).min();
                spill.put(id.as_str(), side)?;
            }
            Err(reason) => {
                counts.unreadable += 1;
                if counts.unreadable <= UNREADABLE_SHOWN {
                    let (file, number) = record.place;
                    screen.say(&format!("{}:{number}: {reason}", args.files[file].display()));
                }
            }
        }
    }
    let id_prefix = records.id_prefix().map(String::from);
    let completeness = records.completeness;
    Ok(ProviderCopy { listings: spill.finish()?, completeness, id_prefix, counts, columns })
}

/// The listings of the store that have been read so far.
pub(super) struct StoreReader {
    pub(super) spill: Spill,
    pub(super) unreadable: u64,
    /// The number of listings that lack the mapping's `id_prefix`.
    pub(super) unprefixed: u64,
}

impl StoreReader {
    pub(super) fn new(spill: Spill) -> StoreReader {
        StoreReader { spill, unreadable: 0, unprefixed: 0 }
    }

    /// Adds a stored listing. Blocks.
    pub(super) fn add(
        &mut self,
        args: &ReconcileArgs,
        parser: &Parser,
        copy: &ProviderCopy,
        line: &[u8],
    ) -> anyhow::Result<()> {
        let Ok(listing) = listing(parser, line) else {
            self.unreadable += 1;
            return Ok(());
        };
        let id = listing.id.as_str();
        if !args.all_sources && !id.starts_with(copy.id_prefix.as_deref().unwrap_or_default()) {
            self.unprefixed += 1;
            return Ok(());
        }
        let is_mapped = copy.id_prefix.is_some();
        let profile = Profile::of_stored(id, &listing.body, &copy.columns, is_mapped);
        self.spill.put(id, side(&listing, Some(listing.digest()), profile))
    }
}

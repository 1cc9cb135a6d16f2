//! Compares a snapshot with the earlier imports by a partitioned hash join on the listing id.

use std::collections::{BTreeSet, HashMap};

use anyhow::ensure;
use platbook_parser::Listing;
use platbook_program::spill::{Spill, SpillWriter};
use platbook_protocol::{Revision, TimeMs};

use super::later::{self, Extent};
use super::{Difference, Imported};
use crate::changes::digest;
use crate::stored::visit;
use crate::table::Table;

/// The length of the longest ZIP, `unknown`.
const ZIP_BYTES: usize = 7;
const VERSION_BYTES: usize = 25 + ZIP_BYTES;
/// The modification time of a record without one. As in the store, it counts as the latest.
const UNDATED: u64 = u64::MAX;

/// A version of a listing on either side of the join.
#[derive(Clone, Copy)]
struct Version {
    /// The revision of a stored row, or the ordinal of a record in the snapshot.
    position: u64,
    digest: i64,
    is_live: bool,
    /// The modification time of a record, in milliseconds since 1970.
    modified: u64,
    /// Padded with spaces.
    zip: [u8; ZIP_BYTES],
}

impl Version {
    fn encode(
        position: u64,
        digest: i64,
        is_live: bool,
        modified: u64,
        zip: &str,
    ) -> anyhow::Result<[u8; VERSION_BYTES]> {
        ensure!(zip.len() <= ZIP_BYTES, "invalid ZIP {zip:?}");
        let mut bytes = [b' '; VERSION_BYTES];
        bytes[..8].copy_from_slice(&position.to_le_bytes());
        bytes[8..16].copy_from_slice(&digest.to_le_bytes());
        bytes[16] = u8::from(is_live);
        bytes[17..25].copy_from_slice(&modified.to_le_bytes());
        bytes[25..25 + zip.len()].copy_from_slice(zip.as_bytes());
        Ok(bytes)
    }

    fn decode(bytes: [u8; VERSION_BYTES]) -> Version {
        Version {
            position: u64::from_le_bytes(std::array::from_fn(|index| bytes[index])),
            digest: i64::from_le_bytes(std::array::from_fn(|index| bytes[8 + index])),
            is_live: bytes[16] != 0,
            modified: u64::from_le_bytes(std::array::from_fn(|index| bytes[17 + index])),
            zip: std::array::from_fn(|index| bytes[25 + index]),
        }
    }

    fn zip(&self) -> String {
        String::from_utf8_lossy(self.zip.trim_ascii_end()).into_owned()
    }
}

/// The place of a snapshot among the other imports.
struct Order {
    /// The rows from this revision on are later.
    end: u64,
    is_partial: bool,
    /// The later snapshots, oldest first.
    later: Vec<Extent>,
}

impl Order {
    /// Returns the time of a later import that a listing's change from `before` to `zip` would
    /// falsify. `next` are the listing's first later rows.
    fn contradiction(
        &self,
        id: &str,
        before: Option<&Version>,
        zip: Option<[u8; ZIP_BYTES]>,
        next: &[Version],
    ) -> Option<TimeMs> {
        let next_at = next.first().map(|row| Revision(row.position).time());
        let mut silent = self.later.iter().take_while(|it| next_at.is_none_or(|at| it.at < at.0));
        if let Some(other) = silent.find(|it| it.confirms(id, before.map(Version::zip).as_deref()))
        {
            return Some(TimeMs(other.at));
        }
        // Nothing would end the listing in its new ZIP.
        next_at.filter(|_| zip.is_some_and(|zip| next.iter().all(|row| row.zip != zip)))
    }
}

/// The imported rows of a partition, by listing.
#[derive(Default)]
struct Imports {
    /// The version that the earlier imports have left live.
    live: HashMap<String, Version>,
    /// The rows with the first later revision.
    next: HashMap<String, Vec<Version>>,
}

/// The earlier imports, and the part of the snapshot that has been read so far.
pub(super) struct Comparison {
    order: Order,
    stored: Spill<VERSION_BYTES>,
    snapshot: SpillWriter<VERSION_BYTES>,
    /// The digests of the records that are not valid messages, but could be listings. Most
    /// snapshots have none, and need no files for them.
    ambiguous: Option<SpillWriter<8>>,
}

impl Comparison {
    /// Reads the imported rows. A snapshot says nothing about the listings of other sources, which
    /// lack its `id_prefix`.
    pub(super) async fn start(table: &Table, own: &Extent) -> anyhow::Result<Comparison> {
        let end = Revision::at(TimeMs(own.at + 1)).0;
        let mut later = later::recorded(table.snapshot());
        later.retain(|other| other.at > own.at);
        let mut times = BTreeSet::new();
        let mut stored = SpillWriter::create(&std::env::temp_dir())?;
        let mut result = Ok(());
        visit(table, |row| {
            if result.is_ok() && row.is_imported() && row.id.starts_with(&own.id_prefix) {
                // The rows of an archive are never at the start of their millisecond.
                if row.revision >= end && row.revision == Revision::at(row.changed_at).0 {
                    times.insert(row.changed_at);
                }
                let version =
                    Version::encode(row.revision, row.digest, row.is_live, UNDATED, row.zip);
                result = version.and_then(|version| stored.push(row.id, version));
            }
        })
        .await?;
        result?;
        let stored = stored.finish()?;
        let snapshot = SpillWriter::create(&std::env::temp_dir())?;
        // An earlier release has not recorded its imports. They are taken to be like this one.
        times.retain(|at| later.iter().all(|other| other.at != at.0));
        later.extend(times.into_iter().map(|at| Extent::new(at, &own.id_prefix, own.is_partial)));
        later.sort_by_key(|other| other.at);
        let order = Order { end, is_partial: own.is_partial, later };
        Ok(Comparison { order, stored, snapshot, ambiguous: None })
    }

    /// Adds the listing in the snapshot's record number `ordinal`.
    pub(super) fn add(&mut self, ordinal: usize, listing: &Listing<'_>) -> anyhow::Result<()> {
        let modified = listing.order.modified.or(listing.modified.map(|time| time.at));
        let modified = modified.map_or(UNDATED, |time| time.0);
        let zip = listing.zip.as_str();
        let version = Version::encode(ordinal as u64, digest(&listing.body), true, modified, zip)?;
        self.snapshot.push(listing.id.as_str(), version)
    }

    /// Adds a record that looks like an operation. It is a listing only if it equals the one that
    /// was imported before.
    pub(super) fn add_ambiguous(&mut self, listing: &Listing<'_>) -> anyhow::Result<()> {
        let spill = match &mut self.ambiguous {
            Some(spill) => spill,
            none => none.insert(SpillWriter::create(&std::env::temp_dir())?),
        };
        spill.push(listing.id.as_str(), digest(&listing.body).to_le_bytes())
    }

    /// Adds a record that deletes a listing.
    pub(super) fn delete(&mut self, ordinal: usize, id: &str) -> anyhow::Result<()> {
        self.snapshot.push(id, Version::encode(ordinal as u64, 0, false, UNDATED, "")?)
    }

    pub(super) fn finish(self) -> anyhow::Result<Sides> {
        let ambiguous = self.ambiguous.map(SpillWriter::finish).transpose()?;
        let snapshot = self.snapshot.finish()?;
        Ok(Sides { order: self.order, stored: self.stored, snapshot, ambiguous })
    }
}

/// Both complete sides of the join.
pub(super) struct Sides {
    order: Order,
    stored: Spill<VERSION_BYTES>,
    snapshot: Spill<VERSION_BYTES>,
    ambiguous: Option<Spill<8>>,
}

/// The result of joining one partition.
#[derive(Default)]
pub(super) struct Differences {
    /// The number of listings that are live on either side.
    pub(super) known: u64,
    /// The number of ambiguous records that are unchanged listings.
    pub(super) recognized: usize,
    /// The ordinals of the records with new or changed listings.
    pub(super) changed: Vec<usize>,
    /// The listings that the snapshot moves or deletes.
    pub(super) departures: Vec<Imported>,
    /// The listings that it does not mention.
    pub(super) missing: Vec<Imported>,
    pub(super) unchanged_zips: BTreeSet<String>,
    /// A listing whose change a later import contradicts, and the time of that import.
    pub(super) contradiction: Option<(String, TimeMs)>,
}

impl Sides {
    fn stored(&self, partition: usize) -> anyhow::Result<Imports> {
        let mut imports = Imports::default();
        self.stored.read(partition, |id, bytes| {
            let row = Version::decode(bytes);
            if row.position >= self.order.end {
                let next = imports.next.entry(id).or_default();
                next.retain(|known| known.position <= row.position);
                if next.iter().all(|known| known.position == row.position) {
                    next.push(row);
                }
                return;
            }
            let known: &mut Version = imports.live.entry(id).or_insert(row);
            // A move is an upsert and a deletion with the same revision. The upsert wins.
            if (known.position, known.is_live) < (row.position, row.is_live) {
                *known = row;
            }
        })?;
        imports.live.retain(|_, known| known.is_live);
        Ok(imports)
    }

    /// Returns the last record of each listing, unless an earlier one was modified later.
    fn records(&self, partition: usize) -> anyhow::Result<HashMap<String, Version>> {
        let mut latest = HashMap::new();
        self.snapshot.read(partition, |id, bytes| {
            let record = Version::decode(bytes);
            let known: &mut Version = latest.entry(id).or_insert(record);
            if !known.is_live || known.modified <= record.modified {
                *known = record;
            }
        })?;
        Ok(latest)
    }

    pub(super) fn differences(&self, partition: usize) -> anyhow::Result<Differences> {
        let Imports { live: mut unseen, next } = self.stored(partition)?;
        let mut contradiction = None;
        let mut check = |id: &str, before: Option<&Version>, zip| {
            let next = next.get(id).map_or(&[][..], Vec::as_slice);
            if let Some(at) = self.order.contradiction(id, before, zip, next) {
                contradiction.get_or_insert_with(|| (id.to_string(), at));
            }
        };
        let mut differences = Differences { known: unseen.len() as u64, ..Differences::default() };
        for (id, record) in self.records(partition)? {
            let before = unseen.remove(&id);
            let state = |one: &Version| one.is_live.then_some((one.zip, one.digest));
            if before.as_ref().and_then(state) != state(&record) {
                check(&id, before.as_ref(), record.is_live.then_some(record.zip));
            } else if record.is_live {
                differences.unchanged_zips.insert(record.zip());
            }
            match before {
                Some(before) if !record.is_live => {
                    let change = Difference::Delete;
                    differences.departures.push(Imported { zip: before.zip(), id, change });
                }
                Some(before) if before.zip != record.zip => {
                    let change = Difference::MovedTo(record.zip());
                    differences.departures.push(Imported { zip: before.zip(), id, change });
                }
                Some(before) if before.digest == record.digest => continue,
                Some(_) => {}
                None => differences.known += u64::from(record.is_live),
            }
            differences.changed.extend(record.is_live.then_some(record.position as usize));
        }
        if let Some(ambiguous) = &self.ambiguous {
            ambiguous.read(partition, |id, bytes| {
                if unseen.get(&id).is_some_and(|before| before.digest == i64::from_le_bytes(bytes))
                {
                    unseen.remove(&id);
                    differences.recognized += 1;
                }
            })?;
        }
        for (id, before) in unseen {
            if !self.order.is_partial {
                check(&id, Some(&before), None);
            }
            let change = Difference::Delete;
            differences.missing.push(Imported { zip: before.zip(), id, change });
        }
        Ok(Differences { contradiction, ..differences })
    }
}

/// A set of record numbers, at one bit per record.
pub(super) struct Ordinals(Vec<u64>);

impl Ordinals {
    pub(super) fn new(records: usize) -> Ordinals {
        Ordinals(vec![0; records.div_ceil(64)])
    }

    pub(super) fn insert(&mut self, ordinal: usize) {
        self.0[ordinal / 64] |= 1 << (ordinal % 64);
    }

    pub(super) fn contains(&self, ordinal: usize) -> bool {
        self.0.get(ordinal / 64).is_some_and(|bits| bits & (1 << (ordinal % 64)) != 0)
    }
}

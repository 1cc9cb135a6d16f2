//! Finds the stored offers that the input of a load lacks, by the [`Scope`] of `reconcile`.
//!
//! A load has already joined its records with their stored listings, so [`Presence`] only remembers
//! their keys, and the store is then searched for other ones. The search reads a bounded multiple
//! of the input: the whole store if it is small enough, and otherwise the ZIPs of the input.

use std::collections::{BTreeSet, HashSet};

use anyhow::Context;
use platbook_client::{Client, ListingId};
use platbook_listing::{Field, Status};
use platbook_program::spill::{PARTITIONS, Spill, SpillWriter};
use platbook_protocol::listing::Parser;
use platbook_protocol::{TimeMs, Zip};
use platbook_source::internal::replacement::{Columns, PROFILE_BYTES, Profile, label};
use platbook_source::internal::{Completeness, as_listing};
use tokio::task::block_in_place;
use xxhash_rust::xxh3::xxh3_64;

use crate::export::Listings;
use crate::scope::{STAGES, Scope};

/// The number of keys that are remembered, in a table of 72 MiB.
const KEYS_MAX: usize = 7_000_000;
/// The number of stored listings that a search may read, however small the input is.
const READS_MIN: u64 = 20_000;
/// The further listings that it may read for each stored one that the input has: from the whole
/// store, and from the ZIPs of the input, which may hold years of sales.
const STORE_READS_PER_LISTING: u64 = 2;
const ZIP_READS_PER_LISTING: u64 = 10;
const TOO_SMALL: &str = "the input is too small a part of the stored listings to be a full copy";

fn hash(id: &str) -> u64 {
    xxh3_64(id.as_bytes())
}

fn is_offer(profile: &Profile) -> bool {
    let offers = [Status::Active, Status::ActiveUnderContract, Status::ComingSoon];
    offers.into_iter().any(|status| label(status.name()) == profile.status)
}

fn read_all(
    listings: &Spill<PROFILE_BYTES>,
    mut visit: impl FnMut(String, &Profile),
) -> anyhow::Result<()> {
    (0..PARTITIONS)
        .try_for_each(|part| listings.read(part, |id, bytes| visit(id, &Profile::decode(&bytes))))
}

/// What the records of an input say about its coverage.
pub(super) struct Presence {
    /// The `id_prefix` of the mapping, or `None` without one.
    id_prefix: Option<String>,
    scope: Scope,
    /// A collision can only make an absent listing look present.
    keys: HashSet<u64>,
    zips: BTreeSet<Zip>,
    /// The earliest modification time.
    oldest: Option<TimeMs>,
    listings: u64,
    has_offers: bool,
    /// The stored listings that the input has, and the offers among them.
    stored: u64,
    stored_offers: u64,
}

/// The result of a search.
pub(super) enum Absence {
    Found(Box<AbsentOffers>),
    /// Why nothing can be said, as a clause.
    Unknown(String),
}

/// The offers of the input's source that it covers, but does not have.
pub(super) struct AbsentOffers {
    scope: Scope,
    /// The stored listings that the input lacks, whether or not it covers them.
    lacking: Option<Spill<PROFILE_BYTES>>,
    pub(super) count: u64,
}

impl AbsentOffers {
    /// Visits the ID and the profile of each listing that `reconcile` calls extra. Blocks.
    fn for_each_extra(&self, mut visit: impl FnMut(String, &Profile)) -> anyhow::Result<()> {
        let Some(lacking) = &self.lacking else { return Ok(()) };
        read_all(lacking, |id, profile| {
            if self.scope.excluding(&id, profile).is_none() {
                visit(id, profile);
            }
        })
    }

    /// Visits the ID of each offer. Blocks.
    pub(super) fn for_each(&self, mut visit: impl FnMut(String)) -> anyhow::Result<()> {
        self.for_each_extra(|id, profile| {
            if is_offer(profile) {
                visit(id);
            }
        })
    }
}

/// One pass over stored listings, which keeps those that the input lacks.
struct Search<'a> {
    presence: &'a Presence,
    parser: Parser,
    reads_left: u64,
    /// Its files are created only when they are needed.
    lacking: Option<SpillWriter<PROFILE_BYTES>>,
}

impl Search<'_> {
    fn new(presence: &Presence, reads_per_listing: u64) -> Search<'_> {
        let parser = platbook_listing::parser().without_summaries();
        let reads_left = READS_MIN + presence.stored * reads_per_listing;
        Search { presence, parser, reads_left, lacking: None }
    }

    /// Deducts `count` listings from the limit, and returns whether they are within it.
    fn may_read(&mut self, count: u64) -> bool {
        self.reads_left.checked_sub(count).map(|left| self.reads_left = left).is_some()
    }

    fn add(&mut self, line: &[u8]) -> anyhow::Result<()> {
        let Some(listing) = as_listing(&self.parser, line) else { return Ok(()) };
        let id = listing.id.as_str();
        let prefix = self.presence.id_prefix.as_deref();
        if self.presence.keys.contains(&hash(id)) || !id.starts_with(prefix.unwrap_or_default()) {
            return Ok(());
        }
        let profile = Profile::of_stored(id, &listing.body, &Columns::default(), prefix.is_some());
        let lacking = match &mut self.lacking {
            Some(lacking) => lacking,
            None => self.lacking.insert(SpillWriter::create(&std::env::temp_dir())?),
        };
        lacking.push(id, profile.encode())
    }

    /// Reads the whole store, and returns whether it was within the limit.
    async fn read_store(&mut self, client: &Client) -> anyhow::Result<bool> {
        let mut listings = Listings::open(client).await?;
        while let Some(lines) = listings.try_next().await? {
            if !self.may_read(lines.len() as u64) {
                return Ok(false);
            }
            block_in_place(|| lines.iter().try_for_each(|line| self.add(line)))?;
        }
        Ok(true)
    }

    /// Reads the ZIPs of the input, and returns whether they were within the limit.
    async fn read_zips(&mut self, client: &Client) -> anyhow::Result<bool> {
        for zip in &self.presence.zips {
            let mut listings = client.zip(zip).stream().await?;
            if listings.count().is_some_and(|count| count > self.reads_left) {
                return Ok(false);
            }
            while let Some(listing) = listings.try_next().await? {
                if !self.may_read(1) {
                    return Ok(false);
                }
                self.add(listing.body())?;
            }
        }
        Ok(true)
    }
}

impl Presence {
    pub(super) fn new(id_prefix: Option<String>) -> Presence {
        Presence {
            scope: Scope::new(id_prefix.clone()),
            id_prefix,
            keys: HashSet::new(),
            zips: BTreeSet::new(),
            oldest: None,
            listings: 0,
            has_offers: false,
            stored: 0,
            stored_offers: 0,
        }
    }

    /// Adds a key that the input mentions, so that its listing is not absent. Returns whether it is
    /// the first mention.
    pub(super) fn add_key(&mut self, id: &ListingId) -> bool {
        self.keys.len() < KEYS_MAX && self.keys.insert(hash(id.as_str()))
    }

    /// Adds a record, whether or not the load accepts it, and the listing that it would replace.
    pub(super) fn add(
        &mut self,
        id: &ListingId,
        zip: Zip,
        record: &Profile,
        stored: Option<&Profile>,
    ) {
        self.has_offers |= is_offer(record);
        self.oldest = self.oldest.into_iter().chain(record.modified).min();
        self.zips.insert(zip);
        if self.add_key(id) {
            self.listings += 1;
            self.stored += u64::from(stored.is_some());
            self.stored_offers += u64::from(stored.is_some_and(is_offer));
            self.scope.on_record(id.as_str(), record, stored, true);
        }
    }

    /// Searches the store, once all records have been added.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read, or the temporary files cannot be written.
    pub(super) async fn find_absent(
        self,
        client: &Client,
        completeness: &Completeness,
    ) -> anyhow::Result<Absence> {
        let unknown = |reason: &str| Ok(Absence::Unknown(reason.to_string()));
        let findings = completeness.findings(self.listings, self.oldest);
        if !self.has_offers {
            return unknown("the input has no offers");
        } else if self.stored == 0 {
            return unknown("the store had none of the input's listings");
        } else if self.keys.len() == KEYS_MAX {
            return unknown("the input has too many listings");
        } else if let Some(gap) = &findings.gap {
            return unknown(gap);
        }
        let mut search = Search::new(&self, STORE_READS_PER_LISTING);
        // An identity may be allowed to read ZIPs but not to export. Other errors will recur.
        if !matches!(search.read_store(client).await, Ok(true)) {
            search = Search::new(&self, ZIP_READS_PER_LISTING);
            if !search.read_zips(client).await.context("cannot read the stored listings")? {
                return unknown(TOO_SMALL);
            }
        }
        let lacking = search.lacking.map(SpillWriter::finish).transpose()?;
        block_in_place(|| self.classify(lacking, &findings.filtered))
    }

    fn classify(
        mut self,
        lacking: Option<Spill<PROFILE_BYTES>>,
        filtered: &[Field],
    ) -> anyhow::Result<Absence> {
        if let Some(lacking) = &lacking {
            for stage in STAGES {
                read_all(lacking, |id, profile| self.scope.on_absent(stage, &id, profile))?;
                stage.iter().for_each(|facet| self.scope.decide(*facet, filtered));
            }
        }
        let mut absent = AbsentOffers { scope: self.scope, lacking, count: 0 };
        let mut extra = 0;
        let mut offers = 0;
        absent.for_each_extra(|_, profile| {
            extra += 1;
            offers += u64::from(is_offer(profile));
        })?;
        absent.count = offers;
        // A file of changes lacks most of what it covers, and says nothing about the rest.
        if extra >= self.stored && offers >= self.stored_offers.max(1) {
            return Ok(Absence::Unknown(TOO_SMALL.to_string()));
        }
        Ok(Absence::Found(Box::new(absent)))
    }
}

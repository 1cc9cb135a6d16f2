//! Finds the stored offers that the input of a load lacks, by the [`Scope`] of `reconcile`.
//!
//! A load has already joined its records with their stored listings, so [`Presence`] only remembers
//! their keys, and the store is then searched for other ones. The search reads a bounded multiple
//! of the input: the whole store if it is small enough, and otherwise the ZIPs of the input. Only a
//! load that acts on the result searches without that bound.

use std::collections::{BTreeSet, HashSet};

use anyhow::Context;
use platbook_client::{Client, ListingId};
use platbook_listing::{OFF_THE_MARKET, Status};
use platbook_parser::Parser;
use platbook_program::max_deletes::MaxDeletes;
use platbook_program::screen::counted;
use platbook_program::spill::{PARTITIONS, Spill, SpillWriter};
use platbook_protocol::{TimeMs, Zip};
use platbook_source::completeness::{Completeness, Findings};
use platbook_source::replacement::{Columns, PROFILE_BYTES, Profile, is_older, label};
use platbook_source::verbatim::as_listing;
use tokio::task::block_in_place;
use xxhash_rust::xxh3::xxh3_64;

use super::off_market::AbsentArgs;
use crate::export::Listings;
use crate::removal::Removal;
use crate::scope::{Facet, STAGES, Scope};

/// The number of keys that are remembered, in a table of 72 MiB.
const KEYS_MAX: usize = 7_000_000;
/// The number of stored listings that a search may read, however small the input is.
const READS_MIN: u64 = 20_000;
/// The further listings that it may read for each stored one that the input has: from the whole
/// store, and from the ZIPs of the input, which may hold years of sales.
const STORE_READS_PER_LISTING: u64 = 2;
const ZIP_READS_PER_LISTING: u64 = 10;
/// The number of offers whose IDs are shown.
pub(super) const EXAMPLES: usize = 3;
const CANNOT_READ: &str = "cannot read the stored listings";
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

/// Lists the first IDs of `count` offers.
pub(super) fn examples(ids: &[String], count: u64) -> String {
    let more = (count > ids.len() as u64).then(|| "...".to_string());
    Vec::from_iter(ids.iter().map(|id| format!("{id:?}")).chain(more)).join(", ")
}

/// The offers of the input's source that it neither has nor covers.
#[derive(Default)]
pub(super) struct Uncovered {
    count: u64,
    ids: Vec<String>,
    facets: BTreeSet<Facet>,
}

impl Uncovered {
    fn add(&mut self, id: String, facet: Facet) {
        self.count += 1;
        self.facets.insert(facet);
        self.ids.extend((self.ids.len() < EXAMPLES).then_some(id));
    }

    pub(super) fn has_other_zips(&self) -> bool {
        self.facets.contains(&Facet::Zip)
    }

    /// Describes them as a clause, if there are any.
    pub(super) fn describe(&self) -> Option<String> {
        (self.count > 0).then(|| {
            format!(
                "the input does not cover the {} of {} ({}), which will stay on the market",
                Vec::from_iter(self.facets.iter().map(|facet| facet.name())).join(" or "),
                counted(self.count, "stored offer", "stored offers"),
                examples(&self.ids, self.count)
            )
        })
    }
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
    newest: Option<TimeMs>,
    /// Whether the store has a later version of a record, so that the input is out of date.
    has_late_record: bool,
    /// The records whose keys are unknown.
    unreadable: u64,
    listings: u64,
    has_offers: bool,
    /// The stored listings that the input has, and the offers among them.
    stored: u64,
    stored_offers: u64,
}

/// The result of a search.
pub(super) enum Absence {
    Found(Box<AbsentOffers>),
    /// Why no offer can be absent, as a clause.
    Impossible(&'static str),
    /// Why nothing can be said, as a clause.
    Unknown(String),
}

/// The offers of the input's source that it covers, but does not have.
pub(super) struct AbsentOffers {
    scope: Scope,
    /// The stored listings that the input lacks, whether or not it covers them.
    lacking: Option<Spill<PROFILE_BYTES>>,
    /// A listing that was modified after this time is later than the input.
    horizon: Option<TimeMs>,
    pub(super) count: u64,
    pub(super) uncovered: Uncovered,
    /// What the limits need to know.
    removal: Removal,
    /// The records whose listings may be among the offers.
    unreadable: u64,
}

impl AbsentOffers {
    /// The number of parts in which the offers can be read.
    pub(super) const PARTS: usize = PARTITIONS;

    /// Returns whether `reconcile` would call a listing that the input lacks extra.
    fn is_extra(&self, id: &str, profile: &Profile) -> bool {
        let is_later = self.horizon.is_some() && profile.modified > self.horizon;
        !is_later && self.scope.excluding(id, profile).is_none()
    }

    /// Visits the profile of each extra listing. Blocks.
    fn for_each_extra(&self, mut visit: impl FnMut(&Profile)) -> anyhow::Result<()> {
        let Some(lacking) = &self.lacking else { return Ok(()) };
        read_all(lacking, |id, profile| {
            if self.is_extra(&id, profile) {
                visit(profile);
            }
        })
    }

    /// Returns the IDs of the offers in one part. Blocks.
    pub(super) fn ids_in(&self, part: usize) -> anyhow::Result<Vec<ListingId>> {
        let mut ids = Vec::new();
        let Some(lacking) = &self.lacking else { return Ok(ids) };
        lacking.read(part, |id, bytes| {
            let profile = Profile::decode(&bytes);
            if is_offer(&profile) && self.is_extra(&id, &profile) {
                ids.extend(ListingId::try_new(&id));
            }
        })?;
        Ok(ids)
    }

    /// Returns why the offers must stay on the market, as a clause.
    pub(super) fn obstacle(&self) -> Option<String> {
        (self.unreadable > 0)
            .then(|| format!("{} unreadable", counted(self.unreadable, "record is", "records are")))
    }

    /// Describes the offers, as a clause, if they are too many to go without a confirmation.
    pub(super) fn excess(&self, limit: Option<MaxDeletes>, is_complete: bool) -> Option<String> {
        let hint = self.removal.doubt(limit, is_complete)?;
        let Removal { count, stored, .. } = self.removal;
        Some(format!("the input lacks {count} of its source's {stored} offers{hint}"))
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
    fn new(presence: &Presence, reads_per_listing: Option<u64>) -> Search<'_> {
        let parser = platbook_listing::parser().without_summaries();
        let reads_left =
            reads_per_listing.map_or(u64::MAX, |reads| READS_MIN + presence.stored * reads);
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
        // Every export lacks these, so they would distort the evidence about what this one covers.
        if profile.status == label(OFF_THE_MARKET) {
            return Ok(());
        }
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
            newest: None,
            has_late_record: false,
            unreadable: 0,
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

    /// Counts records that may be those of any listing.
    pub(super) fn add_unreadable(&mut self, count: usize) {
        self.unreadable += count as u64;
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
        self.newest = self.newest.max(record.modified);
        self.zips.insert(zip);
        if self.add_key(id) {
            self.has_late_record |= stored.is_some_and(|stored| is_older(record, stored));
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
        args: &AbsentArgs,
    ) -> anyhow::Result<Absence> {
        let unknown = |reason: &str| Ok(Absence::Unknown(reason.to_string()));
        let findings = completeness.findings(self.listings, self.oldest);
        let gap = findings.gap.as_ref().filter(|_| findings.is_unfinished || !args.complete);
        if !self.has_offers {
            return Ok(Absence::Impossible("the input has no offers"));
        } else if self.stored == 0 {
            return Ok(Absence::Impossible("the store had none of the input's listings"));
        } else if self.keys.len() == KEYS_MAX {
            return unknown("the input has too many listings");
        } else if let Some(gap) = gap {
            return unknown(gap);
        }
        let mut search = Search::new(&self, (!args.complete).then_some(STORE_READS_PER_LISTING));
        match search.read_store(client).await {
            Ok(true) => {}
            // A complete input also speaks for the ZIPs that it lacks.
            Err(error) if args.complete => return Err(error.context(CANNOT_READ)),
            // An identity may be allowed to read ZIPs but not to export. Other errors will recur.
            Ok(false) | Err(_) => {
                search = Search::new(&self, (!args.mark_absent).then_some(ZIP_READS_PER_LISTING));
                if !search.read_zips(client).await.context(CANNOT_READ)? {
                    return unknown(TOO_SMALL);
                }
            }
        }
        let lacking = search.lacking.map(SpillWriter::finish).transpose()?;
        block_in_place(|| self.classify(lacking, &findings, args))
    }

    fn classify(
        mut self,
        lacking: Option<Spill<PROFILE_BYTES>>,
        findings: &Findings,
        args: &AbsentArgs,
    ) -> anyhow::Result<Absence> {
        let mut uncovered = Uncovered::default();
        if let Some(lacking) = &lacking {
            let applies = |facet: &&Facet| facet.is_source() || !args.complete;
            for stage in STAGES {
                read_all(lacking, |id, profile| self.scope.on_absent(stage, &id, profile))?;
                for facet in stage.iter().filter(applies) {
                    self.scope.decide(*facet, &findings.filtered);
                }
            }
            read_all(lacking, |id, profile| {
                if let Some(facet) = self.scope.excluding(&id, profile)
                    && !facet.is_source()
                    && is_offer(profile)
                {
                    uncovered.add(id, facet);
                }
            })?;
        }
        let removal = Removal {
            unverified_part: findings.unverified_part,
            has_uncovered: uncovered.count > 0,
            ..Removal::default()
        };
        let mut absent = AbsentOffers {
            scope: self.scope,
            lacking,
            horizon: self.newest.filter(|_| self.has_late_record),
            count: 0,
            uncovered,
            removal,
            unreadable: self.unreadable,
        };
        let mut extra = 0;
        let mut offers = 0;
        absent.for_each_extra(|profile| {
            extra += 1;
            offers += u64::from(is_offer(profile));
        })?;
        absent.count = offers;
        // Past sales would dilute the share, and hide that most of the market is missing.
        absent.removal = Removal { count: offers, stored: self.stored_offers + offers, ..removal };
        // A file of changes lacks most of what it covers, and says nothing about the rest. If the
        // operator takes it for a full copy, the limit decides instead.
        if !args.mark_absent && extra >= self.stored && offers >= self.stored_offers.max(1) {
            return Ok(Absence::Unknown(TOO_SMALL.to_string()));
        }
        Ok(Absence::Found(Box::new(absent)))
    }
}

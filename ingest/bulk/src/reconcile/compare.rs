//! Classifies every listing of the two sides, and decides whether the repair may proceed.
//!
//! Whether a listing is extra, or a record partial, depends on the whole copy. The first pass over
//! the partitions therefore only gathers evidence, and the last one classifies.

use std::collections::{BTreeMap, HashMap};

use anyhow::{bail, ensure};
use platbook_source::completeness::Findings;
use platbook_source::replacement::{
    Objection, Profile, Width, is_conflict, is_older, is_same_version, lacks_columns, objection,
};

use super::differ::{Difference, Differing, Part, Sides};
use super::repair::hash;
use super::run::ReconcileArgs;
use super::sides::{ProviderCopy, StoreReader};
use super::spill::{PARTS, Side, Spill, Spilled};
use crate::scope::{Facet, STAGES, Scope};

/// The number of IDs that a message shows.
const EXAMPLES: usize = 3;

/// A number of listings, with the first of their IDs.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) count: u64,
    ids: Vec<String>,
}

impl Sample {
    fn add(&mut self, id: &str) {
        self.count += 1;
        if self.ids.len() < EXAMPLES {
            self.ids.push(id.escape_debug().to_string());
        }
    }

    /// Returns the IDs in parentheses.
    pub(super) fn examples(&self) -> String {
        let more = if self.count > self.ids.len() as u64 { ", ..." } else { "" };
        format!("({}{more})", self.ids.join(", "))
    }
}

/// The result of the comparison.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) equal: u64,
    pub(super) missing: u64,
    pub(super) different: u64,
    pub(super) extra: Sample,
    /// Records that describe another home than the listing with their key.
    pub(super) conflicts: Sample,
    pub(super) partial: Sample,
    /// The accepted records that lack a column of the stored listing.
    pub(super) narrower: Sample,
    /// The listings that the store has returned in several ZIPs.
    pub(super) stored_twice: Sample,
    /// The partial records that have the stored listing's modification time.
    pub(super) partial_but_current: u64,
    /// The missing listings of which the copy has only the key.
    pub(super) lost: u64,
    /// The stored listings that the copy says nothing about, by the reason.
    pub(super) outside: BTreeMap<Facet, Sample>,
    /// The stored listings that lack the mapping's `id_prefix`.
    pub(super) unprefixed: u64,
    /// The number of unreadable records on both sides.
    pub(super) unreadable: u64,
    pub(super) findings: Findings,
    /// Hashes of the versions to write, and whether the store lacks them.
    pub(super) write: HashMap<u64, bool>,
}

/// What the first pass has learned about the copy.
struct Evidence {
    scope: Scope,
    width: Width,
}

/// Calls `visit` for every ID of either side.
fn join(
    copy: &Spilled,
    store: &Spilled,
    mut visit: impl FnMut(String, Sides) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for number in 0..PARTS {
        let mut part = Part::default();
        copy.read(number, |id, side| part.on_copy(id, side))?;
        store.read(number, |id, side| part.on_store(id, side))?;
        part.0.into_iter().try_for_each(|(id, sides)| visit(id, sides))?;
    }
    Ok(())
}

/// Compares the sides and calls `emit` for every difference. `absent` is scratch space. Blocks.
pub(super) fn compare(
    args: &ReconcileArgs,
    copy: &ProviderCopy,
    store: StoreReader,
    absent: Spill,
    mut emit: impl FnMut(&Differing) -> anyhow::Result<()>,
) -> anyhow::Result<Comparison> {
    let stored = store.spill.finish()?;
    let (evidence, findings) = gather(args, copy, &stored, absent)?;
    let mut comparison = Comparison {
        unprefixed: store.unprefixed,
        unreadable: store.unreadable + copy.counts.unreadable,
        findings,
        ..Comparison::default()
    };
    join(&copy.listings, &stored, |id, sides| {
        if sides.is_stored_twice {
            comparison.stored_twice.add(&id);
        }
        let differing = match (sides.copy, sides.stored) {
            (Some(record), _) => comparison.on_present(args, &evidence, id, record, &sides),
            (None, Some(stored)) => {
                // A marked delete needs no inference about what the copy covers.
                let facet = evidence.scope.excluding(&id, &stored.profile);
                comparison
                    .on_absent(id, facet.filter(|facet| facet.is_source() || !sides.is_deleted))
            }
            (None, None) => None,
        };
        differing.map_or(Ok(()), |differing| emit(&differing))
    })?;
    Ok(comparison)
}

fn gather(
    args: &ReconcileArgs,
    copy: &ProviderCopy,
    store: &Spilled,
    mut absent: Spill,
) -> anyhow::Result<(Evidence, Findings)> {
    let mut scope = Scope::new(copy.id_prefix.clone());
    let mut width = Width::default();
    let mut listings = 0;
    join(&copy.listings, store, |id, sides| {
        let Some(Side { digest, profile: record, .. }) = sides.copy else {
            return sides.stored.map_or(Ok(()), |stored| absent.put(&id, stored));
        };
        listings += 1;
        let stored = sides.stored.map(|stored| stored.profile);
        // The width ignores another home.
        if let Some(stored) = stored.filter(|_| digest.is_some()) {
            width.add(&record, &stored);
        }
        scope.on_record(&id, &record, stored.as_ref(), digest.is_some());
        Ok(())
    })?;
    let findings = copy.completeness.findings(listings, copy.counts.oldest);
    let absent = absent.finish()?;
    // An empty copy is no evidence of any scope, and is never applied.
    for stage in STAGES.into_iter().filter(|_| listings > 0) {
        for number in 0..PARTS {
            absent.read(number, |id, side| scope.on_absent(stage, &id, &side.profile))?;
        }
        let is_waived = |facet: Facet| match facet {
            Facet::Stem => args.all_sources || args.complete,
            _ if facet.is_source() => args.all_sources,
            _ => args.complete,
        };
        for &facet in stage.iter().filter(|facet| !is_waived(**facet)) {
            scope.decide(facet, &findings.filtered);
        }
    }
    Ok((Evidence { scope, width }, findings))
}

/// Returns whether a record has fewer fields than a dated listing, and no sign of being newer.
/// Writing it would not be a repair, unless it hides the listing.
fn only_loses(record: &Profile, stored: &Profile) -> bool {
    let is_undated = record.modified.is_none() && stored.modified.is_some();
    let loses = lacks_columns(record, stored) && (is_undated || is_same_version(record, stored))
        || is_same_version(record, stored) && record.members < stored.filled;
    loses && (stored.is_hidden || !record.is_hidden)
}

impl Comparison {
    fn on_absent(&mut self, id: String, facet: Option<Facet>) -> Option<Differing> {
        match facet {
            Some(facet) => self.outside.entry(facet).or_default().add(&id),
            None => self.extra.add(&id),
        }
        let difference = match facet {
            Some(facet) if facet.is_source() => return None,
            Some(_) => Difference::NotCovered,
            None => Difference::Extra,
        };
        Some(Differing { id, difference, withheld: None, modified: None, digest: None })
    }

    fn on_present(
        &mut self,
        args: &ReconcileArgs,
        Evidence { width, .. }: &Evidence,
        id: String,
        Side { digest, profile: record, .. }: Side,
        sides: &Sides,
    ) -> Option<Differing> {
        let stored = sides.stored.map(|stored| stored.profile);
        let withheld = match stored {
            _ if args.overwrite || digest.is_none() => None,
            _ if sides.is_contested => Some(Objection::Conflict),
            _ if sides.is_equal() => None,
            // The store ignores an older record, so it may well be smaller.
            Some(stored) if !args.copy_wins && is_older(&record, &stored) => {
                is_conflict(&record, &stored).then_some(Objection::Conflict)
            }
            Some(stored) => {
                let is_narrow = width.is_narrow() || self.findings.has_fixed_columns;
                let withheld = objection(&record, &stored, is_narrow)
                    .or(only_loses(&record, &stored).then_some(Objection::Partial));
                if withheld.is_none() && is_narrow && lacks_columns(&record, &stored) {
                    self.narrower.add(&id);
                }
                withheld
            }
            None => width.is_partial_throughout().then_some(Objection::Partial),
        };
        if sides.is_equal() && withheld.is_none() {
            self.equal += 1;
            // The store keeps both rows of a doubtful listing until it is written again.
            if let Some(digest) = digest.filter(|_| args.apply && sides.is_stored_twice) {
                self.write.insert(hash(digest), false);
            }
            return None;
        }
        match withheld {
            Some(Objection::Conflict) => self.conflicts.add(&id),
            Some(Objection::Partial) => {
                self.partial.add(&id);
                let is_current = stored.is_some_and(|stored| is_same_version(&record, &stored));
                self.partial_but_current += u64::from(is_current);
            }
            None => {}
        }
        let is_missing = stored.is_none();
        self.missing += u64::from(is_missing);
        self.different += u64::from(!is_missing);
        self.lost += u64::from(digest.is_none());
        let digest = digest.filter(|_| withheld.is_none());
        if let Some(digest) = digest.filter(|_| args.apply) {
            self.write.insert(hash(digest), is_missing);
        }
        let difference = if is_missing { Difference::Missing } else { Difference::Different };
        Some(Differing { id, difference, withheld, modified: record.modified, digest })
    }

    /// Returns the number of the source's listings whose groups the copy leaves out.
    pub(super) fn not_covered(&self) -> u64 {
        let groups = self.outside.iter().filter(|(facet, _)| !facet.is_source());
        groups.map(|(_, listings)| listings.count).sum()
    }

    /// Returns the number of listings that `--apply` deletes.
    pub(super) fn deletes(&self, args: &ReconcileArgs) -> u64 {
        if args.keep_extra { 0 } else { self.extra.count }
    }

    /// Fails if the copy is known to lack listings that `--apply` would then delete, or if it seems
    /// to be read without its mapping, which would store every listing again.
    pub(super) fn check_complete(
        &self,
        args: &ReconcileArgs,
        copy: &ProviderCopy,
    ) -> anyhow::Result<()> {
        let is_unrelated = self.missing > 0 && self.equal + self.different == 0;
        ensure!(
            !(is_unrelated
                && copy.id_prefix.is_none()
                && self.outside.contains_key(&Facet::Prefix)),
            "nothing was changed: the store has none of these IDs, but has IDs with a prefix. Pass \
             the source's --mapping, or add a new source with `platbook load`"
        );
        if args.keep_extra {
            return Ok(());
        }
        ensure!(
            copy.counts.readable > 0,
            "nothing was changed: the copy has no listings, so --apply would empty the store"
        );
        let Findings { gap, is_unfinished, .. } = &self.findings;
        let matters = !args.complete && (*is_unfinished || self.extra.count > 0);
        if let Some(gap) = gap.as_ref().filter(|_| matters) {
            bail!(
                "nothing was changed: {gap}. Pass every page of a full copy, or --keep-extra to \
                 repair without deleting. If the copy is complete, pass --complete"
            );
        }
        Ok(())
    }
}

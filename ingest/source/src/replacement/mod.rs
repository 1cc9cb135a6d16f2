//! Decides whether a record may replace the stored listing that has its key.
//!
//! A write replaces the whole listing, which is wrong in two cases. A *conflict* is a record of
//! another home, typically because two MLSs use the same key. A *partial* record lacks what the
//! listing cannot do without: its ZIP, price, status or display flags, or half of its fields. A
//! record that lacks less is a new version, because providers do drop columns. `load`, `reconcile`
//! and `pull` share these rules, which compare the [`Profile`]s of two versions and perform no I/O.

mod flags;
mod profile;
#[cfg(test)]
mod tests;

pub use flags::Flags;
use platbook_listing::HomeIdentity;
pub use profile::{Columns, PROFILE_BYTES, Profile, label, lacking_fields};
use serde::{Deserialize, Serialize};

/// The number of listings from which a loss of fields is taken to be a property of the copy.
const NARROW_LISTINGS_MIN: u64 = 5;

/// Why a record must not be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Objection {
    /// It describes another home.
    Conflict,
    /// It lacks essential fields of the stored listing.
    Partial,
}

/// Returns whether both records name their MLS and the names differ, or `None` if one names none.
pub(crate) fn origins_differ(one: &Profile, other: &Profile) -> Option<bool> {
    let differ = |a: u32, b: u32| (a != 0 && b != 0).then_some(a != b);
    let by_prefix = differ(one.prefix, other.prefix).filter(|differ| *differ);
    by_prefix.or(differ(one.origin, other.origin)).or(differ(one.system, other.system))
}

/// Returns whether two records with the same key describe different homes.
pub fn is_conflict(one: &Profile, other: &Profile) -> bool {
    let zips_differ = one.zip != 0 && other.zip != 0 && one.zip != other.zip;
    // Under one key, `2 Alder` and `2 Alder Ln` are spellings of one address.
    let is_respelled = one.street != 0 && one.street == other.street;
    let address = if is_respelled { one.home.address } else { other.home.address };
    let (home, another) = (&one.home, &HomeIdentity { address, ..other.home });
    match origins_differ(one, other) {
        // An MLS may correct any fact about its own listing.
        Some(false) => false,
        // An MLS can also be renamed, so the same home is no conflict.
        Some(true) => {
            let agree = |a: u32, b: u32| a != 0 && a == b;
            let is_identified =
                agree(home.address, another.address) || agree(home.parcel, another.parcel);
            zips_differ || !is_identified || home.is_same(another) == Some(false)
        }
        // A correction changes the ZIP or the address, but hardly both.
        None => {
            zips_differ
                && home.address != 0
                && another.address != 0
                && home.is_same(another) == Some(false)
        }
    }
}

/// Returns whether a record is no smaller than the stored one, whatever its fields are called.
fn is_as_large(record: &Profile, stored: &Profile) -> bool {
    // The record's counts include what its own mapping has added.
    let appended = u32::from(stored.appended);
    record.members >= stored.members + appended && record.filled >= stored.filled + appended
}

/// Returns whether a record closes the stored listing or takes it off the market.
fn ends_offer(record: &Profile, stored: &Profile) -> bool {
    let has_ended = |one: &Profile| one.is_closed || one.is_off_market;
    has_ended(record) && !has_ended(stored)
}

/// Returns whether a record lacks so much that it cannot be a new version of the listing. A field
/// that is null is not lacking: that is how a provider clears it.
fn is_stub(record: &Profile, stored: &Profile) -> bool {
    // Without its status, a sold home would be taken for an offer.
    let lacks_status =
        stored.has_status && stored.is_inactive && !record.has_status && !record.is_inactive;
    // Providers remove the price of an offer that has ended.
    let lacks_price = stored.has_price && !record.has_price && !ends_offer(record, stored);
    let lacks_essentials = stored.zip != 0 && record.zip == 0 || lacks_price || lacks_status;
    // Empty cells count as members, so a table is also judged by the names that it lacks.
    platbook_protocol::vetting::sketch::is_stub(record.members, stored.filled, lacks_essentials)
        || lacks_essentials && stored.unseen > 0
        || lacks_columns(record, stored) && stored.unseen * 2 >= stored.filled
}

/// Returns whether a record omits a display flag, and so lifts an opt-out or may conceal a new one.
fn lacks_flags(record: &Profile, stored: &Profile, is_narrow: bool) -> bool {
    // A mapping adds no flag for an empty cell, so in a table only a missing column is evidence.
    let has_lost_fields = stored.unseen > 0 || !is_narrow && record.members < stored.members;
    let absent = if has_lost_fields { stored.flags.stated & !record.flags.named } else { 0 };
    // A record of the same size has renamed the flag.
    let dropped = if lacks_columns(record, stored) { absent | stored.unseen_flags } else { 0 };
    let lifted = stored.flags.denied & !record.flags.denied;
    // Without a status, the store lets only a flag with a value lift an opt-out.
    let needs_value = !record.has_status && !record.is_hidden && !stored.has_unclear_flag;
    let blank = if needs_value { !record.flags.stated } else { 0 };
    (absent | dropped | blank) & lifted != 0 || is_narrow && dropped != 0
}

/// Returns whether writing a record discards a field that no record of its copy has.
pub fn lacks_columns(record: &Profile, stored: &Profile) -> bool {
    stored.unseen > 0 && !is_as_large(record, stored)
}

/// Returns whether the provider gave both records the same modification time.
pub fn is_same_version(record: &Profile, stored: &Profile) -> bool {
    record.modified.is_some() && record.modified == stored.modified
}

/// Returns whether the provider changed the listing after it wrote the record.
pub fn is_older(record: &Profile, stored: &Profile) -> bool {
    record.modified.is_some() && record.modified < stored.modified
}

/// Judges a record. `is_narrow` says that the copy is known to leave columns out.
pub fn objection(record: &Profile, stored: &Profile, is_narrow: bool) -> Option<Objection> {
    if is_conflict(record, stored) {
        return Some(Objection::Conflict);
    }
    // Rejecting the end of an offer would leave the home for sale. A narrow copy of sales is the
    // exception, because it would erase the facts that make them comparables.
    let is_partial = if ends_offer(record, stored) && (record.is_off_market || !is_narrow) {
        lacks_flags(record, stored, false)
    } else {
        is_stub(record, stored) || lacks_flags(record, stored, is_narrow)
    };
    // Providers withdraw a listing with a short record, and an opt-out must take effect.
    let hides = record.is_hidden && !stored.is_hidden;
    (is_partial && !hides).then_some(Objection::Partial)
}

/// Collects the evidence that a copy as a whole leaves columns out.
#[derive(Debug, Default)]
pub struct Width {
    compared: u64,
    /// The records that lack a field which no record of the copy has, or that are stubs.
    narrower: u64,
    /// Those of them that are partial.
    partial: u64,
    /// Whether a record lacks such a field although the listing has not changed.
    is_proven: bool,
}

impl Width {
    /// Adds a record and the stored listing with its key.
    pub fn add(&mut self, record: &Profile, stored: &Profile) {
        let is_withdrawal = record.is_off_market && ends_offer(record, stored);
        if record.is_hidden && !stored.is_hidden || is_withdrawal || is_conflict(record, stored) {
            return;
        }
        // Providers drop fields when a listing closes, and when its address is withheld.
        let is_explained = record.is_inactive && record.status != stored.status
            || record.withholds_address && !stored.withholds_address;
        if is_explained && !is_same_version(record, stored) && !is_stub(record, stored) {
            return;
        }
        let lacks_columns = lacks_columns(record, stored);
        self.compared += 1;
        self.narrower += u64::from(lacks_columns || is_stub(record, stored));
        self.partial += u64::from(objection(record, stored, true).is_some());
        self.is_proven |= lacks_columns && is_same_version(record, stored);
    }

    fn is_nearly_all(&self, count: u64) -> bool {
        count >= NARROW_LISTINGS_MIN && count * 10 >= self.compared * 9
    }

    /// Returns whether nearly all records are partial, so that those of new listings are too.
    pub fn is_partial_throughout(&self) -> bool {
        self.is_nearly_all(self.partial)
    }

    /// Returns whether a field that no record has was left out, rather than cleared.
    pub fn is_narrow(&self) -> bool {
        self.is_proven || self.is_nearly_all(self.narrower)
    }
}

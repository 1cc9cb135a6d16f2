//! Decides which of the stored listings that a copy lacks it could have had.
//!
//! The store does not record the source of a listing, and a copy does not state what it covers.
//! Both are inferred: listings are grouped by each [`Facet`], and a group is outside the copy if
//! the copy has next to none of its listings. Only listings inside the copy can be extra.

use std::collections::{HashMap, HashSet};

use platbook_listing::Field;
use platbook_source::replacement::{Profile, is_conflict, label, lacks_columns, objection};

/// The number of groups that are counted for one facet and side.
const GROUPS_MAX: usize = 1 << 18;
/// A group is outside the copy if the copy's share of it is below the average by this factor.
/// A few of its listings can be present because they have just left the group.
const SHARE_FACTOR: u128 = 4;

/// A property by which a copy may be limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Facet {
    Prefix,
    Origin,
    System,
    KeyForm,
    Stem,
    Status,
    PropertyType,
    Zip,
}

const FACETS: usize = 8;
/// The facets in the order in which they are applied. Each stage counts only the listings that the
/// earlier ones have left inside the copy.
pub(crate) const STAGES: [&[Facet]; 3] = [
    &[Facet::Prefix, Facet::Origin, Facet::System],
    &[Facet::KeyForm, Facet::Stem],
    &[Facet::Status, Facet::PropertyType, Facet::Zip],
];

impl Facet {
    /// Returns whether the facet tells sources apart, rather than parts of one source.
    pub(crate) fn is_source(self) -> bool {
        self <= Facet::KeyForm
    }

    /// The name in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Facet::Prefix => "id_prefix",
            Facet::Origin => "originating system",
            Facet::System => "source system",
            Facet::KeyForm => "key column or id_prefix",
            Facet::Stem => "kind of ID",
            Facet::Status => "status",
            Facet::PropertyType => "property type",
            Facet::Zip => "ZIP",
        }
    }

    /// The number of listings outside the copy that shows it to be limited by this facet. The last
    /// listing of a ZIP is removed all the time, but the last one of a status is not.
    fn evidence_min(self) -> u64 {
        match self {
            Facet::Stem => 5,
            Facet::Zip => 3,
            _ => 1,
        }
    }

    fn of(field: Field) -> Facet {
        match field {
            Field::PropertyType => Facet::PropertyType,
            Field::PostalCode => Facet::Zip,
            _ => Facet::Status,
        }
    }
}

/// Returns the words with which an ID starts, such as `coast-` in `coast-17` or `OC` in `OC17`.
fn stem(id: &str) -> &str {
    let is_separator = |c: char| !c.is_alphanumeric();
    let words = id
        .split_inclusive(is_separator)
        .take_while(|word| word.starts_with(char::is_alphabetic) && word.ends_with(is_separator));
    match words.map(str::len).sum() {
        0 => &id[..id.find(|c: char| c.is_ascii_digit()).unwrap_or(0)],
        end => &id[..end],
    }
}

/// The number of listings in each group.
#[derive(Debug, Default)]
struct Tally {
    groups: HashMap<u32, u64>,
    total: u64,
}

impl Tally {
    fn add(&mut self, group: u32) {
        self.total += 1;
        if self.groups.len() < GROUPS_MAX || self.groups.contains_key(&group) {
            *self.groups.entry(group).or_default() += 1;
        }
    }
}

/// What a copy covers.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// The `id_prefix` of the mapping, or `None` without one.
    id_prefix: Option<String>,
    present: [Tally; FACETS],
    absent: [Tally; FACETS],
    /// The groups that are inside the copy, for each facet by which it is limited.
    inside: [Option<HashSet<u32>>; FACETS],
}

impl Scope {
    pub(crate) fn new(id_prefix: Option<String>) -> Scope {
        Scope { id_prefix, ..Scope::default() }
    }

    fn group(&self, facet: Facet, id: &str, profile: &Profile) -> u32 {
        let prefix = self.id_prefix.as_deref().unwrap_or_default();
        match facet {
            // A record that has not kept its original key is taken to have the mapping's prefix.
            Facet::Prefix if profile.prefix == label(prefix) => 0,
            Facet::Prefix => profile.prefix,
            Facet::Origin => profile.origin,
            Facet::System => profile.system,
            Facet::KeyForm => profile.key_form,
            Facet::Stem => label(stem(id.strip_prefix(prefix).unwrap_or(id))),
            Facet::Status => profile.status,
            Facet::PropertyType => profile.property_type,
            Facet::Zip => profile.zip,
        }
    }

    /// Counts a record of the copy, which may be only a key, and the stored listing with its ID.
    pub(crate) fn on_record(
        &mut self,
        id: &str,
        record: &Profile,
        stored: Option<&Profile>,
        has_body: bool,
    ) {
        let stored = stored.filter(|stored| !is_conflict(record, stored));
        let is_whole = has_body
            && stored.is_none_or(|stored| {
                !lacks_columns(record, stored) && objection(record, stored, true).is_none()
            });
        self.on_present(id, record, stored, is_whole);
    }

    /// Counts a listing that the copy has. `stored` is the stored version of the same home, which
    /// supplies what a key or a partial record does not say.
    fn on_present(&mut self, id: &str, record: &Profile, stored: Option<&Profile>, is_whole: bool) {
        for facet in STAGES.into_iter().flatten().copied() {
            let own = self.group(facet, id, record);
            let kept = stored.map(|stored| self.group(facet, id, stored));
            let groups = match facet {
                // A mapping states its prefix, even if one of its IDs is also another source's.
                Facet::Prefix if self.id_prefix.is_some() => [Some(own), None],
                // The store may know the source under an earlier name.
                _ if is_whole => [Some(own), kept.filter(|kept| facet.is_source() && *kept != own)],
                // A narrow record without a status is read as active, so the store knows better.
                Facet::Status => [kept, None],
                Facet::Stem => [Some(own), None],
                _ => [Some(own).filter(|own| *own != 0).or(kept), None],
            };
            groups.into_iter().flatten().for_each(|group| self.present[facet as usize].add(group));
        }
    }

    /// Counts a stored listing that the copy lacks, unless an earlier stage has excluded it.
    pub(crate) fn on_absent(&mut self, stage: &[Facet], id: &str, stored: &Profile) {
        if self.excluding(id, stored).is_none() {
            for &facet in stage {
                let group = self.group(facet, id, stored);
                self.absent[facet as usize].add(group);
            }
        }
    }

    /// Decides whether the copy is limited by a facet, once all listings have been counted for it.
    /// `filtered` are the fields on which the copy's query is known to filter.
    pub(crate) fn decide(&mut self, facet: Facet, filtered: &[Field]) {
        let (present, absent) = (&self.present[facet as usize], &self.absent[facet as usize]);
        let all = u128::from(present.total + absent.total);
        let is_inside = |group: &u32, has: u64| {
            let size = u128::from(has + absent.groups.get(group).copied().unwrap_or(0));
            u128::from(has) * SHARE_FACTOR * all >= u128::from(present.total) * size
        };
        let groups = present.groups.iter().filter(|(group, has)| is_inside(group, **has));
        let inside: HashSet<u32> = groups.map(|(group, _)| *group).collect();
        let explained: u64 = inside.iter().filter_map(|group| absent.groups.get(group)).sum();
        // If the copy has many groups of one listing, then many of the removed listings were alone
        // in theirs as well (the Good-Turing estimate). Twice that share is still no evidence.
        let uncounted = present.total - present.groups.values().sum::<u64>();
        let alone = uncounted + present.groups.values().filter(|has| **has == 1).count() as u64;
        let by_chance = 2 * alone * absent.total / present.total.max(1);
        let is_stated =
            STAGES[0].contains(&facet) || filtered.iter().any(|f| Facet::of(*f) == facet);
        if is_stated || absent.total - explained >= facet.evidence_min() + by_chance {
            self.inside[facet as usize] = Some(inside);
        }
    }

    /// Returns the first facet that puts a stored listing outside the copy.
    pub(crate) fn excluding(&self, id: &str, stored: &Profile) -> Option<Facet> {
        STAGES.into_iter().flatten().copied().find(|facet| {
            let inside = self.inside[*facet as usize].as_ref();
            inside.is_some_and(|inside| !inside.contains(&self.group(*facet, id, stored)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of the absent listings are outside a copy, given the ZIP of each listing.
    fn outside(present: &[u32], absent: &[u32]) -> usize {
        let profile = |zip: &u32| Profile { zip: *zip, ..Profile::default() };
        let mut scope = Scope::new(None);
        present.iter().for_each(|zip| scope.on_present("1", &profile(zip), None, true));
        absent.iter().for_each(|zip| scope.on_absent(&[Facet::Zip], "1", &profile(zip)));
        scope.decide(Facet::Zip, &[]);
        absent.iter().filter(|zip| scope.excluding("1", &profile(zip)).is_some()).count()
    }

    #[test]
    fn a_group_is_outside_the_copy_only_if_chance_does_not_explain_its_absence() {
        assert_eq!(outside(&[1; 50], &[1, 2, 3, 4]), 3);
        assert_eq!(outside(&[1; 50], &[1, 2]), 0, "the last listing of a ZIP was removed");
        assert_eq!(outside(&[1, 2, 3, 4, 5, 6], &[7, 8, 9]), 0, "each has a ZIP of its own");
        assert_eq!(outside(&[&[1; 50][..], &[2]].concat(), &[2; 40]), 40, "one has moved");
    }

    #[test]
    fn the_stem_of_an_id_is_its_leading_words() {
        let stems = ["a-b-17", "a-17-b", "OC17", "17", "é-x", "abc", ""].map(stem);
        assert_eq!(stems, ["a-b-", "a-", "OC", "", "é-", "", ""]);
    }
}

//! The listings of the homes that users have worked on.
//!
//! A note or a favourite stays under the listing ID that it was saved with, and applies to every
//! listing of the same home. Feeds delete the listings that have ended, so the identity of each one
//! is stored. Homes are never merged: a corrected address ends a relation, and nothing is lost.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use platbook_listing::{HomeIdentity, Listing, Market};
use platbook_protocol::Zip;
use serde::{Deserialize, Serialize};

use crate::model::notification::has_ended;

/// The number of listings that are read for one key, because a whole building can share a parcel.
pub(crate) const PER_KEY_MAX: usize = 64;
/// The number of other listings that a home reports.
const RELATIVES_MAX: usize = 20;

/// A ZIP, with the hash of a parcel number or of an address. It is stored, and never negative.
pub(crate) type HomeKey = i64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Standing {
    /// Deleted or hidden.
    #[default]
    Gone,
    /// Closed or off the market.
    Ended,
    Open,
}

/// What was last public about a listing. Field names are part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct HomeListing {
    pub(crate) id: String,
    pub(crate) revision: u64,
    /// Zero stands for an unknown value in this field and the next three.
    zip: u32,
    parcel: u32,
    address: u32,
    area: u32,
    is_lease: bool,
    pub(crate) standing: Standing,
    pub(crate) status: Option<String>,
    pub(crate) price: Option<u64>,
    /// The day on which it came on the market.
    listed: Option<i32>,
    /// Whether the store has been searched for the home's other listings.
    pub(crate) is_searched: bool,
}

impl HomeListing {
    /// A withheld address leaves no identity, because another listing of the home would reveal it.
    pub(crate) fn new(id: &str, revision: u64, zip: Zip, listing: &Listing<'_>) -> HomeListing {
        let Some(listing) = listing.clone().into_public() else {
            return HomeListing::gone(id, revision);
        };
        let HomeIdentity { parcel, address, area } = listing.home();
        let is_known = listing.status().is_some() || has_ended(&listing);
        HomeListing {
            zip: zip.as_str().parse().unwrap_or(0),
            parcel,
            address,
            area,
            is_lease: listing.market() == Market::Lease,
            standing: if has_ended(&listing) { Standing::Ended } else { Standing::Open },
            status: listing.status_name().filter(|_| is_known).map(String::from),
            price: listing.list_price(),
            listed: listing.listed_on().or(listing.closed_on()).map(|date| date.0),
            ..HomeListing::gone(id, revision)
        }
    }

    pub(crate) fn gone(id: &str, revision: u64) -> HomeListing {
        HomeListing { id: id.to_string(), revision, ..HomeListing::default() }
    }

    pub(crate) fn zip(&self) -> Zip {
        Zip::try_parse(&format!("{:05}", self.zip)).unwrap_or(Zip::Unknown)
    }

    /// Returns the keys of the parcel and of the address.
    pub(crate) fn keys(&self) -> [Option<HomeKey>; 2] {
        [self.parcel, self.address].map(|hash| {
            (self.zip != 0 && hash != 0).then(|| i64::from(self.zip) << 32 | i64::from(hash))
        })
    }

    /// Returns whether `other` is another listing of this home, in the same market.
    pub(crate) fn is_relative(&self, other: &HomeListing) -> bool {
        if self.id == other.id || (self.zip, self.is_lease) != (other.zip, other.is_lease) {
            return false;
        }
        let [own, theirs] = [self, other].map(|it| HomeIdentity {
            parcel: it.parcel,
            address: it.address,
            area: it.area,
        });
        if self.standing == Standing::Open && other.standing == Standing::Open {
            return own.is_same_offer(&theirs, [self, other].map(|it| it.price.unwrap_or(0)));
        }
        // A home can return at any price, and after an extension.
        [own, HomeIdentity { area: 0, ..own }].iter().any(|it| it.is_same(&theirs) == Some(true))
    }

    /// Returns the row that this version leaves in place of `stored`.
    pub(crate) fn replacing(self, stored: &HomeListing) -> HomeListing {
        if self.revision < stored.revision {
            return stored.clone();
        }
        if self.standing == Standing::Gone {
            // The provider has withdrawn the listing, so only what identifies its home is kept.
            let HomeListing { zip, parcel, address, area, is_lease, is_searched, .. } = *stored;
            return HomeListing { zip, parcel, address, area, is_lease, is_searched, ..self };
        }
        HomeListing { is_searched: stored.is_searched && self.keys() == stored.keys(), ..self }
    }
}

/// Some stored listings, by ID and by home.
#[derive(Default)]
pub(crate) struct Homes {
    by_id: HashMap<String, HomeListing>,
    by_key: HashMap<HomeKey, BTreeSet<String>>,
}

impl Homes {
    pub(crate) fn extend(&mut self, listings: impl IntoIterator<Item = HomeListing>) {
        for listing in listings {
            for key in listing.keys().into_iter().flatten() {
                self.by_key.entry(key).or_default().insert(listing.id.clone());
            }
            self.by_id.insert(listing.id.clone(), listing);
        }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&HomeListing> {
        self.by_id.get(id)
    }

    /// Applies a new version of a listing. Returns the row to store, if its home is followed.
    pub(crate) fn apply(&mut self, version: HomeListing) -> Option<HomeListing> {
        let row = match self.get(&version.id) {
            Some(stored) => version.replacing(stored),
            None if self.relatives_of(&version).is_empty() => return None,
            None => version,
        };
        self.extend([row.clone()]);
        Some(row)
    }

    /// Returns the other listings of a listing's home, starting with the most current one.
    pub(crate) fn relatives(&self, id: &str) -> Vec<&HomeListing> {
        self.get(id).map(|own| self.relatives_of(own)).unwrap_or_default()
    }

    fn relatives_of(&self, own: &HomeListing) -> Vec<&HomeListing> {
        let lists = own.keys().into_iter().flatten().filter_map(|key| self.by_key.get(&key));
        let ids: BTreeSet<&String> = lists.flatten().collect();
        let mut found: Vec<_> = ids.into_iter().map(|id| &self.by_id[id]).collect();
        found.retain(|other| own.is_relative(other));
        found.sort_by_key(|it| Reverse((it.standing, it.listed, it.revision)));
        found.truncate(RELATIVES_MAX);
        found
    }

    /// Returns `id` and the other public listings of its home, starting with the one to show.
    /// Returns nothing if there is no other.
    pub(crate) fn listings(&self, id: &str) -> Vec<String> {
        let mut all = self.relatives(id);
        all.retain(|it| it.standing != Standing::Gone);
        let Some((own, best)) = self.get(id).zip(all.first()) else { return Vec::new() };
        // A second source does not replace the listing that the user chose.
        let is_current = own.standing == Standing::Open
            || (own.standing, own.listed, own.revision)
                > (best.standing, best.listed, best.revision);
        all.insert(usize::from(!is_current), own);
        all.into_iter().map(|it| it.id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(id: &str, revision: u64, fields: &str) -> HomeListing {
        let body =
            format!(r#"{{"Zip":98103,"Address":"1 Elm St #1","SqFt":900,"Price":500{fields}}}"#);
        let listing = platbook_listing::read(body.as_bytes());
        HomeListing::new(id, revision, listing.zip(), &listing)
    }

    fn following(fields: &str) -> Homes {
        let mut homes = Homes::default();
        homes.extend([version("old", 2, fields)]);
        homes
    }

    #[test]
    fn work_reaches_only_the_public_listings_of_the_same_home() {
        let ended = r#","Status":"Canceled""#;
        for (old, new, expected) in [
            (ended, "", "new old"),
            (ended, r#","ListPrice":400"#, "new old"),
            ("", "", "old new"),
            ("", r#","ListPrice":400"#, ""),
            (r#","Status":"Sold","APN":"7""#, r#","APN":"7","LivingArea":1400"#, "new old"),
            (r#","Status":"Sold","APN":"7""#, r#","APN":"8""#, ""),
            (ended, r#","UnitNumber":"2""#, ""),
            (ended, r#","PostalCode":"10001""#, ""),
            (ended, r#","PropertyType":"Rental""#, ""),
            (ended, r#","MlgCanView":false"#, ""),
            (ended, r#","ShowAddress":"N""#, ""),
            (r#","ShowAddress":"N""#, "", ""),
        ] {
            let mut homes = following(old);
            let is_stored = homes.apply(version("new", 3, new)).is_some();
            assert_eq!(homes.listings("old").join(" "), expected, "{old} {new}");
            assert_eq!(is_stored, !expected.is_empty());
        }
    }

    #[test]
    fn a_deleted_listing_still_identifies_its_home_but_is_not_named_to_others() {
        let mut homes = following("");
        for change in [HomeListing::gone("old", 3), version("old", 1, ""), version("new", 4, "")] {
            homes.apply(change);
        }
        assert_eq!(homes.listings("old"), ["new", "old"]);
        assert!(homes.listings("new").is_empty() && homes.get("old").unwrap().price.is_none());
        homes.apply(version("new", 5, r#","UnitNumber":"2""#));
        assert!(homes.listings("old").is_empty(), "a correction ends the relation");
    }

    #[test]
    fn the_stored_form_is_stable() {
        let json = concat!(
            r#"{"id":"a","revision":2,"zip":98103,"parcel":0,"address":937496501,"area":900,"#,
            r#""is_lease":false,"standing":"open","status":"Active","price":500,"listed":null,"#,
            r#""is_searched":false}"#
        );
        let listing = version("a", 2, r#","Status":"Active""#);
        assert_eq!(serde_json::to_string(&listing).unwrap(), json);
        assert_eq!(listing.keys(), [None, Some(98_103 << 32 | 937_496_501)]);
    }
}

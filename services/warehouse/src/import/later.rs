//! Refuses a snapshot whose rows would falsify the history after a later import.
//!
//! An import stores only its differences from the earlier ones. If March has omitted a listing that
//! was unchanged since January, a price from February would last for ever. A snapshot can leave no
//! row at all, so each import also records itself in a domain of `listing_changes`.

use std::collections::BTreeSet;

use platbook_delta::action::{Action, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Domain key prefix for an [`Extent`].
const KEY: &str = "platbook.snapshot-";
/// The most ZIPs that a record lists. With more, it stands for all.
const ZIPS_MAX: usize = 256;

/// What an imported snapshot says about the listings for which it has stored no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// Its time, in milliseconds since 1970.
    pub(super) at: u64,
    pub(super) id_prefix: String,
    pub(super) is_partial: bool,
    /// The ZIPs in which a partial snapshot had unchanged listings, or `None` for all.
    pub(super) unchanged: Option<BTreeSet<String>>,
}

impl Extent {
    pub(crate) fn new(at: TimeMs, id_prefix: &str, is_partial: bool) -> Extent {
        let unchanged = is_partial.then(BTreeSet::new);
        Extent { at: at.0, id_prefix: id_prefix.to_string(), is_partial, unchanged }
    }

    pub(super) fn add_unchanged(&mut self, more: BTreeSet<String>) {
        self.unchanged.iter_mut().for_each(|zips| zips.extend(more.iter().cloned()));
        self.unchanged.take_if(|zips| zips.len() > ZIPS_MAX);
    }

    pub(crate) fn action(&self) -> Action {
        let configuration = serde_json::to_string(self).expect("strings and numbers serialize");
        let domain = format!("{KEY}{}-{:016x}", self.at, xxh3_64(configuration.as_bytes()));
        Action::DomainMetadata(Domain { domain, configuration, removed: false })
    }

    /// Returns whether the snapshot may have confirmed the state that a listing had before it.
    /// `zip` is `None` if the listing did not exist.
    pub(super) fn confirms(&self, id: &str, zip: Option<&str>) -> bool {
        let has = |zip: &str| self.unchanged.as_ref().is_none_or(|zips| zips.contains(zip));
        id.starts_with(&self.id_prefix) && (!self.is_partial || zip.is_some_and(has))
    }

    /// Returns whether two imports must not be computed without knowing of each other.
    pub(super) fn conflicts_with(&self, other: &Extent) -> bool {
        let overlap = self.id_prefix.starts_with(&other.id_prefix)
            || other.id_prefix.starts_with(&self.id_prefix);
        overlap && self.at != other.at && !(self.is_partial && other.is_partial)
    }
}

fn domains(changes: &Snapshot) -> impl Iterator<Item = &String> {
    let all = changes.domains.range(KEY.to_string()..);
    all.take_while(|(key, _)| key.starts_with(KEY)).map(|(_, value)| value)
}

/// Returns the recorded snapshots. Earlier releases recorded none.
pub(super) fn recorded(changes: &Snapshot) -> Vec<Extent> {
    domains(changes).filter_map(|text| serde_json::from_str(text).ok()).collect()
}

/// Returns a number that grows with the imported snapshots.
pub(crate) fn count(changes: &Snapshot) -> usize {
    domains(changes).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_snapshot_confirms_only_the_zips_of_its_unchanged_listings() {
        let stored = r#"{"at":7,"id_prefix":"a-","is_partial":true,"unchanged":["98103"]}"#;
        let mut extent = Extent::new(TimeMs(7), "a-", true);
        extent.add_unchanged(["98103".to_string()].into());
        assert_eq!(serde_json::to_string(&extent).unwrap(), stored);
        assert!(extent.confirms("a-1", Some("98103")));
        assert!(!extent.confirms("b-1", Some("98103")));
        assert!(!extent.confirms("a-1", Some("98104")) && !extent.confirms("a-1", None));
        assert!(Extent::new(TimeMs(7), "", false).confirms("a-1", None));
    }
}

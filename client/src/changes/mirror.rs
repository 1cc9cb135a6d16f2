//! An in-memory copy of a stream's listings that handles deletes, moves, duplicates and resyncs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use platbook_protocol::{ListingId, Revision, Zip};

use super::event::{Change, ChangeOp, Event, FilterTransition};
use crate::listing::Listing;

/// A map from listing ID to a value of type `T` derived from the listing. If every event of a
/// stream is applied, it matches the store at the stream's position.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use platbook_client::changes::Mirror;
///
/// let mut prices = Mirror::new();
/// let mut changes = client.changes().follow()?;
/// while let Some(event) = changes.try_next().await? {
///     prices.apply(&event, |listing| {
///         listing.json::<serde_json::Value>().ok()?["ListPrice"].as_u64()
///     });
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Mirror<T> {
    rows: HashMap<ListingId, Row<T>>,
    zips: BTreeMap<Zip, BTreeSet<ListingId>>,
    /// The number of snapshots that have begun.
    generation: u64,
}

#[derive(Clone, Debug)]
struct Row<T> {
    zip: Zip,
    revision: Revision,
    value: T,
    /// The generation in which it was last delivered.
    generation: u64,
}

impl<T> Default for Mirror<T> {
    fn default() -> Mirror<T> {
        Mirror { rows: HashMap::new(), zips: BTreeMap::new(), generation: 0 }
    }
}

impl<T> Mirror<T> {
    /// Creates an empty mirror.
    pub fn new() -> Mirror<T> {
        Mirror::default()
    }

    /// Applies an event and returns the affected ZIPs. `make` derives the value for each listing
    /// that is stored. A stream without bodies stores nothing.
    pub fn apply(&mut self, event: &Event, make: impl FnOnce(&Listing) -> T) -> BTreeSet<Zip> {
        match event {
            Event::Change(change) => self.on_change(change, make),
            Event::StateBegin => {
                self.generation += 1;
                BTreeSet::new()
            }
            Event::StateEnd { is_whole: true } => self.drop_stale_rows(),
            Event::StateEnd { is_whole: false }
            | Event::Resolved { .. }
            | Event::ShardResolved { .. }
            // Only for groups, whose members share one copy.
            | Event::ShardBegin { .. }
            | Event::ShardEnd { .. }
            | Event::Late(_)
            | Event::Skipped
            | Event::CatchUp { .. }
            | Event::TrimmingSoon { .. } => BTreeSet::new(),
        }
    }

    fn on_change(&mut self, change: &Change, make: impl FnOnce(&Listing) -> T) -> BTreeSet<Zip> {
        let Change { id, zip, revision, what, passage: transition, .. } = change;
        let known = self.rows.get(id).map(|row| row.revision);
        let is_gone = *transition == Some(FilterTransition::Leave);
        let decoded;
        let what = match what {
            ChangeOp::LazyUpsert(listing) => {
                let listing = listing.decode();
                // Keeping the previous version would hide the loss.
                decoded = listing.map_or_else(
                    |error| {
                        tracing::error!(%id, %error, "removing a corrupt listing from the mirror");
                        ChangeOp::Delete
                    },
                    |listing| ChangeOp::Upsert(Some(listing)),
                );
                &decoded
            }
            what => what,
        };
        match what {
            ChangeOp::Upsert(_) if is_gone && known.is_some_and(|known| *revision >= known) => {
                self.remove(id).into_iter().collect()
            }
            ChangeOp::Upsert(_) if is_gone => BTreeSet::new(),
            // At a tie the upsert wins: a move is a delete and an upsert of one revision.
            ChangeOp::Upsert(Some(listing)) if known.is_none_or(|known| *revision >= known) => {
                let mut touched: BTreeSet<Zip> = self.remove(id).into_iter().collect();
                touched.insert(*zip);
                let (zip, revision, generation) = (*zip, *revision, self.generation);
                let row = Row { zip, revision, value: make(listing), generation };
                self.rows.insert(id.clone(), row);
                self.zips.entry(zip).or_default().insert(id.clone());
                touched
            }
            ChangeOp::Delete | ChangeOp::MovedTo(_)
                if known.is_some_and(|known| *revision > known) =>
            {
                self.remove(id).into_iter().collect()
            }
            ChangeOp::Upsert(_)
            | ChangeOp::LazyUpsert(_)
            | ChangeOp::Delete
            | ChangeOp::MovedTo(_) => BTreeSet::new(),
        }
    }

    fn drop_stale_rows(&mut self) -> BTreeSet<Zip> {
        let is_old = |row: &Row<T>| row.generation != self.generation;
        let old = self.rows.iter().filter(|(_, row)| is_old(row)).map(|(id, _)| id.clone());
        let old: Vec<ListingId> = old.collect();
        old.iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Removes a listing and returns its ZIP.
    fn remove(&mut self, id: &ListingId) -> Option<Zip> {
        let Row { zip, .. } = self.rows.remove(id)?;
        if let Some(ids) = self.zips.get_mut(&zip) {
            ids.remove(id);
            if ids.is_empty() {
                self.zips.remove(&zip);
            }
        }
        Some(zip)
    }

    /// Returns the value for a listing.
    pub fn get(&self, id: &ListingId) -> Option<&T> {
        self.rows.get(id).map(|row| &row.value)
    }

    /// Iterates over the listings in a ZIP in ID order.
    pub fn zip(&self, zip: Zip) -> impl Iterator<Item = (&ListingId, &T)> {
        let ids = self.zips.get(&zip).into_iter().flatten();
        ids.filter_map(|id| Some((id, &self.rows.get(id)?.value)))
    }

    /// Iterates over the non-empty ZIPs.
    pub fn zips(&self) -> impl Iterator<Item = Zip> {
        self.zips.keys().copied()
    }

    /// Iterates over all listings and their ZIPs in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = (&ListingId, Zip, &T)> {
        self.rows.iter().map(|(id, row)| (id, row.zip, &row.value))
    }

    /// Returns the number of listings.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether the mirror has no listings.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::{Seq, ShardId, TimeMs};

    use super::*;

    fn change(zip: &str, revision: u64, what: ChangeOp) -> Event {
        Event::Change(Box::new(Change {
            origin: None,
            shard: ShardId(1),
            seq: Seq(1),
            what,
            id: ListingId::try_new("a").expect("an id"),
            zip: zip.parse().expect("a ZIP"),
            revision: Revision(revision),
            at: TimeMs(0),
            before: None,
            after: None,
            changed: Vec::new(),
            prev: Seq(0),
            passage: None,
            is_state: false,
        }))
    }

    fn upsert(zip: &str, revision: u64) -> Event {
        change(zip, revision, ChangeOp::Upsert(Some(Listing::new("{}".into()))))
    }

    fn moved(from: &str, to: &str, revision: u64) -> Event {
        change(from, revision, ChangeOp::MovedTo(to.parse().expect("a ZIP")))
    }

    /// Returns the events of a listing in two ZIPs on different shards, and its final ZIP. Each
    /// step is the ZIP of an upsert, or `None` for a delete.
    fn events_of(steps: &[Option<usize>]) -> ([Vec<Event>; 2], Option<usize>) {
        const ZIPS: [&str; 2] = ["98103", "98004"];
        let mut shards = [Vec::<Event>::new(), Vec::new()];
        let mut place: Option<usize> = None;
        for (step, next) in steps.iter().enumerate() {
            let revision = step as u64 + 1;
            match (place, *next) {
                (Some(old), Some(new)) if old != new => {
                    shards[old].push(moved(ZIPS[old], ZIPS[new], revision));
                }
                (Some(old), None) => {
                    shards[old].push(change(ZIPS[old], revision, ChangeOp::Delete))
                }
                _ => {}
            }
            if let Some(new) = *next {
                shards[new].push(upsert(ZIPS[new], revision));
            }
            place = *next;
        }
        (shards, place)
    }

    #[test]
    fn the_mirror_converges_under_any_interleaving_and_replay() {
        let choices = [None, Some(0), Some(1)];
        let (mut ends, mut orders) = (0, 0);
        for history in 0..3_usize.pow(5) {
            let steps = (0..5).map(|step| choices[history / 3_usize.pow(step) % 3]);
            let steps: Vec<Option<usize>> = steps.collect();
            let (shards, place) = events_of(&steps);
            let mut seen = BTreeSet::new();
            let mut open = vec![([0, 0], Mirror::new())];
            while let Some((at, mirror)) = open.pop() {
                let row = mirror.rows.values().next().map(|row: &Row<()>| (row.zip, row.revision));
                if !seen.insert((at, row)) {
                    continue;
                }
                orders += 1;
                if at == [shards[0].len(), shards[1].len()] {
                    let zip = place.map(|place| ["98103", "98004"][place].to_string());
                    assert_eq!(row.map(|(zip, _)| zip.to_string()), zip, "{steps:?}");
                    ends += 1;
                }
                for shard in 0..2 {
                    // A consumer that reconnects may receive the latest events again.
                    open.extend((0..at[shard]).map(|again| {
                        let mut back = at;
                        back[shard] = again;
                        (back, mirror.clone())
                    }));
                    if let Some(event) = shards[shard].get(at[shard]) {
                        let (mut next, mut mirror) = (at, mirror.clone());
                        next[shard] += 1;
                        mirror.apply(event, |_| ());
                        open.push((next, mirror));
                    }
                }
            }
        }
        assert!(ends >= 243 && orders > 2_000, "{ends} ends of {orders} states");
    }

    #[test]
    fn apply_returns_the_affected_zips() {
        let mut mirror = Mirror::new();
        let mut touched = |event: Event| -> Vec<String> {
            mirror.apply(&event, |_| ()).iter().map(ToString::to_string).collect()
        };
        assert_eq!(touched(upsert("98103", 1)), ["98103"]);
        assert_eq!(touched(upsert("98004", 2)), ["98004", "98103"]);
        assert_eq!(touched(moved("98103", "98004", 2)), [] as [&str; 0]);
        assert_eq!(touched(change("98004", 3, ChangeOp::Delete)), ["98004"]);
        assert_eq!(touched(change("98004", 3, ChangeOp::Delete)), [] as [&str; 0]);
    }
}

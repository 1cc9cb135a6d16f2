//! Caches which months of `listing_history` are complete, for a reader that follows the tables.
//!
//! The [fingerprints](crate::fold) cover the name of every file of the past months. They are
//! computed again only when one of those months has changed, and not for the present month's
//! commits, which arrive every minute.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use platbook_delta::action::{Action, CommitInfo};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{SlotRange, TimeMs};

use crate::fold::{self, Expected};
use crate::month::Month;
use crate::table::{Table, month_of};

/// A random stamp for each month whose files have changed since a table was opened. The stamp
/// without a month also tells one opening from another.
#[derive(Clone, Debug)]
pub(crate) struct Edits(BTreeMap<Option<Month>, u64>);

impl Edits {
    pub(crate) fn new() -> Edits {
        Edits(BTreeMap::from([(None, rand::random())]))
    }

    /// Notes an action that is about to be applied to `table`.
    pub(crate) fn note(&mut self, table: &Snapshot, action: &Action) {
        let file = match action {
            Action::Add(file) => Some(file),
            Action::Remove(file) => table.files.get(&file.path),
            _ => None,
        };
        self.0.extend(file.map(|file| (month_of(file), rand::random::<u64>())));
    }

    /// Returns a number that changes with the files of the months before `month`.
    fn before(&self, month: Month) -> u64 {
        self.0.range(..Some(month)).fold(0, |all, (_, stamp)| all ^ stamp)
    }
}

/// A cache for [`fold::last_whole_month`].
#[derive(Debug, Default)]
pub struct WholeMonths(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    /// The present month and the stamp of the earlier ones in `listing_changes`.
    changes: Option<(Month, u64)>,
    /// The version of `listing_history`, and its commit.
    history: Option<(u64, Option<CommitInfo>)>,
    ranges: Vec<SlotRange>,
    expected: Expected,
    whole: Option<Month>,
    #[cfg(test)]
    computations: usize,
}

impl WholeMonths {
    /// Returns the result of [`fold::last_whole_month`].
    pub fn last(&self, changes: &Table, history: &Table, at: TimeMs) -> Option<Month> {
        let now = at.min(changes.clock().wall());
        let of_changes = Some((Month::of(now), changes.edits().before(Month::of(now))));
        let of_history = Some((history.snapshot().version, history.head().cloned()));
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.changes == of_changes && cached.history == of_history {
            return cached.whole;
        }
        let ranges = fold::ranges_of(history);
        if cached.changes != of_changes || cached.ranges != ranges {
            cached.expected = fold::expected(changes, &ranges, now);
            #[cfg(test)]
            {
                cached.computations += 1;
            }
        }
        cached.whole = fold::last_match(&cached.expected, history);
        cached.changes = of_changes;
        cached.history = of_history;
        cached.ranges = ranges;
        cached.whole
    }
}

#[cfg(test)]
mod tests {
    use platbook_delta::scope::Scope;

    use super::*;
    use crate::changes::{Reason, encode};
    use crate::compact::removed;
    use crate::derive::{Mode, derive_slots};
    use crate::fixtures::{append, row, table};
    use crate::listing::Interpreter;
    use crate::{history, ranges};

    #[tokio::test]
    async fn names_are_hashed_again_only_when_a_past_month_has_changed() {
        let mut changes = table().await;
        let now = changes.clock().wall();
        let earlier = TimeMs(Month::of(now).start().0 - 1);
        let previous = Some(Month::of(earlier));
        let file = vec![row("a", earlier.0, Reason::Feed, None)];
        let file = encode(file, &Interpreter::of(&changes).unwrap()).unwrap();
        let file = changes.write(Month::of(earlier), file).await.unwrap();
        changes.commit("WRITE", &[Action::Add(file.clone())], |_| true).await.unwrap();
        derive_slots(&changes, ranges::ALL, Mode::Incremental).await.unwrap();
        let mut reader = changes.sibling(changes.name(), Scope::all()).await.unwrap();
        let cache = WholeMonths::default();
        let mut ask = async || {
            reader.refresh().await.unwrap();
            let history = reader.sibling(history::TABLE, Scope::header()).await.unwrap();
            let whole = cache.last(&reader, &history, now);
            assert_eq!(whole, fold::last_whole_month(&reader, &history, now));
            (whole, cache.0.lock().unwrap().computations)
        };
        assert_eq!(ask().await, (previous, 1));
        append(&mut changes, vec![row("b", now.0, Reason::Feed, None)]).await;
        derive_slots(&changes, ranges::ALL, Mode::Incremental).await.unwrap();
        assert_eq!(ask().await, (previous, 1));

        let other = vec![row("c", earlier.0, Reason::Feed, None)];
        let other = encode(other, &Interpreter::of(&changes).unwrap()).unwrap();
        let other = changes.write(Month::of(earlier), other).await.unwrap();
        changes.commit("WRITE", &[Action::Add(other)], |_| true).await.unwrap();
        assert_eq!(ask().await, (None, 2));
        derive_slots(&changes, ranges::ALL, Mode::Incremental).await.unwrap();
        assert_eq!(ask().await, (previous, 2));
        changes.commit("DELETE", &[removed(&file, 0, true)], |_| true).await.unwrap();
        assert_eq!(ask().await, (None, 3));
    }
}

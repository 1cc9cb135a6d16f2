//! Applies withdrawals to the records of a backup while they are restored. Performs no I/O.

use std::collections::HashMap;

use super::{Recorded, Withdrawal};
use crate::database::records::Record;
use crate::users::entry::{Entry, EntryKind};
use crate::users::roster::{self, Remaining};
use crate::users::saved::SavedSearch;

/// Withdrawals this long before a backup are replayed too, because the clocks of replicas differ.
const CLOCK_SKEW_MS: u64 = 5_000;

pub(in crate::backup) struct Replay {
    /// The time of the backup.
    taken: u64,
    /// The latest time of each withdrawal.
    times: HashMap<Withdrawal, u64>,
    rosters: Vec<(u64, Remaining)>,
    /// Whether the last search was dropped, and with it the records that follow it.
    is_search_dropped: bool,
}

impl Replay {
    pub(in crate::backup) fn new(taken: u64) -> Replay {
        Replay { taken, times: HashMap::new(), rosters: Vec::new(), is_search_dropped: false }
    }

    /// Returns the time of the first withdrawal that the backup may lack.
    pub(in crate::backup) fn since(&self) -> u64 {
        self.taken.saturating_sub(CLOCK_SKEW_MS)
    }

    pub(in crate::backup) fn extend(&mut self, all: Vec<Recorded>) {
        for Recorded { at, withdrawal } in all {
            if let Withdrawal::Roster(remaining) = withdrawal {
                self.rosters.push((at, remaining));
            } else {
                let latest = self.times.entry(withdrawal).or_default();
                *latest = at.max(*latest);
            }
        }
    }

    /// Returns what is left of the next record.
    pub(in crate::backup) fn apply(&mut self, record: Record) -> Option<Record> {
        match record {
            Record::Search(saved) => {
                let left = self.search(*saved);
                self.is_search_dropped = left.is_none();
                left.map(Box::new).map(Record::Search)
            }
            Record::Reported { .. } => (!self.is_search_dropped).then_some(record),
            Record::Account { ref user, created, .. }
            | Record::Favourite { ref user, created, .. } => {
                (!self.ends(&Withdrawal::user(user), created)).then_some(record)
            }
            Record::Entry { user, entry } => {
                self.entry(&user, entry).map(|entry| Record::Entry { user, entry })
            }
            Record::Home(_) | Record::Suppression { .. } => Some(record),
        }
    }

    /// Returns whether something of this age existed at the time `at`. What a user has created
    /// again since then stays.
    fn existed(&self, created: u64, at: u64) -> bool {
        // Nothing is newer than its backup, whatever a wrong clock has written.
        created.min(self.taken) <= at
    }

    fn ends(&self, withdrawal: &Withdrawal, created: u64) -> bool {
        self.times.get(withdrawal).is_some_and(|at| self.existed(created, *at))
    }

    fn search(&self, mut saved: SavedSearch) -> Option<SavedSearch> {
        let ends = |withdrawal| self.ends(&withdrawal, saved.created);
        let (user, name) = (&saved.user, &saved.name);
        if ends(Withdrawal::user(user)) || ends(Withdrawal::search(user, name)) {
            return None;
        }
        let is_ended = ends(Withdrawal::subscription(user, name));
        let is_paused = ends(Withdrawal::pause(user, name));
        saved.is_ended |= is_ended;
        saved.refinements.paused |= is_paused;
        Some(saved)
    }

    fn entry(&self, user: &str, mut entry: Entry) -> Option<Entry> {
        if entry.kind == EntryKind::Roster {
            let later = self.rosters.iter().filter(|(at, _)| self.existed(entry.updated, *at));
            if let Some(text) = roster::restored(&entry.text, later.map(|(_, left)| left)) {
                entry.text = text;
            }
            return Some(entry);
        }
        let is_ended = self.ends(&Withdrawal::user(user), entry.updated)
            || (entry.kind.is_shared_link(&entry.id)
                && self.ends(&Withdrawal::shared_link(user, &entry.id), entry.updated));
        (!is_ended).then_some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_takes_what_existed_and_leaves_what_was_created_again() {
        // The columns are the times of the backup, the account and the deletion.
        for (taken, created, at, is_kept) in
            [(20, 10, 30, false), (20, 10, 19, false), (20, 19, 18, true), (20, 99, 30, false)]
        {
            let mut replay = Replay::new(taken);
            replay.extend(vec![Recorded { at, withdrawal: Withdrawal::user("ada") }]);
            let account = |user: &str| Record::Account { user: user.into(), email: None, created };
            assert_eq!(replay.apply(account("ada")).is_some(), is_kept, "{taken} {created} {at}");
            assert!(replay.apply(account("bob")).is_some());
        }
    }

    #[test]
    fn the_reports_of_a_deleted_search_do_not_pass_to_the_one_before_it() {
        let mut replay = Replay::new(1);
        replay.extend(vec![Recorded { at: 2, withdrawal: Withdrawal::search("ada", "gone") }]);
        for (name, is_kept) in [("first", true), ("gone", false), ("last", true)] {
            let saved = SavedSearch::parse("ada", name, br#"{"zip":"98103","email":"a@b.c"}"#);
            let reported = Record::Reported { id: "A".into(), price: 1 };
            for record in [Record::Search(Box::new(saved.unwrap())), reported] {
                assert_eq!(replay.apply(record).is_some(), is_kept, "{name}");
            }
        }
    }
}

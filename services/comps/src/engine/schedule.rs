//! Decides when a market is fitted again: daily, or as soon as enough of it has changed.
//!
//! One sale hardly moves the parameters of a market, but a load does, and its user is waiting.

use platbook_valuation::{Identity, MarketId};
use serde::{Deserialize, Serialize};

use super::fit::Stamp;

const DAY_MS: u64 = 86_400_000;
/// A market is fitted at once after one change for this many comparables.
const COMPARABLES_PER_CHANGE: u64 = 100;
/// A change that is written this soon after a load is part of it. Otherwise the last few rows of a
/// load would be missing from its fit, depending on how the stream was divided into commits.
const LOAD_TAIL_MS: u64 = 1_000;
/// Each edit reaches about a hundred offers, so a fit is cheaper than this many in one market.
const BURST_EDITS: usize = 200;
const BURST_MS: u64 = 10_000;
/// Each member of a group delays its daily fits by a random time up to this, so that the other
/// holder of a market receives the fit instead of making it too.
pub(super) const DELAY_MS_MAX: u64 = 3_600_000;
/// A younger fit counts as the daily one, even if it was that of a holder with a shorter delay.
const AGE_MS_MIN: u64 = 2 * DELAY_MS_MAX;

/// The fit of one market, and what has happened since. Field names are part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Schedule {
    pub(super) stamp: Stamp,
    /// When this replica made or received the fit, in Unix milliseconds.
    pub(super) fitted_at: u64,
    /// The comparables in the fit. It is 0 if they gave no model, so that every change counts.
    pub(super) comparables: u64,
    /// The listings that have changed since in a way that a fit reads.
    pub(super) changes: u64,
    /// Whether there may be changes that were not counted, as before a crash.
    pub(super) is_uncertain: bool,
    /// The time of the last write of the latest load.
    #[serde(skip)]
    pub(super) loaded_at: Option<u64>,
}

/// Changes that arrived together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) changes: u64,
    /// The time of the last write, unless they come from a snapshot.
    pub(super) written_at: Option<u64>,
    /// Whether they are a load by themselves, whatever the size of the market.
    pub(super) is_burst: bool,
}

/// The recent edits to the comparables in one market's own square. Times are those of the writes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Inflow {
    first_at: u64,
    last_at: u64,
    edits: usize,
}

impl Inflow {
    /// Counts edits, and returns whether they belong to a burst, which lasts until a pause.
    pub(super) fn is_burst(&mut self, edits: usize, at: u64) -> bool {
        let continues = if self.edits >= BURST_EDITS {
            at.abs_diff(self.last_at) <= LOAD_TAIL_MS
        } else {
            at.abs_diff(self.first_at) <= BURST_MS
        };
        if !continues {
            *self = Inflow { first_at: at, ..Inflow::default() };
        }
        self.last_at = at;
        self.edits += edits;
        self.edits >= BURST_EDITS
    }
}

impl Schedule {
    /// Counts changes, and returns whether the market must be fitted at once.
    pub(super) fn count(&mut self, Arrival { changes, written_at, is_burst }: Arrival) -> bool {
        self.changes += changes;
        if is_burst || self.has_drifted() {
            self.loaded_at = written_at;
            return true;
        }
        written_at.zip(self.loaded_at).is_some_and(|(at, load)| at.abs_diff(load) <= LOAD_TAIL_MS)
    }

    /// Notes that a fit is about to read the rows.
    pub(super) fn reset(&mut self) {
        self.changes = 0;
        self.is_uncertain = false;
    }

    pub(super) fn has_drifted(&self) -> bool {
        self.changes > 0 && self.changes * COMPARABLES_PER_CHANGE >= self.comparables
    }

    /// Returns whether the daily fit is due. Without any change, it would repeat the present one.
    pub(super) fn is_due(&self, id: MarketId, delay_ms: u64, now_ms: u64) -> bool {
        let day = |at_ms: u64| (at_ms + 2 * DAY_MS - time_of_day_ms(id) - delay_ms) / DAY_MS;
        // A fit that seems to lie far in the future was made by a wrong clock.
        (self.changes > 0 || self.is_uncertain)
            && (day(now_ms) > day(self.fitted_at + AGE_MS_MIN) || self.fitted_at > now_ms + DAY_MS)
    }
}

/// Spreads the daily fits of the markets over the day, alike on every replica.
fn time_of_day_ms(id: MarketId) -> u64 {
    let [south, west, ..] = id.edges();
    Identity::hash(&format!("{south} {west}")) % DAY_MS
}

#[cfg(test)]
mod tests {
    use platbook_valuation::BlockId;

    use super::*;

    const HOUR_MS: u64 = DAY_MS / 24;
    const START_MS: u64 = 20_000 * DAY_MS;

    fn market(row: i16) -> MarketId {
        MarketId::of(BlockId(6 * row, -490))
    }

    fn changes(changes: u64, written_at: u64) -> Arrival {
        Arrival { changes, written_at: Some(written_at), is_burst: false }
    }

    /// Returns the hours of a week at which a market that changes all the time is fitted.
    fn daily_fits(id: MarketId) -> Vec<u64> {
        let mut schedule = Schedule { fitted_at: START_MS, changes: 1, ..Schedule::default() };
        let is_fitted = |hour: &u64| {
            let now = START_MS + hour * HOUR_MS;
            schedule.is_due(id, 0, now).then(|| schedule.fitted_at = now).is_some()
        };
        (0..7 * 24).filter(is_fitted).collect()
    }

    #[test]
    fn each_market_is_fitted_once_a_day_at_its_own_hour() {
        let mut hours = std::collections::BTreeSet::new();
        for fits in (0..30).map(market).map(daily_fits) {
            assert!((3..=26).contains(&fits[0]), "{fits:?}");
            assert!(fits.len() >= 6 && fits.windows(2).all(|pair| pair[1] - pair[0] == 24));
            hours.insert(fits[0]);
        }
        assert!(hours.len() > 12, "{hours:?}");
    }

    #[test]
    fn a_daily_fit_needs_a_change_and_survives_a_wrong_clock() {
        let unchanged = Schedule { fitted_at: START_MS, ..Schedule::default() };
        let changed = Schedule { changes: 1, ..unchanged };
        assert!(!unchanged.is_due(market(1), 0, START_MS + 9 * DAY_MS));
        assert!(!changed.is_due(market(1), 0, START_MS - HOUR_MS));
        assert!(changed.is_due(market(1), 0, START_MS - 9 * DAY_MS));
    }

    #[test]
    fn a_holder_that_has_received_the_daily_fit_does_not_repeat_it() {
        let fitted_at = START_MS + time_of_day_ms(market(1));
        let received = Schedule { fitted_at, changes: 1, ..Schedule::default() };
        assert!(!received.is_due(market(1), DELAY_MS_MAX, fitted_at + DAY_MS));
        assert!(received.is_due(market(1), DELAY_MS_MAX, fitted_at + DAY_MS + DELAY_MS_MAX));
    }

    #[test]
    fn one_percent_of_changes_is_a_load_and_so_are_the_rows_that_follow_at_once() {
        let mut schedule = Schedule { comparables: 10_000, ..Schedule::default() };
        assert!(!schedule.count(changes(99, 1_000)));
        assert!(schedule.count(changes(1, 60_000)));
        schedule.reset();
        assert!(schedule.count(changes(3, 60_000 + LOAD_TAIL_MS)));
        assert!(!schedule.count(changes(1, 60_001 + LOAD_TAIL_MS)), "a tail has no tail");
        assert!(schedule.count(Arrival { is_burst: true, ..changes(1, 90_000) }));
    }

    #[test]
    fn a_burst_begins_with_200_edits_in_ten_seconds_and_ends_with_a_pause() {
        let bursts = |commits: &[(usize, u64)]| {
            let mut inflow = Inflow::default();
            Vec::from_iter(commits.iter().map(|(edits, at)| inflow.is_burst(*edits, START_MS + at)))
        };
        assert_eq!(bursts(&[(150, 0), (150, 10_001), (150, 20_002)]), [false; 3]);
        let load = [(150, 0), (50, 9_900), (1, 10_900), (1, 11_901)];
        assert_eq!(bursts(&load), [false, true, true, false]);
    }

    #[test]
    fn every_change_may_give_a_market_its_first_model() {
        assert!(!Schedule::default().has_drifted());
        assert!(Schedule::default().count(changes(1, 0)));
    }
}

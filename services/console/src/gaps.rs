//! The periods in which the warehouse has missed changes, of which the pages warn.

use platbook_listing::Date;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

/// A period in milliseconds since 1970. An end that is unknown is `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    from: Option<u64>,
    until: Option<u64>,
}

impl Gap {
    /// Returns whether a time is known to be in the period.
    pub(crate) fn contains(&self, at: TimeMs) -> bool {
        self.from.zip(self.until).is_some_and(|(from, until)| (from..=until).contains(&at.0))
    }
}

/// Returns the periods that reach into the day `first` or later, with those that overlap joined.
pub(crate) fn since(mut gaps: Vec<Gap>, first: Option<Date>) -> Vec<Gap> {
    gaps.retain(|gap| gap.until.is_none_or(|until| Some(Date::of(TimeMs(until))) >= first));
    gaps.sort_by_key(|gap| gap.from);
    gaps.dedup_by(|next, last| {
        let overlaps = last.until.is_none_or(|until| next.from <= Some(until));
        if overlaps {
            last.until = last.until.zip(next.until).map(|(one, other)| one.max(other));
        }
        overlaps
    });
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_gaps_are_joined_and_earlier_ones_omitted() {
        let time = |day: Option<i32>| day.map(|day| Date(day).start().0);
        let gap = |from, until| Gap { from: time(from), until: time(until) };
        let all = vec![gap(Some(5), Some(9)), gap(None, Some(2)), gap(Some(4), Some(6))];
        assert_eq!(since(all.clone(), None), [gap(None, Some(2)), gap(Some(4), Some(9))]);
        assert_eq!(since(all.clone(), Some(Date(9))), [gap(Some(5), Some(9))]);
        assert_eq!(since(all, Some(Date(10))), []);
    }
}

//! Interprets the times in a backup that was written while the cluster time was wrong.
//!
//! The order of files, and of one shard's records, does not depend on any clock. A time that falls
//! along that order therefore reveals an error. If an earlier step forward was at least as large,
//! the clock was ahead in between and has been corrected. Otherwise it is now behind.

use platbook_protocol::TimeMs;
use platbook_protocol::correction::{CORRECTION_MS, FUTURE_MS, is_correction};

use crate::name::{Kind, Name};

/// Times that were stamped too far ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Correction {
    /// The earliest wrong time that is later than `by`.
    pub(crate) first: TimeMs,
    /// The latest wrong time.
    pub(crate) last: TimeMs,
    /// The first right time after them, which all those events precede.
    pub(crate) by: TimeMs,
}

/// Finds the corrections in a sequence of times.
#[derive(Clone, Debug, Default)]
pub(crate) struct Detector {
    latest: TimeMs,
    /// The size and the end of each step forward that is larger than all later ones.
    steps: Vec<(u64, TimeMs)>,
}

impl Detector {
    /// Creates a detector for times that follow `start`, which is known to be right.
    pub(crate) fn after(start: TimeMs) -> Detector {
        Detector { latest: start, steps: Vec::new() }
    }

    /// Takes the next time. Times from a clock that is behind have no effect.
    pub(crate) fn observe(&mut self, time: TimeMs) -> Option<Correction> {
        if time > self.latest {
            let size = time.0 - self.latest.0;
            while self.steps.pop_if(|(earlier, _)| *earlier <= size).is_some() {}
            self.steps.push((size, time));
            self.latest = time;
        }
        if !is_correction(self.latest, time) {
            return None;
        }
        let fall = self.latest.0 - time.0;
        let jump = self.steps.iter().rposition(|(size, _)| size + CORRECTION_MS / 2 >= fall)?;
        let first = self.steps[jump].1.max(time);
        let last = std::mem::replace(&mut self.latest, time);
        // The jump stays, because an error may be corrected in several steps.
        self.steps.truncate(jump + 1);
        Some(Correction { first, last, by: time })
    }
}

/// The times of a series.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// The files whose names can be believed, as their indexes and times. The times never fall.
    pub(crate) right: Vec<(usize, TimeMs)>,
    /// The corrections, each with the index of the first file after it.
    pub(crate) corrections: Vec<(usize, Correction)>,
}

impl Timeline {
    pub(crate) fn of(files: &[Name]) -> Timeline {
        let mut timeline = Timeline::default();
        let Some(whole) = files.iter().position(|file| file.kind == Kind::Whole) else {
            return timeline;
        };
        let start = if is_behind_later(&files[whole..]) { files[whole].at } else { TimeMs(0) };
        let mut detector = Detector::after(start);
        for (index, file) in files.iter().enumerate().skip(whole) {
            if let Some(correction) = detector.observe(file.at) {
                while timeline.right.pop_if(|(_, at)| *at > file.at).is_some() {}
                timeline.corrections.push((index, correction));
            }
            if timeline.right.last().is_none_or(|(_, at)| *at <= file.at) {
                timeline.right.push((index, file.at));
            }
        }
        timeline
    }
}

/// Returns whether the times of a series fall below its first one and then jump back for good.
/// Otherwise it is the first time that was wrong, and a jump back is the same error again.
fn is_behind_later(files: &[Name]) -> bool {
    let first = files[0].at;
    let Some(fall) = files.iter().position(|file| is_correction(first, file.at)) else {
        return true;
    };
    let halfway = TimeMs(files[fall].at.0.midpoint(first.0));
    let jumps = |from: &Name, to: &Name| from.at < halfway && to.at >= first;
    let mut steps = files[fall..].windows(2).rev();
    let last = steps.find(|pair| jumps(&pair[0], &pair[1]) || jumps(&pair[1], &pair[0]));
    last.is_some_and(|pair| pair[0].at < pair[1].at)
}

/// Returns whether a time is too far ahead of `now` to be right.
pub(crate) fn is_future(time: TimeMs, now: TimeMs) -> bool {
    time.0 > now.0.saturating_add(FUTURE_MS)
}

/// Returns the last file that may hold changes from before the time of the file `reached`, whose
/// predecessor has the time `before`.
///
/// That is `reached` itself, unless it is a jump into the future that no later name corrects.
/// Earlier releases kept the highest time in all names until the present had reached it.
pub(crate) fn last_needed(files: &[Name], reached: usize, before: TimeMs, now: TimeMs) -> usize {
    let jumped = files[reached].at;
    let step = jumped.0.saturating_sub(before.0);
    if step <= FUTURE_MS {
        return reached;
    }
    let is_near =
        |index: &usize| files[*index].kind == Kind::Changes && files[*index].at.0 < jumped.0 + step;
    let is_wrong = |index: &usize| {
        files[*index].at == files[*index - 1].at || is_future(files[*index].at, now)
    };
    (reached + 1..files.len()).take_while(is_near).filter(is_wrong).last().unwrap_or(reached)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::archive::{Series, choose};

    pub(crate) const START: u64 = 1_700_000_000;
    pub(crate) const DAY: u64 = 86_400;

    /// Returns a series whose files have these times, in seconds.
    pub(crate) fn files(seconds: &[u64]) -> Vec<Name> {
        let name = |(number, seconds): (u32, &u64)| {
            let kind = if number == 1 { Kind::Whole } else { Kind::Changes };
            Name { series: 1, number, writer: 1, at: TimeMs(seconds * 1_000), lines: 0, kind }
        };
        (1..).zip(seconds).map(name).collect()
    }

    /// Returns the number of files that a restore to each time reads, or 0 if it is refused.
    fn read<const N: usize>(seconds: &[u64], times: [u64; N]) -> [usize; N] {
        let all = BTreeMap::from([(1, Series { files: files(seconds), missing: None })]);
        times.map(|at| choose(&all, Some(TimeMs(at * 1_000))).map_or(0, <[Name]>::len))
    }

    #[test]
    fn a_restore_reads_past_the_files_of_a_clock_that_was_ahead() {
        for error in [120, 3_600, 3_650 * DAY] {
            let series = [0, 10, 20 + error, 30 + error, 40, 50].map(|time| START + time);
            let times = [5, 15, 45, 25 + error].map(|time| START + time);
            assert_eq!(read(&series, times), [2, 5, 6, 0], "{error}");
        }
    }

    #[test]
    fn a_series_that_began_in_the_future_is_restorable_from_the_correction_on() {
        let series = [DAY, DAY + 10, 20, 30].map(|time| START + time);
        assert_eq!(read(&series, [15, 25, DAY + 5].map(|time| START + time)), [0, 4, 0]);
    }

    #[test]
    fn a_series_that_began_in_the_future_survives_the_same_error_again() {
        let mut series = vec![DAY, DAY + 10, 20, 30, DAY + 40, 50, 60];
        let times = [15, 25, 55].map(|time| START + time);
        let from_start = |series: &[u64]| series.iter().map(|at| START + at).collect::<Vec<_>>();
        assert_eq!(read(&from_start(&series), times), [0, 4, 7]);
        // The answer must not change when the present reaches the wrong times.
        series.extend((1..300).map(|idle| idle * 300));
        assert_eq!(read(&from_start(&series), times), [0, 4, 7]);
    }

    #[test]
    fn a_clock_that_was_behind_leaves_the_earlier_times_restorable() {
        for error in [100, DAY] {
            let mut series: Vec<u64> = (0..20).map(|tens| START + 10 * tens).collect();
            series.extend([START + 200 - error, START + 210 - error, START + 220]);
            let times = [START + 105, START + 215, START + 205 - DAY];
            assert_eq!(read(&series, times), [12, 23, 0], "{error}");
        }
    }

    #[test]
    fn a_restore_reads_all_files_that_an_earlier_release_gave_the_same_future_time() {
        let stuck = [0, 10, DAY + 20, DAY + 30, DAY + 30, DAY + 30, DAY + 40];
        let times = [5, 500, DAY + 35].map(|time| START + time);
        assert_eq!(read(&stuck.map(|time| START + time), times), [2, 6, 7]);
        let nightly = [0, DAY, 2 * DAY - 5].map(|time| START + time);
        assert_eq!(read(&nightly, [START + 500]), [2]);
    }
}

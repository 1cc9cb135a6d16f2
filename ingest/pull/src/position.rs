//! How far a source has been replicated. This module performs no I/O.

use std::collections::BTreeSet;

use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use crate::cursor::{Cursor, Paging};
use crate::photos::PhotoWork;
use crate::preset::Media;
use crate::record::{Page, Record};
use crate::settings::Settings;
use crate::sweep::Refusal;

/// A `Date` header has whole seconds.
const DATE_ERROR_MS: u64 = 2_000;
/// The number of originating systems by which a feed is recognized.
const SYSTEMS_MAX: usize = 30;
/// Slow key sweeps start this many times their duration apart, so that they leave most of the
/// budget to polls and photos. IDX rules require a refresh every 12 hours.
const KEY_SWEEP_SPACING: u64 = 5;
const KEY_SWEEP_SPACING_MS_MAX: u64 = 12 * 3_600_000;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Position {
    /// The fingerprint of the settings to which the rest applies, with the mapping as text.
    pub(crate) settings: String,
    pub(crate) features: Option<Features>,
    /// The pass that is under way.
    pub(crate) pass: Option<Pass>,
    pub(crate) listings: Watermark,
    /// For `PhotosChangeTimestamp` and for the Media resource.
    pub(crate) photo_changes: Watermark,
    pub(crate) media_changes: Watermark,
    /// When the last complete pass started. `None` during the first copy.
    pub(crate) polled_at: Option<TimeMs>,
    pub(crate) swept_at: Option<TimeMs>,
    /// The deletes that the last sweep left out because they exceed the limit.
    pub(crate) withheld_deletes: u64,
    pub(crate) photos: PhotoWork,
    /// Like `settings`, with the parsed mapping.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) parsed_settings: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) feed: Feed,
    /// For the changes of all listings, including those outside `--filter`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) all_changes: Watermark,
    /// When the last key sweep started and ended.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) key_sweep: Option<(TimeMs, TimeMs)>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) refusal: Refusal,
}

impl Position {
    /// Records the settings, and returns whether the progress is valid for them.
    pub(crate) fn adopt(&mut self, settings: &Settings) -> bool {
        // Release `61b3f478` knows only the first fingerprint.
        let is_same = self.settings == settings.fingerprint
            || self.parsed_settings == settings.parsed_fingerprint;
        self.settings.clone_from(&settings.fingerprint);
        self.parsed_settings.clone_from(&settings.parsed_fingerprint);
        is_same
    }

    /// Returns whether it is time for a key sweep. A full sweep counts as one.
    pub(crate) fn are_keys_due(&self, now: TimeMs, every_ms: u64) -> bool {
        let (started, ended) = self.key_sweep.unwrap_or_default();
        let spacing_ms = KEY_SWEEP_SPACING * ended.0.saturating_sub(started.0);
        let period_ms = every_ms.max(spacing_ms.min(KEY_SWEEP_SPACING_MS_MAX));
        let is_old = |at: TimeMs| now.0.abs_diff(at.0) >= period_ms;
        every_ms == 0 || is_old(started) && self.swept_at.is_none_or(is_old)
    }
}

/// What identifies the feed behind the URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Feed {
    /// A hash of the credentials and the URL that were last found to lead to it.
    pub(crate) access: String,
    /// The first values of `OriginatingSystemName` that it has delivered.
    pub(crate) systems: BTreeSet<String>,
}

impl Feed {
    pub(crate) fn learn(&mut self, system: Option<&str>) {
        if self.systems.len() < SYSTEMS_MAX {
            self.systems.extend(system.map(String::from));
        }
    }
}

/// What the server was found to support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Features {
    pub(crate) paging: Paging,
    pub(crate) media: Media,
    pub(crate) has_numeric_keys: bool,
    pub(crate) has_photo_changes: bool,
    pub(crate) has_media_changes: bool,
}

/// Why records are fetched, which decides how they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Purpose {
    /// The first copy, which stops if the values contradict the mapping.
    Copy,
    Poll,
    /// The store is known to lack the records, so they also supersede earlier deletes.
    Repair,
    /// The records have left `--filter`, so they are looked up without it. No pass has this.
    Departure,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pass {
    pub(crate) purpose: Purpose,
    pub(crate) started: TimeMs,
    pub(crate) cursor: Cursor,
}

/// The timestamp from which the next poll must read.
///
/// Only the provider's timestamps and our elapsed time enter it, so the two clocks may differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watermark {
    pub(crate) since: Option<TimeMs>,
    /// The newest timestamp so far, and our time when it was first seen.
    newest: Option<(TimeMs, TimeMs)>,
}

impl Watermark {
    pub(crate) fn starting_at(since: Option<TimeMs>) -> Watermark {
        Watermark { since, newest: None }
    }

    pub(crate) fn observe(&mut self, page: &Page) {
        // A record from the future says nothing about the provider's clock.
        let is_past = |time: &TimeMs| time.0 <= page.timing.date.0 + DATE_ERROR_MS;
        let newest = page.records.iter().filter_map(Record::time).filter(is_past).max();
        if let Some(newest) = newest.filter(|new| self.newest.is_none_or(|(old, _)| *new > old)) {
            self.newest = Some((newest, page.timing.received));
        }
    }

    /// Records that a pass which began at `started` has read everything after `since`.
    pub(crate) fn finish(&mut self, started: TimeMs, overlap_ms: u64) {
        let Some((newest, seen)) = self.newest else { return };
        // The provider's clock showed at least this when the pass began. Changes after that may
        // have been behind the cursor, and earlier ones may have been invisible for the overlap.
        let began = (newest.0 + started.0).saturating_sub(seen.0);
        let since = began.saturating_sub(overlap_ms).min(newest.0 + 1);
        self.since = self.since.max(Some(TimeMs(since)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Stamp, Timing};

    const OVERLAP: u64 = 300_000;
    const NOW: u64 = 1_800_000_000_000;

    fn page(stamps: &[u64], received: u64, date: u64) -> Page {
        let record = |at: &u64| Record {
            stamp: Some(Stamp { at: TimeMs(*at), literal: String::new() }),
            ..Record::default()
        };
        let timing = Timing { received: TimeMs(received), date: TimeMs(date), ..Timing::default() };
        Page { records: stamps.iter().map(record).collect(), timing, ..Page::default() }
    }

    #[test]
    fn the_next_poll_covers_the_pass_and_the_overlap_by_the_providers_clock() {
        for theirs in [NOW - 7_200_000, NOW, NOW + 7_200_000] {
            let mut watermark = Watermark::default();
            let future = theirs + 86_400_000;
            watermark.observe(&page(&[theirs + 60_000, future], NOW + 60_000, theirs + 60_000));
            watermark.finish(TimeMs(NOW), OVERLAP);
            assert_eq!(watermark.since, Some(TimeMs(theirs - OVERLAP)));
        }
    }

    #[test]
    fn key_sweeps_follow_any_sweep_by_their_period_or_by_five_times_their_duration() {
        const HOUR: u64 = 3_600_000;
        let mut position = Position { swept_at: Some(TimeMs(NOW)), ..Position::default() };
        for (took, period) in [(0, HOUR), (HOUR, 5 * HOUR), (9 * HOUR, 12 * HOUR)] {
            position.key_sweep = (took > 0).then_some((TimeMs(NOW), TimeMs(NOW + took)));
            assert!(!position.are_keys_due(TimeMs(NOW + period - 1), HOUR));
            assert!(position.are_keys_due(TimeMs(NOW + period), HOUR));
        }
    }

    #[test]
    fn a_quiet_source_is_not_read_again_after_the_overlap() {
        let mut watermark = Watermark::default();
        for (now, since) in
            [(NOW, NOW - OVERLAP), (NOW + OVERLAP, NOW), (NOW + 9 * OVERLAP, NOW + 1)]
        {
            watermark.observe(&page(&[NOW], now, now));
            watermark.finish(TimeMs(now), OVERLAP);
            assert_eq!(watermark.since, Some(TimeMs(since)));
        }
    }
}

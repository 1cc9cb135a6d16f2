//! What a shard learns about wrong clocks from the stamps and the send times in its log.

use bincode::{Decode, Encode};

use super::{AHEAD_MS_MAX, earlier, later};
use crate::TimeMs;
use crate::correction::CORRECTION_MS;
use crate::time::CLOCK_ERROR_MS_MAX;

/// Sweeps are less far apart, so a longer gap between two stamps is a jump or an outage.
const GAP_MS_MAX: u64 = 30_000;

/// A part of a shard's replicated state. Its encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ShardTimes {
    /// The stamp of the latest entry.
    now: TimeMs,
    /// The greatest send time, less any leeway beyond the usual one.
    latest: TimeMs,
    /// The greatest send time that has been further ahead of a stamp than routers allow.
    wrong_until: TimeMs,
    /// The last long gap between two stamps, unless they have fallen since.
    rise_ms: Option<u64>,
    fall: Option<Fall>,
    /// The number of falls that turned out to be the beginning of a clock that was behind.
    false_alarms: u32,
    /// Whether a scan of the registers has begun, and no wrong time can have been added since.
    is_checking: bool,
}

/// The last time that the stamps fell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
struct Fall {
    /// The first stamp after it.
    to: TimeMs,
    /// The greatest stamp before it.
    from: TimeMs,
    /// Every stamp that is still in the future was at least this far ahead.
    error_ms: u64,
    /// Whether it undid a rise of the same size, and so was certainly a correction.
    is_return: bool,
}

/// Returns whether a rise and a fall can be the same jump. Each also includes a gap.
fn is_same_jump(rise_ms: u64, fall_ms: u64) -> bool {
    rise_ms.saturating_add(CLOCK_ERROR_MS_MAX) >= fall_ms
        && rise_ms.saturating_sub(fall_ms) <= 2 * GAP_MS_MAX
}

impl ShardTimes {
    /// Starts at a shard's first entry of [`Level::FUTURE_TIMES`](crate::level::Level).
    pub fn starting_at(now: TimeMs) -> ShardTimes {
        ShardTimes { now, ..ShardTimes::default() }
    }

    /// Notes the stamp of the next entry.
    pub fn on_stamp(&mut self, now: TimeMs) {
        let before = std::mem::replace(&mut self.now, now);
        let (fall_ms, rise_ms) = (before.0.saturating_sub(now.0), now.0.saturating_sub(before.0));
        if fall_ms > CORRECTION_MS {
            let is_return = self.rise_ms.take().is_some_and(|rise| is_same_jump(rise, fall_ms));
            let mut fall = Fall { to: now, from: before, error_ms: fall_ms, is_return };
            // A register does not say which error it has, and the smaller one is the safe guess.
            if let Some(previous) = self.fall.filter(|previous| previous.from > now) {
                fall.from = fall.from.max(previous.from);
                fall.error_ms = fall.error_ms.min(previous.error_ms);
            }
            (self.fall, self.is_checking) = (Some(fall), false);
        } else if rise_ms > GAP_MS_MAX {
            let is_undone = |fall: &mut Fall| {
                !fall.is_return && is_same_jump(rise_ms, fall.from.0.saturating_sub(fall.to.0))
            };
            match self.fall.take_if(is_undone) {
                Some(_) => self.false_alarms = self.false_alarms.wrapping_add(1),
                None => self.rise_ms = Some(rise_ms),
            }
        }
        self.wrong_until = self.wrong_until_at(now);
    }

    pub(super) fn on_send_time(&mut self, sent: TimeMs) {
        self.latest = self.latest.max(sent);
        if sent > later(self.now, AHEAD_MS_MAX) {
            self.wrong_until = self.wrong_until.max(sent);
        }
    }

    /// Notes the send time of a new message. If that is too far ahead, a scan may miss it.
    pub(super) fn on_message(&mut self, sent: TimeMs) {
        self.is_checking &= sent <= later(self.now, AHEAD_MS_MAX);
        self.on_send_time(sent);
    }

    /// Applies [`Repair::BeginTimeCheck`](crate::repair::Repair).
    pub fn begin_check(&mut self) {
        self.is_checking = true;
    }

    /// Applies [`Repair::EndTimeCheck`](crate::repair::Repair).
    pub fn end_check(&mut self, remaining: Option<TimeMs>) {
        if std::mem::take(&mut self.is_checking) {
            let remaining = remaining.unwrap_or_default();
            // Messages that arrived during the scan have times of about now.
            self.latest = self.latest.min(remaining.max(self.now));
            self.wrong_until = self.wrong_until.min(remaining);
        }
    }

    /// Returns how far the shard's wrong send times are ahead of `now`, unless they have passed.
    pub fn ahead_ms(&self, now: TimeMs) -> Option<u64> {
        self.wrong_until_at(now).0.checked_sub(now.0).filter(|ms| *ms > 0)
    }

    /// Returns whether the last fall of the stamps undid a rise, and so corrected them.
    pub fn was_ahead(&self) -> bool {
        self.fall.is_some_and(|fall| fall.is_return)
    }

    fn wrong_until_at(&self, now: TimeMs) -> TimeMs {
        if self.latest > later(now, AHEAD_MS_MAX) { self.latest } else { self.wrong_until }
    }

    pub(super) fn has_future_times(&self) -> bool {
        self.wrong_until > self.now
    }

    pub(super) fn now(&self) -> TimeMs {
        self.now
    }

    pub(super) fn false_alarms(&self) -> u32 {
        self.false_alarms
    }

    /// Returns the latest true time of a message that has the wrong time `sent`, in a register that
    /// was last changed at the stamp `touched`.
    pub(super) fn true_time_at_most(&self, touched: TimeMs, sent: TimeMs) -> TimeMs {
        // The shard's clock was right, and only the router's was wrong.
        if touched <= later(self.now, CLOCK_ERROR_MS_MAX) {
            return touched;
        }
        // The entry that reveals the error may hold a message that was sent just before it.
        let before = |noticed| earlier(noticed, CLOCK_ERROR_MS_MAX);
        match self.fall {
            Some(fall) => before(fall.to).min(earlier(touched.max(sent), fall.error_ms)),
            None => before(self.now),
        }
    }
}

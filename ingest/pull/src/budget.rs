//! Sliding-window limits on requests and bytes. This module performs no I/O.
//!
//! The [`Ledger`] errs only towards waiting: a use is dated no earlier than the provider saw it,
//! and merging two uses gives them the later time.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The largest response, before and after decompression.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 128 << 20;
/// The longest `Retry-After` that is obeyed.
pub(crate) const BLOCKED_MS_MAX: u64 = 86_400_000;
/// The room that is kept for a response until a larger one has been seen.
const HEADROOM_BYTES: u64 = 32 << 20;
/// A shorter window only paces requests. It recovers too quickly to be worth saving for polls.
const LONG_WINDOW_MS: u64 = 10_000;
/// The number of uses in memory and in the store.
const USES_MAX: usize = 512;
const SAVED_USES_MAX: usize = 64;
/// The range of the pause that is assumed for a request whose response may have been lost.
const ASSUMED_PAUSE_MS_MIN: u64 = 1_000;
const ASSUMED_PAUSE_MS_MAX: u64 = 300_000;
/// How long after the end of a pause another of the same length is assumed.
const THROTTLED_MS: u64 = 3_600_000;

/// At most `max` requests or bytes in any period of `window_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    max: u64,
    window_ms: u64,
    counts_bytes: bool,
}

impl Limit {
    pub(crate) fn is_bounded(&self) -> bool {
        self.max < u64::MAX
    }
}

pub(crate) fn longest_window_ms(limits: &[Limit]) -> u64 {
    limits.iter().map(|limit| limit.window_ms).max().unwrap_or(0)
}

/// Parses a number with one of `units` after it. `default` stands in for an absent number.
fn quantity(text: &str, units: &[(&str, u64)], default: Option<u64>) -> Option<u64> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let (_, factor) = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit.trim()))?;
    let number = if number.is_empty() { default? } else { number.parse().ok()? };
    number.checked_mul(*factor).filter(|value| (1..1 << 56).contains(value))
}

impl FromStr for Limit {
    type Err = String;

    fn from_str(text: &str) -> Result<Limit, String> {
        const SIZES: [(&str, u64); 4] =
            [("B", 1), ("KB", 1_000), ("MB", 1_000_000), ("GB", 1_000_000_000)];
        const PERIODS: [(&str, u64); 4] =
            [("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        if text == "none" {
            return Ok(Limit { max: u64::MAX, window_ms: 1, counts_bytes: false });
        }
        let parse = || {
            let (amount, period) = text.trim().split_once('/')?;
            let bytes = quantity(amount, &SIZES, None);
            Some(Limit {
                max: bytes.or(quantity(amount, &[("", 1)], None))?,
                window_ms: quantity(period, &PERIODS, Some(1))?,
                counts_bytes: bytes.is_some(),
            })
        };
        parse().ok_or_else(|| "expected a limit such as 2/s, 1500/5m, 40000/d or 4GB/h".to_string())
    }
}

/// Requests and their bytes, no later than a time in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct Use {
    pub(crate) at: u64,
    pub(crate) requests: u64,
    pub(crate) bytes: u64,
}

impl From<[u64; 3]> for Use {
    fn from([at, requests, bytes]: [u64; 3]) -> Use {
        Use { at, requests, bytes }
    }
}

impl From<Use> for [u64; 3] {
    fn from(used: Use) -> [u64; 3] {
        [used.at, used.requests, used.bytes]
    }
}

/// What has been spent, and what the provider has asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// Oldest first.
    uses: Vec<Use>,
    /// The end of the API's `Retry-After`.
    pub(crate) blocked_until: u64,
    /// The length of that pause.
    #[serde(default)]
    pause_ms: u64,
    /// The end of a photo host's `Retry-After`.
    pub(crate) photos_blocked_until: u64,
    /// The size of the largest response so far.
    pub(crate) largest_bytes: u64,
}

impl Ledger {
    /// Returns the size that the next response may have. That much of each limit is kept free.
    pub(crate) fn headroom(&self, limits: &[Limit]) -> u64 {
        let room = |limit: &Limit| {
            let wanted = self.largest_bytes.saturating_mul(2);
            wanted.max(HEADROOM_BYTES.min(limit.max / 8)).min(limit.max / 2)
        };
        let rooms = limits.iter().filter(|limit| limit.counts_bytes).map(room);
        rooms.fold(RESPONSE_BYTES_MAX, u64::min)
    }

    /// Returns the earliest time for a request that may use `percent` of each long window.
    pub(crate) fn ready_at(&self, limits: &[Limit], percent: u64) -> u64 {
        let headroom = self.headroom(limits);
        let ready_at = |limit: &Limit| {
            let mut total = if limit.counts_bytes { headroom } else { 1 };
            let percent = if limit.window_ms > LONG_WINDOW_MS { percent } else { 100 };
            let allowed = (limit.max * percent / 100).max(total);
            let excess = self.uses.iter().rfind(|used| {
                total += if limit.counts_bytes { used.bytes } else { used.requests };
                total > allowed
            });
            excess.map_or(0, |used| used.at + limit.window_ms + 1)
        };
        limits.iter().map(ready_at).fold(self.blocked_until, u64::max)
    }

    /// Returns the amounts to reserve at once. A process that is killed forfeits them.
    pub(crate) fn reservation(&self, limits: &[Limit], until: u64) -> Use {
        let long = limits.iter().filter(|limit| limit.window_ms > LONG_WINDOW_MS);
        let shares = long.filter(|limit| !limit.counts_bytes).map(|limit| limit.max / 64);
        let requests = shares.fold(1_000, u64::min).max(1);
        Use { at: until, requests, bytes: 2 * self.headroom(limits) }
    }

    pub(crate) fn add(&mut self, limits: &[Limit], used: Use) {
        self.insert(longest_window_ms(limits), used);
    }

    /// Adds a use, and forgets those that are older than the window.
    pub(crate) fn insert(&mut self, window_ms: u64, used: Use) {
        // A reservation is dated in the future, which must not expire anything early.
        let oldest = self.uses.last().map_or(0, |last| last.at.min(used.at));
        self.uses.retain(|known| known.at + window_ms + 60_000 >= oldest);
        self.uses.insert(self.uses.partition_point(|known| known.at <= used.at), used);
        self.compact(USES_MAX);
    }

    /// Returns the time of the last use, or the end of a later pause.
    pub(crate) fn last_at(&self) -> u64 {
        self.uses.last().map_or(0, |last| last.at).max(self.blocked_until)
    }

    /// Records that the API has asked for a pause.
    pub(crate) fn pause(&mut self, now: u64, pause_ms: u64) {
        self.blocked_until = now + pause_ms + 1;
        self.pause_ms = pause_ms;
    }

    /// Returns the form to save, in which the rest of a reservation counts as spent.
    ///
    /// The process may die before it can save a `Retry-After`. Its successor therefore assumes that
    /// the last reserved request was answered with a pause like the previous one.
    pub(crate) fn saved(&self, limits: &[Limit], reserved: Option<Use>) -> Ledger {
        let mut saved = self.clone();
        if let Some(reserved) = reserved {
            saved.add(limits, reserved);
            let is_throttled = reserved.at < self.blocked_until + THROTTLED_MS;
            let pause_ms = if is_throttled { self.pause_ms } else { 0 };
            let pause_ms = pause_ms.clamp(ASSUMED_PAUSE_MS_MIN, ASSUMED_PAUSE_MS_MAX);
            saved.blocked_until = self.blocked_until.max(reserved.at + pause_ms);
        }
        saved.compact(SAVED_USES_MAX);
        saved
    }

    /// Moves times that a wrong clock has put in the future to the latest plausible ones.
    pub(crate) fn clamp(&mut self, used_max: u64, blocked_max: u64) {
        self.uses.iter_mut().for_each(|used| used.at = used.at.min(used_max));
        self.blocked_until = self.blocked_until.min(blocked_max);
        self.photos_blocked_until = self.photos_blocked_until.min(blocked_max);
    }

    /// Merges the uses whose period is shortest for their age, so every window loses the same
    /// share of its precision.
    pub(crate) fn compact(&mut self, len_max: usize) {
        while self.uses.len() > len_max {
            let newest = self.uses[self.uses.len() - 1].at;
            let cost = |index: &usize| {
                let (start, end) = (self.uses[index - 1].at, self.uses[index + 1].at);
                (end - start) * 10_000 / (newest - end + 100)
            };
            let index = (1..self.uses.len() - 1).min_by_key(cost).expect("there are many uses");
            let merged = self.uses.remove(index);
            self.uses[index].requests += merged.requests;
            self.uses[index].bytes += merged.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn limits(text: &str) -> Vec<Limit> {
        text.split(',').map(|limit| limit.parse().unwrap()).collect()
    }

    #[test]
    fn limits_have_an_amount_and_a_period() {
        let expected = Limit { max: 4_000_000_000, window_ms: 300_000, counts_bytes: true };
        assert_eq!(limits("4GB/5m"), [expected]);
        assert!(!limits("none")[0].is_bounded());
        for bad in
            ["", "5", "0/s", "5/0s", "5/x", "GB/h", "-1/s", "99999999999999999999/s", "1.5/s"]
        {
            assert!(bad.parse::<Limit>().is_err(), "{bad}");
        }
    }

    #[test]
    fn no_window_is_exceeded_across_kills_and_most_of_the_budget_is_usable() {
        let limits = limits("3/s,700/10m,40MB/5m");
        let mut random = StdRng::seed_from_u64(68);
        let mut ledger = Ledger::default();
        let mut sent: Vec<Use> = Vec::new();
        let mut now = 1_000_000;
        while sent.len() < 2_000 {
            now = ledger.ready_at(&limits, 100).max(now + random.random_range(0..200));
            let reserved = ledger.reservation(&limits, now + 3_000);
            let saved = (sent.len() % 400 == 399).then(|| ledger.saved(&limits, Some(reserved)));
            let used = Use { at: now, requests: 1, bytes: random.random_range(0..150_000) };
            ledger.add(&limits, used);
            sent.push(used);
            ledger = saved.unwrap_or(ledger);
        }
        for (index, first) in sent.iter().enumerate() {
            for limit in &limits {
                let window =
                    sent[index..].iter().take_while(|u| u.at <= first.at + limit.window_ms);
                let total: u64 = window.map(|u| if limit.counts_bytes { u.bytes } else { 1 }).sum();
                assert!(total <= limit.max, "{total} from {} exceeds {limit:?}", first.at);
            }
        }
        assert!(now - 1_000_000 < 4 * 600_000, "three periods suffice, but it took until {now}");
    }

    #[test]
    fn a_successor_pauses_as_if_the_last_request_had_been_throttled() {
        let limits = limits("100/h");
        let mut ledger = Ledger::default();
        let after_kill = |ledger: &Ledger, at| {
            ledger.saved(&limits, Some(ledger.reservation(&limits, at))).ready_at(&limits, 100)
        };
        assert_eq!(after_kill(&ledger, 5_000), 6_000);
        ledger.pause(10_000, 30_000);
        assert_eq!(after_kill(&ledger, 50_000), 80_000);
        assert_eq!(ledger.saved(&limits, None).ready_at(&limits, 100), 40_001);
        assert_eq!(after_kill(&ledger, 9_000_000), 9_001_000);
    }

    #[test]
    fn photos_leave_part_of_a_long_window_to_polls() {
        let limits = limits("100/h");
        let mut ledger = Ledger::default();
        ledger.add(&limits, Use { at: 5, requests: 70, bytes: 0 });
        assert_eq!(ledger.ready_at(&limits, 100), 0);
        assert_eq!(ledger.ready_at(&limits, 70), 3_600_006);
    }
}

//! Recovers from a cluster time that was ahead and has been corrected.
//!
//! A maximum of times would keep such an error until the present reaches it. A position in time,
//! such as a resolved timestamp, therefore [follows](follow_time) a correction. The times in a
//! register are [lowered](Lowering) by a command in the shard's log. Revisions are never lowered:
//! they only order the versions of a listing, and consumers rely on that order.

use crate::planted::OrderingBug;
use crate::register::{Admission, Message, Upsert};
use crate::{Revision, TimeMs};

/// A time that falls by more than this has been corrected. Smaller steps back also occur with
/// right clocks, because a resolved timestamp may be five seconds old.
pub const CORRECTION_MS: u64 = 10_000;
/// A stored time that is further ahead than this came from a wrong clock. Routers accept send times
/// of up to 30 seconds ahead.
pub const FUTURE_MS: u64 = 60_000;

/// Returns whether `reported` shows that the clock was set back after it had given `known`.
pub fn is_correction(known: TimeMs, reported: TimeMs) -> bool {
    known.0.saturating_sub(reported.0) > CORRECTION_MS
        && !OrderingBug::ResolvedNeverFalls.is_planted_for_test()
}

/// Returns the later of two times, unless `reported` is a correction.
pub fn follow_time(known: TimeMs, reported: TimeMs) -> TimeMs {
    if is_correction(known, reported) { reported } else { known.max(reported) }
}

/// Returns an admission that only asks for the steps of a message that the register already has.
///
/// With its times, the message could outrank a later write whose times have been lowered since.
pub fn without_times(mut admission: Admission) -> Admission {
    match &mut admission.message {
        Message::Upsert(Upsert { version, .. }) => {
            version.modified = TimeMs(0);
            version.sent = TimeMs(0);
        }
        Message::Delete { sent } => *sent = TimeMs(0),
    }
    admission
}

/// Replaces future times in a register, as if their messages had been sent just now.
///
/// An earlier replacement than the true time could let a redelivered message overwrite the
/// acknowledged write that had superseded it. From level 8 on, `future` has a closer bound.
#[derive(Clone, Copy, Debug)]
pub struct Lowering {
    /// The time that replaces them.
    pub now: TimeMs,
    /// The latest send time that is left as it is.
    pub limit: TimeMs,
}

impl Lowering {
    /// Creates the rule of a shard. Right times also appear to be in the future while the cluster
    /// time is behind, but the retention clock has then passed them.
    pub fn of_shard(now: TimeMs, retention: Option<TimeMs>) -> Lowering {
        let reached = now.max(retention.unwrap_or_default());
        Lowering { now, limit: TimeMs(reached.0.saturating_add(FUTURE_MS)) }
    }

    /// Returns the horizon for a write at `revision`, given the shard's horizon before its reset.
    ///
    /// That one may stand for tombstones that are gone, so it still applies to future revisions.
    /// Applying it to the others would move them ahead too, which the reset is meant to end.
    pub fn horizon_for(
        &self,
        revision: Revision,
        horizon: Revision,
        before_reset: Option<Revision>,
    ) -> Revision {
        let fence = before_reset.filter(|_| revision.time() > self.limit);
        horizon.max(fence.unwrap_or_default())
    }

    /// Returns a register's latest send time, if that is in the future.
    pub fn future(&self, upsert: Option<Upsert>, delete: Option<TimeMs>) -> Option<TimeMs> {
        upsert.map(|upsert| upsert.version.sent).max(delete).filter(|sent| *sent > self.limit)
    }

    /// Lowers the future times and returns whether there were any. The upsert and the delete keep
    /// their order, so no listing appears or disappears.
    pub fn apply(
        &self,
        upsert: &mut Option<Upsert>,
        delete: &mut Option<TimeMs>,
        skew_ms: u64,
    ) -> bool {
        if self.future(*upsert, *delete).is_none() || OrderingBug::FutureKept.is_planted_for_test()
        {
            return false;
        }
        let sent = upsert.map(|upsert| upsert.version.sent);
        let is_upsert_last = sent > *delete;
        if let Some(delete) = delete.as_mut().filter(|delete| **delete > self.limit) {
            let kept = sent.filter(|sent| *sent <= self.limit);
            *delete = self.now.max(kept.unwrap_or_default());
        }
        if let Some(Upsert { version, .. }) = upsert
            && version.sent > self.limit
        {
            // A listing without a modification time uses its send time for both.
            let is_derived = version.modified == version.sent;
            let after_delete = delete.filter(|_| is_upsert_last).map_or(0, |delete| delete.0 + 1);
            version.sent = self.now.max(TimeMs(after_delete));
            if is_derived || version.modified > version.modified_credible(skew_ms) {
                version.modified = version.sent;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::{Context, Recreate, Version, is_alive};
    use crate::{Digest, Revision, Zip};

    const DAY_MS: u64 = 86_400_000;
    const NOW: u64 = 20_000 * DAY_MS + 7;
    const SKEW_MS: u64 = 300_000;

    fn upsert(modified: u64, sent: u64) -> Upsert {
        let (modified, sent, digest) = (TimeMs(modified), TimeMs(sent), Digest::default());
        Upsert { version: Version { modified, sent, digest, zoneless: false }, zip: Zip::Unknown }
    }

    #[test]
    fn a_time_falls_only_with_a_correction() {
        for (reported, expected) in
            [(NOW + 1, NOW + 1), (NOW - 6_000, NOW), (NOW - DAY_MS, NOW - DAY_MS)]
        {
            assert_eq!(follow_time(TimeMs(NOW), TimeMs(reported)), TimeMs(expected));
        }
    }

    #[test]
    fn lowering_leaves_no_future_time_and_keeps_a_listing_alive() {
        let rule = Lowering::of_shard(TimeMs(NOW), None);
        let context = Context {
            clock: rule.now,
            skew_ms: SKEW_MS,
            recreate: Recreate::BothClocks,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        };
        let times = [NOW - DAY_MS, NOW, NOW + 30_000, NOW + 90_000, NOW + DAY_MS, NOW + DAY_MS + 1];
        let pairs = times.iter().flat_map(|sent| times.map(|modified| (modified, *sent)));
        let upserts = pairs.map(|(modified, sent)| upsert(modified.min(sent + SKEW_MS), sent));
        for before in upserts.map(Some).chain([None]) {
            for deleted in times.map(|time| Some(TimeMs(time))).into_iter().chain([None]) {
                let (mut after, mut delete) = (before, deleted);
                let is_lowered = rule.apply(&mut after, &mut delete, SKEW_MS);
                let sent = |upsert: Option<Upsert>| upsert.map(|upsert| upsert.version.sent);
                let case = format!("{before:?} {deleted:?}: {after:?} {delete:?}");
                assert_eq!(is_lowered, (after, delete) != (before, deleted), "{case}");
                assert_eq!(rule.future(after, delete), None, "{case}");
                assert_eq!(sent(after) > delete, sent(before) > deleted, "{case}");
                assert!(is_alive(after, delete, &context) >= is_alive(before, deleted, &context));
                let is_credible =
                    |u: Upsert| u.version.modified <= u.version.modified_credible(SKEW_MS);
                assert!(after.is_none_or(is_credible), "{case}");
            }
        }
    }

    #[test]
    fn a_clock_that_is_behind_lowers_nothing() {
        let rule = Lowering::of_shard(TimeMs(NOW - DAY_MS), Some(TimeMs(NOW)));
        assert!(!rule.apply(&mut Some(upsert(NOW, NOW)), &mut Some(TimeMs(NOW + 30_000)), SKEW_MS));
    }
}

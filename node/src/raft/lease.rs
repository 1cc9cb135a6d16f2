//! Leader leases, which allow linearizable reads without a round trip to a quorum.
//!
//! A replica that receives an append from a leader promises not to vote for another candidate,
//! including itself, for [`PROMISE_MS`]. The leader relies on that promise until [`LEASE_MS`] after
//! it *sent* the acknowledged request, so network delay can only shorten the lease.
//!
//! The invariant is that no other leader can be elected while the lease holds: a majority is bound
//! by promises, and every election needs a vote from that majority.
//!
//! | Hazard | Protection |
//! |---|---|
//! | A replica restarts and forgets its promise | Startup counts as a message from a leader |
//! | Clocks run at different rates | The lease is 25% shorter than the promise |
//! | A machine is suspended | The clock keeps counting during suspension |
//! | A leadership transfer bypasses promises | The leader releases its lease first |
//! | The first release makes no promises | Leases require a newer format level |
//! | A beat is accepted while the replica votes | The vote is read again after promising |
//! | The voters change | The majority is taken from the newest membership in the log |
//!
//! A pause between the lease check and the response is harmless. The state was current at the time
//! of the check, which is after the read began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platbook_protocol::ReplicaId;
use platbook_protocol::planted::Bug;
use platbook_server::Clock;

use super::acked::End;
use super::quorum;

/// How long a replica refuses to vote after receiving a message from a leader.
const PROMISE_MS: u64 = 375;
/// How long a leader relies on a follower's promise.
const LEASE_MS: u64 = PROMISE_MS * 3 / 4;

/// A leader that was not heard for this long may have been restarted.
const SILENCE_MS: u64 = 1_000;

/// The reason given when a promise prevents a vote.
pub(super) const PROMISED: &str = "vote refused: a leader may still hold a lease";

/// Milliseconds on a monotonic clock that keeps counting while the machine is suspended.
pub(crate) type SteadyMs = u64;

/// Returns whether the promise that a replica made at `heard` has expired.
fn may_vote(heard: SteadyMs, now: SteadyMs) -> bool {
    now >= heard + PROMISE_MS
}

/// Returns whether a leader may still rely on the acknowledgement of a request sent at `sent`.
fn is_bound(sent: SteadyMs, now: SteadyMs) -> bool {
    now < sent + LEASE_MS
}

/// This replica's promise as a voter and the promises that it holds as leader. Clones share the
/// same state.
#[derive(Clone)]
pub(crate) struct Lease {
    clock: Clock,
    /// When this replica last received a message from a leader, or 0 if it never has.
    heard: Arc<AtomicU64>,
    /// The number of messages that followed a silence.
    silences: Arc<AtomicU64>,
    led: Arc<Mutex<LeaderTerm>>,
}

/// A follower's latest acknowledgement.
#[derive(Clone, Copy, Default)]
struct Acked {
    /// The follower has all entries before this index.
    end: End,
    /// The send time of the latest acknowledged request.
    sent: SteadyMs,
}

/// Lease state for the latest term in which this replica was leader.
#[derive(Default)]
struct LeaderTerm {
    term: u64,
    /// The latest acknowledgement from each follower.
    acked: BTreeMap<ReplicaId, Acked>,
    /// Whether a leadership transfer has started, so that a successor may be elected at any time.
    is_handed_over: bool,
    /// The log index of the newest membership entry.
    members: u64,
}

impl Lease {
    /// Creates the lease state at startup. A replica that has ever voted assumes that it made a
    /// promise just before restarting.
    pub(crate) fn start(clock: Clock, has_voted: bool) -> Lease {
        let is_bound = has_voted && !Bug::ForgottenPromise.is_planted_for_test();
        let heard = if is_bound { clock.steady().0 } else { 0 };
        let heard = Arc::new(AtomicU64::new(heard));
        Lease { clock, heard, silences: Arc::default(), led: Arc::default() }
    }

    pub(super) fn now(&self) -> SteadyMs {
        self.clock.steady().0
    }

    /// Renews the promise. Must be called before responding to the leader.
    pub(super) fn on_leader_heard(&self) {
        let now = self.now();
        if now >= self.heard.fetch_max(now, Ordering::SeqCst) + SILENCE_MS {
            self.silences.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Renews the promise if `follows` says that the replica's vote is still for the leader, and
    /// returns whether the leader may rely on it.
    pub(super) fn promise_if(&self, follows: impl Fn() -> bool) -> bool {
        // A deposed leader must not delay elections.
        if !follows() {
            return false;
        }
        self.on_leader_heard();
        // A vote is stored before the promise is checked for the last time. So either that check
        // sees this promise, or this one sees the vote.
        follows()
    }

    pub(super) fn silences(&self) -> u64 {
        self.silences.load(Ordering::SeqCst)
    }

    /// Whether this replica may vote, and stand for election.
    pub(super) fn may_vote(&self) -> bool {
        may_vote(self.heard.load(Ordering::SeqCst), self.now())
    }

    fn led(&self, term: u64) -> MutexGuard<'_, LeaderTerm> {
        let mut led = self.led.lock().unwrap_or_else(PoisonError::into_inner);
        if term > led.term {
            *led = LeaderTerm { term, ..LeaderTerm::default() };
        }
        led
    }

    /// Records that `follower` acknowledged all entries before `end`, in response to a request sent
    /// at `sent` in `term`.
    pub(super) fn on_acknowledged(&self, term: u64, follower: ReplicaId, end: End, sent: SteadyMs) {
        let mut led = self.led(term);
        if led.term == term {
            let acked = led.acked.entry(follower).or_default();
            *acked = Acked { end: end.max(acked.end), sent: sent.max(acked.sent) };
        }
    }

    /// Returns the exclusive end of the entries that `follower` acknowledged in `term`, or 0.
    /// Earlier terms do not count, because their entries may have been truncated.
    pub(super) fn acked_end(&self, term: u64, follower: ReplicaId) -> End {
        let led = self.led(term);
        let acked = led.acked.get(&follower).filter(|_| led.term == term);
        acked.map_or(0, |acked| acked.end)
    }

    /// Releases the lease for `term`. Must be called before starting a leadership transfer.
    pub(super) fn forgo(&self, term: u64) {
        let mut led = self.led(term);
        led.is_handed_over |= led.term == term;
    }

    pub(super) fn is_handed_over(&self, term: u64) -> bool {
        self.led(term).is_handed_over
    }

    /// Records a membership entry at `index`. Must be called before the membership takes effect.
    pub(super) fn on_members(&self, term: u64, index: u64) {
        let mut led = self.led(term);
        if led.term == term {
            led.members = index;
        }
    }

    /// Returns whether the membership at `index` is still the newest for the leader of `term`.
    pub(super) fn are_newest(&self, term: u64, index: u64) -> bool {
        let led = self.led(term);
        led.term == term && led.members <= index
    }

    /// Returns whether the lease holds: at `now`, no candidate can win without the vote of `own`,
    /// the leader of `term`.
    pub(super) fn holds(
        &self,
        now: SteadyMs,
        term: u64,
        own: ReplicaId,
        voters: &[BTreeSet<ReplicaId>],
    ) -> bool {
        let led = self.led(term);
        let is_endless = Bug::EndlessLease.is_planted_for_test();
        let is_bound = |id: &ReplicaId| {
            let is_bound = |acked: &Acked| is_endless || is_bound(acked.sent, now);
            *id == own || led.acked.get(id).is_some_and(is_bound)
        };
        // The leader must be a voter. Otherwise a sole voter could elect itself without sending a
        // vote request, which is where promises are enforced.
        let is_voter = voters.iter().all(|voters| voters.contains(&own));
        led.term == term
            && !led.is_handed_over
            && is_voter
            && quorum::has_majorities(voters, is_bound)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::HashSet;

    use super::*;

    /// Number of time steps to explore, which is longer than a promise.
    const STEPS: u64 = 14;
    /// How far each clock advances per step. The drift is the largest that a lease tolerates.
    const LEADER_STEP_MS: u64 = 30;
    const VOTER_STEP_MS: u64 = 40;

    /// A deliberate protocol bug that the exploration must detect.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Mistake {
        None,
        PromiseIsForgotten,
        LeaseIsAsLongAsThePromise,
        LeaseBeginsWithTheResponse,
    }

    /// A leader and one voter. Times are in steps, and 0 means never.
    #[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
    struct World {
        now: u64,
        heard: u64,
        has_voted: bool,
        /// The send times of the request in flight and of the request whose response is in flight.
        request: u64,
        response: u64,
        acknowledged: u64,
    }

    impl World {
        /// Returns whether the voter has voted while the old leader still relies on its promise.
        fn is_broken(&self, mistake: Mistake) -> bool {
            let is_longer = mistake == Mistake::LeaseIsAsLongAsThePromise;
            let longer = if is_longer { PROMISE_MS - LEASE_MS } else { 0 };
            let (sent, now) = (self.acknowledged * LEADER_STEP_MS, self.now * LEADER_STEP_MS);
            self.has_voted && sent > 0 && is_bound(sent + longer, now)
        }

        fn next(self, mistake: Mistake) -> Vec<World> {
            let now = self.now;
            let sends = World { request: now, ..self };
            let (heard, response) = match self.has_voted {
                true => (self.heard, self.response),
                false => (now, self.request),
            };
            let hears = World { request: 0, heard, response, ..self };
            let is_late = mistake == Mistake::LeaseBeginsWithTheResponse;
            let begins = if is_late { now } else { self.response };
            let acknowledged = self.acknowledged.max(begins);
            let has_response = World { response: 0, acknowledged, ..self };
            let forgets = mistake == Mistake::PromiseIsForgotten;
            let restarts = World { heard: if forgets { 0 } else { now }, ..self };
            let is_free =
                self.heard == 0 || may_vote(self.heard * VOTER_STEP_MS, now * VOTER_STEP_MS);
            let votes = World { has_voted: self.has_voted || is_free, ..self };
            let mut next = vec![sends, restarts, votes];
            next.extend((self.request > 0).then_some(hears));
            next.extend((self.response > 0).then_some(has_response));
            next.extend((now < STEPS).then_some(World { now: now + 1, ..self }));
            next
        }
    }

    /// Returns the number of states explored and whether any violates the invariant.
    fn explore(mistake: Mistake) -> (usize, bool) {
        let start = World { now: 1, ..World::default() };
        let (mut seen, mut open) = (HashSet::from([start]), vec![start]);
        while let Some(world) = open.pop() {
            if world.is_broken(mistake) {
                return (seen.len(), true);
            }
            open.extend(world.next(mistake).into_iter().filter(|next| seen.insert(*next)));
        }
        (seen.len(), false)
    }

    #[test]
    fn no_interleaving_lets_a_voter_violate_a_lease() {
        let (states, is_broken) = explore(Mistake::None);
        assert!(!is_broken && states > 10_000, "{states} states");
        for mistake in [
            Mistake::PromiseIsForgotten,
            Mistake::LeaseIsAsLongAsThePromise,
            Mistake::LeaseBeginsWithTheResponse,
        ] {
            assert!(explore(mistake).1, "{mistake:?} does no harm");
        }
    }

    #[test]
    fn a_beat_and_a_concurrent_vote_never_both_succeed() {
        // The voter stores its vote and then checks its promise. Each of these happens before or
        // after one of the beat's two reads of the vote.
        for (stores, checks) in (0..4).flat_map(|first| (first..4).map(move |last| (first, last))) {
            let lease = Lease::start(Clock::from_fn(|| platbook_protocol::TimeMs(9_000)), false);
            let (step, is_sent) = (Cell::new(0), Cell::new(None));
            let advance = || {
                if step.replace(step.get() + 1) == checks {
                    is_sent.set(Some(lease.may_vote()));
                }
            };
            let is_accepted = lease.promise_if(|| {
                advance();
                let follows = step.get() <= stores;
                advance();
                follows
            });
            let is_sent = is_sent.get().unwrap_or_else(|| lease.may_vote());
            assert!(!(is_accepted && is_sent), "{stores}, {checks}");
            assert_eq!(is_accepted, stores == 3);
        }
    }

    #[test]
    fn acknowledgements_count_only_in_their_term() {
        let (lease, one, two) = (Lease::start(Clock::system(), false), ReplicaId(1), ReplicaId(2));
        let acked = |term, follower| lease.acked_end(term, follower);
        lease.on_acknowledged(3, one, 10, 1);
        lease.on_acknowledged(3, one, 8, 2);
        assert_eq!([acked(3, one), acked(3, two), acked(4, one)], [10, 0, 0]);
        lease.on_acknowledged(5, two, 4, 3);
        lease.on_acknowledged(3, one, 12, 4);
        assert_eq!([acked(5, one), acked(5, two), acked(3, one)], [0, 4, 0]);
    }

    #[test]
    fn a_lease_needs_recent_acknowledgements_from_a_majority() {
        let time = Arc::new(AtomicU64::new(10_000));
        let read = time.clone();
        let clock = Clock::from_fn(move || platbook_protocol::TimeMs(read.load(Ordering::Relaxed)));
        let [own, other, third] = [1, 2, 3].map(ReplicaId);
        let voters = [BTreeSet::from([own, other, third])];
        let lease = Lease::start(clock.clone(), true);
        let holds = |term| lease.holds(lease.now(), term, own, &voters);
        assert!(!lease.may_vote() && !holds(3), "it may have promised something, and heard nobody");
        lease.on_acknowledged(3, other, 10, lease.now());
        assert!(holds(3) && !holds(2));
        assert!(!lease.holds(lease.now(), 3, own, &[BTreeSet::from([other])]), "it has no vote");
        time.fetch_add(LEASE_MS, Ordering::Relaxed);
        assert!(!holds(3) && !lease.may_vote());
        time.fetch_add(PROMISE_MS - LEASE_MS, Ordering::Relaxed);
        assert!(lease.may_vote());
        lease.on_acknowledged(3, third, 10, lease.now());
        lease.forgo(3);
        lease.on_acknowledged(3, third, 10, lease.now());
        assert!(!holds(3), "another one may lead");
        lease.on_acknowledged(4, third, 10, lease.now());
        lease.on_members(4, 7);
        assert!(holds(4) && !lease.are_newest(4, 6) && lease.are_newest(4, 7));
        assert!(Lease::start(clock, false).may_vote(), "a new replica has promised nothing");
    }
}

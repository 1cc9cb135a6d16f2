//! Decides when a replica needs openraft's timers and heartbeats.
//!
//! openraft knows nothing of [beats](super::beats), so to it a quiet group looks like one whose
//! leader is lost. This module keeps the times that tell the two apart. They affect only
//! availability: the safety of reads rests on the [lease](super::lease).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft_rt_tokio::TokioInstant as Instant;
use platbook_protocol::ReplicaId;

use super::quorum;
use super::timing::Timing;

/// A quiet leader sends a real heartbeat this often, and no more beats until a quorum has answered
/// it. A leader whose Raft task is stuck is therefore replaced even if nobody writes.
const QUIET_MAX: Duration = Duration::from_secs(10);

/// The election timeouts for which a replica with a slow or hung disk lets the others campaign. It
/// cannot abstain for good, because it may be the only one that has every committed entry.
const HINDERED_ELECTIONS: u32 = 3;

/// A replica's [`Contacts`]. Clones share them.
#[derive(Clone)]
pub(crate) struct Liveness(Arc<Mutex<Contacts>>);

impl Liveness {
    pub(crate) fn new(timing: Timing) -> Liveness {
        Liveness(Arc::new(Mutex::new(Contacts::new(timing))))
    }

    pub(super) fn contacts(&self) -> MutexGuard<'_, Contacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When a replica last heard from its leader or its followers.
pub(super) struct Contacts {
    timing: Timing,
    appended_at: Option<Instant>,
    /// The last beat that was accepted, and the silence after it that starts an election.
    beat: Option<(Instant, Duration)>,
    /// When a write, or a read that needs a quorum, was last given to openraft.
    requested_at: Option<Instant>,
    /// The latest term in which this replica sent beats.
    term: u64,
    /// The send time of the last beat that each follower accepted in that term.
    accepted: BTreeMap<ReplicaId, Instant>,
    is_refused: bool,
    leaderless_since: Option<Instant>,
}

impl Contacts {
    fn new(timing: Timing) -> Contacts {
        Contacts {
            timing,
            appended_at: None,
            beat: None,
            requested_at: None,
            term: 0,
            accepted: BTreeMap::new(),
            is_refused: false,
            leaderless_since: None,
        }
    }

    pub(super) fn on_append(&mut self, now: Instant) {
        self.appended_at = Some(now);
    }

    /// Returns whether openraft has heard a leader since the replica started or was released.
    pub(super) fn knows_leader(&self) -> bool {
        self.appended_at.is_some()
    }

    pub(super) fn on_beat(&mut self, now: Instant, random: u64) {
        self.beat = Some((now, self.timing.patience(random)));
    }

    /// Stops waiting for a leader that is handing over.
    pub(super) fn release(&mut self) {
        (self.appended_at, self.beat) = (None, None);
    }

    /// Returns the time until which a follower needs no election timer. After an append, openraft
    /// adds the random part of the timeout itself.
    pub(super) fn patient_until(&self) -> Option<Instant> {
        let after_append = self.appended_at.map(|at| at + self.timing.patience(0));
        after_append.max(self.beat.map(|(at, patience)| at + patience))
    }

    /// Records whether the replica lacks a leader, and returns whether it may campaign.
    pub(super) fn may_campaign(
        &mut self,
        is_leaderless: bool,
        is_hindered: impl FnOnce() -> bool,
        now: Instant,
    ) -> bool {
        self.leaderless_since = is_leaderless.then(|| self.leaderless_since.unwrap_or(now));
        let delay = self.timing.election() * HINDERED_ELECTIONS;
        self.leaderless_since.is_some_and(|since| now >= since + delay || !is_hindered())
    }

    /// Returns whether a follower would refuse to vote had its last beat been a heartbeat.
    pub(super) fn hears_beats(&self, now: Instant) -> bool {
        self.beat.is_some_and(|(at, _)| now < at + self.timing.raft_lease())
    }

    pub(super) fn on_request(&mut self, now: Instant) {
        self.requested_at = Some(now);
    }

    /// Returns whether a leader may send beats, given the send time of the last request that a
    /// quorum has acknowledged to openraft. Its metrics may predate any later request.
    pub(super) fn may_be_quiet(&self, acknowledged: Option<Instant>, now: Instant) -> bool {
        acknowledged >= self.requested_at && acknowledged.is_some_and(|at| now < at + QUIET_MAX)
    }

    /// Records a follower's answer to a beat that was sent at `sent`.
    pub(super) fn on_answer(&mut self, term: u64, from: ReplicaId, sent: Instant, accepts: bool) {
        if term > self.term {
            self.term = term;
            self.accepted.clear();
        }
        self.is_refused |= !accepts;
        if accepts && term == self.term {
            let at = self.accepted.entry(from).or_insert(sent);
            *at = sent.max(*at);
        }
    }

    /// Returns whether a beat has been refused since the last call.
    pub(super) fn take_refusal(&mut self) -> bool {
        std::mem::take(&mut self.is_refused)
    }

    pub(super) fn accepted_at(&self, term: u64, follower: ReplicaId) -> Option<Instant> {
        self.accepted.get(&follower).copied().filter(|_| term == self.term)
    }

    /// Returns the send time of the last beat that a quorum accepted from the leader `own`.
    pub(super) fn quorum_at(
        &self,
        term: u64,
        own: ReplicaId,
        voters: &[BTreeSet<ReplicaId>],
    ) -> Option<Instant> {
        let has_quorum = |at: &Instant| {
            let has = |id: &ReplicaId| *id == own || self.accepted_at(term, *id) >= Some(*at);
            quorum::has_majorities(voters, has)
        };
        self.accepted.values().copied().filter(has_quorum).max()
    }
}

#[cfg(test)]
mod tests {
    use openraft::Instant as _;

    use super::*;

    /// Returns the state with default timers, and a clock in milliseconds.
    fn start() -> (Contacts, impl Fn(u64) -> Instant) {
        let began = Instant::now();
        (Contacts::new(Timing::new(75, 500)), move |ms| began + Duration::from_millis(ms))
    }

    #[test]
    fn a_follower_waits_for_beats_no_longer_than_for_heartbeats() {
        let (mut contacts, at) = start();
        assert_eq!(contacts.patient_until(), None);
        contacts.on_append(at(0));
        assert_eq!(contacts.patient_until(), Some(at(500)));
        let mut deadlines = BTreeSet::new();
        for random in 0..1_000 {
            contacts.on_beat(at(9_000), random);
            deadlines.extend(contacts.patient_until());
        }
        assert_eq!((deadlines.first(), deadlines.last()), (Some(&at(9_500)), Some(&at(9_700))));
        assert!(contacts.hears_beats(at(9_374)) && !contacts.hears_beats(at(9_375)));
        contacts.release();
        assert_eq!(contacts.patient_until(), None);
    }

    #[test]
    fn a_replica_with_a_hung_disk_campaigns_last() {
        let (mut contacts, at) = start();
        assert!(contacts.may_campaign(true, || false, at(0)));
        assert!(!contacts.may_campaign(true, || true, at(1_499)));
        assert!(contacts.may_campaign(true, || true, at(1_500)));
        assert!(!contacts.may_campaign(false, || false, at(1_600)));
        assert!(!contacts.may_campaign(true, || true, at(1_700)), "each vacancy counts anew");
    }

    #[test]
    fn a_stuck_leader_stops_sending_beats() {
        let (mut contacts, at) = start();
        assert!(!contacts.may_be_quiet(None, at(0)));
        assert!(contacts.may_be_quiet(Some(at(0)), at(9_999)));
        assert!(!contacts.may_be_quiet(Some(at(0)), at(10_000)));
        contacts.on_request(at(50));
        assert!(!contacts.may_be_quiet(Some(at(0)), at(60)));
        assert!(contacts.may_be_quiet(Some(at(51)), at(60)));
    }

    #[test]
    fn only_accepted_beats_of_the_term_form_a_quorum() {
        let (mut contacts, at) = start();
        let voters = [(1..=5).map(ReplicaId).collect()];
        contacts.on_answer(3, ReplicaId(2), at(30), true);
        contacts.on_answer(3, ReplicaId(9), at(30), true);
        contacts.on_answer(2, ReplicaId(3), at(30), true);
        contacts.on_answer(3, ReplicaId(4), at(30), false);
        assert!(contacts.take_refusal() && !contacts.take_refusal());
        assert_eq!(contacts.quorum_at(3, ReplicaId(1), &voters), None);
        contacts.on_answer(3, ReplicaId(5), at(20), true);
        assert_eq!(contacts.quorum_at(3, ReplicaId(1), &voters), Some(at(20)));
        assert_eq!(contacts.quorum_at(4, ReplicaId(1), &voters), None);
    }
}

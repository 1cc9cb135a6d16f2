//! The one timer that drives all Raft groups of a node.
//!
//! openraft's heartbeat timer is off, and so is its election timer while a group has a leader. This
//! timer sends the leaders' heartbeats or [beats](super::beats) instead, and turns a follower's
//! election timer on when its leader is overdue. Elections remain openraft's.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use openraft_rt_tokio::TokioInstant as Instant;
use platbook_protocol::{NodeId, ReplicaId, ShardId, codec};
use tracing::debug;

use super::beats::Beat;
use super::lease::{Lease, SteadyMs};
use super::liveness::Liveness;
use super::types::Types;
use super::{RaftGroup, RaftGroups, Timing};
use crate::peer::Peers;
use crate::peer::link::Link;
use crate::peer::message::Kind;

/// A beat and the state that its answer updates. The replica may stop in the meantime.
struct PendingBeat {
    beat: Beat,
    sent: SteadyMs,
    lease: Lease,
    liveness: Liveness,
}

/// The beats of one heartbeat interval, by their receiver.
type Round = BTreeMap<NodeId, Vec<PendingBeat>>;

/// Drives the groups until the task is cancelled. It never waits for a group or a peer.
pub(crate) async fn run(groups: RaftGroups, peers: Peers, timing: Timing) {
    let interval = Duration::from_millis(timing.heartbeat_ms);
    let mut round_at = Instant::now();
    loop {
        let now = Instant::now();
        let mut round = (now >= round_at).then(|| {
            round_at = now + interval;
            Round::new()
        });
        let mut wake_at = round_at;
        groups.for_each(|group| {
            if let Some(due) = group.on_timer(now, round.as_mut()) {
                // When a node fails, many groups become due within a short time.
                wake_at = wake_at.min(due.max(now + interval / 5));
            }
        });
        for (node, beats) in round.into_iter().flatten() {
            tokio::spawn(send(peers.link(node), beats, now, timing.raft_lease()));
        }
        tokio::time::sleep(wake_at - Instant::now()).await;
    }
}

impl RaftGroup {
    /// Does what is due, and returns the time at which a follower's leader will be overdue.
    fn on_timer(&self, now: Instant, round: Option<&mut Round>) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Shutdown {
            // A stopped replica must not appear connected by accepting beats.
            self.liveness.contacts().release();
        }
        let is_leader = metrics.state == ServerState::Leader;
        let is_following = !is_leader && metrics.current_leader.is_some();
        let mut contacts = self.liveness.contacts();
        let until = contacts.patient_until().filter(|until| is_following && now < *until);
        let is_leaderless = !is_leader && until.is_none();
        let may_campaign = contacts.may_campaign(is_leaderless, || self.is_hindered(), now);
        drop(contacts);
        // Setting the switch wakes the group, even if its value stays the same.
        if self.raft.runtime_config().is_elect_enabled() != may_campaign {
            self.raft.runtime_config().elect(may_campaign);
        }
        if is_leader && round.is_some_and(|round| !self.add_beats(&metrics, now, round)) {
            drop(metrics);
            // A group whose queue is full skips this heartbeat. Tokio's budget must not have the
            // same effect on the later groups of a large node.
            let trigger = self.raft.trigger();
            let _ = tokio::task::unconstrained(trigger.heartbeat()).now_or_never();
        }
        until
    }

    /// Adds a leader's beats to the round, and returns whether they make a heartbeat unnecessary.
    fn add_beats(&self, metrics: &RaftMetrics<Types>, now: Instant, round: &mut Round) -> bool {
        if metrics.membership_config.membership().nodes().all(|(id, _)| *id == self.replica) {
            return true;
        }
        let Some(beats) = self.beats(metrics, now) else { return false };
        let sent = self.lease.now();
        for (node, beat) in beats {
            let (lease, liveness) = (self.lease.clone(), self.liveness.clone());
            round.entry(node).or_default().push(PendingBeat { beat, sent, lease, liveness });
        }
        !self.liveness.contacts().take_refusal()
    }
}

async fn send(link: Link, pending: Vec<PendingBeat>, sent_at: Instant, timeout: Duration) {
    let beats: Vec<Beat> = pending.iter().map(|pending| pending.beat).collect();
    let to = (ShardId::SYSTEM, ReplicaId(0));
    let answers = match link.call(Kind::Beats, to, codec::encode(&beats).into(), timeout).await {
        Ok(body) => codec::decode::<Vec<bool>>(&body).unwrap_or_default(),
        // Heartbeats would take the same link, and fail likewise.
        Err(error) => return debug!(%error, "beats were not answered"),
    };
    for (PendingBeat { beat, sent, lease, liveness }, accepts) in pending.iter().zip(answers) {
        liveness.contacts().on_answer(beat.term, beat.follower, sent_at, accepts);
        if accepts {
            lease.on_acknowledged(beat.term, beat.follower, beat.index + 1, *sent);
        }
    }
}

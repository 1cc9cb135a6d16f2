//! Routes calls to shard leaders and retries them.
//!
//! Reads and write steps are idempotent, so a call that has no final result is retried, on any
//! replica, until its deadline. The retry loop tracks whether any attempt may have taken effect, so
//! that the caller can distinguish a definite failure from an unknown outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bincode::Decode;
use bytes::Bytes;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::map::ClusterId;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ShardId};
use rand::RngExt;
use tokio::time::Instant;
use tracing::debug;

use super::bundle::Bundler;
use super::call::{CallError, call};
use super::cluster_view::ClusterView;
use super::link::Link;
use crate::error::Failure;
use crate::metrics::Metrics;

/// Initial retry backoff, which doubles up to [`PAUSE_MAX`] and is jittered.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Maximum retry backoff.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Maximum number of consecutive retries without backoff, after a leader redirect or an unreachable
/// node.
const HOPS_MAX: u32 = 2;
/// Minimum `Retry-After` when the shard is still overloaded at the deadline.
const RETRY_AFTER_MS: u32 = 1_000;

/// Tracks whether a write may have taken effect. It is shared with the waiting requests, because
/// their deadlines may expire while attempts are still running.
#[derive(Debug, Default)]
pub(crate) struct PossibleEffect {
    maybe: AtomicBool,
    is_lost: AtomicBool,
}

impl PossibleEffect {
    /// Returns whether the write may have taken effect or may still do so.
    pub(crate) fn is_possible(&self) -> bool {
        self.maybe.load(Ordering::Acquire)
    }

    /// Returns whether an earlier attempt received no response and may also have taken effect.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }

    /// Records that the write is being sent (`true`) or definitely had no effect (`false`).
    pub(crate) fn set(&self, maybe: bool) {
        self.maybe.store(maybe, Ordering::Release);
    }

    /// Records whether any of the failed attempts so far may have taken effect.
    fn on_failure(&self, is_lost: bool) {
        self.is_lost.store(is_lost, Ordering::Release);
        self.set(is_lost);
    }
}

/// The target and deadline of one attempt.
#[derive(Clone)]
pub(crate) struct Attempt {
    /// The node.
    pub(crate) link: Link,
    /// The cluster that it must belong to.
    pub(crate) cluster: ClusterId,
    /// The caller's deadline.
    pub(crate) deadline: Instant,
}

impl Attempt {
    /// Returns the remaining time in milliseconds, as sent in requests.
    pub(crate) fn deadline_ms(&self) -> u32 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        u32::try_from(left.as_millis()).unwrap_or(u32::MAX)
    }
}

/// A client that sends calls to shard leaders.
#[derive(Clone)]
pub(crate) struct Leaders {
    cluster_view: Arc<ClusterView>,
    bundler: Arc<Bundler>,
}

impl Leaders {
    /// Creates a client that uses and updates the leader hints in `cluster_view`.
    pub(crate) fn new(cluster_view: Arc<ClusterView>, metrics: Arc<Metrics>) -> Leaders {
        Leaders { cluster_view, bundler: Arc::new(Bundler::start(metrics)) }
    }

    /// Returns the cluster view.
    pub(crate) fn cluster_view(&self) -> &Arc<ClusterView> {
        &self.cluster_view
    }

    /// Returns whether the last known leader of `shard` runs in this process.
    pub(crate) fn is_local(&self, shard: ShardId) -> bool {
        let link = self.cluster_view.leader(shard).and_then(|node| self.cluster_view.link(node));
        link.is_some_and(|link| link.local().is_some())
    }

    /// Reads from the leader of `shard`. `encode` receives the remaining time in milliseconds.
    pub(crate) async fn read<A: Decode<()>>(
        &self,
        shard: ShardId,
        name: &str,
        deadline: Instant,
        encode: impl Fn(u32) -> Bytes,
    ) -> Result<A, Failure> {
        self.ask(shard, deadline, None, |attempt| {
            let request = encode(attempt.deadline_ms());
            self.bundler.call(attempt, name, request)
        })
        .await
    }

    /// Sends an idempotent write to the leader of `shard`, keeping `effect` up to date throughout.
    pub(crate) async fn write<A: Decode<()>>(
        &self,
        shard: ShardId,
        name: &str,
        deadline: Instant,
        effect: &PossibleEffect,
        encode: impl Fn(u32) -> Bytes,
    ) -> Result<A, Failure> {
        self.ask(shard, deadline, Some(effect), |attempt| {
            let request = encode(attempt.deadline_ms());
            self.bundler.call(attempt, name, request)
        })
        .await
    }

    /// Sends a non-idempotent call to the leader of `shard`. It is retried only after attempts that
    /// definitely had no effect.
    pub(crate) async fn once<A: Decode<()>>(
        &self,
        shard: ShardId,
        name: &str,
        deadline: Instant,
        encode: impl Fn() -> Bytes,
    ) -> Result<A, Failure> {
        let attempt = |attempt: Attempt| {
            let request = encode();
            async move {
                let Attempt { link, cluster, deadline } = attempt;
                match call(&link, name, Some(cluster), request, deadline).await {
                    Ok(response) => Ok(Ok(response)),
                    Err(CallError::Broken(reason)) => Ok(Err(reason)),
                    Err(CallError::Node(RpcError::Unknown { reason, .. })) => {
                        Ok(Err(reason.into()))
                    }
                    Err(error @ (CallError::NotSent(_) | CallError::Node(_))) => Err(error),
                }
            }
        };
        let response = self.ask(shard, deadline, None, attempt).await?;
        response.map_err(|reason| Failure::Unknown { shard, reason })
    }

    /// Runs `attempt` against the leader of `shard` until it has a final result or times out.
    pub(crate) async fn ask<T, F, Fut>(
        &self,
        shard: ShardId,
        deadline: Instant,
        effect: Option<&PossibleEffect>,
        attempt: F,
    ) -> Result<T, Failure>
    where
        F: Fn(Attempt) -> Fut,
        Fut: Future<Output = Result<T, CallError>>,
    {
        let mut search = Search::new(shard);
        loop {
            if let Some((node, link, cluster)) = search.target(&self.cluster_view) {
                // An earlier attempt's outcome stays unknown even if this one is rejected.
                effect.inspect(|effect| effect.set(true));
                match attempt(Attempt { link, cluster, deadline }).await {
                    Ok(response) => {
                        self.cluster_view.set_leader(shard, Some(node));
                        return Ok(response);
                    }
                    Err(error) => {
                        debug!(%shard, %node, %error, "attempt failed");
                        search.on_error(&self.cluster_view, node, error)?;
                    }
                }
                effect.inspect(|effect| effect.on_failure(search.uncertain));
            }
            let pause = search.pause();
            if Instant::now() + pause >= deadline {
                return Err(search.give_up(effect.is_some()));
            }
            tokio::time::sleep(pause).await;
        }
    }
}

/// The retry state of one call: the next node to try and the outcome so far.
struct Search {
    shard: ShardId,
    turn: usize,
    follow: Option<NodeId>,
    /// Whether the last node was unreachable, so that another can be tried immediately.
    is_away: bool,
    hops: u32,
    backoff: Backoff,
    wait_ms: u32,
    /// An attempt may have had an effect.
    uncertain: bool,
    overloaded: bool,
    reason: Arc<str>,
}

impl Search {
    fn new(shard: ShardId) -> Search {
        Search {
            shard,
            turn: rand::rng().random_range(0..1024_usize),
            follow: None,
            is_away: false,
            hops: 0,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            wait_ms: 0,
            uncertain: false,
            overloaded: false,
            reason: "no shard map received yet".into(),
        }
    }

    fn target(&mut self, cluster_view: &ClusterView) -> Option<(NodeId, Link, ClusterId)> {
        let map = cluster_view.map()?;
        let Some(shard) = map.shard(self.shard) else {
            self.reason = "the shard is not in the shard map".into();
            return None;
        };
        let known = self.follow.take().or_else(|| cluster_view.leader(self.shard));
        let node = match known {
            Some(node) => node,
            None => {
                self.turn = self.turn.wrapping_add(1);
                shard.replicas.get(self.turn % shard.replicas.len().max(1))?.node
            }
        };
        match cluster_view.link(node) {
            Some(link) => Some((node, link, map.cluster)),
            None => {
                cluster_view.set_leader(self.shard, None);
                self.reason = format!("node {node} is not in the map").into();
                None
            }
        }
    }

    /// Records a failed attempt. Returns an error only if retrying cannot help.
    fn on_error(
        &mut self,
        cluster_view: &ClusterView,
        node: NodeId,
        error: CallError,
    ) -> Result<(), Failure> {
        let shard = self.shard;
        self.overloaded = false;
        self.is_away = matches!(error, CallError::NotSent(_));
        self.wait_ms = 0;
        self.reason = error.to_string().into();
        let reason = self.reason.clone();
        match error {
            CallError::NotSent(_) => cluster_view.set_leader(shard, None),
            CallError::Broken(_) => {
                self.uncertain = true;
                cluster_view.set_leader(shard, None);
            }
            CallError::Node(refusal) => match refusal {
                RpcError::NotLeader { leader: Some(leader), .. } if leader != node => {
                    cluster_view.set_leader(shard, Some(leader));
                    self.follow = Some(leader);
                }
                RpcError::NotLeader { .. } | RpcError::Unavailable { .. } => {
                    cluster_view.set_leader(shard, None);
                }
                RpcError::WrongShard { .. } => {
                    cluster_view.set_leader(shard, None);
                    cluster_view.mark_outdated();
                }
                RpcError::Overloaded { retry_after_ms } => {
                    self.overloaded = true;
                    self.wait_ms = retry_after_ms;
                }
                RpcError::Unknown { .. } => {
                    self.uncertain = true;
                    // The node may be partitioned from the quorum, so try another.
                    cluster_view.set_leader(shard, None);
                }
                RpcError::Split { .. } => {
                    cluster_view.mark_outdated();
                    return Err(Failure::Split { shard, is_lost: self.uncertain });
                }
                // An earlier attempt may have taken effect, so this is not a definite failure.
                RpcError::DiskFull { .. } if self.uncertain => {
                    return Err(Failure::Unknown { shard, reason });
                }
                RpcError::DiskFull { .. } => return Err(Failure::DiskFull { shard }),
                RpcError::BadRequest { .. } if self.uncertain => {
                    return Err(Failure::Unknown { shard, reason });
                }
                RpcError::BadRequest { .. } => return Err(Failure::Refused { shard, reason }),
            },
        }
        Ok(())
    }

    fn pause(&mut self) -> Duration {
        if (self.follow.is_some() || self.is_away) && self.hops < HOPS_MAX {
            self.hops += 1;
            return Duration::ZERO;
        }
        self.hops = 0;
        self.backoff.next_delay(rand::random()).max(Duration::from_millis(u64::from(self.wait_ms)))
    }

    fn give_up(&self, is_write: bool) -> Failure {
        let (shard, reason) = (self.shard, self.reason.clone());
        if self.uncertain && is_write {
            Failure::Unknown { shard, reason }
        } else if self.overloaded {
            Failure::Overloaded { shard, retry_after_ms: self.wait_ms.max(RETRY_AFTER_MS) }
        } else {
            Failure::Unavailable { shard, reason }
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_tls::Dialer;

    use super::*;

    const SHARD: ShardId = ShardId(3);

    fn after(errors: Vec<CallError>) -> (Search, Result<(), Failure>) {
        let cluster_view = ClusterView::new(&[], Dialer::default(), None);
        let mut search = Search::new(SHARD);
        let mut last = Ok(());
        for error in errors {
            last = search.on_error(&cluster_view, NodeId(1), error);
        }
        (search, last)
    }

    fn broken() -> CallError {
        CallError::Broken("connection reset".into())
    }

    #[test]
    fn an_interrupted_proposal_stays_unknown_after_later_rejections() {
        let elsewhere = CallError::Node(RpcError::NotLeader { shard: SHARD, leader: None });
        let (search, _) = after(vec![broken(), elsewhere]);
        assert!(search.give_up(true).is_unknown());
        let full = CallError::Node(RpcError::DiskFull { shard: SHARD });
        let (_, last) = after(vec![broken(), full.clone()]);
        assert!(last.expect_err("final").is_unknown());
        let (_, last) = after(vec![full]);
        assert_eq!(last, Err(Failure::DiskFull { shard: SHARD }));
    }

    #[test]
    fn a_broken_read_is_unavailable_and_never_unknown() {
        let (search, _) = after(vec![broken()]);
        assert!(matches!(search.give_up(false), Failure::Unavailable { .. }));
    }

    #[test]
    fn refusals_without_effect_end_as_unavailable_or_overloaded() {
        let (search, _) = after(vec![CallError::NotSent("refused".into())]);
        assert!(matches!(search.give_up(true), Failure::Unavailable { .. }));
        let overloaded = CallError::Node(RpcError::Overloaded { retry_after_ms: 1_500 });
        let (search, _) = after(vec![overloaded]);
        let expected = Failure::Overloaded { shard: SHARD, retry_after_ms: 1_500 };
        assert_eq!(search.give_up(true), expected);
    }

    #[test]
    fn an_unreachable_node_is_skipped_without_backoff() {
        let away = || CallError::NotSent("connection refused".into());
        let (mut search, _) = after(vec![away()]);
        assert!(search.pause().is_zero());
        let (mut search, _) = after(vec![away(), broken()]);
        assert!(!search.pause().is_zero());
        let (mut search, _) = after(vec![away()]);
        let pauses: Vec<Duration> = (0..=HOPS_MAX).map(|_| search.pause()).collect();
        assert!(!pauses[HOPS_MAX as usize].is_zero(), "all nodes may be unreachable");
    }

    #[test]
    fn a_redirect_loop_triggers_backoff() {
        let (mut search, _) = after(Vec::new());
        let mut pauses = Vec::new();
        for _ in 0..=HOPS_MAX {
            search.follow = Some(NodeId(2));
            pauses.push(search.pause());
        }
        assert!(pauses[..HOPS_MAX as usize].iter().all(|pause| pause.is_zero()));
        assert!(!pauses[HOPS_MAX as usize].is_zero());
    }
}

//! Compares the node's clock with the others to find the cluster time, and collects the routers'
//! reports of their own clocks. [`platbook_protocol::time`] describes the design.

mod ticks;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use platbook_protocol::map::{Node as Peer, ShardMap};
use platbook_protocol::rpc::{Clock as ClockCall, ClockAnswer};
use platbook_protocol::time::{CLOCK_ERROR_MS_MAX, RETENTION_STEP_MS, RouterClock};
use platbook_protocol::{NodeId, TimeMs};
use platbook_server::cluster_clock::Reading;
use platbook_server::{Clock, ClusterClock};
use tokio::time::Instant;
use tracing::{debug, warn};

use self::ticks::Ticks;
use crate::error::NodeError;
use crate::fencing::check_rejection;
use crate::health::LEADERSHIP_TIMEOUT;
use crate::node::Node;
use crate::{client, replicas};

/// How often the local clock is checked for a jump. Until the first comparison has succeeded, this
/// is also the interval between attempts.
const TICK: Duration = Duration::from_millis(100);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node without peers ignores a jump of its clock.
const JUMP_IGNORED_FOR: Duration = Duration::from_secs(60);
/// How long a node waits for evidence before it chooses between two clocks that disagree.
const EVIDENCE_AWAITED_FOR: Duration = Duration::from_secs(15);
/// A router repeats its report every five seconds.
const REPORT_LIFETIME: Duration = Duration::from_secs(15);
const REPORTS_MAX: usize = 64;

/// The cluster time, the origin of the timers, and the routers whose clocks are wrong.
pub(crate) struct Clocks {
    cluster: ClusterClock,
    ticks: Ticks,
    wrong_routers: Mutex<BTreeMap<SocketAddr, (i64, Instant)>>,
}

impl Clocks {
    pub(crate) fn new(local: Clock) -> Clocks {
        Clocks {
            cluster: ClusterClock::new(local),
            ticks: Ticks::new(),
            wrong_routers: Mutex::default(),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterClock {
        &self.cluster
    }

    pub(crate) fn ticks(&self) -> Ticks {
        self.ticks
    }

    /// Records a router's report, and returns all routers whose clocks are wrong.
    pub(crate) fn on_report(&self, report: RouterClock) -> Vec<RouterClock> {
        let mut wrong = self.wrong_routers();
        wrong.retain(|address, (_, at)| {
            *address != report.address && at.elapsed() < REPORT_LIFETIME
        });
        if report.offset_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX && wrong.len() < REPORTS_MAX {
            wrong.insert(report.address, (report.offset_ms, Instant::now()));
        }
        wrong.iter().map(|(&address, &(offset_ms, _))| RouterClock { address, offset_ms }).collect()
    }

    fn wrong_routers(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, (i64, Instant)>> {
        self.wrong_routers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time by which log entries expire. Like tombstones, they follow the retention clock.
pub(crate) fn retention_time(node: &Node) -> TimeMs {
    let now = node.clocks().cluster().now();
    let limit = stored_time(node).map(|stored| TimeMs(stored.0 + RETENTION_STEP_MS));
    now.map_or(TimeMs(0), |now| limit.map_or(now, |limit| now.min(limit)))
}

/// Returns the latest retention clock of the local replicas.
fn stored_time(node: &Node) -> Option<TimeMs> {
    node.shards().all().iter().filter_map(|shard| shard.store().horizons().retention).max()
}

/// Keeps the cluster time current, and transfers leadership away if the local clock is far off.
pub(crate) async fn watch(node: Arc<Node>) {
    let clock = node.clocks().cluster();
    let mut ticks = node.clocks().ticks().every(TICK);
    let mut agreement = Agreement::default();
    let mut compared: Option<(Instant, Reading)> = None;
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        let is_current = compared.is_some_and(|(at, own)| {
            at.elapsed() < COMPARISON_INTERVAL && own.agrees_with(&clock.local_reading())
        });
        let Some(map) = node.cluster_view().map().filter(|_| !is_current) else { continue };
        node.health().set_clock_offset_ms(clock.local_error_ms());
        let peers = match read_peers(&node, &map).await {
            Ok(peers) => peers,
            Err(fenced) => return node.stop_for(fenced),
        };
        let own = clock.local_reading();
        let stored = stored_time(&node).map(|time| clock.reading(clock.local().steady(), time));
        let chosen = match peers.is_empty() {
            false => agreement.among(own, peers, stored, Instant::now()),
            true if commits_alone(&map, node.config().node()) => {
                Some(agreement.alone(own, stored, Instant::now()))
            }
            true => None,
        };
        chosen.inspect(|chosen| clock.adopt(*chosen));
        compared = clock.now().map(|_| (Instant::now(), own));
        let offset_ms = clock.local_error_ms();
        node.health().set_clock_offset_ms(offset_ms);
        if offset_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX {
            warn!(offset_ms, "the clock is wrong: writes use the cluster's time instead");
        }
        if node.health().is_clock_wrong() {
            replicas::transfer_all_leaderships(&node, Instant::now() + LEADERSHIP_TIMEOUT).await;
        }
    }
}

/// Returns whether some shard can commit writes while no other node is reachable.
fn commits_alone(map: &ShardMap, own: NodeId) -> bool {
    map.shards.iter().any(|shard| {
        let mut voters = shard.replicas.iter().filter(|r| !map.transitions.coming.contains(&r.id));
        voters.all(|replica| replica.node == own)
    })
}

/// Reads the wall clocks of the reachable peers. Fails if one reveals that this node is fenced.
async fn read_peers(node: &Arc<Node>, map: &ShardMap) -> Result<Vec<Reading>, NodeError> {
    let peers = map.nodes.iter().filter(|peer| peer.id != node.config().node());
    let readings = join_all(peers.map(|peer| read_peer(node, peer))).await;
    readings.into_iter().filter_map(Result::transpose).collect()
}

async fn read_peer(node: &Arc<Node>, peer: &Peer) -> Result<Option<Reading>, NodeError> {
    let (clock, view) = (node.clocks().cluster(), node.cluster_view());
    let asked = clock.local().steady();
    match client::call_pooled(view, &peer.address, "/rpc/clock", &ClockCall {}, CALL_TIMEOUT).await
    {
        Ok(ClockAnswer { now, .. }) => Ok(Some(clock.reading(asked, now))),
        Err(error) => {
            debug!(peer = %peer.id, %error, "failed to compare clocks");
            check_rejection(node, &peer.address, &error).await.map(|()| None)
        }
    }
}

/// Chooses the clock to follow. `stored` is always the retention clock, the last time that this
/// node is known to have reached. Performs no I/O.
#[derive(Debug, Default)]
struct Agreement {
    /// The last choice that was no guess.
    trusted: Option<Reading>,
    /// Since when a node without peers has been ignoring its clock.
    ignoring_since: Option<Instant>,
    /// Since when the clocks have been tied, with nothing to tell which of them are right.
    tied_since: Option<Instant>,
}

impl Agreement {
    /// Chooses the median of the node's clock and its peers', or nothing while they are tied.
    fn among(
        &mut self,
        own: Reading,
        mut readings: Vec<Reading>,
        stored: Option<Reading>,
        now: Instant,
    ) -> Option<Reading> {
        readings.push(own);
        let anchor = self.trusted.or(stored).map(|anchor| anchor.offset_ms);
        // Without any evidence, prefer the earlier of two clocks: it makes nothing expire.
        let chosen = Reading::median(&mut readings, anchor.unwrap_or(i64::MIN))?;
        let is_tied = !chosen.agrees_with(&Reading::median(&mut readings, i64::MAX)?);
        // After a crash, the stored time may appear only once the log has been applied again.
        if is_tied
            && anchor.is_none()
            && now - *self.tied_since.get_or_insert(now) < EVIDENCE_AWAITED_FOR
        {
            return None;
        }
        let agreeing = readings.iter().filter(|reading| reading.agrees_with(&chosen)).count();
        if 2 * agreeing > readings.len() || self.trusted.is_some() {
            self.trusted = Some(chosen);
        }
        self.ignoring_since = None;
        Some(chosen)
    }

    /// Follows the node's own clock, except for a jump that has not lasted yet.
    fn alone(&mut self, own: Reading, stored: Option<Reading>, now: Instant) -> Reading {
        let trusted = self.trusted.unwrap_or(own);
        let distance = |to: Reading| stored.map(|stored| stored.offset_ms.abs_diff(to.offset_ms));
        // A jump towards the stored time corrects a clock that was wrong when the node started.
        let is_jump = !own.agrees_with(&trusted) && distance(own) >= distance(trusted);
        if is_jump && now - *self.ignoring_since.get_or_insert(now) < JUMP_IGNORED_FOR {
            return trusted;
        }
        *self = Agreement { trusted: Some(own), ..Agreement::default() };
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERRORS_MS: [i64; 4] = [5_000, -5_000, 90 * 86_400_000, -3_650 * 86_400_000];

    fn at(offset_ms: i64) -> Reading {
        Reading { offset_ms, error_ms: 2 }
    }

    #[test]
    fn one_wrong_clock_is_never_followed_while_a_peer_responds() {
        let (right, now) = (at(0), Instant::now());
        for wrong in ERRORS_MS.map(at) {
            for (own, other) in [(wrong, right), (right, wrong)] {
                let mut running = Agreement::default();
                assert_eq!(running.among(own, vec![other, right], None, now), Some(right));
                assert_eq!(
                    running.among(own, vec![other], None, now),
                    Some(right),
                    "one node is down"
                );
                let restarted = Agreement::default().among(own, vec![other], Some(at(-1_000)), now);
                assert_eq!(restarted, Some(right));
            }
        }
    }

    #[test]
    fn two_clocks_that_disagree_give_no_time_until_there_is_evidence() {
        let (right, now) = (at(0), Instant::now());
        assert_eq!(Agreement::default().among(right, vec![at(900)], None, now), Some(right));
        for wrong in ERRORS_MS.map(at) {
            for (peers, stored) in [(vec![right], Some(at(-1_000))), (vec![right, right], None)] {
                let mut agreement = Agreement::default();
                assert_eq!(agreement.among(wrong, vec![right], None, now), None);
                assert_eq!(agreement.among(wrong, peers, stored, now), Some(right));
            }
        }
    }

    #[test]
    fn a_guess_between_two_clocks_is_revised_when_the_stored_time_is_known() {
        let (mut agreement, behind) = (Agreement::default(), at(ERRORS_MS[3]));
        let start = Instant::now();
        let mut follow =
            |stored, after| agreement.among(behind, vec![at(0)], stored, start + after);
        assert_eq!(follow(None, Duration::ZERO), None);
        assert_eq!(follow(None, EVIDENCE_AWAITED_FOR), Some(behind));
        assert_eq!(follow(Some(at(-1_000)), EVIDENCE_AWAITED_FOR), Some(at(0)));
    }

    #[test]
    fn a_single_node_follows_a_jump_only_if_it_lasts_or_is_a_correction() {
        let (start, stored, right) = (Instant::now(), Some(at(-1_000)), at(0));
        for jumped in ERRORS_MS.map(at) {
            let mut agreement = Agreement::default();
            let mut follow = |own, after| agreement.alone(own, stored, start + after);
            assert_eq!(follow(right, Duration::ZERO), right);
            assert_eq!(follow(jumped, Duration::ZERO), right);
            assert_eq!(follow(right, JUMP_IGNORED_FOR), right);
            assert_eq!(follow(jumped, JUMP_IGNORED_FOR), right, "each jump waits anew");
            assert_eq!(follow(jumped, 2 * JUMP_IGNORED_FOR), jumped);
            assert_eq!(follow(right, 2 * JUMP_IGNORED_FOR), right);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_router_is_reported_until_it_is_corrected_or_silent() {
        let clocks = Clocks::new(Clock::system());
        let router =
            |port, offset_ms| RouterClock { address: ([127, 0, 0, 1], port).into(), offset_ms };
        assert_eq!(clocks.on_report(router(1, -5_000)), [router(1, -5_000)]);
        assert_eq!(clocks.on_report(router(2, 100)), [router(1, -5_000)]);
        assert_eq!(clocks.on_report(router(1, 0)), []);
        clocks.on_report(router(1, 5_000));
        tokio::time::advance(REPORT_LIFETIME).await;
        assert_eq!(clocks.on_report(router(2, 0)), []);
    }
}

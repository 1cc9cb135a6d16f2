//! Notices that the store has been rewound, and declares it.
//!
//! Nodes whose disks return to an earlier state cannot tell that from a restart. A router that
//! keeps running can: it remembers the end of every shard's history, its map and its newest
//! dictionary, and asks the leaders whether they still have them. If not, it declares a rewind. As
//! after a restore, the cluster then has a new incarnation and no consumer groups, so every cache
//! and every consumer starts again.
//!
//! One call per node finds the shards whose replicas all end where they did. Only the leaders of
//! the others are asked, so an idle shard costs no call and no quorum round.
//!
//! A token from a lost history is refused in any case. Only a token that a group has sealed also
//! causes a declaration, because anyone can make up another. A group's offsets are rewound with
//! the data, so its members present the tokens that they have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use platbook_protocol::backup::RestorePoint;
use platbook_protocol::history::Point;
use platbook_protocol::history::calls::{
    CheckHistory, CheckSystemHistory, DeclareRewind, HistoryEnd,
};
use platbook_protocol::history::marks::{Marks, marks_of};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::token::Token;
use platbook_protocol::{NodeId, ShardId, codec};
use tokio::time::Instant;
use tracing::{error, warn};

use crate::dictionaries::Dictionaries;
use crate::error::Failure;
use crate::nodes::call::call;
use crate::nodes::{Leaders, PossibleEffect};
use crate::problem::ApiError;

/// Interval between checks. A rewind that loses only later changes is left to tokens and operators.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time allowed for a check, and for a declaration.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for a node to list its replicas. The leaders of its shards are asked instead.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(250);

/// Remembers what this router has seen of the cluster.
pub(crate) struct Witness {
    leaders: Leaders,
    dictionaries: Arc<Dictionaries>,
    /// The end of each shard's history, and the incarnation in which it was seen.
    ends: Mutex<BTreeMap<ShardId, (u64, Point)>>,
}

impl Witness {
    pub(crate) fn new(leaders: Leaders, dictionaries: Arc<Dictionaries>) -> Arc<Witness> {
        Arc::new(Witness { leaders, dictionaries, ends: Mutex::default() })
    }

    /// Checks the cluster until the future is dropped.
    pub(crate) async fn run(self: Arc<Witness>) {
        loop {
            self.check().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns the current incarnation, even if a rewind has only just happened or been declared.
    /// Services ask for it to learn why their group has disappeared.
    pub(crate) async fn incarnation(&self, map: &ShardMap) -> u64 {
        let view = self.leaders.cluster_view();
        let encode = |deadline_ms| codec::encode(&RestorePoint { deadline_ms, put: None }).into();
        let deadline = Instant::now() + TIMEOUT;
        let stored = self.leaders.read(ShardId::SYSTEM, "restore-point", deadline, encode);
        let (stored, ()): (Result<(ShardMap, Option<String>), _>, ()) =
            tokio::join!(stored, self.check());
        if let Ok((stored, _)) = stored {
            view.adopt(stored, None);
        }
        view.map().map_or(map.incarnation, |current| current.incarnation)
    }

    /// Declares a rewind if a leader lacks something that this router has seen.
    async fn check(&self) {
        let view = self.leaders.cluster_view();
        let Some(map) = view.map() else { return };
        let reports = self.survey(&map).await;
        let idle = unchanged(&map, &reports, |id| self.seen(&map, id), |id| view.leader(id));
        let deadline = Instant::now() + TIMEOUT;
        let shards: Vec<ShardId> =
            map.shards.iter().map(|shard| shard.id).filter(|id| !idle.contains(id)).collect();
        let checks = shards.iter().map(|shard| self.is_lost(&map, *shard, deadline));
        let lost = join_all(checks).await.into_iter().position(|is_lost| is_lost == Ok(true));
        let Some(shard) = lost.map(|at| shards[at]) else { return };
        if let Err(error) = self.declare(&map, Instant::now() + TIMEOUT).await {
            error!(%shard, %error, "the store was rewound, but declaring that failed");
        }
    }

    /// Returns the ends of the replicas on every node that responds in time.
    async fn survey(&self, map: &ShardMap) -> Vec<(NodeId, HistoryEnd)> {
        let deadline = Instant::now() + SURVEY_TIMEOUT;
        let ask = |node: NodeId| async move {
            let link = self.leaders.cluster_view().link(node)?;
            let request = codec::encode(&()).into();
            let ends: Vec<HistoryEnd> =
                call(&link, "history-ends", Some(map.cluster), request, deadline).await.ok()?;
            Some(ends.into_iter().map(move |end| (node, end)))
        };
        let responses = join_all(map.nodes.iter().map(|node| ask(node.id))).await;
        responses.into_iter().flatten().flatten().collect()
    }

    /// Returns the end of a shard's history that was last seen in the incarnation of `map`.
    fn seen(&self, map: &ShardMap, shard: ShardId) -> Option<Point> {
        let (incarnation, end) = self.ends().get(&shard).copied()?;
        (incarnation == map.incarnation).then_some(end)
    }

    async fn is_lost(
        &self,
        map: &ShardMap,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        if shard == ShardId::SYSTEM {
            let (epoch, dictionary) = (map.epoch, self.dictionaries.newest_name());
            let encode = |deadline_ms| {
                codec::encode(&CheckSystemHistory { deadline_ms, epoch, dictionary }).into()
            };
            let has_all: bool =
                self.leaders.read(shard, "system-history", deadline, encode).await?;
            return Ok(!has_all);
        }
        loop {
            let seen = self.seen(map, shard);
            let Some(end) = self.end_after(shard, seen, deadline).await? else { return Ok(true) };
            if self.advance(map, shard, seen, end) {
                return Ok(false);
            }
        }
    }

    /// Remembers the `end` of a history that contains `seen`. Returns `false` if an overlapping
    /// check has remembered a point that this history may lack, so that the leader must be asked
    /// again. A call is retried while the nodes are down, and can therefore outlast a rewind.
    fn advance(&self, map: &ShardMap, shard: ShardId, seen: Option<Point>, end: Point) -> bool {
        let mut ends = self.ends();
        if let Some(&(incarnation, known)) = ends.get(&shard) {
            if incarnation > map.incarnation {
                return true;
            }
            if incarnation == map.incarnation && seen != Some(known) && !covers(end, known) {
                return false;
            }
        }
        ends.insert(shard, (map.incarnation, end));
        true
    }

    /// Returns the end of a shard's history, or `None` if that history lacks `seen`.
    async fn end_after(
        &self,
        shard: ShardId,
        seen: Option<Point>,
        deadline: Instant,
    ) -> Result<Option<Point>, Failure> {
        let encode = |deadline_ms| codec::encode(&CheckHistory { shard, deadline_ms, seen }).into();
        self.leaders.read(shard, "history", deadline, encode).await
    }

    /// Returns the current era of each shard.
    pub(crate) async fn marks(
        &self,
        shards: &[ShardId],
        deadline: Instant,
    ) -> Result<Marks, Failure> {
        let ends = try_join_all(shards.iter().map(|shard| self.end_after(*shard, None, deadline)));
        let ends = shards.iter().zip(ends.await?);
        Ok(ends.filter_map(|(shard, end)| Some((*shard, end?.era))).collect())
    }

    /// Checks that the store still has the positions of a token whose seal has been verified.
    /// `text` is its encoding. A position that the caller will not act on, because it `is_unused`,
    /// is left to the periodic check if that covers it.
    pub(crate) async fn confirm_token(
        &self,
        text: &str,
        token: &Token,
        is_unused: impl Fn(ShardId) -> bool,
        map: &ShardMap,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let mut points: BTreeMap<ShardId, Point> = points(text, token).collect();
        points.retain(|shard, point| {
            !(is_unused(*shard) && self.seen(map, *shard).is_some_and(|end| covers(end, *point)))
        });
        self.confirm(points, |_| true, map, deadline).await
    }

    /// Checks that the store still has the positions of tokens whose seals have been verified.
    /// Only the shards that the member `reads` must respond, so that no other outage stops it.
    pub(crate) async fn confirm_seen(
        &self,
        tokens: &[&str],
        reads: impl Fn(ShardId) -> bool,
        map: &ShardMap,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let mut seen = Vec::new();
        for text in tokens {
            // A token of an earlier incarnation proves nothing about this one.
            if let Ok(token) = Token::decode_for(text, map.cluster, map.incarnation) {
                seen.extend(points(text, &token));
            }
        }
        // Only the furthest point of each shard is checked, which bounds the number of calls.
        seen.sort_by_key(|(_, point)| point.seq);
        let mut furthest = BTreeMap::new();
        furthest.extend(seen);
        self.confirm(furthest, reads, map, deadline).await
    }

    /// Declares a rewind, and fails, if a shard lacks its point.
    async fn confirm(
        &self,
        seen: BTreeMap<ShardId, Point>,
        must_respond: impl Fn(ShardId) -> bool,
        map: &ShardMap,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let mut checks = Vec::new();
        for (shard, point) in seen {
            let is_required = must_respond(shard);
            let until = if is_required { deadline } else { deadline.min(Instant::now() + TIMEOUT) };
            checks.push(async move {
                match self.end_after(shard, Some(point), until).await {
                    Err(failure) if is_required => Err(failure),
                    end => Ok(end == Ok(None)),
                }
            });
        }
        if try_join_all(checks).await?.contains(&true) {
            self.declare(map, deadline).await?;
            let detail = "the store was rewound, and no longer has the changes of this token";
            return Err(ApiError::new(Code::TokenIncarnation, detail));
        }
        Ok(())
    }

    /// Ends the incarnation of `map` unless it has ended already, and returns the current one.
    pub(crate) async fn declare(&self, map: &ShardMap, deadline: Instant) -> Result<u64, Failure> {
        let encode = |_| codec::encode(&DeclareRewind::of(map)).into();
        let effect = PossibleEffect::default();
        let next: ShardMap = self
            .leaders
            .write(ShardId::SYSTEM, "declare-rewind", deadline, &effect, encode)
            .await?;
        let incarnation = next.incarnation;
        warn!(incarnation, "the store was rewound; all consumers must resynchronize");
        self.leaders.cluster_view().adopt(next, None);
        Ok(incarnation)
    }

    fn ends(&self) -> MutexGuard<'_, BTreeMap<ShardId, (u64, Point)>> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a history with this `end` is known to contain `point` without a call.
fn covers(end: Point, point: Point) -> bool {
    end.era == point.era && end.seq >= point.seq
}

/// Returns the shards whose presumed `leader` still leads, and whose replicas all end where the
/// history was `seen` to end. A majority must say so, because a leader may have slept through a
/// rewind.
fn unchanged(
    map: &ShardMap,
    reports: &[(NodeId, HistoryEnd)],
    seen: impl Fn(ShardId) -> Option<Point>,
    leader: impl Fn(ShardId) -> Option<NodeId>,
) -> BTreeSet<ShardId> {
    let mut led = BTreeSet::new();
    let mut changed = BTreeSet::new();
    let mut counts: BTreeMap<ShardId, usize> = BTreeMap::new();
    for &(node, HistoryEnd { shard, end, is_leader }) in reports {
        *counts.entry(shard).or_default() += 1;
        if seen(shard) != Some(end) || is_leader != (leader(shard) == Some(node)) {
            changed.insert(shard);
        } else if is_leader {
            led.insert(shard);
        }
    }
    led.retain(|id| map.shard(*id).is_some_and(|shard| 2 * counts[id] > shard.replicas.len()));
    &led - &changed
}

/// Returns the positions of a token that have an era. `text` is its encoding.
fn points(text: &str, token: &Token) -> impl Iterator<Item = (ShardId, Point)> {
    let marks = marks_of(text).unwrap_or_default().into_iter();
    marks.filter_map(|(shard, era)| {
        Some((shard, Point { era, seq: token.shards.get(&shard)?.seq() }))
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use platbook_protocol::Seq;
    use platbook_protocol::history::{Era, Eras};
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::rpc::RpcError;
    use platbook_server::local_calls::{AnswerCalls, LocalCalls};
    use platbook_tls::Dialer;
    use tokio::net::TcpListener;
    use tokio::sync::{mpsc, oneshot};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::nodes::cluster_view::{ClusterView, LocalNode};

    const SEEN: Point = Point { era: Era(7), seq: Seq(5) };

    fn is_skipped(replicas: &[(u64, Point, bool)]) -> bool {
        let report = |&(node, end, is_leader)| {
            (NodeId(node), HistoryEnd { shard: ShardId(1), end, is_leader })
        };
        let reports: Vec<_> = replicas.iter().map(report).collect();
        let node = |id| Node { id: NodeId(id), address: format!("n{id}:1"), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        !unchanged(&map, &reports, |_| Some(SEEN), |_| Some(NodeId(1))).is_empty()
    }

    #[test]
    fn a_shard_is_skipped_only_if_its_leader_and_a_majority_respond_and_no_replica_differs() {
        assert!(is_skipped(&[(1, SEEN, true), (2, SEEN, false)]));
        assert!(!is_skipped(&[(1, SEEN, true)]));
        assert!(!is_skipped(&[(2, SEEN, false), (3, SEEN, false)]));
        assert!(!is_skipped(&[(1, SEEN, true), (2, SEEN, true)]));
        for (era, seq) in [(7, 4), (7, 6), (8, 5)] {
            let other = Point { era: Era(era), seq: Seq(seq) };
            assert!(!is_skipped(&[(1, SEEN, true), (2, other, false)]), "{other:?}");
        }
    }

    /// A shard's history: the first change of each era, and the last change.
    type History = (&'static [(u64, u32)], u64);

    /// A [`CheckHistory`] that awaits its response.
    struct Call(CheckHistory, oneshot::Sender<Option<Point>>);

    impl Call {
        fn respond(self, (starts, newest): History) {
            let mut eras = Eras::default();
            starts.iter().for_each(|(first, era)| eras.begin(Seq(*first), Era(*era)));
            let end = Point { era: eras.current(), seq: Seq(newest) };
            let has_seen = self.0.seen.is_none_or(|seen| eras.contains(seen, end.seq));
            self.1.send(has_seen.then_some(end)).unwrap();
        }
    }

    struct Leader(mpsc::Sender<Call>);

    impl AnswerCalls for Leader {
        fn answer(&self, name: &str, request: Bytes) -> BoxFuture<'static, Option<Bytes>> {
            assert_eq!(name, "history");
            let (sender, end) = oneshot::channel();
            self.0.try_send(Call(codec::decode(&request).unwrap(), sender)).unwrap();
            Box::pin(async { Some(codec::encode(&Ok::<_, RpcError>(end.await.ok()?)).into()) })
        }
    }

    /// A check whose first call has not been answered.
    struct Check(JoinHandle<Result<bool, Failure>>, Call);

    /// A witness of one shard, whose leader responds when the test says so.
    struct Scene {
        witness: Arc<Witness>,
        map: ShardMap,
        calls: mpsc::Receiver<Call>,
        answered: usize,
        _listener: TcpListener,
    }

    impl Scene {
        async fn new() -> Scene {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let node = Node { id: NodeId(1), address: address.clone(), zone: String::new() };
            let map = ShardMap::initial(ClusterId(1), vec![node], 1);
            let (sender, calls) = mpsc::channel(1);
            let local = LocalNode { address, calls: LocalCalls::default() };
            local.calls.serve(Arc::new(Leader(sender)));
            let view = Arc::new(ClusterView::new(&[], Dialer::default(), Some(local)));
            view.adopt(map.clone(), None);
            let leaders = Leaders::new(view, Arc::default());
            let witness = Witness::new(leaders.clone(), Arc::new(Dictionaries::new(leaders)));
            Scene { witness, map, calls, answered: 0, _listener: listener }
        }

        async fn begin(&mut self) -> Check {
            let (witness, map) = (self.witness.clone(), self.map.clone());
            let deadline = Instant::now() + Duration::from_secs(60);
            let task =
                tokio::spawn(async move { witness.is_lost(&map, ShardId(1), deadline).await });
            Check(task, self.calls.recv().await.unwrap())
        }

        /// Answers all calls of a check from `history`, and returns whether it finds a loss.
        async fn finish(&mut self, Check(mut task, mut call): Check, history: History) -> bool {
            loop {
                call.respond(history);
                self.answered += 1;
                tokio::select! {
                    is_lost = &mut task => return is_lost.unwrap().unwrap(),
                    next = self.calls.recv() => call = next.unwrap(),
                }
            }
        }

        async fn check(&mut self, history: History) -> bool {
            let check = self.begin().await;
            self.finish(check, history).await
        }
    }

    const SNAPSHOT: History = (&[(1, 7)], 5);
    /// Successors of [`SNAPSHOT`] without and with a change of the leader.
    const LATER: [History; 2] = [(&[(1, 7)], 9), (&[(1, 7), (6, 8)], 9)];

    #[tokio::test]
    async fn a_check_that_waits_through_a_rewind_finds_what_another_has_seen_meanwhile() {
        let overtaken: History = (&[(1, 7), (6, 9)], 20);
        for (lost, restored) in LATER.into_iter().flat_map(|l| [(l, SNAPSHOT), (l, overtaken)]) {
            for has_seen_snapshot in [true, false] {
                let mut scene = Scene::new().await;
                assert!(!(has_seen_snapshot && scene.check(SNAPSHOT).await));
                let slow = scene.begin().await;
                assert!(!scene.check(lost).await);
                assert!(scene.finish(slow, restored).await, "{lost:?}, then {restored:?}");
                assert!(scene.check(restored).await, "the loss stands until it is declared");
            }
        }
    }

    #[tokio::test]
    async fn the_later_end_of_two_overlapping_checks_is_remembered() {
        // Only an end in another era must be compared by the leader.
        for (later, calls) in LATER.into_iter().zip([2, 3]) {
            let mut scene = Scene::new().await;
            let slow = scene.begin().await;
            assert!(!scene.check(SNAPSHOT).await);
            assert!(!scene.finish(slow, later).await);
            assert_eq!(scene.answered, calls);
            assert!(scene.check(SNAPSHOT).await, "{later:?}");
        }
    }

    #[tokio::test]
    async fn a_check_of_an_ended_incarnation_does_not_erase_an_end_of_the_next() {
        let mut scene = Scene::new().await;
        let slow = scene.begin().await;
        scene.map.incarnation += 2;
        assert!(!scene.check(LATER[0]).await);
        assert!(!scene.finish(slow, SNAPSHOT).await);
        assert!(scene.check(SNAPSHOT).await);
    }
}

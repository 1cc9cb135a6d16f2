//! openraft's own storage suite on the real log and the real store.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{EntryResponder, RaftLogReader, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, OptionalSend, StorageError};
use platbook_engine::log::faults::{Faults, FaultyFiles};
use platbook_engine::log::{GroupLog, LogConfig, OsFiles, SharedLog, WriterKind};
use platbook_engine::store::{ShardStore, Store, StoreConfig};
use platbook_protocol::{ReplicaId, ShardId, SlotRange};
use platbook_server::Clock;

use super::appends::{self, LocalReplica};
use super::lease::Lease;
use super::log::RaftLog;
use super::machine::{Machine, SnapshotBuilder, SnapshotData};
use super::syncs::Syncs;
use super::types::{self, Command, Entry, LogId, SnapshotMeta, StoredMembership, Types, Vote};
use super::wire;
use crate::health::Health;
use crate::observer::ObservedReplica;

fn lease() -> Lease {
    Lease::start(Clock::system(), false)
}

struct OnDisk;

/// Keeps the directory and the open files until the case is over.
struct Kept {
    _dir: tempfile::TempDir,
    _log: SharedLog,
    _store: Store,
}

/// Adapts the state machine to the suite by streaming snapshots and filling index gaps with blank
/// entries. The suite leaves gaps, which the store would reject as a Raft bug.
struct Gapless(Machine, ShardStore);

type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

impl RaftStateMachine<Types> for Gapless {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.0.applied_state().await
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let (applied, _) = self.0.applied_state().await?;
        let mut next = applied.map_or(0, |id| id.index + 1);
        let mut filled = Vec::new();
        while let Some(entry) = entries.next().await {
            let entry = entry?;
            let (term, index) = types::parts(&entry.0.log_id());
            let blanks = next..index;
            filled.extend(blanks.map(|i| Ok((Entry::new_blank(types::log_id(term, i)), None))));
            next = index + 1;
            filled.push(Ok(entry));
        }
        self.0.apply(futures_util::stream::iter(filled)).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        // The suite passes the snapshot directly, so stream it as the network would.
        let SnapshotData::Outgoing(mut sent) = snapshot else {
            return self.0.install_snapshot(meta, snapshot).await;
        };
        let mut installer = self.1.install().map_err(io::Error::other)?;
        while let Some(chunk) = sent.snapshot.next_chunk(1 << 20).map_err(io::Error::other)? {
            installer.write(&chunk).map_err(io::Error::other)?;
        }
        self.0.install_snapshot(meta, SnapshotData::Incoming(Box::new(installer))).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        self.0.get_current_snapshot().await
    }
}

impl StoreBuilder<Types, RaftLog, Gapless, Kept> for OnDisk {
    async fn build(&self) -> Result<(Kept, RaftLog, Gapless), StorageError<Types>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = OsFiles::try_new(&dir.path().join("log")).expect("a log directory");
        let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
        let log = SharedLog::open(config, Arc::new(files)).expect("a new log opens");
        let store = Store::open(StoreConfig {
            block_cache_bytes: 1 << 20,
            memtable_bytes: 4 << 20,
            ..StoreConfig::at(dir.path().join("db"))
        })
        .expect("a new store opens");
        let (shard, replica) = (ShardId(1), ReplicaId(1));
        let slots = SlotRange::partition(1).first().copied();
        let state = store.shard(shard, slots, replica).expect("a new shard opens");
        let group = log.group(replica, shard);
        let machine = Gapless(Machine::new(state.clone(), None, ObservedReplica::default()), state);
        Ok((
            Kept { _dir: dir, _log: log, _store: store },
            RaftLog::new(group, ObservedReplica::default(), lease(), Syncs::default()),
            machine,
        ))
    }
}

/// A single replica, without a group around it.
struct SingleReplica {
    _store: Store,
    files: FaultyFiles,
    _log: SharedLog,
    group: GroupLog,
    state: ShardStore,
    machine: Machine,
}

impl SingleReplica {
    fn open(dir: &Path) -> SingleReplica {
        let files = FaultyFiles::new();
        let config = LogConfig { writer: WriterKind::Task, ..LogConfig::default() };
        let log = SharedLog::open(config, Arc::new(files.clone())).expect("a new log opens");
        let store = Store::open(StoreConfig::at(dir)).expect("a new store opens");
        let (shard, replica) = (ShardId(1), ReplicaId(1));
        let slots = SlotRange::partition(1).first().copied();
        let state = store.shard(shard, slots, replica).expect("a new shard opens");
        let group = log.group(replica, shard);
        let machine = Machine::new(state.clone(), Some(group.clone()), ObservedReplica::default());
        SingleReplica { _store: store, files, _log: log, group, state, machine }
    }
}

/// The store has no write-ahead log, so its flushed state must never be ahead of the Raft log.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_applied_before_this_replicas_own_log_has_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut alone = SingleReplica::open(dir.path());
    let blank = Entry::new_blank(types::log_id(1, 0));
    alone.files.set_faults(Faults { sync_delay: Duration::MAX, ..Faults::default() });
    alone.group.append(vec![wire::record_of(blank.clone())], Box::new(|_| ())).await;
    let applied = alone.machine.apply(futures_util::stream::iter([Ok((blank, None))]));
    let applied = tokio::time::timeout(Duration::from_millis(200), applied).await;
    assert!(applied.is_err(), "applied although no fsync returned: {applied:?}");
    assert_eq!(alone.state.applied().position, None);
}

/// Returns whether a follower passes a heartbeat on to openraft.
async fn takes_heartbeat(log: &GroupLog, store: &ShardStore, health: &Health, acked: u64) -> bool {
    let own = LocalReplica {
        liveness: super::Liveness::new(super::Timing::new(75, 500)),
        log: log.clone(),
        store: store.clone(),
        health: health.clone(),
        lease: lease(),
        commits: super::Commits::new(Duration::ZERO),
        is_split: false,
    };
    let (sender, queue) = tokio::sync::mpsc::channel(1);
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(1, ReplicaId(1)),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let body = bytes::Bytes::from(wire::encode_append(request, acked).concat()).into();
    sender.send(body).await.expect("it is read");
    Box::pin(appends::requests(own, queue)).next().await.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_disk_hangs_answers_no_heartbeat() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let SingleReplica { _store, _log, files, group, state, .. } = SingleReplica::open(dir.path());
    let health = Health::default();
    health.set_disk_slow(true);
    assert!(takes_heartbeat(&group, &state, &health, 0).await, "nothing awaits a sync");
    files.set_faults(Faults { sync_delay: Duration::MAX, ..Faults::default() });
    let blank = wire::record_of(Entry::new_blank(types::log_id(1, 0)));
    group.append(vec![blank], Box::new(|_| ())).await;
    assert!(!takes_heartbeat(&group, &state, &health, 0).await);
    health.set_disk_slow(false);
    assert!(takes_heartbeat(&group, &state, &health, 0).await, "one late sync is no hang");
}

/// openraft collects all committed entries before it applies the first.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_applied_without_passing_its_commands_through_openraft() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let SingleReplica { _store, _log, group, state, mut machine, .. } =
        SingleReplica::open(dir.path());
    // The blank entries fill several batches. No store can decode the command that follows them.
    let mut entries: Vec<_> = (0..150).map(|i| Entry::new_blank(types::log_id(1, i))).collect();
    entries.push(Entry::new_normal(types::log_id(1, 150), Command(vec![0xff; 1_000].into())));
    group.append(entries.into_iter().map(wire::record_of).collect(), Box::new(|_| ())).await;
    let mut log = RaftLog::new(group, ObservedReplica::default(), lease(), Syncs::default());
    let given: Vec<_> = log.entries_stream(0..151).await.try_collect().await.unwrap();
    assert_eq!(given.len(), 151);
    assert!(given.iter().all(|entry| entry.payload == EntryPayload::Blank));
    let mut apply = async |entries: &[Entry]| {
        let entries: Vec<_> = entries.iter().map(|entry| Ok((entry.clone(), None))).collect();
        machine.apply(futures_util::stream::iter(entries)).await
    };
    apply(&given[..150]).await.unwrap();
    assert_eq!(state.applied().position.map(|applied| applied.index), Some(149));
    let other_term = Entry::new_blank(types::log_id(2, 150));
    assert!(apply(&[other_term]).await.unwrap_err().to_string().contains("the log lacks"));
    assert!(apply(&given[150..]).await.is_err(), "the command was taken for a blank entry");
}

/// A snapshot is installed and acknowledged before the entries that it replaces are purged.
#[tokio::test(flavor = "multi_thread")]
async fn entries_are_lost_only_if_missing_from_both_log_and_state() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let SingleReplica { _store, _log, group, state, mut machine, .. } =
        SingleReplica::open(dir.path());
    let entries = [0, 1, 2].map(|index| Entry::new_blank(types::log_id(1, index)));
    group.append(entries.iter().cloned().map(wire::record_of).collect(), Box::new(|_| ())).await;
    let given = entries.map(|entry| Ok((entry, None)));
    machine.apply(futures_util::stream::iter(given)).await.expect("the log has them");
    // A log without the entries that are in the state.
    let log = _log.group(ReplicaId(2), ShardId(1));
    let takes = async |acked| {
        let health = Health::default();
        let is_taken = takes_heartbeat(&log, &state, &health, acked).await;
        assert_eq!(health.log_lost().now_or_never().is_none(), is_taken);
        is_taken
    };
    assert!(takes(0).await, "nothing was acknowledged");
    assert!(takes(3).await, "it is in the state");
    assert!(!takes(4).await, "an entry that is nowhere");
}

/// Regression test for simulation seed 168: entries appended to a failed log were missing from
/// reads, yet openraft treated them as applied.
#[tokio::test(flavor = "multi_thread")]
async fn entries_that_a_failed_log_does_not_have_do_not_count_as_applied() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let SingleReplica { _store, _log, files, group, state, mut machine } =
        SingleReplica::open(dir.path());
    let append = async |index| {
        let record = wire::record_of(Entry::new_blank(types::log_id(1, index)));
        let (sender, result) = tokio::sync::oneshot::channel();
        group.append(vec![record], Box::new(|result| drop(sender.send(result)))).await;
        result.await.expect("an answer")
    };
    append(0).await.expect("it is sound");
    files.set_faults(Faults { sync_fails_in: Some(0), ..Faults::default() });
    append(1).await.expect_err("a failed sync");
    append(2).await.expect_err("and no second try");
    let mut log =
        RaftLog::new(group.clone(), ObservedReplica::default(), lease(), Syncs::default());
    let given: Vec<_> = log.entries_stream(0..3).await.collect().await;
    let found: Vec<_> = given.iter().map(Result::is_ok).collect();
    assert_eq!(found, [true, true, false], "{given:?}");
    let short = log.entries_stream(2..3).await.map_ok(|entry| (entry, None));
    assert!(machine.apply(Box::pin(short)).await.is_err(), "it counts as applied");
    assert_eq!(state.applied().position, None);
}

/// The leader probes an empty follower at successively earlier indexes, and each probe carries
/// entries.
#[tokio::test(flavor = "multi_thread")]
async fn reads_are_small_while_probing_a_follower() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let SingleReplica { _store, _log, group, .. } = SingleReplica::open(dir.path());
    let entry = |index| {
        let command = Command(vec![7; 10_000].into());
        wire::record_of(Entry::new_normal(types::log_id(1, index), command))
    };
    group.append((0..100).map(entry).collect(), Box::new(|_| ())).await;
    let mut log = RaftLog::new(group, ObservedReplica::default(), lease(), Syncs::default());
    let mut read = async |from| log.limited_get_log_entries(from, 100).await.unwrap().len();
    assert_eq!(read(48).await, 1);
    assert_eq!(read(24).await, 1);
    assert_eq!(read(0).await, 1);
    assert_eq!(read(1).await, 99, "it took the first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_replica_finds_its_terms_without_reading_their_entries() {
    let files = FaultyFiles::new();
    let open = |files: &FaultyFiles| {
        let config = LogConfig { writer: WriterKind::Task, ..LogConfig::default() };
        SharedLog::open(config, Arc::new(files.clone())).expect("the log opens")
    };
    // Each term has as many entries as its number.
    let terms = (1..=20).flat_map(|term| std::iter::repeat_n(term, term as usize));
    let ids: Vec<LogId> = terms.zip(0..).map(|(term, index)| types::log_id(term, index)).collect();
    let before = open(&files);
    let records = ids.iter().map(|id| wire::record_of(Entry::new_blank(*id))).collect();
    before.group(ReplicaId(1), ShardId(1)).append(records, Box::new(|_| ())).await;
    before.close().await.expect("the log closes");

    let files = files.fork();
    let after = open(&files);
    let group = after.group(ReplicaId(1), ShardId(1));
    let mut log = RaftLog::new(group, ObservedReplica::default(), lease(), Syncs::default());
    let bytes_read = files.counts().bytes_read;
    for range in [0..=0, 0..=209, 4..=5, 7..=100] {
        let part = &ids[range];
        let runs = part.chunk_by(|one, next| one.leader_id == next.leader_id);
        let expected: Vec<LogId> = runs.filter_map(|run| run.last().copied()).collect();
        let found = log.get_key_log_ids(part[0]..=part[part.len() - 1]).await.unwrap();
        assert_eq!(found, expected);
    }
    assert_eq!(files.counts().bytes_read, bytes_read);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_storage_suite_of_openraft_passes_on_the_real_store() {
    Suite::test_all(OnDisk).await.expect("the suite passes");
}

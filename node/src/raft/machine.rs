//! Implements openraft's state machine on one shard of the store.
//!
//! Entries are applied in batches of one RocksDB write each, and only after they are durable in
//! this replica's log. The store has no write-ahead log, so if it flushed an entry that the Raft
//! log had not synced, a power failure would leave a gap in the log.

use std::io;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use platbook_engine::error::StoreError;
use platbook_engine::log::GroupLog;
use platbook_engine::store::{self, EntryBody, Installer, Position, Reply, ShardStore};
use platbook_protocol::planted::Bug;
use platbook_server::blocking::blocking;
use platbook_server::panics::catch_panic;

use super::types::{self, Entry, LogId, RaftResponse, SnapshotMeta, StoredMembership, Types};
use super::{log, wire};

use crate::observer::ObservedReplica;
use crate::peer::snapshot::Source;

/// Maximum entries per RocksDB batch.
const APPLY_ENTRIES_MAX: usize = 64;
/// Maximum command bytes to apply inline instead of on the blocking pool.
const AT_ONCE_BYTES_MAX: usize = 16 << 10;
/// Maximum command bytes per RocksDB batch, unless its first entry is larger.
const APPLY_BYTES_MAX: usize = 4 << 20;

type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

/// An outgoing snapshot, which is scanned lazily, or an incoming one that awaits installation.
pub(crate) enum SnapshotData {
    /// To be streamed to a follower.
    Outgoing(Box<Source>),
    /// Fully received and verified.
    Incoming(Box<Installer>),
}

/// One replica's state machine.
pub(crate) struct Machine {
    shard: ShardStore,
    /// `None` only for openraft's storage suite, which applies entries that no log has.
    log: Option<GroupLog>,
    observer: ObservedReplica,
}

/// Captures a consistent view on creation, so building the snapshot needs no further work.
pub(crate) struct SnapshotBuilder(Option<Result<Snapshot, io::Error>>);

impl Machine {
    pub(crate) fn new(
        shard: ShardStore,
        log: Option<GroupLog>,
        observer: ObservedReplica,
    ) -> Machine {
        Machine { shard, log, observer }
    }

    /// Waits until the log holds everything up to `index` on disk.
    async fn await_durable(&self, index: u64) -> Result<(), io::Error> {
        let Some(log) = self.log.as_ref().filter(|_| !Bug::ApplyAheadOfSync.is_planted_for_test())
        else {
            return Ok(());
        };
        let mut durable = log.durable_index();
        let reached = durable.wait_for(|found| found.is_some_and(|found| found >= index)).await;
        let reached = *reached.map_err(|_| io::Error::other("the log was closed"))?;
        // A large append is synced in parts, and its callback reports only the last.
        self.observer.synced(reached.unwrap_or_default());
        Ok(())
    }

    /// Reads the first entries of `committed`, which is not empty, with their commands. Reading a
    /// batch at a time keeps a backlog out of memory.
    async fn read_batch(
        &self,
        committed: &[EntryResponder<Types>],
    ) -> Result<Vec<store::Entry>, io::Error> {
        let given = committed.iter().map(|(entry, _)| entry);
        let Some(group) = &self.log else { return Ok(given.cloned().map(engine_entry).collect()) };
        let first = committed[0].0.log_id.index;
        let read = log::read(group, first..first + committed.len() as u64, APPLY_BYTES_MAX).await?;
        if read.is_empty()
            || read.iter().zip(given).any(|(read, given)| read.log_id != given.log_id)
        {
            return Err(io::Error::other(format!("the log lacks committed entries from {first}")));
        }
        Ok(read.into_iter().map(engine_entry).collect())
    }

    /// Applies a small batch inline if it does not block, which is cheaper than switching threads.
    /// Other batches run on the blocking pool.
    async fn apply_batch(&self, entries: Vec<store::Entry>) -> Result<Vec<Reply>, io::Error> {
        if entries.iter().map(command_bytes).sum::<usize>() <= AT_ONCE_BYTES_MAX {
            match catch_panic(|| self.shard.apply_at_once(&entries)).ok_or_else(panicked)? {
                Err(StoreError::WouldBlock) => {}
                done => return done.map_err(io::Error::other),
            }
        }
        let shard = self.shard.clone();
        let done = blocking(move || catch_panic(|| shard.apply(&entries))).await;
        done.map_err(io::Error::other)?.ok_or_else(panicked)?.map_err(io::Error::other)
    }

    fn snapshot(&self) -> Result<Snapshot, io::Error> {
        let snapshot = self.shard.snapshot().map_err(io::Error::other)?;
        let meta = SnapshotMeta {
            last_log_id: snapshot.position().map(log_id_of),
            last_membership: membership_of(snapshot.membership().cloned())?,
        };
        let source = Source { snapshot, store: self.shard.clone() };
        Ok(Snapshot { meta, snapshot: SnapshotData::Outgoing(Box::new(source)) })
    }
}

/// A panic while applying fences only this replica. Every replica would meet it at the same entry,
/// so stopping the process would take all other shards down too.
fn panicked() -> io::Error {
    io::Error::other("applying an entry panicked; see the node's log")
}

fn log_id_of(position: Position) -> LogId {
    types::log_id(position.term, position.index)
}

fn membership_of(
    kept: Option<(Option<Position>, bytes::Bytes)>,
) -> Result<StoredMembership, io::Error> {
    let kept = kept.map(|(at, bytes)| (at.map(|p| (p.term, p.index)), bytes));
    wire::stored_membership(kept).map_err(io::Error::other)
}

pub(crate) fn engine_entry(entry: Entry) -> store::Entry {
    let (term, index) = types::parts(&entry.log_id);
    let body = match entry.payload {
        EntryPayload::Blank => EntryBody::Blank,
        EntryPayload::Normal(command) => EntryBody::Command(command.0),
        EntryPayload::Membership(m) => EntryBody::Membership(wire::encode_membership(&m)),
    };
    store::Entry { position: Position { term, index }, body }
}

fn command_bytes(entry: &store::Entry) -> usize {
    match &entry.body {
        EntryBody::Command(bytes) => bytes.len(),
        EntryBody::Blank | EntryBody::Membership(_) => 0,
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.shard.applied();
        Ok((applied.position.map(log_id_of), membership_of(applied.membership)?))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        let mut committed = Vec::new();
        loop {
            while committed.len() < APPLY_ENTRIES_MAX
                && let Some(next) = entries.next().await
            {
                committed.push(next?);
            }
            if committed.is_empty() {
                return Ok(());
            }
            let batch = self.read_batch(&committed).await?;
            let last = batch.last().expect("a batch holds at least its first entry");
            self.await_durable(last.position.index).await?;
            self.observer.await_tables().await;
            self.observer.applies(&batch);
            let responses = self.apply_batch(batch).await?;
            for ((_, responder), response) in committed.drain(..responses.len()).zip(responses) {
                if let Some(responder) = responder {
                    responder.send(RaftResponse(response));
                }
            }
        }
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder> {
        Some(SnapshotBuilder(Some(self.snapshot())))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(Some(self.snapshot()))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let installer = match snapshot {
            SnapshotData::Incoming(installer) => installer,
            // openraft passes back the result of `get_current_snapshot` only at startup, if the
            // state machine is behind it. That cannot happen, because the snapshot is a view of the
            // state.
            SnapshotData::Outgoing(_) => return Ok(()),
        };
        let installed = blocking(move || installer.finish())
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        self.observer.installs(installed.position.map_or(0, |position| position.index));
        if installed.position.map(log_id_of) != meta.last_log_id {
            return Err(io::Error::other("snapshot position does not match its header"));
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshot = self.snapshot()?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.0.take().unwrap_or_else(|| Err(io::Error::other("the snapshot was already built")))
    }
}

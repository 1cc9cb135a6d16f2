//! Implements openraft's log storage on one group of the shared log.
//!
//! Votes and records pass through the log's single writer in order. Only that writer completes
//! `IOFlushed`, and only after the fsync.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use platbook_engine::log::{GroupLog, LogError, Record};
use platbook_protocol::planted::Bug;
use platbook_server::blocking::blocking;

use super::lease::Lease;
use super::syncs::Syncs;
use super::types::{self, Entry, LogId, Types, Vote};
use super::wire;
use crate::observer::ObservedReplica;

/// Maximum bytes per read, for replication or for applying entries.
const READ_BYTES_MAX: usize = 4 << 20;
/// Maximum bytes of a non-sequential read. These occur while the leader probes for a follower's
/// last entry, and the follower discards the entries of each failed probe.
const PROBE_BYTES_MAX: usize = 16 << 10;

/// The lowest index after which the log has been truncated. Clones share the same state.
#[derive(Clone, Default)]
pub(super) struct Truncation(Arc<Mutex<Option<u64>>>);

impl Truncation {
    fn note(&self, kept: u64) {
        let mut lowest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *lowest = Some(lowest.map_or(kept, |lowest| lowest.min(kept)));
    }

    pub(super) fn take(&self) -> Option<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// One group's log; clones share it.
#[derive(Clone)]
pub(crate) struct RaftLog {
    group: GroupLog,
    /// The index after the last entry that was read for a follower. Each follower has a clone.
    sent_end: Option<u64>,
    observer: ObservedReplica,
    lease: Lease,
    syncs: Syncs,
    pub(super) truncation: Truncation,
}

impl RaftLog {
    pub(crate) fn new(
        group: GroupLog,
        observer: ObservedReplica,
        lease: Lease,
        syncs: Syncs,
    ) -> RaftLog {
        RaftLog { group, sent_end: None, observer, lease, syncs, truncation: Truncation::default() }
    }
}

/// Reads the entries in `range`, up to `bytes_max` of payload but at least one if any exists.
pub(super) async fn read(
    group: &GroupLog,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<Entry>, io::Error> {
    let records = if group.is_in_memory(range.start) {
        group.read(range, bytes_max)
    } else {
        let group = group.clone();
        blocking(move || group.read(range, bytes_max)).await.map_err(io::Error::other)?
    };
    let records = records.map_err(io_error)?;
    records.into_iter().map(|r| wire::entry_of(r).map_err(io::Error::other)).collect()
}

/// Drops an entry's command. A membership stays, because openraft returns it to the proposer.
fn without_command(entry: Entry) -> Entry {
    match entry.payload {
        EntryPayload::Normal(_) => Entry::new_blank(entry.log_id),
        EntryPayload::Blank | EntryPayload::Membership(_) => entry,
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(&i) => i,
        Bound::Excluded(&i) => i + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(&i) => i + 1,
        Bound::Excluded(&i) => i,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

fn io_error(e: LogError) -> io::Error {
    io::Error::other(e)
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);
        read(&self.group, from..to, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let bytes_max = match self.sent_end == Some(start) {
            true => READ_BYTES_MAX,
            false => PROBE_BYTES_MAX,
        };
        let entries = read(&self.group, start..end, bytes_max).await?;
        self.sent_end = entries.last().map(|last| last.log_id.index + 1);
        Ok(entries)
    }

    /// Streams the entries to apply, without their commands. openraft collects this stream in
    /// memory, and a backlog can be as large as the log, so the [machine](super::machine) reads the
    /// commands itself.
    ///
    /// A failed log lacks the entries appended after the failure, so its stream ends with an error;
    /// otherwise openraft would treat the missing entries as applied.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let begin = Some((self.group.clone(), from, Vec::new().into_iter()));
        let stream = futures_util::stream::unfold(begin, move |state| async move {
            let (log, at, mut rest) = state?;
            if let Some(entry) = rest.next() {
                return Some((Ok(entry), Some((log, at, rest))));
            }
            if at >= to {
                return None;
            }
            let chunk = match read(&log, at..to, READ_BYTES_MAX).await {
                Ok(chunk) => chunk,
                Err(error) => return Some((Err(error), None)),
            };
            let next = chunk.last().map_or(to, |last| last.log_id.index + 1);
            let mut rest = chunk.into_iter();
            match (rest.next(), log.fault()) {
                (Some(first), _) => Some((Ok(first), Some((log, next, rest)))),
                (None, Some(fault)) => Some((Err(io::Error::other(fault)), None)),
                (None, None) => None,
            }
        });
        stream.map_ok(without_command).fuse()
    }

    /// By default, openraft reads several entries from disk for each term, so a restart would take
    /// longer with every election that the log retains.
    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        let ends = self.group.term_ends(range.start().index..range.end().index + 1);
        let ends = ends.map_err(io_error)?.into_iter();
        Ok(ends.map(|(term, index)| types::log_id(term, index)).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let vote = self.group.state().vote;
        vote.map(|bytes| wire::decode_vote(&bytes)).transpose().map_err(io::Error::other)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = self.group.state();
        let log_id = |(term, index)| types::log_id(term, index);
        let last_purged_log_id = state.purged.map(log_id);
        let last_log_id = state.last.map(log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if Bug::VolatileVote.is_planted_for_test() {
            return Ok(());
        }
        self.group.save_vote(wire::encode_vote(vote)).await.map_err(io_error)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let note_members = |entry: &Entry| {
            if entry.get_membership().is_some() {
                let (term, index) = types::parts(&entry.log_id);
                self.lease.on_members(term, index);
            }
        };
        let entries = entries.into_iter().inspect(note_members);
        let records: Vec<Record> = entries.map(wire::record_of).collect();
        self.observer.appends(&records);
        let (observer, last) = (self.observer.clone(), records.last().map(|record| record.index));
        let append = self.syncs.begin();
        let flushed = Box::new(move |result: Result<(), LogError>| {
            if let (Ok(()), Some(last)) = (&result, last) {
                observer.synced(last);
                append.end(last);
            }
            callback.io_completed(result.map_err(io_error));
        });
        self.group.append(records, flushed).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let kept = last_log_id.map(|id| id.index);
        self.truncation.note(kept.unwrap_or(0));
        self.group.truncate_after(kept).await.map_err(io_error)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let (term, index) = types::parts(&log_id);
        self.group.purge(term, index).await.map_err(io_error)
    }
}

//! Reads a shard's rows for one consumer from a series of short-lived snapshots.

use std::time::Duration;

use platbook_engine::error::StoreError;
use platbook_engine::store::{PhasePosition, PhaseRows, PhaseStart, ShardStore, StatePhase};
use platbook_protocol::codec::ExpectedSlots;
use platbook_protocol::{Seq, Zip};
use tokio::time::Instant;

/// Maximum age at which a snapshot is reused. A snapshot pins overwritten data on disk, and a
/// consumer may be arbitrarily slow.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(3 * 60);

/// A consumer's position in the rows of a shard.
pub(super) struct Rows {
    store: ShardStore,
    zip: Option<Zip>,
    /// The slots that the consumer expects the shard to own.
    expected: ExpectedSlots,
    after: Option<Seq>,
    seq: Seq,
    /// The last key scanned.
    cursor: Vec<u8>,
    /// The current snapshot and its creation time.
    left: Option<(Box<StatePhase>, Instant)>,
}

/// The reason rows cannot be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowsError {
    /// This replica is behind the consumer's position.
    Behind,
    /// A catch-up would miss removals whose tombstones have been collected.
    Forgotten,
    /// The rows belong to another shard.
    Foreign,
    /// A split unknown to the consumer has moved some rows to another shard.
    Split,
}

impl Rows {
    /// Creates a reader for the rows after `at`, without performing any I/O.
    pub(super) fn new(
        store: ShardStore,
        (zip, expected): (Option<Zip>, ExpectedSlots),
        at: PhasePosition<'_>,
    ) -> Rows {
        let PhasePosition { after, seq, cursor } = at;
        Rows { store, zip, expected, after, seq, cursor: cursor.to_vec(), left: None }
    }

    /// Takes a new snapshot unless the current one is recent enough. Blocks on disk I/O.
    pub(super) fn open(&mut self) -> Result<Result<&mut StatePhase, RowsError>, StoreError> {
        let young = self.left.take().filter(|(_, taken)| taken.elapsed() < SNAPSHOT_AGE_MAX);
        let left = match young {
            Some(left) => left,
            None => {
                let (after, seq, cursor) = (self.after, self.seq, &self.cursor);
                let at = PhasePosition { after, seq, cursor };
                let started = self.store.state_phase(self.zip, Some(at))?;
                if self.expected.0.is_some() && self.expected.0 != self.store.slots() {
                    return Ok(Err(RowsError::Split));
                }
                match started {
                    PhaseStart::Ready(phase) => (Box::new(phase), Instant::now()),
                    PhaseStart::Behind { .. } => return Ok(Err(RowsError::Behind)),
                    PhaseStart::Forgotten => return Ok(Err(RowsError::Forgotten)),
                    PhaseStart::Foreign => return Ok(Err(RowsError::Foreign)),
                }
            }
        };
        Ok(Ok(&mut self.left.insert(left).0))
    }

    /// Returns the next rows from [`StatePhase::next_rows`]. Blocks on disk I/O.
    pub(super) fn next(
        &mut self,
        bytes_max: usize,
    ) -> Result<Result<Option<PhaseRows>, RowsError>, StoreError> {
        let found = match self.open()? {
            Ok(phase) => phase.next_rows(bytes_max)?,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(PhaseRows { passed, .. }) = &found {
            self.cursor.clone_from(passed);
        }
        Ok(Ok(found))
    }
}

#[cfg(test)]
mod tests {
    use platbook_engine::store::{Entry, EntryBody, Position, Store, StoreConfig};
    use platbook_protocol::command::{Header, Operation};
    use platbook_protocol::history::Era;
    use platbook_protocol::level::Level;
    use platbook_protocol::op::{Body, OpList, Stamp};
    use platbook_protocol::register::Recreate;
    use platbook_protocol::{Digest, ReplicaId, Revision, ShardId, Slot, SlotRange, TimeMs};

    use super::*;

    const ZIP: Zip = Zip::Code(*b"98103");

    /// Writes a listing as the entry of this index.
    fn write(store: &ShardStore, index: u64, id: &str) {
        let (revision, body) = (Revision(index + 1), Body { summary: &[], frame: b"{}" });
        let mut ops = OpList::default();
        ops.push(&Operation::Write {
            id,
            zip: ZIP,
            revision,
            digest: Digest([index as u8; 16]),
            body,
            cause: None,
        });
        let recreate = Recreate::BothClocks;
        let stamp =
            Stamp { clock: TimeMs(1), skew_ms: 0, recreate, tombstone_retention_ms: u64::MAX };
        let header =
            Header { level: Level::FIRST, stamp, marker_retention_ms: 0, era: Era::default() };
        let body = EntryBody::Command(header.encode_batch(&[ops.bytes()]));
        let entry = Entry { position: Position { term: 1, index }, body };
        store.apply(&[entry]).expect("is applied");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_resumes_on_a_new_snapshot() {
        let dir = tempfile::tempdir().expect("a directory");
        let opened = Store::open(StoreConfig::at(dir.path())).expect("opens");
        let slots = SlotRange { first: Slot(0), last: Slot(u16::MAX) };
        let store = opened.shard(ShardId(1), Some(slots), ReplicaId(1)).expect("opens");
        for (index, id) in (0..).zip(["a", "b", "c", "d"]) {
            write(&store, index, id);
        }
        let seq = store.applied().seq;
        let at = PhasePosition { after: None, seq, cursor: &[] };
        let mut rows = Rows::new(store.clone(), (None, ExpectedSlots::default()), at);
        let mut next = || {
            let found = rows.next(1).expect("is read").expect("nothing hinders");
            found.map(|found| found.rows.iter().map(|row| row.id.clone()).collect::<String>())
        };
        assert_eq!(next().as_deref(), Some("a"));
        write(&store, 4, "b");
        write(&store, 5, "d");
        assert_eq!(next().as_deref(), Some("b"), "as it was");
        tokio::time::advance(SNAPSHOT_AGE_MAX).await;
        let rest: String = std::iter::from_fn(next).collect();
        assert_eq!(rest, "c", "d is among the changes that follow");
    }
}

//! Message storage, on disk or in memory, with a single writer thread and group commit.
//!
//! Each round writes the waiting requests, syncs once, appends to the journal and only then
//! responds, so an accepted message is durable and journaled. Deletes do not wait for a sync. If a
//! crash loses one, the message is redelivered, which consumers of an at-least-once queue must
//! handle anyway.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::disk::{Disk, SEGMENT_BYTES, Segments};
use super::journal::Journal;
use super::memory::{Bodies, Memory};
use super::record::{Key, Location, Message, Record};

/// Capacity of the writer's request channel. Callers wait when it is full.
const REQUESTS_MAX: usize = 4_096;
/// Payload after which a round is closed, in bytes.
const ROUND_BYTES_MAX: usize = 8 << 20;

/// Errors of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation failed. After a failed write or sync, the store rejects all writes.
    #[error("cannot {action} {path}")]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system error.
        #[source]
        source: std::io::Error,
    },
    /// Another process uses the directory.
    #[error("{path} is in use by another process")]
    InUse {
        /// The lock file.
        path: PathBuf,
    },
    /// Synced data is corrupt.
    #[error("{path} is corrupt at byte {offset}: {reason}")]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The offset.
        offset: u64,
        /// The reason.
        reason: String,
    },
    /// Messages in memory have reached their limit.
    #[error("the feed holds {bytes} bytes in memory, the limit is {bytes_max}")]
    Full {
        /// The current size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The writer has stopped, for a reason that it has reported.
    #[error("the store has stopped")]
    Stopped,
}

impl StoreError {
    /// Adds an action and a file to a system error.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |source| StoreError::Io { action, path: path.to_owned(), source }
    }

    /// Whether a retry may succeed.
    pub fn retryable(&self) -> bool {
        match self {
            StoreError::Full { .. } => true,
            StoreError::Io { .. }
            | StoreError::InUse { .. }
            | StoreError::Damaged { .. }
            | StoreError::Stopped => false,
        }
    }
}

/// The recovered state of the queues.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    pub(super) queues: Vec<RecoveredQueue>,
    /// Bytes of the log that were skipped because they are damaged.
    pub(super) damaged_bytes: u64,
}

/// One queue with its undeleted copies.
#[derive(Debug)]
pub(super) struct RecoveredQueue {
    pub(super) queue: u32,
    pub(super) name: String,
    pub(super) attributes: String,
    /// Each copy with its earliest delivery time, or zero if it is not delayed.
    pub(super) keys: Vec<(Key, platbook_protocol::TimeMs)>,
}

/// The settings of a store.
#[derive(Clone, Debug)]
pub(super) struct StoreConfig {
    /// Directory of the log; in memory if absent.
    pub(super) data: Option<PathBuf>,
    pub(super) journal: Option<PathBuf>,
    /// Limit of messages in memory, if there is no directory.
    pub(super) memory_bytes_max: usize,
}

/// A handle on the store.
#[derive(Debug)]
pub(super) struct Store {
    requests: mpsc::Sender<Request>,
    reader: Reader,
}

struct Request {
    records: Vec<Record>,
    /// Notified when the records are durable. `None` if the caller does not wait.
    done: Option<oneshot::Sender<Result<Vec<Location>, StoreError>>>,
}

#[derive(Debug)]
enum Reader {
    Disk(Arc<Segments>),
    Memory(Arc<Bodies>),
}

enum Medium {
    Disk(Disk),
    Memory(Memory),
}

impl Store {
    /// Opens or creates the store and starts its writer. If the writer fails, the receiver gets the
    /// error; the sender is dropped when all handles are gone.
    pub(super) fn try_open(
        config: &StoreConfig,
    ) -> Result<(Store, Recovered, oneshot::Receiver<StoreError>), StoreError> {
        let journal = config.journal.as_deref().map(Journal::try_open).transpose()?;
        let (medium, reader, recovered) = match &config.data {
            Some(dir) => {
                let last = journal.as_ref().and_then(Journal::last_id);
                let (disk, scan) = Disk::try_open(dir, last, SEGMENT_BYTES)?;
                let segments = disk.segments();
                (Medium::Disk(disk), Reader::Disk(segments), scan)
            }
            None => {
                let memory = Memory::new(config.memory_bytes_max);
                let bodies = memory.bodies();
                (Medium::Memory(memory), Reader::Memory(bodies), Default::default())
            }
        };
        let mut writer = Writer { medium, journal };
        let (recovered, unjournaled) = recovered;
        writer.catch_up_journal(&unjournaled)?;
        let (requests, incoming) = mpsc::channel(REQUESTS_MAX);
        let (failed, failure) = oneshot::channel();
        std::thread::Builder::new()
            .name("feed-store".to_string())
            .spawn(move || {
                if let Err(error) = writer.run(incoming) {
                    // The receiver is gone if the server has ended.
                    let _ = failed.send(error);
                }
            })
            .map_err(StoreError::io("start a thread for", Path::new("the store")))?;
        Ok((Store { requests, reader }, recovered, failure))
    }

    /// Writes records and waits until they are durable. On error, some may still have been written.
    pub(super) async fn append(&self, records: Vec<Record>) -> Result<Vec<Location>, StoreError> {
        let (done, response) = oneshot::channel();
        let request = Request { records, done: Some(done) };
        self.requests.send(request).await.map_err(|_| StoreError::Stopped)?;
        response.await.map_err(|_| StoreError::Stopped)?
    }

    /// Writes records without waiting; a crash may lose them.
    pub(super) async fn append_lazily(&self, records: Vec<Record>) -> Result<(), StoreError> {
        let request = Request { records, done: None };
        self.requests.send(request).await.map_err(|_| StoreError::Stopped)
    }

    /// The messages at these locations; `None` for deleted ones.
    pub(super) async fn read(
        &self,
        locations: Vec<Location>,
    ) -> Result<Vec<Option<Message>>, StoreError> {
        match &self.reader {
            Reader::Memory(bodies) => Ok(bodies.read(&locations)),
            Reader::Disk(segments) => {
                let segments = Arc::clone(segments);
                let read = move || locations.iter().map(|at| segments.read(*at)).collect();
                tokio::task::spawn_blocking(read).await.map_err(|_| StoreError::Stopped)?
            }
        }
    }
}

struct Writer {
    medium: Medium,
    journal: Option<Journal>,
}

impl Writer {
    fn run(mut self, mut incoming: mpsc::Receiver<Request>) -> Result<(), StoreError> {
        while let Some(first) = incoming.blocking_recv() {
            let mut bytes = first.bytes();
            let mut round = vec![first];
            while bytes < ROUND_BYTES_MAX
                && let Ok(next) = incoming.try_recv()
            {
                bytes += next.bytes();
                round.push(next);
            }
            self.commit(round)?;
        }
        Ok(())
    }

    fn commit(&mut self, round: Vec<Request>) -> Result<(), StoreError> {
        let mut responses = Vec::with_capacity(round.len());
        let mut must_sync = false;
        for request in &round {
            must_sync |= request.done.is_some();
            responses.push(match self.medium.append(&request.records) {
                // After a failed write the state of the file is unknown: stop, never retry.
                Err(error) if !error.retryable() => return Err(error),
                response => response,
            });
        }
        self.medium.finish_round(must_sync)?;
        if let Some(journal) = &mut self.journal {
            for (request, response) in round.iter().zip(&responses) {
                if response.is_ok() {
                    request.records.iter().for_each(|record| journal.push(record));
                }
            }
            journal.write()?;
        }
        for (request, response) in round.into_iter().zip(responses) {
            match (request.done, response) {
                // The caller may have stopped waiting. The records are durable regardless.
                (Some(done), response) => drop(done.send(response)),
                (None, Ok(_)) => {}
                (None, Err(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Journals the messages that reached the log but not the journal before a crash.
    fn catch_up_journal(&mut self, unjournaled: &[Location]) -> Result<(), StoreError> {
        let (Some(journal), Medium::Disk(disk)) = (&mut self.journal, &self.medium) else {
            return Ok(());
        };
        for location in unjournaled {
            if let Some(message) = disk.segments().read(*location)? {
                journal.push(&Record::Message(message));
            }
            journal.write()?;
        }
        Ok(())
    }
}

impl Request {
    fn bytes(&self) -> usize {
        let of = |record: &Record| match record {
            Record::Message(message) => message.body.len(),
            Record::Delete { .. } | Record::Queue { .. } | Record::QueueGone { .. } => 0,
        };
        self.records.iter().map(of).sum()
    }
}

impl Medium {
    fn append(&mut self, records: &[Record]) -> Result<Vec<Location>, StoreError> {
        match self {
            Medium::Disk(disk) => records.iter().map(|record| disk.append(record)).collect(),
            Medium::Memory(memory) => memory.append(records),
        }
    }

    fn finish_round(&mut self, must_sync: bool) -> Result<(), StoreError> {
        match self {
            Medium::Disk(disk) => disk.finish_round(must_sync),
            Medium::Memory(_) => Ok(()),
        }
    }
}

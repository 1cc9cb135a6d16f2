//! Snapshot installation. The stream is verified and written to SST files, which RocksDB ingests
//! atomically. A crash leaves either the old state or the new one.
//!
//! Each file has a range tombstone for its part of the key space, so together they erase the old
//! state. The shard-scoped keys, including the applied position, go in a separate file: one that
//! spanned both scopes would overlap other shards and stall their writes.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use platbook_protocol::SlotRange;

use super::Position;
use super::contents::audit::Audit;
use super::db::SortedFile;
use super::key::{self, Key, KeyRange};
use super::layout::LayoutError;
use super::node::io;
use super::shard::ShardStore;
use super::stream::{self, Frame, StreamError};
use super::value::state::{State, encode_replica};
use crate::error::StoreError;

/// The size at which a new SST file is started.
const FILE_BYTES_MAX: u64 = 256 << 20;

static NEXT_DIR: AtomicU64 = AtomicU64::new(0);

/// Receives one snapshot. Dropping it leaves the shard as it was.
pub struct Installer {
    shard: ShardStore,
    dir: Dir,
    file_bytes_max: u64,
    buffer: Vec<u8>,
    frames: u64,
    head_seen: bool,
    /// The slots in the snapshot header. This replica may still own more.
    sent: Option<SlotRange>,
    end_seen: bool,
    entries: u64,
    bytes: u64,
    last_key: Vec<u8>,
    audit: Audit,
    has_state: bool,
    owner_written: bool,
    /// Ranges not yet begun, in order.
    ranges: std::vec::IntoIter<KeyRange>,
    open: Option<OpenFile>,
    done: Vec<PathBuf>,
}

/// The file being written, and the part of the key space that it replaces.
struct OpenFile {
    file: SortedFile,
    path: PathBuf,
    from: Vec<u8>,
    range: KeyRange,
}

impl ShardStore {
    /// Starts to receive a snapshot of this shard.
    pub fn install(&self) -> Result<Installer, StoreError> {
        self.install_in_files_of(FILE_BYTES_MAX)
    }

    pub(super) fn install_in_files_of(&self, file_bytes_max: u64) -> Result<Installer, StoreError> {
        let number = NEXT_DIR.fetch_add(1, Ordering::Relaxed);
        let path = self.inner.shared.incoming.join(format!("{}-{number}", self.inner.shard));
        fs::create_dir_all(&path).map_err(io("create", &path))?;
        Ok(Installer {
            shard: self.clone(),
            dir: Dir { path },
            file_bytes_max,
            buffer: Vec::new(),
            frames: 0,
            head_seen: false,
            sent: None,
            end_seen: false,
            entries: 0,
            bytes: 0,
            last_key: Vec::new(),
            audit: Audit::default(),
            has_state: false,
            owner_written: false,
            ranges: Vec::new().into_iter(),
            open: None,
            done: Vec::new(),
        })
    }
}

impl Installer {
    /// Consumes the next bytes of the stream. Chunk boundaries are arbitrary.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.extend_from_slice(chunk);
        let mut used = 0;
        while let Some((frame, bytes)) =
            stream::next_frame(&buffer[used..], self.frames).map_err(|e| self.refused(e))?
        {
            self.frame(frame)?;
            self.frames += 1;
            used += bytes;
        }
        buffer.drain(..used);
        self.buffer = buffer;
        Ok(())
    }

    /// Fails unless the whole snapshot has arrived. A sender that finds damage just stops.
    pub fn check_complete(&self) -> Result<(), StoreError> {
        if !self.end_seen || !self.buffer.is_empty() {
            return Err(self.refused(StreamError::Truncated));
        }
        if !self.has_state {
            return Err(self.refused(StreamError::NoState));
        }
        Ok(())
    }

    /// Replaces the shard's state with the snapshot and returns its position and membership. The
    /// caller must not apply entries concurrently.
    pub fn finish(mut self) -> Result<Installed, StoreError> {
        self.check_complete()?;
        // Ranges without entries must be erased too.
        while self.close_range()? {}
        let files = std::mem::take(&mut self.done);
        let inner = &self.shard.inner;
        inner.write_alone(|| inner.db().ingest(files).and_then(|()| inner.reload()))?;
        inner.shared.totals.installs.fetch_add(1, Ordering::Relaxed);
        let applied = self.shard.applied();
        Ok(Installed { position: applied.position, membership: applied.membership })
    }

    fn frame(&mut self, frame: Frame<'_>) -> Result<(), StoreError> {
        if self.end_seen {
            return Err(self.refused(StreamError::Trailing));
        }
        match frame {
            Frame::Head { shard, slots } => {
                if self.head_seen {
                    return Err(
                        self.refused(StreamError::OutOfPlace { frame: self.frames, kind: 1 })
                    );
                }
                if shard != self.shard.id() || !covers(self.shard.slots(), slots) {
                    return Err(self.refused(StreamError::WrongShard { found: shard }));
                }
                // Replace only the snapshot's slots. Any others belong to a child shard, or will
                // once the split is applied here.
                self.ranges = key::ranges_of(shard, slots).into_iter();
                (self.head_seen, self.sent) = (true, slots);
            }
            Frame::Entries(payload) => {
                if !self.head_seen {
                    return Err(
                        self.refused(StreamError::OutOfPlace { frame: self.frames, kind: 2 })
                    );
                }
                for entry in stream::entries(payload) {
                    let (key, value) = entry.map_err(|source| self.malformed(source))?;
                    self.entry(key, value)?;
                }
            }
            Frame::End { entries, bytes } => {
                if entries != self.entries || bytes != self.bytes {
                    let found = self.entries;
                    return Err(self.refused(StreamError::Totals { found, said: entries }));
                }
                self.audit.finish().map_err(|source| self.malformed(source))?;
                self.end_seen = true;
            }
        }
        Ok(())
    }

    fn entry(&mut self, bytes: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let wrong = StreamError::Key { entry: self.entries };
        let key = match Key::decode(bytes) {
            Ok(key) if !key.is_local() && self.is_next(bytes) => key,
            Ok(_) | Err(_) => return Err(self.refused(wrong)),
        };
        if let Key::State(_) = key {
            State::decode(value).map_err(|source| key.corrupt(source))?;
            self.has_state = true;
        }
        self.put(bytes, value)?;
        self.audit.pass(bytes, value).map_err(|source| self.malformed(source))?;
        self.last_key.clear();
        self.last_key.extend_from_slice(bytes);
        self.entries += 1;
        self.bytes += (bytes.len() + value.len()) as u64;
        Ok(())
    }

    fn is_next(&self, key: &[u8]) -> bool {
        let is_sent = |slot| self.sent.is_some_and(|sent| sent.contains(slot));
        key > self.last_key.as_slice() && key::slot_of(key).is_none_or(is_sent)
    }

    fn put(&mut self, bytes: &[u8], value: &[u8]) -> Result<(), StoreError> {
        while self.open.as_ref().is_none_or(|open| !open.range.contains(bytes)) {
            let behind = self.open.as_ref().is_none_or(|open| open.range.upper.as_slice() <= bytes);
            if !behind || !self.next_range()? {
                return Err(self.refused(StreamError::Key { entry: self.entries }));
            }
        }
        self.split_before(bytes)?;
        self.write_owner(Some(bytes))?;
        match &mut self.open {
            Some(open) => open.file.put(bytes, value),
            None => Err(self.refused(StreamError::Key { entry: self.entries })),
        }
    }

    /// Ends the open range and begins the next one; `false` if there is none.
    fn next_range(&mut self) -> Result<bool, StoreError> {
        self.close_open()?;
        let Some(range) = self.ranges.next() else { return Ok(false) };
        self.begin(range.lower.clone(), range)?;
        Ok(true)
    }

    /// Like [`Installer::next_range`], but used to drain the remaining ranges at the end.
    fn close_range(&mut self) -> Result<bool, StoreError> {
        match self.open.is_some() {
            true => self.close_open().map(|()| true),
            false => self.next_range(),
        }
    }

    /// Starts a new file at the next key if the current file is large enough.
    fn split_before(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        match self.open.take_if(|open| open.file.bytes() >= self.file_bytes_max) {
            Some(open) => {
                let range = open.range.clone();
                self.end(open, bytes)?;
                self.begin(bytes.to_vec(), range)
            }
            None => Ok(()),
        }
    }

    fn begin(&mut self, from: Vec<u8>, range: KeyRange) -> Result<(), StoreError> {
        let path = self.dir.path.join(format!("{:06}.sst", self.done.len()));
        let file = self.shard.inner.db().sorted_file(&path)?;
        self.open = Some(OpenFile { file, path, from, range });
        Ok(())
    }

    fn close_open(&mut self) -> Result<(), StoreError> {
        if self.open.is_some() {
            self.write_owner(None)?;
        }
        match self.open.take() {
            Some(open) => {
                let upper = open.range.upper.clone();
                self.end(open, &upper)
            }
            None => Ok(()),
        }
    }

    fn end(&mut self, mut open: OpenFile, until: &[u8]) -> Result<(), StoreError> {
        open.file.replace(&open.from, until)?;
        open.file.finish()?;
        self.done.push(open.path);
        Ok(())
    }

    /// Rewrites the replica owner key in key order. It is not part of the stream and would
    /// otherwise be erased with the shard-scoped keys.
    fn write_owner(&mut self, next: Option<&[u8]>) -> Result<(), StoreError> {
        let owner = Key::Replica(self.shard.inner.shard).encode();
        let Some(open) = &mut self.open else { return Ok(()) };
        let due = !self.owner_written && next.is_none_or(|next| owner.as_slice() < next);
        if due && open.range.contains(&owner) {
            open.file.put(&owner, &encode_replica(self.shard.inner.replica))?;
            self.owner_written = true;
        }
        Ok(())
    }

    fn malformed(&self, source: LayoutError) -> StoreError {
        self.refused(StreamError::Malformed { frame: self.frames, source })
    }

    fn refused(&self, source: StreamError) -> StoreError {
        StoreError::Snapshot { shard: self.shard.inner.shard, source }
    }
}

/// Returns whether a replica that owns `own` can install a snapshot of `sent`. A snapshot taken
/// after a split covers only a prefix of the slots.
fn covers(own: Option<SlotRange>, sent: Option<SlotRange>) -> bool {
    match (own, sent) {
        (Some(own), Some(sent)) => own.first == sent.first && sent.last <= own.last,
        (own, sent) => own == sent,
    }
}

/// The metadata of an installed snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installed {
    /// The last applied entry.
    pub position: Option<Position>,
    /// The last membership entry and its log position.
    pub membership: Option<(Option<Position>, Bytes)>,
}

/// A directory that is deleted on drop.
struct Dir {
    path: PathBuf,
}

impl Drop for Dir {
    fn drop(&mut self) {
        if let Err(e) = fs::remove_dir_all(&self.path) {
            // Leftover files are removed the next time the store is opened.
            tracing::warn!(path = %self.path.display(), error = %e, "cannot remove directory");
        }
    }
}

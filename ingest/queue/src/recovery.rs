//! Recovers a feed's state by replaying its segments from oldest to newest.
//!
//! A crash may leave an incomplete record at the end of the last segment. It was never
//! acknowledged, so it is truncated. Any other invalid bytes are damage: they are reported and
//! skipped, and every intact record is replayed. They stay in the file, because deletes refer to
//! messages by offset.
//!
//! A damaged message is lost, a damaged delete causes a redelivery, and the messages of a queue
//! whose records are all lost are served under a new name.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::path::Path;

use bytes::{Buf, Bytes};
use platbook_protocol::TimeMs;
use tracing::{error, warn};

use super::damage::{self, Invalid};
use super::disk::segment_path;
use super::record::{self, Copy, Key, Location, Record, SEGMENT_HEAD_BYTES};
use super::store::{Recovered, RecoveredQueue, StoreError};

/// The remedy for a segment that is missing or belongs elsewhere.
const REPLACE: &str =
    "put the right file there, or an empty file to start without the messages of this segment";
/// The attributes of a queue whose record is lost. With the longest retention, no message expires
/// earlier than it would have.
const RECOVERED_ATTRIBUTES: &str = r#"{"MessageRetentionPeriod":"1209600"}"#;

/// The recovered state.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) recovered: Recovered,
    /// Messages after the last journaled one, in order of acceptance.
    pub(super) unjournaled: Vec<Location>,
    /// Numbers of the segments.
    pub(super) segments: Vec<u32>,
    /// Undeleted copies of each segment.
    pub(super) live: BTreeMap<u32, u64>,
    /// The current record of each queue.
    pub(super) queues: BTreeMap<u32, Record>,
    /// The queues that have no record in the newest segment.
    pub(super) unrecorded: Vec<Record>,
    /// The newest segment and its length.
    pub(super) last: Option<(u32, u32)>,
}

/// A message in a segment; one bit for each undeleted copy.
#[derive(Debug)]
struct Entry {
    offset: u32,
    queue: u32,
    copies: u8,
}

#[derive(Default)]
struct Replay {
    entries: BTreeMap<u32, Vec<Entry>>,
    delayed: HashMap<Location, TimeMs>,
    queues: BTreeMap<u32, Record>,
    /// The segment that holds the latest record of each queue.
    recorded_in: HashMap<u32, u32>,
    /// The queues that are known to have been deleted.
    gone: BTreeSet<u32>,
    damaged_bytes: u64,
    last_journaled: Option<u128>,
    unjournaled: Vec<Location>,
}

/// Reads the directory, whose segments were closed at `segment_bytes`.
pub(super) fn scan(
    dir: &Path,
    last_journaled: Option<u128>,
    segment_bytes: u32,
) -> Result<Scan, StoreError> {
    let mut segments = list(dir)?;
    let mut replay = Replay { last_journaled, ..Replay::default() };
    let mut last = None;
    for (i, number) in segments.clone().into_iter().enumerate() {
        let is_last = i + 1 == segments.len();
        match replay.segment(dir, number, is_last)? {
            Some(len) if !is_last && len < segment_bytes => {
                let (offset, bytes) = (len as usize, (segment_bytes - len) as usize);
                replay.skip(&segment_path(dir, number), offset, bytes, "segment is truncated");
                last = Some((number, len));
            }
            Some(len) => last = Some((number, len)),
            None => drop(segments.pop()),
        }
    }
    replay.adopt_orphans();
    Ok(replay.into_scan(segments, last))
}

fn list(dir: &Path) -> Result<Vec<u32>, StoreError> {
    let fail = || StoreError::io("list", dir);
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir).map_err(fail())? {
        let name = entry.map_err(fail())?.file_name();
        let name = name.to_str().and_then(|n| n.strip_prefix("feed-")?.strip_suffix(".log"));
        numbers.extend(name.and_then(|n| n.parse::<u32>().ok()));
    }
    numbers.sort_unstable();
    if let Some(gap) = numbers.windows(2).find(|pair| pair[1] != pair[0] + 1) {
        let path = segment_path(dir, gap[0] + 1);
        let reason = format!("the file is missing; {REPLACE}");
        return Err(StoreError::Damaged { path, offset: 0, reason });
    }
    Ok(numbers)
}

impl Replay {
    /// Replays a segment and returns its length, or `None` if it had no header and was removed.
    fn segment(
        &mut self,
        dir: &Path,
        number: u32,
        is_last: bool,
    ) -> Result<Option<u32>, StoreError> {
        let path = segment_path(dir, number);
        let mut rest = Bytes::from(fs::read(&path).map_err(StoreError::io("read", &path))?);
        let total = rest.len();
        let damaged = |offset: usize, reason: String| StoreError::Damaged {
            path: path.clone(),
            offset: offset as u64,
            reason,
        };
        if !rest.starts_with(&record::segment_head(number)) {
            // The head is synced before the first record is written.
            if is_last && total <= SEGMENT_HEAD_BYTES {
                warn!(path = %path.display(), "removing a segment without a header");
                fs::remove_file(&path).map_err(StoreError::io("remove", &path))?;
                return Ok(None);
            }
            if record::has_intact_head(&rest) {
                let cause = "the header is that of another segment or of a newer release";
                return Err(damaged(0, format!("{cause}; {REPLACE}")));
            }
            self.skip(&path, 0, total.min(SEGMENT_HEAD_BYTES), "header is invalid");
        }
        rest.advance(total.min(SEGMENT_HEAD_BYTES));
        self.entries.entry(number).or_default();
        while !rest.is_empty() {
            let offset = total - rest.len();
            let reason = match record::decode(&rest) {
                Ok((record, len)) => {
                    self.apply(Location { segment: number, offset: offset as u32 }, record);
                    rest.advance(len);
                    continue;
                }
                Err(reason) => reason,
            };
            match damage::classify(&rest, &reason, is_last) {
                Invalid::TornTail => {
                    let bytes = rest.len();
                    warn!(path = %path.display(), offset, bytes, "truncating a torn tail");
                    cut(&path, offset).map_err(StoreError::io("cut", &path))?;
                    return Ok(Some(offset as u32));
                }
                Invalid::Damaged { bytes } => {
                    self.skip(&path, offset, bytes, &reason.to_string());
                    rest.advance(bytes);
                }
                Invalid::Unsupported => {
                    let remedy = "its checksum is correct, so run the release that wrote it";
                    return Err(damaged(offset, format!("{reason}; {remedy}")));
                }
            }
        }
        Ok(Some(total as u32))
    }

    fn apply(&mut self, location: Location, record: Record) {
        match record {
            Record::Message(message) => {
                let copies = if message.copies > 1 { 0b11 } else { 0b01 };
                let entry = Entry { offset: location.offset, queue: message.queue, copies };
                self.entries.entry(location.segment).or_default().push(entry);
                if message.visible > message.sent {
                    self.delayed.insert(location, message.visible);
                }
                match self.last_journaled == Some(message.id) {
                    true => self.unjournaled.clear(),
                    false => self.unjournaled.push(location),
                }
            }
            Record::Delete { key, back } => self.delete(key, back),
            Record::Queue { queue, ref name, .. } => {
                // Names are unique, so another queue of this name was deleted, even if the record
                // of its deletion is damaged.
                self.queues.retain(|_, other| !has_name(other, name));
                self.gone.remove(&queue);
                self.recorded_in.insert(queue, location.segment);
                self.queues.insert(queue, record);
            }
            Record::QueueGone { queue } => {
                self.queues.remove(&queue);
                self.gone.insert(queue);
            }
        }
    }

    /// Reports damaged bytes.
    fn skip(&mut self, path: &Path, offset: usize, bytes: usize, reason: &str) {
        error!(
            path = %path.display(),
            offset,
            bytes,
            reason,
            "skipping damaged bytes; any message in them is lost, so send it again or reconcile"
        );
        self.damaged_bytes += bytes as u64;
        // The bytes may have defined a queue that reuses the number of a deleted one.
        self.gone.clear();
    }

    /// Defines a queue for undeleted messages whose own queue has neither a record nor a deletion.
    fn adopt_orphans(&mut self) {
        for entry in self.entries.values().flatten().filter(|entry| entry.copies != 0) {
            let queue = entry.queue;
            if self.queues.contains_key(&queue) || self.gone.contains(&queue) {
                continue;
            }
            let mut name = format!("recovered-{queue}");
            while self.queues.values().any(|other| has_name(other, &name)) {
                name.push('_');
            }
            error!(queue = name, "the definition of a queue is lost; receive from this queue too");
            let attributes = RECOVERED_ATTRIBUTES.to_string();
            self.recorded_in.remove(&queue);
            self.queues.insert(queue, Record::Queue { queue, name, attributes });
        }
    }

    fn delete(&mut self, key: Key, back: bool) {
        // The delete of a message may outlive the segment of the message.
        let Some(entries) = self.entries.get_mut(&key.location.segment) else { return };
        let found = entries.binary_search_by_key(&key.location.offset, |entry| entry.offset);
        let Ok(at) = found else { return };
        entries[at].copies &= !(1 << key.copy as u8);
        if let Some(copy) = key.copy.back().filter(|_| back) {
            entries[at].copies |= 1 << copy as u8;
        }
    }

    fn into_scan(self, segments: Vec<u32>, last: Option<(u32, u32)>) -> Scan {
        let mut keys: HashMap<u32, Vec<(Key, TimeMs)>> = HashMap::new();
        let mut live = BTreeMap::new();
        for (segment, entries) in &self.entries {
            let mut count = 0;
            // Messages that were sent to a queue during its removal are dropped.
            for entry in entries.iter().filter(|e| self.queues.contains_key(&e.queue)) {
                let location = Location { segment: *segment, offset: entry.offset };
                let visible = self.delayed.get(&location).copied().unwrap_or_default();
                for copy in Copy::ALL {
                    if entry.copies & (1 << copy as u8) != 0 {
                        count += 1;
                        let key = Key { location, copy };
                        keys.entry(entry.queue).or_default().push((key, visible));
                    }
                }
            }
            live.insert(*segment, count);
        }
        let mut recovered = Recovered { queues: Vec::new(), damaged_bytes: self.damaged_bytes };
        for record in self.queues.values() {
            let Record::Queue { queue, name, attributes } = record else { continue };
            recovered.queues.push(RecoveredQueue {
                queue: *queue,
                name: name.clone(),
                attributes: attributes.clone(),
                keys: keys.remove(queue).unwrap_or_default(),
            });
        }
        let is_recorded = |queue| self.recorded_in.get(queue) == segments.last();
        let unrecorded = self.queues.iter().filter(|(queue, _)| !is_recorded(*queue));
        let unrecorded = unrecorded.map(|(_, record)| record.clone()).collect();
        let unjournaled = self.unjournaled;
        Scan { recovered, unjournaled, segments, live, queues: self.queues, unrecorded, last }
    }
}

fn has_name(record: &Record, wanted: &str) -> bool {
    matches!(record, Record::Queue { name, .. } if name == wanted)
}

fn cut(path: &Path, len: usize) -> std::io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(len as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests;

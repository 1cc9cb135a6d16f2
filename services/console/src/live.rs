//! The in-memory log of recent changes that all event streams share.
//!
//! The log numbers its batches consecutively and keeps the latest ones. Each stream is a [`Cursor`]
//! into it, so a slow browser never delays the consumer or another browser. A cursor whose position
//! the log does not contain gets [`Update::Everything`]. That one rule covers a browser that fell
//! behind, a position from another console process, and a gap in the store's change stream.
//!
//! Cursors are indexed by the IDs and ZIPs that they watch, so a change wakes only those that it
//! concerns. Only a cursor that has fallen behind examines whole batches.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::Zip;
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;

/// The maximum number of changes per batch.
pub(crate) const BATCH_MAX: usize = 500;
const BATCHES_RETAINED: usize = 2_000;
/// The number of batches whose matches are kept for one cursor.
const INBOX_MAX: usize = 8;
/// The period over which the busiest ZIPs are counted.
const BUSY_WINDOW: Duration = Duration::from_secs(60);
const BUSY_ZIPS: usize = 10;

/// A listing that changed in, entered or left a ZIP.
#[derive(Debug)]
pub(crate) struct Changed {
    pub(crate) id: String,
    pub(crate) zip: Zip,
    /// Whether display flags hide the listing. The first stream that needs it looks it up.
    pub(crate) is_hidden: OnceCell<bool>,
}

impl Changed {
    pub(crate) fn new(id: String, zip: Zip) -> Changed {
        Changed { id, zip, is_hidden: OnceCell::new() }
    }
}

/// The next step of a [`Cursor`].
#[derive(Debug)]
pub(crate) enum Update {
    /// A batch, and the positions of the changes in it that may concern the cursor.
    Batch(Arc<[Changed]>, Vec<usize>),
    /// Changes were missed, so any listing may have changed.
    Everything,
}

/// The batches that one cursor has yet to read.
#[derive(Default)]
struct Inbox {
    /// The number of the last batch that was read or skipped.
    position: u64,
    /// The batches up to this number are not in `matches`, and must be examined in full.
    unindexed: u64,
    matches: VecDeque<(u64, Vec<usize>)>,
    wake: Arc<Notify>,
}

impl Inbox {
    fn push(&mut self, number: u64, matches: Vec<usize>) {
        self.matches.push_back((number, matches));
        if self.matches.len() > INBOX_MAX {
            self.fall_behind(number);
        }
        self.wake.notify_one();
    }

    fn fall_behind(&mut self, head: u64) {
        if self.position >= self.unindexed {
            self.position = self.matches.front().map_or(head, |(number, _)| *number) - 1;
        }
        self.matches.clear();
        self.unindexed = head;
    }
}

#[derive(Default)]
struct Log {
    /// The number of the last batch.
    head: u64,
    /// The number of changes since startup.
    published: u64,
    batches: VecDeque<(Instant, Arc<[Changed]>)>,
    last_cursor: u64,
    inboxes: HashMap<u64, Inbox>,
    /// The hash of each watched ID or ZIP, with the cursor that watches it.
    watchers: BTreeSet<(u64, u64)>,
    hasher: RandomState,
}

impl Log {
    /// Returns a cursor's next update and its number, if there is one.
    fn advance(&mut self, cursor: u64) -> Option<(u64, Update)> {
        let inbox = self.inboxes.get_mut(&cursor)?;
        let (number, matches) = if inbox.position < inbox.unindexed {
            (inbox.position + 1, None)
        } else {
            inbox.matches.pop_front().map(|(number, matches)| (number, Some(matches)))?
        };
        let Some((_, batch)) = self.batches.iter().nth_back((self.head - number) as usize) else {
            inbox.position = self.head;
            inbox.matches.clear();
            return Some((self.head, Update::Everything));
        };
        inbox.position = number;
        let matches = matches.unwrap_or_else(|| (0..batch.len()).collect());
        Some((number, Update::Batch(batch.clone(), matches)))
    }
}

/// A handle to the log. Clones share it.
#[derive(Clone)]
pub(crate) struct Live(Arc<Mutex<Log>>);

impl Live {
    pub(crate) fn new() -> Live {
        // A random origin keeps the numbers of different processes apart. It has 52 bits so that
        // JavaScript can represent them.
        let head = (rand::random::<u64>() >> 12).max(1);
        Live(Arc::new(Mutex::new(Log { head, ..Log::default() })))
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn publish(&self, batch: Vec<Changed>) {
        let log = &mut *self.log();
        let mut found: HashMap<u64, Vec<usize>> = HashMap::new();
        for (at, changed) in batch.iter().enumerate() {
            for topic in [log.hasher.hash_one(&changed.id), log.hasher.hash_one(changed.zip)] {
                for (_, cursor) in log.watchers.range((topic, 0)..=(topic, u64::MAX)) {
                    found.entry(*cursor).or_default().push(at);
                }
            }
        }
        if log.batches.len() == BATCHES_RETAINED {
            log.batches.pop_front();
        }
        log.published += batch.len() as u64;
        log.batches.push_back((Instant::now(), batch.into()));
        log.head += 1;
        for (cursor, mut matches) in found {
            matches.dedup();
            log.inboxes.entry(cursor).and_modify(|inbox| inbox.push(log.head, matches));
        }
    }

    pub(crate) fn published(&self) -> u64 {
        self.log().published
    }

    /// Returns the number of changes in the latest `window`.
    pub(crate) fn published_within(&self, window: Duration) -> usize {
        let log = self.log();
        let recent = log.batches.iter().rev().take_while(|(at, _)| at.elapsed() <= window);
        recent.map(|(_, batch)| batch.len()).sum()
    }

    /// Invalidates every position, including those of browsers that reconnect later.
    pub(crate) fn invalidate(&self) {
        let log = &mut *self.log();
        log.batches.clear();
        log.head += 1;
        for inbox in log.inboxes.values_mut() {
            inbox.fall_behind(log.head);
            inbox.wake.notify_one();
        }
    }

    /// Returns a cursor after the given event number, or at the head.
    pub(crate) fn cursor(
        &self,
        after: Option<u64>,
        ids: &BTreeSet<String>,
        zips: &BTreeSet<Zip>,
    ) -> Cursor {
        let log = &mut *self.log();
        log.last_cursor += 1;
        let number = log.last_cursor;
        let ids = ids.iter().map(|id| log.hasher.hash_one(id));
        let topics: Vec<u64> = ids.chain(zips.iter().map(|zip| log.hasher.hash_one(zip))).collect();
        log.watchers.extend(topics.iter().map(|topic| (*topic, number)));
        // A position beyond the head is from another process, and as unknown as a very old one.
        let position = after.map_or(log.head, |after| if after > log.head { 0 } else { after });
        let inbox = Inbox { position, unindexed: log.head, ..Inbox::default() };
        let wake = inbox.wake.clone();
        log.inboxes.insert(number, inbox);
        Cursor { live: self.clone(), number, topics, wake }
    }

    /// Returns the ZIPs with the most changes in the last minute, with their counts.
    pub(crate) fn busy(&self) -> Vec<(String, usize)> {
        let batches = self.log().batches.clone();
        let recent = batches.iter().filter(|(published, _)| published.elapsed() <= BUSY_WINDOW);
        let mut counts: HashMap<Zip, usize> = HashMap::new();
        for changed in recent.flat_map(|(_, batch)| batch.iter()) {
            *counts.entry(changed.zip).or_default() += 1;
        }
        let mut busy: Vec<(Zip, usize)> = counts.into_iter().collect();
        busy.sort_unstable_by_key(|(zip, count)| (Reverse(*count), *zip));
        busy.into_iter().take(BUSY_ZIPS).map(|(zip, count)| (zip.to_string(), count)).collect()
    }
}

/// One stream's position in the log.
pub(crate) struct Cursor {
    live: Live,
    number: u64,
    topics: Vec<u64>,
    wake: Arc<Notify>,
}

impl Cursor {
    /// Waits for the next update and returns it with its number.
    pub(crate) async fn next(&mut self) -> (u64, Update) {
        // Catching up must not keep other tasks from running.
        tokio::task::consume_budget().await;
        loop {
            if let Some(next) = self.live.log().advance(self.number) {
                return next;
            }
            self.wake.notified().await;
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        let mut log = self.live.log();
        log.inboxes.remove(&self.number);
        for topic in &self.topics {
            log.watchers.remove(&(*topic, self.number));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn publish(live: &Live, id: &str) {
        live.publish(vec![Changed::new(id.to_string(), Zip::Unknown)]);
    }

    fn watch(live: &Live, after: Option<u64>) -> Cursor {
        live.cursor(after, &BTreeSet::new(), &[Zip::Unknown].into())
    }

    fn drain(cursor: &mut Cursor) -> Vec<String> {
        let updates = std::iter::from_fn(|| cursor.next().now_or_never());
        let describe = |(_, update)| match update {
            Update::Batch(batch, matches) => matches.iter().map(|at| &*batch[*at].id).collect(),
            Update::Everything => "everything".to_string(),
        };
        updates.map(describe).collect()
    }

    #[test]
    fn a_cursor_sees_only_its_changes_and_loses_none_when_its_inbox_overflows() {
        let live = Live::new();
        let mut cursor = live.cursor(None, &["a".to_string()].into(), &BTreeSet::new());
        live.publish(["b", "a", "c"].map(|id| Changed::new(id.to_string(), Zip::Unknown)).into());
        assert_eq!(drain(&mut cursor), ["a"]);
        for count in [0, 1, INBOX_MAX + 1, 3 * INBOX_MAX] {
            (0..=BATCHES_RETAINED).for_each(|_| publish(&live, "b"));
            (0..count).for_each(|_| publish(&live, "a"));
            assert_eq!(drain(&mut cursor), vec!["a"; count]);
        }
        publish(&live, "a");
        (0..BATCHES_RETAINED).for_each(|_| publish(&live, "b"));
        assert_eq!(drain(&mut cursor), ["everything"]);
        drop(cursor);
        let log = live.log();
        assert!(log.watchers.is_empty() && log.inboxes.is_empty());
    }

    #[test]
    fn a_reconnecting_browser_gets_exactly_the_batches_it_missed() {
        let live = Live::new();
        publish(&live, "a");
        let position = live.log().head;
        publish(&live, "b");
        publish(&live, "c");
        assert_eq!(drain(&mut watch(&live, Some(position))), ["b", "c"]);
    }

    #[test]
    fn a_gap_reaches_connected_and_reconnecting_browsers() {
        let live = Live::new();
        let mut connected = watch(&live, None);
        let position = live.log().head;
        live.invalidate();
        assert_eq!(drain(&mut connected), ["everything"]);
        publish(&live, "a");
        assert_eq!(drain(&mut connected), ["a"]);
        assert_eq!(drain(&mut watch(&live, Some(position))), ["everything"]);
    }

    #[test]
    fn a_position_outside_the_log_gets_everything() {
        let live = Live::new();
        let oldest = live.log().head;
        (0..=BATCHES_RETAINED).for_each(|_| publish(&live, "a"));
        assert_eq!(drain(&mut watch(&live, Some(oldest + 1))).len(), BATCHES_RETAINED);
        for position in [oldest, Live::new().log().head, u64::MAX] {
            assert_eq!(drain(&mut watch(&live, Some(position))), ["everything"]);
        }
    }
}

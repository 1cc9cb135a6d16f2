//! Streams a ZIP or a whole shard from one snapshot, in constant memory.

use std::collections::VecDeque;

use platbook_protocol::Zip;
use platbook_protocol::row::Row;
use platbook_protocol::rpc::scan::Rescan;
use platbook_protocol::rpc::{ZipState, scan};

use super::contents::ZIP_DIFFERS;
use super::contents::cursor::CheckedCursor;
use super::contents::doubt::Doubt;
use super::db::Access;
use super::key::{self, Key};
use super::ranges::{self, UnchangedRange};
use super::shard::{ShardStore, read_at, zip_state_at};
use super::value::row::RowRecord;
use super::value::state::State;
use crate::error::StoreError;

/// A predicate over a listing's encoded summary.
pub type Keep = Box<dyn Fn(&[u8]) -> bool + Send>;

/// The live listings of a ZIP in id order, or of a shard in the order of slots, ZIPs and ids, as
/// they were when the scan began.
pub struct RowScan {
    cursor: CheckedCursor,
    /// The listings that have been passed, whether or not they were sent.
    listings: u64,
    /// Set if the scan began at the start of a ZIP, so that it must pass as many as the totals say.
    doubt: Option<Doubt>,
    state: ZipState,
    keep: Keep,
    left: u64,
    ended: bool,
    has_cursors: bool,
    has_digests: bool,
    has_frames: bool,
    /// The ranges that are still to be skipped.
    unchanged: VecDeque<UnchangedRange>,
    /// The part of the keys that precedes the ID, if ranges can be skipped.
    prefix: Vec<u8>,
}

impl ShardStore {
    /// Starts a scan of a ZIP's live listings after the ID `after`. It returns at most `limit`
    /// listings that match `keep`.
    pub fn scan(
        &self,
        zip: Zip,
        after: Option<&str>,
        keep: Keep,
        limit: Option<u64>,
    ) -> Result<RowScan, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let state = zip_state_at(&snapshot, &self.inner, zip)?;
        let mut range = key::zip_range(zip);
        if let Some(after) = after {
            range.lower = [&Key::Row(zip, after).encode()[..], &[0]].concat();
        }
        let cursor = snapshot.cursor(&range.lower, &range.upper, Access::Serve)?;
        let left = limit.unwrap_or(u64::MAX);
        let doubt = after.is_none().then(|| self.inner.doubt.clone());
        Ok(RowScan { left, doubt, ..RowScan::new(CheckedCursor::unchecked(cursor), state, keep) })
    }

    /// Like [`ShardStore::scan`], but omits the frames and ranges that `request` does not need.
    pub fn rescan(&self, request: &Rescan, keep: Keep) -> Result<RowScan, StoreError> {
        let Rescan { scan, with_frames, known } = request;
        let is_page = scan.after.is_some() || scan.limit.is_some();
        let rows = if is_page || (*with_frames && known.is_empty()) {
            self.scan(scan.zip, scan.after.as_deref(), keep, scan.limit)?
        } else {
            // The comparison and the rows must come from the same snapshot.
            let snapshot = self.inner.db().snapshot();
            let state = zip_state_at(&snapshot, &self.inner, scan.zip)?;
            let unchanged = ranges::unchanged(&snapshot, (scan.zip, state.count), &keep, known)?;
            let range = match unchanged.is_some() && !with_frames {
                true => key::zip_metadata_range(scan.zip),
                false => key::zip_range(scan.zip),
            };
            let cursor = snapshot.cursor(&range.lower, &range.upper, Access::Serve)?;
            let unchanged = unchanged.unwrap_or_default();
            let rows = RowScan::new(CheckedCursor::unchecked(cursor), state, keep);
            let doubt = Some(self.inner.doubt.clone());
            RowScan { unchanged, prefix: range.lower, doubt, ..rows }
        };
        Ok(RowScan { has_digests: true, has_frames: *with_frames, ..rows })
    }

    /// Starts a scan of all live listings in the shard. There are no per-shard totals, so the
    /// scan's state has a sequence number but no count.
    pub fn scan_all(&self) -> Result<RowScan, StoreError> {
        self.scan_shard(&[])
    }

    fn scan_shard(&self, from: &[u8]) -> Result<RowScan, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let shown = read_at(&snapshot, &Key::State(self.inner.shard), State::decode)?;
        let shown = shown.unwrap_or_default();
        let seq = shown.seq;
        let state = ZipState { seq, shard_seq: seq, ..ZipState::default() };
        let slots = self.inner.slots_in(&shown);
        // The system shard has no listings, and its records can only be checked as a whole.
        let from = if slots.is_some() { from } else { &[] };
        let cursor = CheckedCursor::of_shard(&self.inner, &snapshot, slots, from)?;
        Ok(RowScan::new(cursor, state, Box::new(|_| true)))
    }

    /// Like [`ShardStore::scan_all`], but starts at `cursor` and ends each chunk except the last
    /// with the next cursor. Cursors are keys, so they remain valid in both halves of a split.
    pub fn scan_from(&self, cursor: &[u8]) -> Result<RowScan, StoreError> {
        Ok(RowScan { has_cursors: true, ..self.scan_shard(cursor)? })
    }
}

impl RowScan {
    fn new(cursor: CheckedCursor, state: ZipState, keep: Keep) -> RowScan {
        RowScan {
            cursor,
            listings: 0,
            doubt: None,
            state,
            keep,
            left: u64::MAX,
            ended: false,
            has_cursors: false,
            has_digests: false,
            has_frames: true,
            unchanged: VecDeque::new(),
            prefix: Vec::new(),
        }
    }

    /// Returns the totals as of the scan's snapshot.
    pub fn state(&self) -> ZipState {
        self.state
    }

    /// Returns the next rows in the [`scan`] encoding, exceeding `bytes_max` by at most one row.
    /// The last chunk contains the end marker, after which this returns `None`.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, StoreError> {
        if self.ended {
            return Ok(None);
        }
        let mut out = Vec::new();
        while out.len() < bytes_max {
            let Some((key, value)) = self.cursor.entry() else {
                if let Some(doubt) = &self.doubt {
                    doubt.require(self.listings == self.state.count, ZIP_DIFFERS)?;
                }
                self.end(&mut out, false);
                break;
            };
            if self.left == 0 {
                self.end(&mut out, true);
                break;
            }
            // Markers can far outnumber listings for a week, so skip them without decoding. Any
            // other value that begins like one is no row, and would be skipped as well.
            if self.unchanged.is_empty() && RowRecord::is_marker(value) {
                self.cursor.advance()?;
                continue;
            }
            let stored = key::decode_stored(key)?;
            let id = match stored {
                Key::Row(_, id) => id,
                // A scan without frames covers either rows or their metadata, never both.
                Key::RowMetadata(_, id) if !self.has_frames => id,
                _ => {
                    self.cursor.advance()?;
                    continue;
                }
            };
            if let Some(range) = self.unchanged.pop_front_if(|range| range.after.as_str() < id) {
                self.skip(range, &mut out)?;
                continue;
            }
            let (record, frame) =
                RowRecord::decode(value).map_err(|source| stored.corrupt(source))?;
            self.listings += u64::from(record.row.is_live());
            if let Row::Live { revision, digest } = record.row
                && (self.keep)(record.summary)
            {
                if self.has_digests {
                    scan::push_digest(&mut out, digest);
                }
                let frame = if self.has_frames { frame } else { &[] };
                scan::push_row(&mut out, id, revision, record.summary, frame);
                self.left -= 1;
            }
            self.cursor.advance()?;
        }
        if let Some((key, _)) = self.cursor.entry().filter(|_| self.has_cursors) {
            scan::push_cursor(&mut out, key);
        }
        Ok(Some(out))
    }

    /// Reports `range` and the unchanged ranges that adjoin it, and moves past them in one seek.
    fn skip(&mut self, mut range: UnchangedRange, out: &mut Vec<u8>) -> Result<(), StoreError> {
        scan::push_unchanged(out, range.index);
        self.listings += range.listings;
        while let Some(next) = self.unchanged.pop_front_if(|next| next.index == range.index + 1) {
            scan::push_unchanged(out, next.index);
            self.listings += next.listings;
            range = next;
        }
        // IDs are UTF-8, so 0xff follows all of them.
        let last = range.last.as_ref().map_or(&[0xff][..], String::as_bytes);
        self.cursor.seek(&[&self.prefix, last, &[0]].concat())
    }

    fn end(&mut self, out: &mut Vec<u8>, by_limit: bool) {
        out.extend_from_slice(&[scan::END, u8::from(by_limit)]);
        self.ended = true;
    }
}

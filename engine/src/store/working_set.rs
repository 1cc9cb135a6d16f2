//! The keys that one batch reads and writes, each with its stored value and its pending one.
//!
//! A batch touches each key several times: it is prefetched, read, written and entered in the
//! ledger. One table serves all of these, and keeps every key and value in a single buffer.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::key::Key;
use super::ordering_cache::Cause;

/// Larger stored values are not kept. Registers and row metadata are smaller.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 10;
/// The usual size of a key with its stored and its pending value.
const CELL_BYTES: usize = 256;

/// The place of a key or a value in the buffer.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: usize,
    end: usize,
}

/// Identifies a key in its [`WorkingSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CellId(usize);

struct Cell<'a> {
    key: Span,
    /// `None` until it has been looked up, and `Some(None)` if the key is absent.
    stored: Option<Option<Span>>,
    /// `None` unless the batch writes the key, and `Some(None)` if it deletes it.
    pending: Option<Option<(Span, &'a [u8], Cause)>>,
}

/// A pending write of a key.
#[derive(Clone, Copy)]
pub(super) enum Write<'s, 'a> {
    /// The value is `head` followed by `frame`, which is a slice of the log entry. Only a row has
    /// a frame.
    Put {
        head: &'s [u8],
        frame: &'a [u8],
        cause: Cause,
    },
    Delete,
}

#[derive(Default)]
pub(super) struct WorkingSet<'a> {
    buffer: Vec<u8>,
    cells: Vec<Cell<'a>>,
    index: HashTable<CellId>,
    /// The seed is random, because IDs come from outside.
    hasher: RandomState,
}

impl<'a> WorkingSet<'a> {
    pub(super) fn with_capacity(keys: usize) -> WorkingSet<'a> {
        WorkingSet {
            buffer: Vec::with_capacity(keys * CELL_BYTES),
            cells: Vec::with_capacity(keys),
            index: HashTable::with_capacity(keys),
            hasher: RandomState::default(),
        }
    }

    /// Finds or adds a key.
    pub(super) fn cell(&mut self, key: &Key<'_>) -> CellId {
        let WorkingSet { buffer, cells, index, hasher } = self;
        let start = buffer.len();
        key.encode_into(buffer);
        let key_of = |id: &CellId| &buffer[cells[id.0].key.start..cells[id.0].key.end];
        let hash = hasher.hash_one(&buffer[start..]);
        if let Some(&id) = index.find(hash, |id| *key_of(id) == buffer[start..]) {
            buffer.truncate(start);
            return id;
        }
        let id = CellId(cells.len());
        index.insert_unique(hash, id, |id| hasher.hash_one(key_of(id)));
        cells.push(Cell { key: Span { start, end: buffer.len() }, stored: None, pending: None });
        id
    }

    fn bytes(&self, span: Span) -> &[u8] {
        &self.buffer[span.start..span.end]
    }

    fn push(&mut self, bytes: &[u8]) -> Span {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(bytes);
        Span { start, end: self.buffer.len() }
    }

    pub(super) fn key(&self, id: CellId) -> &[u8] {
        self.bytes(self.cells[id.0].key)
    }

    /// Returns the value from before the batch if it is known, with `Some(None)` for an absent key.
    pub(super) fn stored(&self, id: CellId) -> Option<Option<&[u8]>> {
        Some(self.cells[id.0].stored?.map(|span| self.bytes(span)))
    }

    /// Remembers the result of a lookup, unless the value is large.
    pub(super) fn set_stored(&mut self, id: CellId, value: Option<&[u8]>) {
        if value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            self.cells[id.0].stored = Some(value.map(|value| self.push(value)));
        }
    }

    pub(super) fn pending(&self, id: CellId) -> Option<Write<'_, 'a>> {
        Some(match self.cells[id.0].pending? {
            Some((head, frame, cause)) => Write::Put { head: self.bytes(head), frame, cause },
            None => Write::Delete,
        })
    }

    pub(super) fn write(&mut self, key: &Key<'_>, write: Write<'_, 'a>) {
        let id = self.cell(key);
        let Write::Put { head, frame, cause } = write else {
            self.cells[id.0].pending = Some(None);
            return;
        };
        // An update remains one when the same batch settles it.
        let was_update = matches!(self.pending(id), Some(Write::Put { cause: Cause::Update, .. }));
        let cause = if was_update { Cause::Update } else { cause };
        self.cells[id.0].pending = Some(Some((self.push(head), frame, cause)));
    }

    /// Returns the keys that the batch writes, in the order of their first use.
    pub(super) fn written(&self) -> impl Iterator<Item = CellId> {
        (0..self.cells.len()).filter(|at| self.cells[*at].pending.is_some()).map(CellId)
    }

    /// Returns the writes whose keys are `wanted`, in key order.
    pub(super) fn sorted_writes(
        &self,
        wanted: impl Fn(&[u8]) -> bool,
    ) -> Vec<(&[u8], Write<'_, 'a>)> {
        let keys = self.written().map(|id| (self.key(id), id)).filter(|(key, _)| wanted(key));
        // The first bytes hold the slot, so comparing them as a number nearly always decides.
        let mut keys: Vec<_> = keys.map(|(key, id)| ((prefix(key), key), id)).collect();
        keys.sort_unstable_by_key(|(order, _)| *order);
        keys.into_iter().filter_map(|((_, key), id)| Some((key, self.pending(id)?))).collect()
    }
}

/// Returns the first four bytes of a key, which every key has.
fn prefix(key: &[u8]) -> u32 {
    u32::from_be_bytes(*key.first_chunk().expect("a key has a scope, a number and a kind"))
}

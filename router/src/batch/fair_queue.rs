//! A per-shard queue that serves requests round-robin, so that a large request delays a small one
//! by at most its share of a batch.

use std::collections::{HashMap, VecDeque};

/// Identifies a request within this router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestNumber(pub(crate) u64);

/// Limits on a batch and on each request's turn within it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLimits {
    /// Maximum number of items per batch.
    pub(crate) items_max: usize,
    /// Maximum batch size in bytes. A larger item is sent alone.
    pub(crate) bytes_max: usize,
    /// Maximum number of items taken from one request per turn.
    pub(crate) turn_items_max: usize,
    /// Bytes after which a request's turn ends.
    pub(crate) turn_bytes: usize,
}

/// Items by request, in order of arrival within a request.
pub(crate) struct FairQueue<T> {
    waiting: HashMap<RequestNumber, VecDeque<(T, usize)>>,
    turns: VecDeque<RequestNumber>,
    items: usize,
    bytes: usize,
}

impl<T> FairQueue<T> {
    /// An empty queue.
    pub(crate) fn new() -> FairQueue<T> {
        FairQueue { waiting: HashMap::new(), turns: VecDeque::new(), items: 0, bytes: 0 }
    }

    /// Returns whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Returns whether the queued items would fill at least half a batch.
    pub(crate) fn is_large(&self, limits: &BatchLimits) -> bool {
        self.items * 2 >= limits.items_max || self.bytes * 2 >= limits.bytes_max
    }

    /// Appends an item of `bytes` after the others of its request.
    pub(crate) fn push(&mut self, request: RequestNumber, item: T, bytes: usize) {
        let items = self.waiting.entry(request).or_default();
        if items.is_empty() {
            self.turns.push_back(request);
        }
        items.push_back((item, bytes));
        self.items += 1;
        self.bytes += bytes;
    }

    /// Removes and returns the next batch, which is empty only if the queue is.
    pub(crate) fn take(&mut self, limits: &BatchLimits) -> Vec<T> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(request) = self.turns.pop_front() {
            let items = self.waiting.get_mut(&request).expect("a request with a turn has items");
            let (mut turn_items, mut turn_bytes) = (0, 0);
            let is_full = loop {
                let Some((_, next)) = items.front() else { break false };
                // A turn that fills the batch has still ended.
                if turn_items == limits.turn_items_max || turn_bytes >= limits.turn_bytes {
                    break false;
                }
                let fits = batch.len() < limits.items_max && bytes + next <= limits.bytes_max;
                if !fits && !batch.is_empty() {
                    break true;
                }
                let (item, size) =
                    items.pop_front().expect("the queue was checked to be non-empty");
                batch.push(item);
                bytes += size;
                turn_items += 1;
                turn_bytes += size;
            };
            match (items.is_empty(), is_full) {
                (true, _) => {
                    self.waiting.remove(&request);
                }
                // The batch is full: this request continues in the next one.
                (false, true) => self.turns.push_front(request),
                (false, false) => self.turns.push_back(request),
            }
            if is_full {
                break;
            }
        }
        self.items -= batch.len();
        self.bytes -= bytes;
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BatchLimits =
        BatchLimits { items_max: 8, bytes_max: 1_000, turn_items_max: 2, turn_bytes: 400 };

    fn queue(items: &[(u64, u32, usize)]) -> FairQueue<u32> {
        let mut queue = FairQueue::new();
        for (request, item, bytes) in items {
            queue.push(RequestNumber(*request), *item, *bytes);
        }
        queue
    }

    #[test]
    fn one_large_source_does_not_keep_a_small_one_waiting() {
        let mut items: Vec<(u64, u32, usize)> = (0..100).map(|i| (1, i, 10)).collect();
        items.push((2, 1_000, 10));
        let mut queue = queue(&items);
        assert_eq!(queue.take(&LIMITS), [0, 1, 1_000, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn the_items_of_a_source_keep_their_order_and_none_is_lost() {
        let items: Vec<(u64, u32, usize)> =
            (0..50).map(|i| (u64::from(i % 3), i, 10 + i as usize * 7)).collect();
        let mut queue = queue(&items);
        let mut taken = Vec::new();
        while !queue.is_empty() {
            let batch = queue.take(&LIMITS);
            assert!(!batch.is_empty() && batch.len() <= LIMITS.items_max);
            taken.extend(batch);
        }
        for request in 0..3 {
            let of_request: Vec<u32> = taken.iter().copied().filter(|i| i % 3 == request).collect();
            assert!(of_request.is_sorted(), "{of_request:?}");
        }
        taken.sort_unstable();
        assert_eq!(taken, (0..50).collect::<Vec<u32>>());
    }

    #[test]
    fn an_item_larger_than_a_batch_goes_alone() {
        let mut queue = queue(&[(1, 1, 10), (2, 2, 5_000), (3, 3, 10)]);
        assert_eq!(queue.take(&LIMITS), [1]);
        assert_eq!(queue.take(&LIMITS), [2]);
        assert_eq!(queue.take(&LIMITS), [3]);
        assert!(queue.take(&LIMITS).is_empty());
    }
}

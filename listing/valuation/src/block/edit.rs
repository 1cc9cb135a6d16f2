//! Adds sales to a copy of a block and removes them, without screening or indexing it again.
//!
//! The result has the same sales, in the same orders, as a new block of the same records. Only the
//! shape of its tree differs, which no search reveals. A restart therefore changes no estimate.

use std::collections::BTreeMap;
use std::ops::Range;

use platbook_listing::sales::Defect;

use super::{Block, cell, qualify};
use crate::{Sale, nearest};

/// The verdict on a sale depends on the sales of this many earlier days, which it may duplicate.
const CONTEXT_DAYS: i32 = 31;
/// It also depends on a sample of this many earlier prices, to which a day with many sales adds at
/// least [`DAY_SAMPLE_MIN`].
const CONTEXT_SALES: usize = 101;
const DAY_SAMPLE_MIN: usize = 50;
/// Edits whose dates are further apart are screened separately.
const GAP_DAYS: i32 = 180;
/// Each insertion moves the later sales, so a new index is cheaper than more of them.
const MOVES_MAX: usize = 32;
/// Insertions never split a leaf, so the tree is rebuilt after one for this many sales.
const SALES_PER_MOVE: usize = 16;

/// A change to the records of a block. Repeating one has no effect.
#[derive(Clone, Copy, Debug)]
pub enum Edit {
    /// Adds a sale, or replaces the one with its ID and date.
    Add(Sale),
    /// Removes the sale with this ID and date.
    Remove(Sale),
}

/// The position of a record in [`Sale::order`], and its new value.
type Record = ((i32, bool, u64), Option<Sale>);

/// Returns the edited block, and the comparables that it has gained or lost. These may include
/// other sales, such as the second part of a deed or the duplicate of a removed sale.
pub fn edited(block: &Block, edits: &[Edit]) -> (Block, Vec<Sale>) {
    let records = edits.iter().map(|edit| match edit {
        Edit::Add(sale) => (sale.order(), Some(*sale)),
        Edit::Remove(sale) => (sale.order(), None),
    });
    let records: Vec<Record> = BTreeMap::from_iter(records).into_iter().collect();
    let mut block = block.copy();
    let mut changed = Vec::new();
    for records in records.chunk_by(|a, b| b.0.0.saturating_sub(a.0.0) <= GAP_DAYS) {
        changed.extend(block.apply(records));
    }
    (block, changed)
}

/// Returns the last day of the context that sales form, if they suffice. They lead away from `day`.
fn context_end(days: impl Iterator<Item = i32>, day: i32) -> Option<i32> {
    let mut days = days.peekable();
    let mut sample = 0;
    while let Some(next) = days.next() {
        let others = std::iter::from_fn(|| days.next_if_eq(&next)).count();
        sample += DAY_SAMPLE_MIN.min(1 + others);
        if sample >= CONTEXT_SALES && next.abs_diff(day) > CONTEXT_DAYS as u32 {
            return Some(next);
        }
    }
    None
}

fn during<'a>(rejected: &'a [(Sale, Defect)], days: &Range<i32>) -> &'a [(Sale, Defect)] {
    &rejected[positions(rejected, days)]
}

fn positions(rejected: &[(Sale, Defect)], days: &Range<i32>) -> Range<usize> {
    let position = |day| rejected.partition_point(|(sale, _)| sale.day < day);
    position(days.start)..position(days.end)
}

/// Returns the sales that `others` lacks. Both are ordered.
fn missing(sales: &[Sale], others: &[Sale]) -> Vec<Sale> {
    let find = |sale: &Sale| others.binary_search_by_key(&sale.order(), Sale::order);
    sales.iter().filter(|sale| !find(sale).is_ok_and(|at| others[at] == **sale)).copied().collect()
}

impl Block {
    fn copy(&self) -> Block {
        Block {
            sales: self.sales.clone(),
            tree: self.tree.clone(),
            by_day: self.by_day.clone(),
            cells: self.cells.clone(),
            zips: self.zips.clone(),
            rejected: self.rejected.clone(),
            moves: self.moves,
        }
    }

    /// Applies ordered records, and returns the comparables that were gained or lost.
    fn apply(&mut self, records: &[Record]) -> Vec<Sale> {
        let (days, qualified, rejected) = self.screen(records);
        self.rejected.splice(positions(&self.rejected, &days), rejected);
        let before: Vec<Sale> = self.during(days.clone()).copied().collect();
        let lost = missing(&before, &qualified);
        let gained = missing(&qualified, &before);
        let moves = lost.len() + gained.len();
        self.moves += moves;
        // The second condition also keeps sales out of an empty tree.
        if moves > MOVES_MAX || self.moves * SALES_PER_MOVE > self.sales.len() {
            let mut sales = std::mem::take(&mut self.sales);
            sales.retain(|sale| !days.contains(&sale.day));
            sales.extend(qualified);
            *self = Block::index(sales, std::mem::take(&mut self.rejected));
        } else {
            lost.iter().for_each(|sale| self.remove(sale));
            gained.iter().for_each(|sale| self.insert(*sale));
        }
        [lost, gained].concat()
    }

    /// Returns the days whose verdicts the records may change, with the qualified and the rejected
    /// sales of those days.
    ///
    /// A verdict depends only on the verdicts in its context. If screening a period repeats the
    /// known verdicts just before these days, those within them are right. If it also repeats the
    /// ones just after, no later verdict changes. Otherwise the period grows.
    fn screen(&self, records: &[Record]) -> (Range<i32>, Vec<Sale>, Vec<(Sale, Defect)>) {
        let mut days = records[0].0.0..records[records.len() - 1].0.0.saturating_add(1);
        loop {
            let checked = self.context_before(days.start)..self.context_after(days.end);
            let read = self.context_before(checked.start)..checked.end;
            let known = during(&self.rejected, &read).iter().map(|(sale, _)| sale);
            let is_kept = |sale: &&Sale| {
                records.binary_search_by_key(&sale.order(), |(order, _)| *order).is_err()
            };
            let kept = self.during(read.clone()).chain(known).filter(is_kept).copied();
            let mut sales = kept.chain(records.iter().filter_map(|(_, sale)| *sale)).collect();
            let rejected = qualify(&mut sales);
            let margins = [checked.start..days.start, days.end..checked.end];
            if margins.iter().all(|it| during(&rejected, it) == during(&self.rejected, it)) {
                sales.retain(|sale| days.contains(&sale.day));
                let rejected = during(&rejected, &days).to_vec();
                return (days, sales, rejected);
            }
            days = checked;
        }
    }

    fn context_before(&self, start: i32) -> i32 {
        let earlier = self.during(i32::MIN..start).rev().map(|sale| sale.day);
        context_end(earlier, start).unwrap_or(i32::MIN)
    }

    fn context_after(&self, end: i32) -> i32 {
        let later = self.during(end..i32::MAX).map(|sale| sale.day);
        context_end(later, end).map_or(i32::MAX, |last| last + 1)
    }

    fn indexes(&mut self) -> impl Iterator<Item = &mut Vec<u32>> {
        self.cells.iter_mut().chain(self.zips.values_mut()).chain([&mut self.by_day])
    }

    fn remove(&mut self, sale: &Sale) {
        let rank =
            self.by_day.partition_point(|at| self.sales[*at as usize].order() < sale.order());
        let position = self.by_day[rank];
        self.sales.remove(position as usize);
        nearest::remove(&mut self.tree, position);
        for index in self.indexes() {
            index.retain(|at| *at != position);
            index.iter_mut().for_each(|at| *at -= u32::from(*at > position));
        }
        self.cells.retain(|cell| !cell.is_empty());
        self.zips.retain(|_, sales| !sales.is_empty());
    }

    fn insert(&mut self, sale: Sale) {
        let position = nearest::insert(&mut self.tree, &sale);
        // An ordinary insertion would double the capacity.
        self.sales.reserve_exact(1);
        self.sales.insert(position as usize, sale);
        for index in self.indexes() {
            index.iter_mut().for_each(|at| *at += u32::from(*at >= position));
        }
        let sales = &self.sales;
        let found =
            self.cells.binary_search_by_key(&cell(&sale), |it| cell(&sales[it[0] as usize]));
        let own_cell = found.unwrap_or_else(|at| {
            self.cells.insert(at, Vec::new());
            at
        });
        let zip = sale.home.details.zip;
        let own_zip = (zip != 0).then(|| self.zips.entry(zip).or_default());
        for index in [&mut self.by_day, &mut self.cells[own_cell]].into_iter().chain(own_zip) {
            let rank = index.partition_point(|at| sales[*at as usize].order() < sale.order());
            index.reserve_exact(1);
            index.insert(rank, position);
        }
    }
}

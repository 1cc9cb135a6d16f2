//! An immutable set of the sales in a quarter-degree square, indexed by place, date and cell.
//!
//! Overlapping markets share blocks, so each sale is in memory once.

pub mod edit;

use std::collections::BTreeMap;
use std::ops::Range;

use bincode::{Decode, Encode};
use platbook_listing::sales::{Defect, screen};

use crate::nearest::{self, Node};
use crate::{Home, Sale};

/// The side of a block in 10^-7 degrees.
const SIDE: i32 = 2_500_000;
/// Cells per side, which makes them about 1 km square at the latitudes of the United States.
const CELLS: [i32; 2] = [28, 21];

/// The row and column of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct BlockId(pub i16, pub i16);

impl BlockId {
    /// Returns the block that contains a home.
    pub fn of(home: &Home) -> BlockId {
        let [row, column] = home.position.map(|units| units.div_euclid(SIDE) as i16);
        BlockId(row, column)
    }
}

/// The distinct sales of one block.
#[derive(Debug, Default)]
pub struct Block {
    /// In the order of the tree's leaves.
    pub(crate) sales: Vec<Sale>,
    pub(crate) tree: Vec<Node>,
    by_day: Vec<u32>,
    /// The sales of each occupied cell, by date.
    cells: Vec<Vec<u32>>,
    /// The sales of each known ZIP, by date.
    zips: BTreeMap<u32, Vec<u32>>,
    /// The records that are no comparables, by date. An edit may turn them into some.
    rejected: Vec<(Sale, Defect)>,
    /// The number of sales that were inserted or removed since the tree was built.
    moves: usize,
}

fn cell(sale: &Sale) -> [i32; 2] {
    [0, 1].map(|axis| sale.home.position[axis].rem_euclid(SIDE) * CELLS[axis] / SIDE)
}

impl Block {
    /// Indexes sales that have the same [`BlockId`], without duplicates and multi-parcel deeds.
    pub fn new(mut sales: Vec<Sale>) -> Block {
        let rejected = qualify(&mut sales);
        Block::index(sales, rejected)
    }

    fn index(mut sales: Vec<Sale>, rejected: Vec<(Sale, Defect)>) -> Block {
        sales.shrink_to_fit();
        let tree = nearest::build(&mut sales);
        let mut by_day: Vec<u32> = (0..sales.len() as u32).collect();
        by_day.sort_unstable_by_key(|index| sales[*index as usize].order());
        let cell = |index: &u32| cell(&sales[*index as usize]);
        let mut by_cell = by_day.clone();
        by_cell.sort_by_cached_key(cell);
        let cells = by_cell.chunk_by(|a, b| cell(a) == cell(b)).map(<[u32]>::to_vec).collect();
        let mut zips: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for index in &by_day {
            zips.entry(sales[*index as usize].home.details.zip).or_default().push(*index);
        }
        zips.remove(&0);
        zips.values_mut().for_each(Vec::shrink_to_fit);
        Block { sales, tree, by_day, cells, zips, rejected, moves: 0 }
    }

    /// Returns each ZIP with its number of sales.
    pub(crate) fn zips(&self) -> impl Iterator<Item = (u32, usize)> {
        self.zips.iter().map(|(zip, sales)| (*zip, sales.len()))
    }

    /// Returns the sales of a ZIP and a period, oldest first.
    pub(crate) fn in_zip(
        &self,
        zip: u32,
        days: Range<i32>,
    ) -> impl DoubleEndedIterator<Item = &Sale> {
        self.slice(self.zips.get(&zip).map_or(&[], Vec::as_slice), days)
    }

    /// Returns the sales in no particular order.
    pub fn sales(&self) -> &[Sale] {
        &self.sales
    }

    /// Returns the sales of a period, oldest first.
    pub(crate) fn during(&self, days: Range<i32>) -> impl DoubleEndedIterator<Item = &Sale> {
        self.slice(&self.by_day, days)
    }

    /// Returns the number of sales in a period.
    pub(crate) fn count(&self, days: Range<i32>) -> usize {
        self.positions(&self.by_day, days).len()
    }

    /// Returns the sales of a period for each cell.
    pub(crate) fn cells(
        &self,
        days: Range<i32>,
    ) -> impl Iterator<Item = impl Iterator<Item = &Sale>> {
        self.cells.iter().map(move |cell| self.slice(cell, days.clone()))
    }

    fn slice<'a>(
        &'a self,
        by_day: &'a [u32],
        days: Range<i32>,
    ) -> impl DoubleEndedIterator<Item = &'a Sale> {
        by_day[self.positions(by_day, days)].iter().map(|index| &self.sales[*index as usize])
    }

    fn positions(&self, by_day: &[u32], days: Range<i32>) -> Range<usize> {
        let position = |day| by_day.partition_point(|index| self.sales[*index as usize].day < day);
        position(days.start)..position(days.end)
    }
}

/// Removes the sales that are not comparables and returns them. Both end in [`Sale::order`].
pub(crate) fn qualify(sales: &mut Vec<Sale>) -> Vec<(Sale, Defect)> {
    let mut rejected = Vec::new();
    // The listing model knows neither IDs nor homes that have only coordinates.
    deduplicate(sales, &mut rejected, |sale| sale.home.identity.listing);
    let terms = |sale: &Sale| u64::from(sale.price) << 16 | u64::from(sale.home.area);
    deduplicate(sales, &mut rejected, terms);
    sales.sort_unstable_by_key(Sale::order);
    let mut closings: Vec<_> = sales.iter().map(Sale::closing).collect();
    // Asking prices have no date. Equal ones are not a deed, and different ones not a resale.
    closings.iter_mut().filter(|closing| closing.day.0 == 0).for_each(|offer| offer.price = None);
    let mut verdicts = screen(&closings).into_iter();
    sales.retain(|sale| {
        let defect = verdicts.next().flatten();
        rejected.extend(defect.map(|defect| (*sale, defect)));
        defect.is_none()
    });
    rejected.sort_unstable_by_key(|(sale, _)| sale.order());
    rejected
}

/// Removes repeated records among the sales that share a date and a nonzero key.
fn deduplicate(sales: &mut Vec<Sale>, rejected: &mut Vec<(Sale, Defect)>, key: fn(&Sale) -> u64) {
    sales.sort_unstable_by_key(|sale| (key(sale), sale.order()));
    sales.dedup_by(|a, b| {
        let is_repeated =
            a.day == b.day && key(a) == key(b) && key(a) != 0 && a.home.may_be_same(&b.home);
        rejected.extend(is_repeated.then_some((*a, Defect::Duplicate)));
        is_repeated
    });
}

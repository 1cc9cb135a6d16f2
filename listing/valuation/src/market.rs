//! A market: the sales that share one regression and one calibration.
//!
//! A market values the homes in a square of 1.5 degrees. It also reads one ring of blocks around
//! the square, so that homes near its edge have comparables on all sides.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{Block, BlockId, Sale};

const SIDE_BLOCKS: i16 = 6;
const WINDOW_DAYS: i32 = 1_095;
/// The window is measured back from the `WINDOW_RANK`th most recent sale, so that a few sales that
/// are dated long after all others do not empty it.
const WINDOW_RANK: usize = 200;
/// The valuation date is at most [`HORIZON_DAYS`] after the `HORIZON_RANK`th most recent sale, so
/// that a few late outliers cannot move it far ahead.
const HORIZON_RANK: usize = 20;
const HORIZON_DAYS: i32 = 180;
/// The fewest sales from which a regression is fitted.
const SALES_MIN: usize = 50;

/// The row and column of a market.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub struct MarketId(i16, i16);

impl MarketId {
    /// Returns the market that values the homes in a block.
    pub fn of(block: BlockId) -> MarketId {
        MarketId(block.0.div_euclid(SIDE_BLOCKS), block.1.div_euclid(SIDE_BLOCKS))
    }

    /// Returns the southern, western, northern and eastern edges of the square, in degrees.
    pub fn edges(self) -> [f64; 4] {
        [self.0, self.1, self.0 + 1, self.1 + 1].map(|at| f64::from(at * SIDE_BLOCKS) / 4.0)
    }

    /// Returns the markets that read the sales of a block.
    pub fn reading(BlockId(row, column): BlockId) -> BTreeSet<MarketId> {
        let corners = [(-1, -1), (-1, 1), (1, -1), (1, 1)];
        corners.map(|(north, east)| MarketId::of(BlockId(row + north, column + east))).into()
    }

    /// Returns the blocks that the market reads, including the outer ring.
    pub fn blocks(self) -> impl Iterator<Item = BlockId> {
        let span = |index: i16| index * SIDE_BLOCKS - 1..=(index + 1) * SIDE_BLOCKS;
        span(self.0).flat_map(move |row| span(self.1).map(move |column| BlockId(row, column)))
    }
}

/// A snapshot of the sales of one market. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub struct Market {
    pub(crate) blocks: Arc<[Arc<Block>]>,
}

/// The sales that an estimate may use.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub(crate) struct Window {
    pub(crate) days: Range<i32>,
    /// The valuation date. Later sales count as if they had closed on it.
    pub(crate) as_of: i32,
    /// Whether at least [`WINDOW_RANK`] sales are available.
    pub(crate) is_full: bool,
}

impl Market {
    /// Creates a market from blocks in the order of [`MarketId::blocks`].
    pub fn new(blocks: impl IntoIterator<Item = Arc<Block>>) -> Market {
        Market { blocks: blocks.into_iter().filter(|block| !block.sales.is_empty()).collect() }
    }

    /// Returns the last `count` sales before `day`, oldest first.
    pub fn latest(&self, count: usize, day: i32) -> Vec<&Sale> {
        let blocks = self.blocks.iter();
        let mut sales: Vec<_> =
            blocks.flat_map(|block| block.during(i32::MIN..day).rev().take(count)).collect();
        sales.sort_by_key(|sale| sale.order());
        sales.split_off(sales.len().saturating_sub(count))
    }

    /// Returns the number of sales in a period.
    pub(crate) fn count(&self, days: Range<i32>) -> usize {
        self.blocks.iter().map(|block| block.count(days.clone())).sum()
    }

    /// Returns the window for estimates on `day`, or `None` if there are too few earlier sales.
    pub(crate) fn window(&self, day: i32) -> Option<Window> {
        let latest = self.latest(WINDOW_RANK, day);
        (latest.len() >= SALES_MIN).then(|| Window {
            days: latest[0].day - WINDOW_DAYS..day,
            as_of: day.min(latest[latest.len() - HORIZON_RANK].day + HORIZON_DAYS),
            is_full: latest.len() == WINDOW_RANK,
        })
    }

    /// Copies the sales that satisfy a condition.
    pub(crate) fn subset(&self, keeps: impl Fn(&Sale) -> bool) -> Market {
        let copy = |block: &Arc<Block>| block.sales.iter().copied().filter(&keeps).collect();
        Market::new(self.blocks.iter().map(|block| Arc::new(Block::new(copy(block)))))
    }
}

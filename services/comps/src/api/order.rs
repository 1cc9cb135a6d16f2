//! The orders of opportunities and offers.
//!
//! A position is one integer, because replicas exchange it and clients hold it as a page's cursor.

use crate::engine::Rank;

#[derive(Clone, Copy)]
pub(super) enum Order {
    /// By the absence of a drawback, of suspect words and of a stale price, and then by score.
    Best,
    Score,
    Newest,
}

/// The facts that determine the position of an opportunity.
#[derive(Clone, Copy, Default)]
pub(super) struct Standing {
    pub(super) has_drawback: bool,
    pub(super) has_suspect_words: bool,
    pub(super) is_stale: bool,
    /// Never negative.
    pub(super) score: f64,
    pub(super) flagged_at: u64,
    /// Breaks ties.
    pub(super) id_hash: u64,
}

impl Standing {
    /// Returns the position in `order`. A lower rank comes first.
    pub(super) fn rank(&self, order: Order) -> Rank {
        // The inverted bits of a positive float sort in descending order.
        let by_score = !self.score.to_bits();
        let position = match order {
            Order::Best => {
                (u64::from(self.has_drawback) << 63)
                    | (u64::from(self.has_suspect_words) << 62)
                    | (u64::from(self.is_stale) << 61)
                    | (by_score >> 3)
            }
            Order::Score => by_score,
            Order::Newest => !self.flagged_at,
        };
        (Rank::from(position) << 64) | Rank::from(self.id_hash)
    }
}

/// The facts that determine the position of an offer under a strategy.
#[derive(Clone, Copy, Default)]
pub(super) struct OfferStanding {
    /// A total that leaves out a cost looks better than it is, so it follows all complete ones.
    pub(super) is_incomplete: bool,
    pub(super) has_doubt: bool,
    /// The figure to sort by, negated if more is better. It has at most four decimals.
    pub(super) cost: Option<f64>,
    /// Breaks ties.
    pub(super) id_hash: u64,
}

impl OfferStanding {
    pub(super) fn rank(&self) -> Rank {
        const ZERO: i64 = 1 << 60;
        let cost = ((self.cost.unwrap_or(0.0) * 1e4).round() as i64).clamp(1 - ZERO, ZERO - 1);
        let position = (u64::from(self.is_incomplete) << 63)
            | (u64::from(self.cost.is_none()) << 62)
            | (u64::from(self.has_doubt) << 61)
            | (ZERO + cost) as u64;
        (Rank::from(position) << 64) | Rank::from(self.id_hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_total_follows_every_complete_one() {
        let costing = |cost| OfferStanding { cost: Some(cost), ..OfferStanding::default() };
        let mut best_first = [-1e30, -0.0541, -0.054, 0.0, 2_500.0, 1e30].map(costing).to_vec();
        best_first.extend([
            OfferStanding { has_doubt: true, ..costing(-9.0) },
            OfferStanding { is_incomplete: true, ..costing(-1e9) },
            OfferStanding { is_incomplete: true, has_doubt: true, ..costing(1e9) },
            OfferStanding { is_incomplete: true, ..OfferStanding::default() },
        ]);
        assert!(best_first.iter().map(OfferStanding::rank).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn each_doubt_outweighs_the_lesser_ones_and_any_score() {
        let plain = Standing { score: 9.0, ..Standing::default() };
        let poor = Standing { score: 0.1, ..plain };
        let best_first = [
            plain,
            Standing { id_hash: 1, ..plain },
            poor,
            Standing { is_stale: true, ..plain },
            Standing { has_suspect_words: true, ..plain },
            Standing { has_suspect_words: true, is_stale: true, ..poor },
            Standing { has_drawback: true, ..plain },
        ];
        let ranks = best_first.map(|one| one.rank(Order::Best));
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:x?}");
    }
}

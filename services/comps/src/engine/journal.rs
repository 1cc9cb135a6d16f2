//! The edits that commits make to a market's blocks while the background reads or fits them.
//!
//! Such work takes seconds, and must neither stop commits nor start again after each sale. Edits
//! can be repeated, so replaying all of them is right however many the work has already seen.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_valuation::BlockId;
use platbook_valuation::block::edit::{Edit, edited};

use super::fitted::{Blocks, Fitted};
use crate::row::Prices;

const BLOCK_EDITS_MAX: usize = 2_000;

/// A block whose edits were too many to keep has `None`.
#[derive(Default)]
pub(super) struct Journal(BTreeMap<(Prices, BlockId), Option<Vec<Edit>>>);

impl Journal {
    /// Records the edits of one commit, or with `None` that they are unknown.
    pub(super) fn record(&mut self, prices: Prices, block: BlockId, edits: Option<&[Edit]>) {
        let known = self.0.entry((prices, block)).or_insert_with(|| Some(Vec::new()));
        match known.as_mut().zip(edits) {
            Some((all, edits)) if all.len() + edits.len() <= BLOCK_EDITS_MAX => all.extend(edits),
            _ => *known = None,
        }
    }

    /// Returns whether a block must be read again.
    pub(super) fn has_lost(&self, prices: Prices, block: BlockId) -> bool {
        matches!(self.0.get(&(prices, block)), Some(None))
    }

    /// Applies the edits to a snapshot. `share` may replace a block with an equal one.
    pub(super) fn replay(&self, fitted: &Fitted, share: impl FnOnce(Blocks) -> Blocks) -> Fitted {
        let mut blocks = fitted.blocks.clone();
        let mut changed = Vec::new();
        for (id, block) in &mut blocks {
            let edits = self.0.get(&(fitted.fit.prices, *id)).and_then(Option::as_ref);
            if let Some(edits) = edits.filter(|edits| !edits.is_empty()) {
                let (new, sales) = edited(block, edits);
                *block = Arc::new(new);
                changed.extend(sales);
            }
        }
        fitted.edited(share(blocks), &changed).0
    }
}

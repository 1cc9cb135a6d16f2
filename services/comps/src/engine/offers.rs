//! Reads every offer of a market, and finds its estimates as a valuation would.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::Result;
use platbook_criteria::strategy::activity::Activity;
use platbook_valuation::{Basis, BlockId, Home, MarketId};

use super::memo::Caller;
use super::{Engine, Fitted, Tenure, own_blocks};
use crate::flag::Intervals;
use crate::relisting::{Spell, Unsold};
use crate::row::{Exposure, Key, Row, Source, block_of, buckets, unsold_keys};

impl Engine {
    /// Visits the public offers that a market values, until `visit` returns false.
    pub(crate) fn offers(
        &self,
        id: MarketId,
        visit: &mut dyn FnMut(Row) -> Result<bool>,
    ) -> Result<()> {
        let sources = |block| [Source::Offered, Source::Unmeasured].map(|it| it.keys(block));
        let keys = own_blocks(id).flat_map(sources);
        self.visit(keys, &mut |row| if row.profile.is_some() { visit(row) } else { Ok(true) })
    }

    /// Returns the unsold listings of a market, for the activity of all its offers.
    pub(crate) fn unsold(&self, id: MarketId) -> Result<Unsold> {
        self.unsold_in(own_blocks(id).map(|block| Source::Unsold.keys(block)))
    }

    /// Returns the activity of one home across its listings.
    pub(crate) fn activity(&self, own: &Spell) -> Result<Activity> {
        let keys = buckets(own.home).map(|bucket| unsold_keys(own.block, bucket));
        Ok(self.unsold_in(keys)?.activity(own))
    }

    fn unsold_in(&self, ranges: impl Iterator<Item = RangeInclusive<Key>>) -> Result<Unsold> {
        let mut unsold = Unsold::default();
        self.visit(ranges, &mut |row| {
            if let Exposure::Ended { on, .. } = row.exposure {
                unsold.add(Spell::of(&row, on));
            }
            Ok(true)
        })?;
        Ok(unsold)
    }

    /// Visits rows until `visit` returns false. Each range lies within one block.
    pub(super) fn visit(
        &self,
        ranges: impl Iterator<Item = RangeInclusive<Key>>,
        visit: &mut dyn FnMut(Row) -> Result<bool>,
    ) -> Result<()> {
        for keys in ranges {
            let block = block_of(*keys.start());
            let holders = self.holders_of(block)?;
            let mut next = Some(*keys.start());
            while let Some(first) = next {
                let rows;
                (rows, next) = match holders {
                    Some(holders) => holders.page(first, *keys.end())?,
                    None => self.database.page(first..=*keys.end())?,
                };
                for row in rows {
                    if !visit(row)? {
                        return Ok(());
                    }
                }
            }
            let is_whole = holders.is_some() || self.database.catalog().has(block);
            anyhow::ensure!(is_whole, "the market has moved to other replicas");
        }
        Ok(())
    }

    /// Estimates every offer with a new model. Rankings use the previous one meanwhile.
    pub(super) fn prepare(&self, id: MarketId, fitted: &Fitted) -> Result<()> {
        if fitted.model.is_none() {
            return Ok(());
        }
        self.visit(own_blocks(id).map(|block| Source::Offered.keys(block)), &mut |row| {
            if row.profile.is_some() {
                fitted.intervals(&row.sale.home);
            }
            Ok(true)
        })
    }
}

/// The models that one request has needed. Finding that of a ZIP reads the database.
pub(crate) struct Markets<'a> {
    engine: &'a Engine,
    tenure: Tenure,
    today: i32,
    known: BTreeMap<(BlockId, u32), Arc<Fitted>>,
}

impl<'a> Markets<'a> {
    pub(crate) fn new(engine: &'a Engine, tenure: Tenure, today: i32) -> Markets<'a> {
        Markets { engine, tenure, today, known: BTreeMap::new() }
    }

    pub(crate) fn of(&mut self, home: &Home) -> Result<Arc<Fitted>> {
        let place = (BlockId::of(home), home.details().zip);
        if let Some(fitted) = self.known.get(&place) {
            return Ok(fitted.clone());
        }
        let fitted = self.engine.market(self.tenure, home, self.today)?;
        self.known.insert(place, fitted.clone());
        Ok(fitted)
    }

    /// Estimates a home from its neighbours, or else from its ZIP.
    pub(crate) fn estimate(&mut self, home: &Home) -> Result<Option<(Intervals, Basis)>> {
        let by = |market: Arc<Fitted>, home: &Home| {
            Some((market.estimates(home, Caller::Request)?, market.model.as_ref()?.basis()))
        };
        if let found @ Some(_) = by(self.of(home)?, home) {
            return Ok(found);
        }
        let Some(home) = home.without_coordinates() else { return Ok(None) };
        Ok(by(self.of(&home)?, &home))
    }
}

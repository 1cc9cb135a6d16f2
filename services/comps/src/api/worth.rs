//! Adds market values to briefs, so that a page can order and map all opportunities by them.
//!
//! A value follows the days on the market and the market's fit, so it is not stored with a flag.

use std::collections::BTreeSet;

use anyhow::Result;
use platbook_valuation::MarketId;

use super::App;
use super::selection::Selection;
use crate::engine::{Markets, Ranked, Tenure};
use crate::relisting::Spell;
use crate::row::block_of;
use crate::valuation::Worth;
use crate::value::{Asking, Stage};

/// A value needs its market in memory, so one request must not load those of a whole country.
const MARKETS_MAX: usize = 16;

pub(super) struct Appraiser<'a> {
    app: &'a App,
    selection: &'a Selection,
    models: Markets<'a>,
    markets: BTreeSet<MarketId>,
}

impl<'a> Appraiser<'a> {
    pub(super) fn new(app: &'a App, selection: &'a Selection) -> Appraiser<'a> {
        let models = Markets::new(&app.engine, Tenure::Sale, app.today());
        Appraiser { app, selection, models, markets: BTreeSet::new() }
    }

    /// Returns `None` beyond the limit of markets, or if the listing has changed since its flag.
    pub(super) fn worth(&mut self, ranked: &Ranked) -> Result<Option<Worth>> {
        let Ranked { key, opportunity, .. } = ranked;
        let market = MarketId::of(block_of(*key));
        if self.markets.len() == MARKETS_MAX && !self.markets.contains(&market) {
            return Ok(None);
        }
        self.markets.insert(market);
        let (engine, price) = (&self.app.engine, opportunity.price);
        let row = engine.row(*key)?.filter(|row| u64::from(row.sale.price) == price);
        let Some(row) = row else { return Ok(None) };
        let home = &row.sale.home;
        let Some((estimates, _)) = self.models.estimate(home)? else { return Ok(None) };
        let days = engine.activity(&Spell::of(&row, self.app.today()))?.days_on_market;
        let asking = Asking { price, days, stage: Stage::Offered };
        let values = self.models.of(home)?.values(home, &estimates, Some(asking));
        let flags = &opportunity.flags;
        Ok(Some(Worth {
            value: values.as_is.price,
            after_repair: flags.after_repair.and(values.after_repair).map(|it| it.price),
            doubtful: self.selection.has_drawback(flags) || opportunity.has_suspect_words,
        }))
    }
}

//! What a market's past sales show about asking prices: how far a cheap home is bid up, how much of
//! its discount is real, and what it fetches after a renovation.
//!
//! Each lesson compares a sale with the estimate that the home had at the time. The service makes
//! those estimates for each fit, whereas a backtest has them already.

pub mod bidding;
pub mod renovation;

use std::sync::Arc;

use bincode::{Decode, Encode};

use self::bidding::{Bidding, Contest};
use self::renovation::Renovation;
use crate::blend::{Blend, resales_by};
use crate::hedonic::Hedonic;
use crate::kriging::{Forecast, Predictor};
use crate::repeats::Repeat;
use crate::{Choice, Market, Sale};

const YEAR_DAYS: i32 = 365;

/// Estimates each of some sales, which are ordered by date, from the sales before it.
pub type Hindsight<'a> = &'a dyn Fn(&[Sale]) -> Vec<Option<Forecast>>;

/// The [`Hindsight`] of a market.
pub fn past_estimates(market: &Market, sales: &[Sale]) -> Vec<Option<Forecast>> {
    let mut forecasts = Vec::with_capacity(sales.len());
    // One regression serves a whole year, but the comparables always precede the sale.
    for year in sales.chunk_by(|a, b| a.day / YEAR_DAYS == b.day / YEAR_DAYS) {
        let window = market.window(year[year.len() - 1].day);
        let hedonic = window.and_then(|it| Hedonic::fit(market, it)).map(Arc::new);
        forecasts.extend(year.iter().map(|sale| {
            let window = market.window(sale.day).filter(|window| window.is_full)?;
            let predictor = Predictor { market: market.clone(), window, hedonic: hedonic.clone()? };
            Some(predictor.predict(&sale.home, &Choice::default())?.forecast)
        }));
    }
    forecasts
}

/// The past sales of a market, in any order.
#[derive(Debug, Default)]
pub struct Record {
    /// The result of [`deflated`](crate::repeats::deflated).
    pub repeats: Vec<Repeat>,
    /// Quick resales at the [price level](renovation::PriceLevels) of their first sales.
    pub quick_resales: Vec<Repeat>,
    /// Sales whose asking prices are known.
    pub contests: Vec<Contest>,
}

/// The parameters that turn an estimate and an asking price into values. The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Decode, Encode)]
pub struct Pricing {
    /// For the market value.
    pub blend: Blend,
    /// For the likely closing price.
    pub bidding: Bidding,
    /// For the value after repair.
    pub renovation: Renovation,
}

impl Pricing {
    /// Fits all parameters. Each stays near its default while its evidence is scarce.
    pub fn fit(record: Record, hindsight: Hindsight<'_>) -> Pricing {
        Pricing {
            blend: Blend::fit(&resales_by(&record.repeats, hindsight)),
            bidding: Bidding::fit(record.contests, hindsight),
            renovation: Renovation::fit(record.quick_resales, hindsight),
        }
    }
}

//! How much of its discount a home loses in the bidding.
//!
//! A low asking price may be meant to start an auction. The *share* of a sale is its premium over
//! the usual ratio of closing to asking price, divided by its gap to the estimate. Both are
//! logarithms. Shares depend on the time on the market and on the size of the gap, because a small
//! gap is mostly the estimator's error.

use bincode::{Decode, Encode};
use platbook_listing::statistics::{median, quantile};

use super::Hindsight;
use crate::Sale;
use crate::blend::GAP_MAX;

/// Each sale costs one estimate in every fit.
pub const CONTESTS_MAX: usize = 2_000;
/// The smallest gap of each band. A home with a smaller one closes at the usual ratio.
const BANDS: [f64; 3] = [0.05, 0.15, 0.25];
/// A band's shares apply in full from this far above its smallest gap.
const RAMP: f64 = 0.03;
/// The default, which is no bidding, counts as much as this many sales.
const DEFAULT_SALES: f64 = 10.0;
const BAND_SALES_MIN: usize = 5;
/// A smaller median share is within the noise of a band, and counts as no bidding.
const SHARE_MIN: f64 = 0.05;
const PACES: usize = 4;

/// A sale and the terms on which it was last offered.
#[derive(Clone, Copy, Debug)]
pub struct Contest {
    /// The sale.
    pub sale: Sale,
    /// Its last asking price.
    pub asking_price: u64,
    /// Its time on the market.
    pub days: Option<u32>,
}

impl Contest {
    /// Keeps the sales that a fit can use, oldest first.
    pub fn keep_latest(contests: &mut Vec<Contest>) {
        contests.sort_unstable_by_key(|one| one.sale.order());
        contests.drain(..contests.len().saturating_sub(CONTESTS_MAX));
    }
}

fn pace(days: Option<u32>) -> usize {
    match days {
        None => 0,
        Some(0..=14) => 1,
        Some(15..=30) => 2,
        Some(31..) => 3,
    }
}

/// The 10%, 50% and 90% quantiles of the shares in one band.
type Shares = [f64; 3];

/// The shares of one market, by pace and band.
#[derive(Clone, Copy, Debug, Default, PartialEq, Decode, Encode)]
pub struct Bidding([[Shares; BANDS.len()]; PACES]);

/// Fits the bands of one pace to pairs of a gap and the log ratio of closing to asking price.
fn fit_bands(sales: &[(f64, f64)]) -> [Shares; BANDS.len()] {
    let ordinary = sales.iter().filter(|(gap, _)| *gap < BANDS[0]).map(|(_, ratio)| *ratio);
    let usual = median(&mut Vec::from_iter(ordinary));
    std::array::from_fn(|band| {
        let gaps = BANDS[band]..BANDS.get(band + 1).copied().unwrap_or(GAP_MAX);
        let members = sales.iter().filter(|(gap, _)| gaps.contains(gap));
        let shares = members.filter_map(|(gap, ratio)| Some((ratio - usual?) / gap));
        let mut shares = Vec::from_iter(shares);
        if shares.len() < BAND_SALES_MIN {
            return Shares::default();
        }
        let trust = shares.len() as f64 / (shares.len() as f64 + DEFAULT_SALES);
        // A buyer cannot count on a further discount, so a share is never negative.
        let share = |part| trust * quantile(&mut shares, part).unwrap_or(0.0).max(0.0);
        Some([0.1, 0.5, 0.9].map(share)).filter(|it| it[1] >= SHARE_MIN).unwrap_or_default()
    })
}

impl Bidding {
    /// Fits the shares to the latest sales.
    pub fn fit(mut contests: Vec<Contest>, hindsight: Hindsight<'_>) -> Bidding {
        Contest::keep_latest(&mut contests);
        // Some feeds overwrite the asking price with the closing price.
        if contests.iter().all(|one| one.asking_price == u64::from(one.sale.price)) {
            return Bidding::default();
        }
        let forecasts = hindsight(&Vec::from_iter(contests.iter().map(|one| one.sale)));
        let mut paces: [Vec<(f64, f64)>; PACES] = Default::default();
        for (one, forecast) in contests.iter().zip(forecasts) {
            let asked = (one.asking_price as f64).ln();
            let pair = forecast.map(|it| (it.log_price - asked, one.sale.log_price() - asked));
            paces[pace(one.days)].extend(pair);
        }
        Bidding(paces.map(|sales| fit_bands(&sales)))
    }

    /// Returns the 10%, 50% and 90% quantiles of the factor by which the discount raises the
    /// closing price. None is below 1.
    pub fn premiums(&self, estimate: f64, asking_price: f64, days: Option<u32>) -> [f64; 3] {
        let gap = (estimate / asking_price).ln().clamp(0.0, GAP_MAX);
        let mut shares = Shares::default();
        for (start, band) in BANDS.iter().zip(&self.0[pace(days)]) {
            // The ramp keeps a small price cut from causing a jump.
            let part = ((gap - start) / RAMP).clamp(0.0, 1.0);
            shares = std::array::from_fn(|at| shares[at] + part * (band[at] - shares[at]));
        }
        let [low, middle, high] = shares;
        [low.min(1.0), middle.min(1.0), high].map(|share| (share * gap).exp())
    }
}

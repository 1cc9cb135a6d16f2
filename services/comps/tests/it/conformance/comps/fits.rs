//! The accuracy that a market loses by keeping its fit while its comparables change.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_valuation::model::{Models, Parameters};
use platbook_valuation::{Accuracy, Block, BlockId, Market, Sale};

use super::*;

/// Returns the median errors on the later half of the sales. The comparables are always those of
/// all earlier days, and the fit is older than they are by each of `lags_days`.
fn median_errors<const N: usize>(listings: &[Value], lags_days: [i32; N]) -> [f64; N] {
    let mut blocks: BTreeMap<BlockId, Vec<Sale>> = BTreeMap::new();
    for listing in listings {
        let body = listing.to_string();
        if let Ok(sale) = Sale::closed(id(listing), &platbook_listing::read(body.as_bytes())) {
            blocks.entry(BlockId::of(&sale.home)).or_default().push(sale);
        }
    }
    let market = Market::new(blocks.into_values().map(|sales| Arc::new(Block::new(sales))));
    let models = Models::new(market.clone());
    let mut fits = BTreeMap::new();
    let tested = market.latest(listings.len() / 2, i32::MAX);
    lags_days.map(|lag| {
        let mut pairs = Vec::new();
        for sale in &tested {
            // As in the service, the valuation date follows the newest sale that the fit has seen.
            let day = market.latest(1, sale.day - lag)[0].day + 1;
            let fit =
                fits.entry(day).or_insert_with(|| Parameters::of(&models.before(day).unwrap()));
            let found = fit.model(&market, sale.day).estimate(&sale.home, &[]);
            pairs.extend(found.map(|it| (f64::from(sale.price), it.interval)));
        }
        Accuracy::of(&pairs).unwrap().median_error
    })
}

#[test]
#[allow(clippy::print_stdout, reason = "shown with --nocapture")]
fn a_fit_from_the_day_before_raises_the_median_error_by_under_five_hundredths_of_a_point() {
    let [current, daily] = median_errors(&sales(""), [0, 1]);
    println!("median error with a current fit {current:.5}, and with yesterday's {daily:.5}");
    assert!(daily - current < 0.000_5, "{current} and {daily}");
}

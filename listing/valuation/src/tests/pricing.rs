//! What a market learns about bidding and renovations.

use super::*;
use crate::backtest::backtest_by_period;
use crate::pricing::bidding::{Bidding, Contest};
use crate::pricing::past_estimates;
use crate::pricing::renovation::{PriceLevels, Renovation};
use crate::repeats::quick_resales;

const ESTIMATE: Interval = Interval {
    p02: 400e3,
    p10: 440e3,
    estimate: 500e3,
    p90: 570e3,
    deviation: 0.1,
    confidence: Confidence::High,
};

#[test]
fn a_discount_raises_the_closing_price_only_where_such_homes_were_bid_up() {
    let all = sales(900);
    let market = market(&all);
    // Every fifth home asks a quarter less than it fetches, and sells within a week.
    let contest = |(at, sale): (usize, &Sale)| Contest {
        sale: *sale,
        asking_price: u64::from(sale.price) * if at % 5 == 0 { 3 } else { 4 } / 4,
        days: Some(7),
    };
    let contests = all.iter().enumerate().map(contest).collect();
    let bidding = Bidding::fit(contests, &|sales| past_estimates(&market, sales));
    let close = |asking: f64, days| asking * bidding.premiums(500e3, asking, Some(days))[1];
    assert!((470e3..=500e3).contains(&close(375e3, 3)), "{}", close(375e3, 3));
    assert_eq!([close(490e3, 3), close(600e3, 3), close(375e3, 60)], [490e3, 600e3, 375e3]);
}

/// Returns the lines of a market in which some homes were bought for 50 to 80% of their worth, and
/// resold 60 days later for `resale` of that fraction. All prices rise by 0.1% a day.
fn renovation(count: usize, resale: fn(f64) -> f64) -> Renovation {
    let mut all = sales(2_000);
    for at in (600..1_400).step_by(4).take(count) {
        let paid = 0.5 + (at % 31) as f64 / 100.0;
        let mut again = Sale { day: all[at].day + 60, ..all[at] };
        again.home.identity.listing ^= 1;
        again.price = (f64::from(again.price) * resale(paid)) as u32;
        all[at].price = (f64::from(all[at].price) * paid) as u32;
        all.push(again);
    }
    for sale in &mut all {
        sale.price = (f64::from(sale.price) * 1.001_f64.powi(sale.day - FIRST_DAY)) as u32;
    }
    let market = market(&all);
    let levels = PriceLevels::new(&market, i32::MAX);
    let resales = quick_resales(&market.blocks[0]).into_iter();
    let resales = resales.filter_map(|one| levels.deflated(one)).collect();
    Renovation::fit(resales, &|sales| past_estimates(&market, sales))
}

#[test]
fn quick_resales_decide_how_much_of_a_discount_a_renovation_recovers() {
    let home = sales(1)[0].home;
    let value = |lines: Renovation, home: Home, price: f64| {
        lines.renovated(&home, &ESTIMATE, [price; 2], price).map(|value| value.price)
    };
    // The homes fetch their full worth in one market, and 20% more than was paid in another.
    for (lines, expected) in
        [(renovation(200, |_| 1.0), 500e3), (renovation(200, |it| 1.2 * it), 360e3)]
    {
        let found = value(lines, home, 300e3).unwrap();
        assert!((found / expected - 1.0).abs() < 0.06, "{found} for {expected}");
    }
    let default = Renovation::default();
    assert_eq!(renovation(4, |_| 2.0), default);
    assert_eq!(value(default, home, 480e3), None, "not flagged");
    assert_eq!(value(default, Home { condition: Some(1), ..home }, 300e3), None, "updated");
}

#[test]
fn a_value_after_repair_follows_a_suspect_price_and_is_never_below_the_value_before() {
    let repaired =
        |price, floor| Renovation::default().repaired(&ESTIMATE, &ESTIMATE, price, floor);
    let typo = repaired(30e3, 40e3);
    assert!(typo.price < 100e3 && typo.p90 >= 500e3, "{typo:?}");
    assert_eq!(repaired(900e3, 700e3).price, 700e3);
}

#[test]
fn the_model_of_a_period_knows_no_sale_in_it() {
    let mut all = sales(500);
    let (subject, start) = (all[499], FIRST_DAY + 40);
    let expected = estimate(&all, &Sale { day: start, ..subject }).interval;
    all[400..499].iter_mut().for_each(|sale| sale.price *= 2);
    let mut found = None;
    backtest_by_period(&all, |day| Some(day - day % 20), &mut |sale, _, model| {
        if *sale == subject {
            found = model.map(|model| model.estimate(&sale.home, &[]).unwrap().interval);
        }
    });
    assert_eq!(found, Some(expected));
}

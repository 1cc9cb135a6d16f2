//! The market value, the price index, and the prices of tenure and views.

use super::*;
use crate::blend::{Blend, resales};
use crate::index::PriceIndex;
use crate::model::Models;
use crate::repeats::{deflated, repeat_sales};

const ESTIMATE: Interval = Interval {
    p02: 400e3,
    p10: 440e3,
    estimate: 500e3,
    p90: 570e3,
    deviation: 0.1,
    confidence: Confidence::High,
};

fn scale(sale: &mut Sale, factor: f64) {
    sale.price = (f64::from(sale.price) * factor) as u32;
}

#[test]
fn a_discount_counts_in_part_and_less_as_the_market_passes_it_over() {
    let value = |anchor, days| Blend::default().value(&ESTIMATE, anchor, days);
    let prices = [None, Some(30), Some(120), Some(u32::MAX)].map(|days| value(350e3, days).price);
    assert_eq!(prices.map(|price| (price / 1e3).round()), [390.0, 390.0, 369.0, 350.0]);
    assert!(value(350e3, None).p10 < 350e3, "the buyer may lose money");
    let typo = value(35e3, None);
    assert!(typo.price < 45e3 && typo.p90 >= 500e3, "{typo:?}");
    let fantasy = value(5e6, None);
    assert!(fantasy.price < 670e3 && fantasy.p10 <= 500e3, "{fantasy:?}");
    let contested = [380e3, 450e3, 600e3].map(|bid| value(350e3, None).at_least(bid, 500e3).price);
    assert_eq!(contested, [prices[0], 450e3, 500e3]);
}

#[test]
fn resales_decide_how_much_of_a_discount_is_real_whatever_the_market_did() {
    let weight = |recovered: f64, resold: usize, held_days: i32| {
        let mut all = sales(900);
        for at in 300..300 + resold {
            let factor: f64 = [0.8, 1.0, 1.25][at % 3];
            let mut again = Sale { day: all[at].day + held_days, ..all[at] };
            again.home.identity.listing ^= 1;
            scale(&mut all[at], factor);
            scale(&mut again, 1.3 * factor.powf(1.0 - recovered));
            all.push(again);
        }
        let repeats = deflated(repeat_sales(&Block::new(all.clone()))).unwrap_or_default();
        let blend = Blend::fit(&resales(&market(&all), &repeats));
        blend.value(&ESTIMATE, 400e3, None).asking_weight
    };
    assert!(weight(0.0, 600, 800) > 0.9);
    assert!((0.4..0.55).contains(&weight(0.6, 600, 800)));
    for too_few_or_too_quick in [weight(0.6, 40, 800), weight(0.6, 600, 200)] {
        assert!((too_few_or_too_quick - 0.7).abs() < 1e-9);
    }
}

#[test]
fn leased_land_and_each_kind_of_view_have_their_own_price() {
    let kinds = [
        (json!({"View": "Mountain(s), No Golf"}), 1.0),
        (json!({"View": ["Golf Course", "Mountain(s)"]}), 1.25),
        (json!({"View": "Mountain(s)", "LandLeaseYN": true}), 0.7),
        (json!({"ViewYN": true}), 1.1),
    ];
    let kinds = kinds.map(|(fields, factor)| (read("", fields).unwrap().home.details, factor));
    let mut all = sales(500);
    for (sale, (details, factor)) in all.iter_mut().zip(kinds.iter().cycle()) {
        sale.home = Home { details: *details, has_view: true, ..sale.home };
        scale(sale, *factor);
    }
    let model = Model::from_sales(&market(&all), FIRST_DAY + 50).unwrap();
    let price = |home: Home| model.estimate(&home, &[]).unwrap().interval.estimate;
    let plain = all[0].home;
    for (details, factor) in kinds {
        let found = price(Home { details, ..plain }) / price(plain);
        assert!((found / factor - 1.0).abs() < 0.04, "{found} for {factor}");
    }
    let golf = Facts { golf_view: Some(true), ..Facts::default() };
    let leased = Facts { land_lease: Some(true), ..Facts::default() };
    assert_eq!([golf, leased].map(|to| plain.corrected(&to).details), [kinds[1].0, kinds[2].0]);
}

#[test]
fn models_that_share_their_errors_equal_separate_ones() {
    let all = sales(400);
    let models = Models::new(market(&all));
    for subject in [all[300], all[399], all[200]] {
        let shared = models.before(subject.day).unwrap().estimate(&subject.home, &[]);
        assert_eq!(shared.unwrap(), estimate(&all, &subject));
    }
}

#[test]
fn a_change_of_mix_does_not_move_the_index() {
    let mut all = sales(900);
    // Larger homes, dearer streets and flats at a premium all become more common.
    for (at, sale) in all.iter_mut().enumerate() {
        let is_flat = at % 3 == 0;
        let is_dear = sale.home.area > 2_800 || sale.home.coordinates()[0] > 47.64;
        let is_late = (is_flat || is_dear) != (at % 7 == 0);
        sale.day = FIRST_DAY + at as i32 / 4 + if is_late { 225 } else { 0 };
        if is_flat {
            sale.home.kind = HomeType::Condominium;
            scale(sale, 1.4);
        }
    }
    let [_, change, _] = PriceIndex::fit(&all).unwrap().change(&all).unwrap().fractions();
    assert!(change.abs() < 0.02, "{change}");
    all.retain(|sale| sale.day > FIRST_DAY + 100);
    assert!(PriceIndex::fit(&all).is_none(), "less than a year");
}

#[test]
fn a_busy_zip_has_its_own_change_and_a_thin_one_borrows() {
    let mut all = sales(1_203);
    for (zip, sales) in all.chunks_mut(400).enumerate() {
        for (at, sale) in sales.iter_mut().enumerate() {
            sale.home.details.zip = 98_101 + zip as u32;
            sale.day = FIRST_DAY + at as i32 * 9 / 8;
            let years = f64::from(sale.day - FIRST_DAY) / 365.0;
            scale(sale, [1.0_f64, 1.05, 1.1, 1.0][zip].powf(years));
        }
    }
    let index = PriceIndex::fit(&all).unwrap();
    for (sales, expected) in all.chunks(400).zip([0.0, 0.05, 0.1, 0.05]) {
        let [low, change, high] = index.change(sales).unwrap().fractions();
        assert!((change - expected).abs() < 0.02, "{change} for {expected}");
        assert_eq!([index.is_thin(sales.iter()), high - low > 0.08], [sales.len() == 3; 2]);
    }
}

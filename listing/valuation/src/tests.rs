//! Properties of the estimator on a seeded market. The comps crate tests it on real sales.

mod edits;
mod pricing;
mod value;

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::home::Plane;
use crate::nearest::Search;
use crate::*;

const FIRST_DAY: i32 = 19_000;

fn read(id: &str, changes: Value) -> Result<Sale, Exclusion> {
    let mut body = json!({"Latitude": 47.6, "Longitude": -122.4, "LivingArea": 1800,
        "StandardStatus": "Closed", "ClosePrice": 500_000, "CloseDate": "2022-01-08"});
    body.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    Sale::closed(id, &platbook_listing::read(body.to_string().as_bytes()))
}

/// Returns ten sales per day, priced by area and latitude with up to 10% of noise.
fn sales(count: i32) -> Vec<Sale> {
    let mut random = StdRng::seed_from_u64(1);
    let sale = |index: i32| {
        let north = random.random_range(0.0..0.05);
        let area: f64 = random.random_range(900.0..3_500.0);
        let price = 2_500.0 * area.powf(0.7) * (1.0 + 8.0 * north) * random.random_range(0.9..1.1);
        let fields = json!({"Latitude": 47.6 + north, "LivingArea": area,
            "ClosePrice": price as u32,
            "Longitude": random.random_range(-122.4..-122.35), "ParcelNumber": format!("1-{index}"),
            "YearBuilt": random.random_range(1920..2020)});
        Sale { day: FIRST_DAY + index / 10, ..read(&index.to_string(), fields).unwrap() }
    };
    (0..count).map(sale).collect()
}

fn market(sales: &[Sale]) -> Market {
    Market::new([Arc::new(Block::new(sales.to_vec()))])
}

fn estimate(sales: &[Sale], subject: &Sale) -> Estimate {
    Model::from_sales(&market(sales), subject.day).unwrap().estimate(&subject.home, &[]).unwrap()
}

#[test]
fn order_duplicates_and_later_sales_do_not_change_an_estimate() {
    let mut sales = sales(800);
    let subject = sales[505];
    let expected = estimate(&sales, &subject);
    sales[500..].iter_mut().for_each(|sale| sale.price *= 3);
    sales.truncate(700);
    for mut copy in sales.clone() {
        copy.home.identity.listing ^= 1;
        sales.push(Sale { is_imported: true, ..copy });
    }
    sales.shuffle(&mut StdRng::seed_from_u64(2));
    assert_eq!(estimate(&sales, &subject), expected);
}

#[test]
fn a_backtest_equals_the_served_model_and_tolerates_typos() {
    let mut sales = sales(2_400);
    sales.iter_mut().step_by(50).for_each(|sale| sale.price *= 10);
    let mut pairs = Vec::new();
    backtest(&sales, &mut |sale, interval| {
        if [sales[125], sales[2_399]].contains(sale) {
            assert_eq!(interval, Some(estimate(&sales, sale).interval));
        }
        pairs.extend(interval.map(|interval| (f64::from(sale.price), interval)));
    });
    let accuracy = Accuracy::of(&pairs).unwrap();
    assert!(pairs.len() > 2_250 && accuracy.median_error < 0.06, "{accuracy:?}");
    assert!((0.76..0.83).contains(&accuracy.coverage.unwrap()), "{accuracy:?}");
}

#[test]
fn an_asking_price_does_not_affect_its_own_estimate() {
    let mut offers: Vec<_> = sales(400).into_iter().map(|sale| Sale { day: 0, ..sale }).collect();
    let estimate = |offers: &[Sale]| {
        Model::from_asking_prices(&market(offers)).unwrap().estimate(&offers[7].home, &[]).unwrap()
    };
    let before = estimate(&offers);
    offers[7].price = (before.interval.estimate * 0.7) as u32;
    assert_eq!(estimate(&offers), before);
    assert_eq!(before.interval.level(offers[7].price.into()), Some(Level::Strong));
    assert_eq!(before.interval.level(20_000.0), Some(Level::Suspect));
}

#[test]
fn the_sale_of_a_vacant_lot_is_not_a_comparable() {
    let mut sales = sales(300);
    let subject = sales[299];
    sales[1].home = Home { identity: sales[1].home.identity, built: Some(2024), ..subject.home };
    assert!(estimate(&sales, &subject).comparables.iter().all(|one| one.sale != sales[1]));
}

#[test]
fn a_previous_sale_counts_only_if_it_is_another_earlier_transaction() {
    let sales = sales(300);
    let subject = sales[299];
    let weight = |days_before: i32, percent: u32, listed_days_before: i32| {
        let mut own = Sale { day: subject.day - days_before, ..subject };
        own.price = own.price / 100 * percent;
        own.home.identity.listing = 1;
        let mut subject = subject;
        subject.home.details.listed_on = (subject.day - listed_days_before) as u16;
        let found = estimate(&[&sales[..], &[own]].concat(), &subject);
        let row = found.comparables.into_iter().find(|one| one.sale == own)?;
        assert_eq!(row.relation, Relation::PreviousSale);
        Some(row.weight)
    };
    assert!(weight(900, 120, 0) > weight(900, 80, 0) && weight(900, 80, 0) > Some(0.0));
    assert_eq!(weight(200, 80, 0), Some(0.0), "bought for renovation");
    assert_eq!(weight(900, 1_000, 0), Some(0.0), "a typo");
    assert_eq!(weight(20, 120, 0), None, "another record of this sale");
    assert_eq!(weight(60, 120, 90), None, "the outcome of this listing");
}

#[test]
fn a_flat_is_valued_from_its_floor_and_the_other_flats_in_its_building() {
    let flat = |index: u32| {
        let (building, floor) = (index % 8, 1 + index * 7 % 23);
        let price = f64::from(300_000 + building % 2 * 90_000 + index) * f64::from(floor).powf(0.1);
        let fields = json!({"PropertySubType": "Condo", "EntryLevel": floor,
            "BuildingName": format!("Tower {building}"), "ClosePrice": price as u32});
        Sale { day: FIRST_DAY + index as i32 / 4, ..read(&index.to_string(), fields).unwrap() }
    };
    let sales: Vec<_> = (0..200).map(flat).collect();
    for subject in [206, 207].map(flat) {
        let found = estimate(&sales, &subject);
        assert!(found.interval.discount(subject.price.into()).abs() < 0.04, "{:?}", found.interval);
        assert_eq!(found.comparables[0].relation, Relation::SameBuilding);
    }
}

#[test]
fn remarks_supply_a_missing_condition_even_where_no_sale_has_one() {
    let model = Model::from_sales(&market(&sales(300)), FIRST_DAY + 50).unwrap();
    let value = |fields| {
        model.estimate(&read("x", fields).unwrap().home, &[]).unwrap().interval.estimate as u32
    };
    let texts = ["Uninhabitable", "Needs TLC", "A house", "Fully renovated"];
    let values = texts.map(|text| value(json!({"PublicRemarks": text})));
    assert!(values.is_sorted_by(|a, b| a < b), "{values:?}");
    assert_eq!(value(json!({"PublicRemarks": texts[3], "PropertyCondition": "Fair"})), values[1]);
}

#[test]
fn a_backtest_values_a_sale_without_coordinates_from_the_located_sales_of_its_zip() {
    let mut sales = sales(400);
    sales.iter_mut().for_each(|sale| sale.home.details.zip = 98_000 + sale.price % 2);
    sales[399].home = sales[399].home.without_coordinates().unwrap();
    let expected = estimate(&sales[..399], &sales[399]);
    assert!(expected.comparables.iter().all(|one| one.sale.price % 2 == sales[399].price % 2));
    let mut found = Vec::new();
    backtest(&sales, &mut |sale, interval| found.extend((*sale == sales[399]).then_some(interval)));
    assert_eq!(found, [Some(Interval { confidence: Confidence::Low, ..expected.interval })]);
}

#[test]
fn one_sale_years_after_the_others_does_not_disable_the_market() {
    let mut sales = sales(600);
    let subject = sales.pop().unwrap();
    let before = estimate(&sales, &subject).interval;
    sales[0].day += 4_000;
    let after = estimate(&sales, &Sale { day: sales[0].day + 1, ..subject }).interval;
    assert!(after.discount(before.estimate).abs() < 0.03, "{before:?} {after:?}");
}

#[test]
fn identical_sales_on_one_day_give_their_price() {
    let twin = |n: i32| read(&n.to_string(), json!({"ParcelNumber": format!("1-{n}")})).unwrap();
    let sales: Vec<_> = (0..300).map(twin).collect();
    let found = estimate(&sales, &Sale { day: FIRST_DAY + 1, ..twin(300) });
    assert_eq!(found.interval.estimate.round(), 500_000.0);
}

#[test]
fn too_few_sales_give_no_estimate() {
    assert!(Model::from_sales(&market(&sales(99)), FIRST_DAY + 50).is_none());
    let model = Model::from_sales(&market(&sales(100)), FIRST_DAY + 50).unwrap();
    let mansion = read("x", json!({"LivingArea": 8_000})).unwrap().home;
    assert_eq!(model.estimate(&mansion, &[]).unwrap().interval.confidence, Confidence::Low);
    for fields in [json!({"PropertySubType": "Condo"}), json!({"Latitude": 47.2})] {
        let home = read("x", fields).unwrap().home;
        assert_eq!(model.estimate(&home, &[]), Err(Abstention::FewSales));
    }
}

#[test]
fn the_tree_finds_the_same_neighbours_as_a_scan() {
    let mut sales = sales(1_500);
    sales.iter_mut().for_each(|sale| sale.day = (sale.day - FIRST_DAY) * 40);
    let market = market(&sales);
    for Sale { home, day, .. } in sales.iter().step_by(37) {
        let search = Search { home, days: day - 2_000..*day, kind: None, count: 50, km: 25.0 };
        let eligible = sales.iter().filter(|sale| search.days.contains(&sale.day));
        let mut all: Vec<f32> =
            eligible.map(|sale| Plane::at(home.position).km(sale.point())).collect();
        all.sort_by(f32::total_cmp);
        all.truncate(50);
        let found = search.run(&market.blocks, None, |_| true);
        assert_eq!(found.iter().map(|one| one.km).collect::<Vec<_>>(), all);
    }
}

#[test]
fn only_ordinary_sales_of_whole_homes_are_comparables() {
    for (field, value, expected) in [
        ("PropertyType", "Residential Lease", "unsupported_type"),
        ("MlsStatus", "Leased", "unsupported_type"),
        ("PropertyType", "Vacant Land", "unsupported_type"),
        ("PropertyType", "CommercialSale", "unsupported_type"),
        ("PropertyType", "Multi-Family (5+ Unit)", "unsupported_type"),
        ("PropertySubType", "Timeshare", "unsupported_type"),
        ("PropertySubType", "Condo - Fractional", "unsupported_type"),
        ("PropertySubType", "SINGLE_FAMILY", "accepted"),
        ("PropertyType", "Condo/Co-op", "accepted"),
        ("SpecialListingConditions", "Standard,RealEstateOwned", "distressed"),
        ("SpecialListingConditions", "REO", "distressed"),
        ("SpecialListingConditions", "Not a Short Sale", "accepted"),
        ("PublicRemarks", "Bank-owned ranch", "distressed"),
        ("PublicRemarks", "A 1/8 share", "unsupported_type"),
        ("SALE TYPE", "Foreclosure", "distressed"),
        ("ClosePrice", "$1", "no_plausible_price"),
        ("CloseDate", "", "no_closing_date"),
        ("LivingArea", "180000", "no_area"),
        ("Latitude", "0", "no_location"),
        ("MlgCanView", "false", "revoked"),
        ("StandardStatus", "Pending", "not_closed"),
    ] {
        let found = read("x", json!({field: value})).map_or_else(Exclusion::name, |_| "accepted");
        assert_eq!(found, expected, "{field}: {value}");
    }
    let fields = json!({"LivingArea": 100, "LivingAreaUnits": "Square Meters", "BedroomsTotal": 33,
        "ParcelNumber": "000-00"});
    let home = read("x", fields).unwrap().home;
    assert_eq!((home.area, home.beds, home.identity.parcel), (1_076, None, 0));
}

#[test]
fn a_deed_for_six_neighbours_does_not_change_an_estimate() {
    let mut sales = sales(400);
    let subject = sales[399];
    let expected = estimate(&sales, &subject);
    for part in 1..=6 {
        let identity = Identity { listing: part.into(), parcel: part, address: 0 };
        let home = Home { identity, ..subject.home };
        sales.push(Sale { home, price: 6 * subject.price, day: subject.day - 3, ..subject });
    }
    assert_eq!(estimate(&sales, &subject), expected);
    assert_eq!(multi_parcel_sales(&sales), 6);
}

#[test]
fn without_coordinates_a_home_is_valued_from_its_zip_and_never_flagged() {
    let sale = |index: u32| {
        let (zip, per_foot) = [("99998", 250), ("99999", 900)][index as usize % 2];
        let area = 1_200 + index * 37 % 1_600;
        let fields = json!({"Latitude": null, "PostalCode": zip, "LivingArea": area,
            "ClosePrice": area * (per_foot + index % 7)});
        Sale { day: FIRST_DAY + index as i32 / 4, ..read(&index.to_string(), fields).unwrap() }
    };
    let sales: Vec<_> = (0..400).map(sale).collect();
    let Estimate { interval, comparables, .. } = estimate(&sales, &sale(400));
    assert!(interval.discount(sale(400).price.into()).abs() < 0.05, "{interval:?}");
    assert_eq!((interval.confidence, interval.level(300_000.0)), (Confidence::Low, None));
    assert!(comparables.iter().all(|one| one.sale.price < 300 * u32::from(one.sale.home.area)));
}

/// Returns eight years of sales, whose prices rise by 40% in the first four and are then flat.
fn boom_and_plateau() -> Vec<Sale> {
    let spread = |(index, sale): (i32, Sale)| {
        let rise = 0.4 * (f64::from(index) / 750.0).min(1.0);
        let price = (f64::from(sale.price) * (1.0 + rise)) as u32;
        Sale { day: FIRST_DAY + 2 * index, price, ..sale }
    };
    (0..).zip(sales(1_500)).map(spread).collect()
}

#[test]
fn a_sale_before_the_price_index_is_adjusted_by_the_real_change_in_prices() {
    let mut sales = boom_and_plateau();
    let subject = sales.pop().unwrap();
    // The regression attributes part of any change to the ageing of the house.
    let time = |one: &Comparable| {
        let parts = one.adjustments().filter(|(name, _)| ["time", "age"].contains(name));
        parts.map(|(_, by)| 1.0 + by).product::<f64>()
    };
    sales[140..160].iter_mut().for_each(|sale| sale.home.built = subject.home.built);
    let mut own = Sale { day: FIRST_DAY + 300, price: subject.price / 13 * 10, ..subject };
    own.home.identity.listing = 1;
    sales.push(own);
    let model = Model::from_sales(&market(&sales), subject.day).unwrap();
    let choice = Choice { included: &sales[140..160], ..Choice::default() };
    let found = model.estimate_with(&subject.home, &choice).unwrap();
    let old = found.comparables.iter().filter(|one| one.is_added || one.sale == own);
    let changes: Vec<f64> = old.map(time).collect();
    let mean = changes.iter().sum::<f64>() / 21.0;
    assert!((mean - 1.4 / 1.08).abs() < 0.03, "{changes:?}");
    assert!(changes.iter().all(|change| (1.15..1.45).contains(change)), "{changes:?}");
    sales.retain(|sale| sale.day > FIRST_DAY + 1_000 || *sale == own);
    let found = estimate(&sales, &subject);
    assert!(found.comparables.iter().all(|one| one.sale != own), "no prices of its time");
}

#[test]
fn a_batch_of_one_day_does_not_recentre_the_model_that_contains_it() {
    // The batch is either from a dearer town, or from the same one after prices have risen.
    for (north, days_later) in [(900_000, 1), (0, 700)] {
        let mut sales = sales(500);
        for sale in &mut sales[200..] {
            sale.home.position[0] += north;
            (sale.day, sale.price) = (FIRST_DAY + 20 + days_later, sale.price / 3 * 4);
        }
        let mut pairs = Vec::new();
        crate::backtest::test_served_models(&sales, &mut |sale, interval| {
            pairs.push((f64::from(sale.price), interval));
        });
        let accuracy = Accuracy::of(&pairs).unwrap();
        assert!(accuracy.median_error < 0.065, "{north}: {accuracy:?}");
    }
}

#[test]
fn the_confidence_is_not_high_if_the_comparables_are_weak_or_the_home_is_yet_to_be_repaired() {
    let model = Model::from_sales(&market(&sales(600)), FIRST_DAY + 60).unwrap();
    let home = |area: u32, remarks: &str| {
        let fields = json!({"Latitude": 47.62, "Longitude": -122.38, "LivingArea": area,
            "YearBuilt": 1970, "PublicRemarks": remarks});
        read("x", fields).unwrap().home
    };
    let doubt = |home: Home| crate::confidence::doubt(&home, &model.estimate(&home, &[]).unwrap());
    assert_eq!(doubt(home(2_200, "")), None);
    assert_eq!(doubt(home(5_000, "")), Some(crate::confidence::Doubt::WeakComparables));
    assert_eq!(doubt(home(8_000, "")), Some(crate::confidence::Doubt::UnusualSize));
    let ruin = home(2_200, "A fixer");
    assert_eq!(doubt(ruin), Some(crate::confidence::Doubt::NeedsRepair));
    let existing = model.estimate(&ruin.repaired().unwrap(), &[]).unwrap().interval;
    let repaired = crate::repair::after_repair(&model, &ruin, &Choice::default()).unwrap();
    assert_eq!((repaired.estimate, repaired.confidence), (existing.estimate, Confidence::Medium));
    assert!(repaired.p10 < 0.95 * existing.p10 && repaired.p90 > 1.05 * existing.p90);
}

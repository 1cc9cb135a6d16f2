//! Worked examples of each plan, and the treatment of what is unknown.

use serde_json::{Value, json};

use super::Pairs;
use super::activity::*;
use super::inputs::*;
use super::outcome::*;
use super::terms::PARAMETERS;
use super::terms::*;
use super::*;

const RESALE: &str = "plan=resale&months=6&holding=900&interest=10&selling=6&margin=15";
const RENTAL: &str = "plan=rental&vacancy=5&upkeep=15&insurance=1200";
const LOAN: &str = "plan=home&down=20&mortgage=6&insurance=1200";
const HOME: Inputs = Inputs {
    price: Some(400_000),
    likely_price: Some(390_000),
    value: Some(Worth { price: 500_000, p10: 440_000 }),
    after_repair: None,
    renovated: None,
    rent: Some(3_000),
    stated_rent: None,
    zip: Some(2_474),
    beds: Some(2),
    area: Some(2_000),
    tax: Cost { stated: Some(6_000), local: None },
    fee: Cost { stated: Some(0), local: None },
    needs_repair: false,
    land_lease: false,
};
const UNTAXED: Inputs = Inputs { tax: Cost { stated: None, local: Some(4_800) }, ..HOME };

fn pairs(query: &str) -> Pairs {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

fn apply(query: &str, home: &Inputs) -> Outcome {
    let outcome = Terms::take(&mut pairs(query)).unwrap().unwrap().apply(home);
    // Replicas exchange outcomes, whose figures have no tag.
    assert_eq!(serde_json::from_value::<Outcome>(json!(outcome)).unwrap(), outcome);
    outcome
}

fn figures(query: &str, home: &Inputs, names: &str) -> Value {
    let all = json!(apply(query, home).figures);
    names.split(' ').map(|name| all[name].clone()).collect()
}

#[test]
fn a_purchase_at_the_maximum_offer_leaves_the_wanted_profit() {
    let found = figures(RESALE, &HOME, "profit maximum_offer cautious_profit cautious_offer");
    assert_eq!(found, json!([44_600, 371_048, -11_800, 325_905]));
    let at_limit = figures(&format!("{RESALE}&price=371048"), &HOME, "profit wanted_profit");
    assert_eq!(at_limit, json!([75_000, 75_000]));
    assert_eq!(figures(&format!("{RESALE}&repairs=900000"), &HOME, "maximum_offer"), json!([0]));
}

#[test]
fn the_usual_premium_over_the_asking_price_is_no_profit() {
    let contested = Inputs { likely_price: Some(420_000), ..HOME };
    assert_eq!(figures(RESALE, &contested, "price profit"), json!([420_000, 23_600]));
    assert_eq!(apply(LOAN, &contested), apply(LOAN, &HOME));
}

#[test]
fn a_home_reaches_its_value_after_repair_only_with_repair_costs() {
    let after_repair = Some(Worth { price: 600_000, p10: 500_000 });
    let ruin = Inputs { needs_repair: true, after_repair, ..HOME };
    for plan in [RESALE, RENTAL] {
        let outcome = apply(plan, &ruin);
        assert_eq!((outcome.missing, outcome.figures), (vec![Term::Repairs], None));
    }
    let with = |more, home| figures(&format!("{RESALE}&{more}"), home, "value repairs financing");
    assert_eq!(with("repairs=0", &ruin), json!([500_000, 0, 20_000]));
    assert_eq!(with("repairs_per_sqft=40", &ruin), json!([600_000, 80_000, 24_000]));
    assert_eq!(with("repairs_per_sqft=40", &HOME), json!([500_000, 0, 20_000]));
}

#[test]
fn costs_that_grow_with_the_price_lower_the_maximum_offer_exactly() {
    let terms =
        "plan=resale&months=6&holding_rate=3&closing_rate=2&interest=10&selling=6&margin=15";
    assert_eq!(figures(terms, &HOME, "closing holding"), json!([8_000, 6_000]));
    // $395,000 remain for the price, and for 8.5% of it in costs. That is 9% less than it asks.
    assert_eq!(figures(terms, &HOME, "maximum_offer needed_discount"), json!([364_055, 0.0899]));
    assert_eq!(figures(&format!("{terms}&price=364055"), &HOME, "profit"), json!([75_000]));
    let insured = "plan=rental&vacancy=5&upkeep=15&insurance_rate=0.5&closing_rate=2";
    assert_eq!(figures(insured, &HOME, "insurance invested"), json!([2_000, 408_000]));
}

#[test]
fn repairs_at_the_break_even_budget_leave_no_profit() {
    let worth = Some(Worth { price: 600_000, p10: 500_000 });
    let ruin = Inputs { needs_repair: true, after_repair: worth, ..HOME };
    // $138,600 remain after the other costs, and the work pays 5% of interest.
    for (home, repairs) in [(ruin, 0), (ruin, 50_000), (Inputs { renovated: worth, ..HOME }, 0)] {
        let terms = format!("{RESALE}&repairs={repairs}");
        let found = figures(&terms, &home, "renovated_value break_even_repairs");
        assert_eq!(found, json!([600_000, 132_000]));
    }
    assert_eq!(figures(&format!("{RESALE}&repairs=132000"), &ruin, "profit"), json!([0]));
    assert_eq!(figures(RESALE, &HOME, "break_even_repairs"), json!([null]));
}

#[test]
fn a_small_loss_on_a_small_home_is_not_the_best_investment() {
    let merit = |query, price: u64, rate: u64| {
        let value = Some(Worth { price: price * rate / 100, p10: 0 });
        let tax = Cost { stated: Some(price / 100), local: None };
        let home = Inputs { price: Some(price), likely_price: None, value, tax, ..HOME };
        let terms = Terms::take(&mut pairs(query)).unwrap().unwrap();
        terms.merit(&terms.apply(&Inputs { rent: Some(price * rate / 20_000), ..home })).unwrap()
    };
    let [financed, unfunded] = [25, 0].map(|down| format!("{RENTAL}&down={down}&mortgage=9"));
    for query in [RESALE, &financed, &unfunded] {
        assert!(merit(query, 900_000, 105) > merit(query, 100_000, 100), "{query}");
    }
}

#[test]
fn repairs_do_not_improve_the_rank_of_a_rental_that_loses_money() {
    let query = format!("{RENTAL}&down=25&mortgage=7&repairs_per_sqft=50");
    let terms = Terms::take(&mut pairs(&query)).unwrap().unwrap();
    let merit = |home| terms.merit(&terms.apply(&home)).unwrap();
    let ruin = merit(Inputs { needs_repair: true, rent: Some(2_450), ..HOME });
    let sound = merit(Inputs { rent: Some(2_500), ..HOME });
    assert!(ruin < sound && sound < 0.0, "{ruin} {sound}");
}

#[test]
fn a_rent_comes_from_the_most_specific_source() {
    let occupied = Inputs { stated_rent: Some(2_800), ..HOME };
    let table = "rent_table=98103-900_02474-1500--2400&rent_per_sqft=2";
    for (more, home, rent, source) in [
        ("rent=1000", occupied, 1_000, "own"),
        (table, occupied, 2_800, "stated"),
        (table, HOME, 2_400, "table"),
        (table, Inputs { beds: Some(1), area: Some(1_000), ..HOME }, 2_000, "size"),
        // Four times the ordinary area of 1,200 square feet earns twice the rent.
        (table, Inputs { beds: Some(3), area: Some(4_800), ..HOME }, 4_800, "size"),
        ("", HOME, 3_000, "estimate"),
    ] {
        let found = figures(&format!("{RENTAL}&{more}"), &home, "rent rent_source");
        assert_eq!(found, json!([12 * rent, source]));
    }
    for table in ["98103", "9810-1", "98103-x", "98103-1_98103-2", "98103-1-2-3-4-5-6-7-8"] {
        assert!(Terms::take(&mut pairs(&format!("{RENTAL}&rent_table={table}"))).is_err());
    }
}

#[test]
fn a_tax_is_doubted_if_it_is_unlike_the_neighbours_or_above_the_holding_costs() {
    let replaced = format!("{RENTAL}&tax_rate=1");
    for (query, stated, expected) in [
        (RENTAL, 600, &[CostDoubt::ImplausibleTax][..]),
        (LOAN, 24_000, &[CostDoubt::ImplausibleTax]),
        (RENTAL, 3_000, &[]),
        (&replaced, 600, &[]),
        (RESALE, 10_801, &[CostDoubt::TaxExceedsHolding]),
        (RESALE, 10_800, &[]),
    ] {
        let home = Inputs { tax: Cost { stated: Some(stated), local: Some(6_000) }, ..HOME };
        assert_eq!(apply(query, &home).doubts, expected, "{query} {stated}");
    }
}

#[test]
fn a_loan_changes_the_cash_flow_of_a_rental_but_not_its_yield() {
    let names = "income net_yield cash_flow cash_on_cash debt_coverage";
    let with = |more| figures(&format!("{RENTAL}&{more}"), &HOME, names);
    assert_eq!(with(""), json!([21_600, 0.054, 1_800, 0.054, null]));
    // $300,000 for 30 years at 5% costs $1,610.46 a month.
    assert_eq!(with("down=25&mortgage=5"), json!([21_600, 0.054, 190, 0.0227, 1.1177]));
    assert_eq!(with("down=0&mortgage=5")[3], Value::Null);
    assert_eq!(apply(&format!("{RENTAL}&mortgage=5"), &HOME).missing, [Term::Down]);
}

#[test]
fn a_payment_has_every_cost_that_applies() {
    for (query, expected) in [
        (LOAN, 2_519),
        ("plan=home&down=100&insurance=0&land_rent=500", 500),
        ("plan=home&down=10&mortgage=0&insurance=0&mortgage_insurance=0.5", 1_650),
        ("plan=home&down=10&mortgage=1e-12&years=15&insurance=0&mortgage_insurance=0", 2_500),
        ("plan=home&down=100&insurance=0&tax_rate=3&fee=50", 1_050),
    ] {
        assert!(apply(query, &HOME).is_complete(), "{query}");
        assert_eq!(figures(query, &HOME, "payment"), json!([expected]), "{query}");
    }
}

#[test]
fn an_unknown_cost_is_named_until_the_user_states_it_or_accepts_an_estimate() {
    let bare = Inputs { fee: Cost::default(), land_lease: true, ..UNTAXED };
    let all = [Term::Tax, Term::Insurance, Term::Fee, Term::LandRent, Term::MortgageInsurance];
    assert_eq!(apply("plan=home&down=5&mortgage=6", &bare).unknown, all);
    assert_eq!(figures(LOAN, &UNTAXED, "tax payment"), json!([null, 2_019]));
    let accepted = apply(&format!("{LOAN}&local_estimates=true"), &UNTAXED);
    assert_eq!(accepted.figure(Goal::Payment), Some(2_419.0));
    assert_eq!((accepted.unknown, accepted.estimated), (vec![], vec![Term::Tax]));
    let stated = apply(&format!("{LOAN}&local_estimates=true&tax=0"), &UNTAXED);
    assert!(stated.is_complete() && stated.estimated.is_empty());
}

#[test]
fn an_incomplete_total_meets_no_target() {
    for (plan, target, home, expected) in [
        (LOAN, "max_payment=2519", HOME, Fit::Meets),
        (LOAN, "max_payment=2518", HOME, Fit::Misses),
        (LOAN, "max_payment=9000", UNTAXED, Fit::Undecided),
        (LOAN, "max_payment=2000", UNTAXED, Fit::Misses),
        (RENTAL, "min_cash_on_cash=5.4&min_cash_flow=-5", HOME, Fit::Meets),
        (RENTAL, "min_cash_on_cash=5.5", HOME, Fit::Misses),
        (RESALE, "min_profit=0", Inputs { value: None, ..HOME }, Fit::Undecided),
    ] {
        let strategy = Strategy::take(&mut pairs(&format!("{plan}&{target}"))).unwrap().unwrap();
        assert_eq!(strategy.fit(&strategy.terms.apply(&home)), expected, "{target}");
    }
}

#[test]
fn invalid_strategies_are_rejected() {
    for more in ["years=0", "closing=-1", "tax_rate=101", "closing=NaN", "tax=1", "min_profit=1"] {
        assert!(Strategy::take(&mut pairs(&format!("{LOAN}&{more}"))).is_err(), "{more}");
    }
    for query in ["plan=flip", "plan=home&down=20"] {
        assert!(Strategy::take(&mut pairs(query)).is_err(), "{query}");
    }
}

#[test]
fn each_term_has_its_own_parameter_and_no_value_overflows() {
    let cost = Cost { stated: Some(u64::MAX), local: None };
    let home = Inputs { price: Some(u64::MAX), tax: cost, fee: cost, ..HOME };
    for (name, range) in &PARAMETERS {
        assert_eq!(serde_json::from_value::<Term>(json!(name)).unwrap().name(), *name);
        for plan in [RESALE, RENTAL, LOAN] {
            let query = format!("{name}={}&{plan}&down=0&mortgage=100", range.end());
            assert!(apply(&query, &home).figures.is_some(), "{query}");
        }
    }
}

#[test]
fn unknown_activity_meets_no_condition() {
    let known = Activity { days_on_market: Some(90), cuts: 2, back_on_market: true };
    for query in
        ["min_days_on_market=90", "max_days_on_market=90", "min_cuts=2", "back_on_market=true"]
    {
        let filter = ActivityFilter::take(&mut pairs(query)).unwrap();
        assert!(filter.accepts(known) && !filter.accepts(Activity::default()), "{query}");
    }
}

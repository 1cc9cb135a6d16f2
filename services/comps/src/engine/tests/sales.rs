//! Sales that change between two fits.

use platbook_valuation::{Home, Interval};

use super::fits::{Town, estimates};
use super::*;

/// Values every offer from the stored rows and the stored fit, without anything in memory.
fn assert_equals_valuing_every_offer(engine: &Engine, context: &str) {
    let blocks = std::mem::take(&mut engine.state_mut().blocks);
    let mut expected_flags = Vec::new();
    let held = engine.state().held.clone();
    for (id, summary) in held {
        let offers = own_blocks(id).map(|it| engine.database.page(Source::Offered.keys(it)));
        let offers = Vec::from_iter(offers.flat_map(|page| page.unwrap().0));
        for (tenure, count) in [(Tenure::Sale, summary.sales), (Tenure::Lease, summary.leases)] {
            let fit = engine.stored_fit(tenure, id).unwrap().unwrap().1;
            let fresh = engine.restore(id, fit, TODAY).unwrap();
            let served = engine.market_by_id(tenure, id, TODAY).unwrap();
            assert_eq!(count, fresh.own_sales(id), "{context}");
            for row in &offers {
                let [found, expected] = [&*served, &fresh]
                    .map(|it| it.intervals(&row.sale.home).map(|it| (it.as_is, it.after_repair)));
                assert_eq!(found, expected, "{context}: {}", row.id);
                expected_flags.extend(fresh.assess(row).filter(|_| tenure == Tenure::Sale));
            }
        }
    }
    engine.state_mut().blocks = blocks;
    assert!(expected_flags.len() > 5, "too few opportunities to compare");
    let found = flags(engine).into_iter().map(|(_, one)| one);
    assert_eq!(Vec::from_iter(found), expected_flags, "{context}");
}

/// Adds, corrects, hides or deletes a listing, or sells a home again.
fn random_change(town: &mut Town, random: &mut StdRng, statuses: &[&str]) -> Update {
    let id = random.random_range(0..town.listings.len());
    let status = statuses[random.random_range(0..statuses.len())];
    let mut change = town.listings[id].clone();
    match (random.random_range(0..6), change.row.as_mut()) {
        (0, Some(row)) => row.sale.price += row.sale.price / 4,
        (1, Some(row)) => row.is_locatable = !row.is_locatable,
        (2, Some(row)) if row.sale.day > 0 => row.sale.day += random.random_range(-900..400),
        (3, Some(row)) if statuses.contains(&"Closed") => {
            let home = row.sale.home;
            change = update(random, town.listings.len(), 0, "Closed", Town::SPREAD);
            let sale = &mut change.row.as_mut().unwrap().sale;
            let listing = sale.home.identity.listing;
            sale.home = home;
            sale.home.identity.listing = listing;
            change.block = BlockId::of(&home);
            town.listings.push(change.clone());
            return change;
        }
        _ => change = update(random, id, 0, status, Town::SPREAD),
    }
    town.listings[id] = change.clone();
    change
}

#[test]
fn changed_sales_give_the_same_result_as_valuing_every_offer_with_the_same_fit() {
    // Without closed listings, the comparables are the offers themselves.
    for (seed, statuses) in [(1, MIXED), (2, &MIXED[2..])] {
        let mut random = StdRng::seed_from_u64(seed);
        let mut town = Town::new(if seed == 1 { 1_600 } else { 800 }, statuses);
        town.keep_fits();
        let refits = town.engine.state().refits;
        for step in 0..20 {
            for _ in 0..3 {
                let count = random.random_range(1..3);
                let changes = (0..count).map(|_| random_change(&mut town, &mut random, statuses));
                let changes = changes.collect();
                town.commit(changes);
            }
            // Only a commit that reaches very many offers leaves some to the background.
            town.engine.refit_pending(NOW).unwrap();
            assert_equals_valuing_every_offer(&town.engine, &format!("seed {seed}, step {step}"));
        }
        assert_eq!(town.engine.state().refits, refits);
        assert!(town.engine.state().revalued > 0);
    }
}

#[test]
fn no_sale_is_lost_while_its_market_is_fitted_or_loaded() {
    let mut random = StdRng::seed_from_u64(3);
    let mut town = Town::new(1_600, MIXED);
    for round in 0..4 {
        if round % 2 == 0 {
            town.engine.request_fits();
        } else {
            town = town.restart(true);
        }
        let changes = Vec::from_iter((0..6).map(|_| random_change(&mut town, &mut random, MIXED)));
        let mut changes = Vec::from_iter(changes.into_iter().map(|it| town.stamped(it)));
        let Town { engine, position, .. } = &town;
        std::thread::scope(|scope| {
            let work = scope.spawn(|| engine.refit_pending(NOW).unwrap());
            // One commit follows each visible step, so that they meet different phases.
            let mut phase = None;
            while !work.is_finished() && !changes.is_empty() {
                let state = engine.state();
                let seen = state.work.as_ref().map(|it| (it.market, state.blocks.len()));
                drop(state);
                if std::mem::replace(&mut phase, seen) != seen {
                    engine.commit(vec![changes.remove(0)], position.clone()).unwrap();
                }
                std::thread::yield_now();
            }
        });
        engine.commit(changes, position.clone()).unwrap();
        town.settle(NOW);
        assert_equals_valuing_every_offer(&town.engine, &format!("round {round}"));
    }
}

fn comparables(engine: &Engine, home: &Home) -> Vec<(u64, u32)> {
    let model = engine.market(Tenure::Sale, home, TODAY).unwrap().model.clone().unwrap();
    let all = model.estimate(home, &[]).unwrap().comparables;
    all.iter().map(|one| (one.sale.home.identity.listing, one.sale.price)).collect()
}

#[test]
fn a_sale_is_a_comparable_from_its_commit_until_its_delete_and_costs_only_its_neighbours() {
    let mut town = Town::new(4_000, &["Closed", "Closed", "Closed", "Closed", "Active"]);
    let offers = town.offers().len() as u64;
    let refits = town.engine.state().refits;
    let home = town.offers()[0].sale.home;
    let mut sale = town.neighbour(&home, TODAY);
    let hash = Identity::hash(&sale.id);
    let mut apply = |change: &Update| {
        let before = town.engine.state().revalued;
        town.commit(vec![change.clone()]);
        let found = comparables(&town.engine, &home).into_iter().find(|(id, _)| *id == hash);
        let state = town.engine.state();
        assert!(state.pending().is_empty() && state.refits == refits);
        (found.map(|(_, price)| price), state.revalued - before)
    };
    // Each offer considers its 200 nearest of 3,200 sales, so a sale reaches about a sixteenth.
    let is_local = |revalued| (1..offers / 8).contains(&revalued);
    let (price, revalued) = apply(&sale);
    assert!(price == Some(500_000) && is_local(revalued), "{revalued} of {offers}");
    sale.row.as_mut().unwrap().costs.annual_tax = Some(6_000);
    assert_eq!(apply(&sale), (Some(500_000), 0));
    sale.row.as_mut().unwrap().sale.price = 510_000;
    let (price, revalued) = apply(&sale);
    assert!(price == Some(510_000) && is_local(revalued));
    let deleted = update(&mut StdRng::seed_from_u64(0), 4_000, 0, "deleted", 0.1);
    let (price, revalued) = apply(&deleted);
    assert!(price.is_none() && is_local(revalued));
    // An old sale can only be the previous sale of a home within 100 m.
    sale.row.as_mut().unwrap().sale.day = TODAY - 4_000;
    assert!(matches!(apply(&sale), (None, ..=2)));
}

#[test]
fn a_sale_that_is_dated_in_the_future_becomes_a_comparable_on_its_day() {
    for is_restarted in [false, true] {
        let mut town = Town::new(1_600, MIXED);
        let home = town.offers()[0].sale.home;
        let before = estimates(&town, TODAY);
        let sale = town.neighbour(&home, TODAY + 1);
        town.commit(vec![sale]);
        assert_eq!(estimates(&town, TODAY), before);
        if is_restarted {
            town = town.restart(false);
        }
        town.engine.load_models(TimeMs(NOW.0 + DAY_MS)).unwrap();
        assert!(!town.engine.state().pending().is_empty(), "its neighbours must be rescored");
        assert_ne!(estimates(&town, TODAY + 1)[0], before[0]);
    }
}

#[test]
fn a_sold_home_is_valued_from_the_current_sales_before_its_closing() {
    let mut town = Town::new(1_600, MIXED);
    let home = town.offers()[0].sale.home;
    let past = |town: &Town| -> Interval {
        let market = town.engine.market(Tenure::Sale, &home, TODAY).unwrap();
        market.model_before(Some(TODAY - 50)).unwrap().estimate(&home, &[]).unwrap().interval
    };
    let before = past(&town);
    let later = town.neighbour(&home, TODAY - 50);
    town.commit(vec![later]);
    assert_eq!(past(&town), before);
    let earlier = town.neighbour(&home, TODAY - 200);
    town.commit(vec![earlier]);
    let after = past(&town);
    assert_ne!(after, before);
    assert_eq!(past(&town.restart(false)), after);
}

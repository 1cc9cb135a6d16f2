//! Refits that the size of a market postpones.

use std::time::Instant;

use super::*;

/// Adds a sale to markets that count as large and as just refitted.
fn postpone_a_sale(engine: &Engine, id: usize) {
    for pace in engine.state_mut().paces.values_mut() {
        // The first of these counts as a load.
        pace.begin(1_000_000, Instant::now());
        pace.begin(1_000_000, Instant::now());
    }
    let sale = update(&mut StdRng::seed_from_u64(id as u64), id, 1, "Closed", 0.02);
    let position = engine.state().position.clone();
    engine.commit(vec![sale], position).unwrap();
}

/// Runs a round, and returns the number of fitted sales and whether a market is still pending.
fn round(engine: &Engine, today: i32) -> (usize, bool) {
    engine.refit_pending(today).unwrap();
    let state = engine.state();
    (state.held.values().map(|held| held.sales).sum(), !state.pending().is_empty())
}

#[test]
fn a_postponed_market_stays_pending_until_a_restart_or_a_new_day_refits_it() {
    for is_crash in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (engine, position) = open(dir.path());
        engine.commit(feed(30, 1, &["Closed"]), position).unwrap();
        assert_eq!(round(&engine, TODAY), (30, false));
        postpone_a_sale(&engine, 100);
        assert_eq!(round(&engine, TODAY), (30, true));
        if !is_crash {
            engine.save_ledger().unwrap();
        }
        drop(engine);
        let (engine, _) = open(dir.path());
        assert_eq!(round(&engine, TODAY), (31, false));
        postpone_a_sale(&engine, 101);
        assert_eq!(round(&engine, TODAY), (31, true));
        assert_eq!(round(&engine, TODAY + 1), (32, false));
    }
}

#[test]
fn refits_yield_the_cores_only_while_every_market_has_a_model() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = open(dir.path());
    engine.commit(feed(30, 1, &["Closed"]), position).unwrap();
    assert!(!engine.state().can_wait(), "before the first fit");
    round(&engine, TODAY);
    postpone_a_sale(&engine, 100);
    assert!(engine.state().can_wait());
    engine.save_ledger().unwrap();
    drop(engine);
    let (engine, _) = open(dir.path());
    assert!(!engine.state().can_wait(), "a restart forgets the models");
    round(&engine, TODAY + 1);
    assert!(engine.state().can_wait());
}

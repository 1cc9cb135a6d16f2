//! The engine against a real database, with seeded feeds.

mod bench;
mod division;
mod fits;
mod formats;
mod relistings;
mod sales;

use std::path::Path;

use platbook_protocol::{Revision, Zip};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::database::Origin;
use crate::profile::Locality;
use crate::row::{Update, write_hash};

const TODAY: i32 = 20_000;
const DAY_MS: u64 = 86_400_000;
const NOW: TimeMs = TimeMs(TODAY as u64 * DAY_MS);

fn open(dir: &Path) -> (Engine, Position) {
    let engine = Engine::new(Database::open(dir).unwrap(), None).unwrap();
    let mut position = engine.database.position().unwrap();
    if !position.is_complete {
        position.begin_snapshot();
        position.is_complete = true;
    }
    (engine, position)
}

/// Returns a random home within `spread` degrees of a latitude at which two markets meet.
fn update(random: &mut StdRng, id: usize, revision: u64, status: &str, spread: f64) -> Update {
    let area = random.random_range(900..3_000);
    let price = area * random.random_range(240..340);
    let price = if status == "Leased" { price / 200 } else { price };
    let [latitude, longitude] = [48.0, -122.2].map(|at| at + random.random_range(-spread..spread));
    let date = platbook_listing::Date(TODAY - random.random_range(1..700));
    let built = random.random_range(1920..2020);
    // The remarks take no random number, so that they leave the homes of a seed unchanged.
    let remarks = ["Granite", "Granite", "A fixer with potential. Cash", "Much potential. Cash"];
    let remarks = remarks[if status == "Active" { area % 4 } else { area % 3 } as usize];
    let body = format!(
        r#"{{"StandardStatus":"{status}","ListPrice":{price},"ClosePrice":{price},
        "LivingArea":{area},
        "CloseDate":"{date}","Latitude":{latitude:.6},"Longitude":{longitude:.6},
        "YearBuilt":{built},"PublicRemarks":"{remarks}","PropertyCondition":"Average",
        "UnparsedAddress":"{id} Main St","City":"Everett","BedroomsTotal":3,"LotSizeAcres":0.2}}"#
    );
    let id = format!("listing-{id:012}");
    let body = (status != "deleted").then_some(body.as_bytes());
    Update::new(id, Revision(revision), Zip::Unknown, body, Revision(revision).time())
}

fn feed(listings: usize, revision: u64, statuses: &[&str]) -> Vec<Update> {
    let mut random = StdRng::seed_from_u64(revision);
    let next = |id| {
        let status = statuses[random.random_range(0..statuses.len())];
        update(&mut random, id, revision, status, 0.02)
    };
    (0..listings).map(next).collect()
}

/// Returns the flags of all held markets with their times, after comparing them with the file.
fn flags(engine: &Engine) -> Vec<(u64, Opportunity)> {
    let held = engine.state().held.clone();
    let mut all = Vec::new();
    for id in held.into_keys() {
        let read = |board: &Board| {
            assert!(board.flagged_at.keys().eq(board.opportunities.keys()));
            assert!(board.within(&[Locality::Zip(Zip::Unknown)].into()).eq(&board.opportunities));
            let entries = board.flagged_at.iter().zip(board.opportunities.values());
            Vec::from_iter(entries.map(|((key, at), one)| (*key, *at, Some((**one).clone()))))
        };
        let loaded = engine.with_board(id, read).unwrap().unwrap();
        let stored = |block| engine.database.flags(Source::Offered.keys(block)).unwrap();
        assert_eq!(loaded, Vec::from_iter(own_blocks(id).flat_map(stored)));
        all.extend(loaded.into_iter().map(|(_, at, one)| (at, one.unwrap())));
    }
    all
}

fn assert_equals_rebuild(engine: &Engine, last: Vec<Update>) {
    let dir = tempfile::tempdir().unwrap();
    let (rebuilt, position) = open(dir.path());
    rebuilt.commit(last, position).unwrap();
    let [found, expected] = [engine, &rebuilt].map(|engine| {
        engine.refit_pending(NOW).unwrap();
        // A rebuild has not seen the earlier prices.
        let ageless =
            |(_, one)| Opportunity { price_age: None, history: Default::default(), ..one };
        let opportunities = Vec::from_iter(flags(engine).into_iter().map(ageless));
        let markets = engine.database.markets_in(&[Locality::Zip(Zip::Unknown)].into());
        let state = engine.state();
        (state.position.listings, state.held.clone(), opportunities, markets)
    });
    assert!(expected.2.len() > 5, "the feed has too few opportunities to compare");
    assert_eq!(found, expected);
}

const MIXED: &[&str] = &["Closed", "Closed", "Active", "Active", "Pending", "Leased", "deleted"];

#[test]
fn a_shuffled_feed_with_a_restart_and_concurrent_refits_equals_a_rebuild() {
    // Without closed listings, the markets use asking prices.
    for statuses in [MIXED, &MIXED[2..]] {
        let mut updates = [1, 2, 3, 2].map(|revision| feed(700, revision, statuses)).concat();
        updates.shuffle(&mut StdRng::seed_from_u64(0));
        let dir = tempfile::tempdir().unwrap();
        let (engine, position) = open(dir.path());
        engine.commit(updates.split_off(1_600), position).unwrap();
        drop(engine);
        let (engine, position) = open(dir.path());
        for batches in updates.chunks(400) {
            std::thread::scope(|scope| {
                scope.spawn(|| engine.refit_pending(NOW).unwrap());
                for batch in batches.chunks(50) {
                    engine.commit(batch.to_vec(), position.clone()).unwrap();
                }
            });
        }
        engine.request_fits();
        assert_equals_rebuild(&engine, feed(700, 3, statuses));
    }
}

#[test]
fn a_new_snapshot_replaces_newer_revisions_and_removes_absent_listings() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut position) = open(dir.path());
    engine.commit(feed(800, 9, MIXED), position.clone()).unwrap();
    engine.refit_pending(NOW).unwrap();
    position.begin_snapshot();
    engine.commit(feed(700, 1, MIXED), position.clone()).unwrap();
    position.is_complete = true;
    engine.commit(Vec::new(), position).unwrap();
    assert_equals_rebuild(&engine, feed(700, 1, MIXED));
}

#[test]
fn a_flag_keeps_its_time_across_edits_and_restarts_until_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let mut updates = feed(300, 1, &["Closed"]);
    let offer = |at: u64, per_foot: u32| {
        let mut offer = update(&mut StdRng::seed_from_u64(7), 999, at << 16, "Active", 0.01);
        let sale = &mut offer.row.as_mut().unwrap().sale;
        sale.price = per_foot * u32::from(sale.home.area);
        offer
    };
    let times = |engine: &Engine| {
        engine.refit_pending(NOW).unwrap();
        flags(engine).into_iter().map(|(at, _)| at).collect::<Vec<_>>()
    };
    let steps = [(10, 200, vec![10]), (20, 190, vec![10]), (30, 300, vec![]), (40, 200, vec![40])];
    for (at, per_foot, expected) in steps {
        let (engine, position) = open(dir.path());
        updates.push(offer(at, per_foot));
        engine.commit(std::mem::take(&mut updates), position).unwrap();
        assert_eq!(times(&engine), expected, "at {at}");
    }
    // Dearer neighbours flag an unchanged price.
    let (engine, position) = open(dir.path());
    engine.commit(vec![offer(50, 300)], position.clone()).unwrap();
    assert!(times(&engine).is_empty());
    let mut dearer = feed(300, 2, &["Closed"]);
    dearer.iter_mut().flat_map(|one| &mut one.row).for_each(|row| row.sale.price += 250_000);
    engine.commit(dearer, position).unwrap();
    engine.advance(None, 60);
    assert_eq!(times(&engine), [60]);
}

#[test]
fn a_change_to_only_the_words_of_sales_refits_their_market() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = fitted(dir.path());
    let mut updates = feed(700, 1, MIXED);
    for Update { version, row, .. } in &mut updates {
        if let Some(row) = row.as_mut().filter(|row| row.profile.is_none()) {
            (version.revision, row.words) = (Revision(2), Default::default());
        }
    }
    engine.commit(updates, position).unwrap();
    engine.refit_pending(NOW).unwrap();
    assert!(flags(&engine).iter().all(|(_, one)| !one.has_suspect_words));
}

/// Returns new versions of the offers in the first feed.
fn new_offers(revision: u64) -> Vec<Update> {
    let is_offer = |one: &Update| one.row.as_ref().is_some_and(|row| row.profile.is_some());
    let pairs = feed(700, 1, MIXED).into_iter().zip(feed(700, revision, &["Active"]));
    pairs.map(|(old, new)| if is_offer(&old) { new } else { old }).collect()
}

fn fitted(dir: &Path) -> (Engine, Position) {
    let (engine, position) = open(dir);
    engine.commit(feed(700, 1, MIXED), position.clone()).unwrap();
    engine.refit_pending(NOW).unwrap();
    (engine, position)
}

#[test]
fn a_restart_keeps_the_flags_and_rescores_only_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let before = flags(&fitted(dir.path()).0);
    let (engine, position) = open(dir.path());
    assert_eq!(flags(&engine), before);
    assert!(before.iter().any(|(_, one)| one.has_suspect_words));
    engine.commit(new_offers(2), position).unwrap();
    assert_equals_rebuild(&engine, new_offers(2));
    assert_eq!(engine.state().refits, 0);

    // The process dies between storing rows and storing their flags.
    let mut position = engine.database.position().unwrap();
    engine.database.commit(new_offers(3), Origin::Stream, &mut position).unwrap();
    drop(engine);
    assert_equals_rebuild(&open(dir.path()).0, new_offers(3));
}

#[test]
fn a_further_cut_stays_listed_before_the_model_is_loaded_and_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let offer = |revision: u64| {
        let mut offer = update(&mut StdRng::seed_from_u64(7), 999, revision, "Active", 0.01);
        let sale = &mut offer.row.as_mut().unwrap().sale;
        sale.price = (200 - revision as u32) * u32::from(sale.home.area);
        offer
    };
    let assert_listed = |engine: &Engine, revision| {
        let prices = Vec::from_iter(flags(engine).iter().map(|(_, one)| one.price));
        assert_eq!(prices, [u64::from(offer(revision).row.unwrap().sale.price)]);
    };
    let (engine, position) = open(dir.path());
    engine.commit([feed(300, 1, &["Closed"]), vec![offer(1)]].concat(), position).unwrap();
    engine.refit_pending(NOW).unwrap();
    drop(engine);
    let (engine, position) = open(dir.path());
    engine.commit(vec![offer(2)], position.clone()).unwrap();
    assert_listed(&engine, 2);
    engine.commit(vec![offer(3)], position).unwrap();
    drop(engine);
    assert_listed(&open(dir.path()).0, 3);
}

#[test]
fn a_market_is_kept_until_others_hold_it_and_is_current_when_it_returns() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = fitted(dir.path());
    let all = engine.state().known.clone();
    engine.assign(BTreeSet::new(), &BTreeSet::new());
    assert_eq!(engine.state().held.len(), all.len());
    engine.assign(BTreeSet::new(), &all);
    let home = feed(1, 9, &["Active"]).remove(0).row.unwrap().sale.home;
    let estimate = || engine.market(Tenure::Sale, &home, TODAY).unwrap().interval(&home).unwrap();
    let earlier = estimate();
    engine.commit(feed(700, 2, MIXED), position).unwrap();
    let as_guest = estimate();
    assert!(engine.state().pending().is_empty() && engine.state().blocks.is_empty());
    engine.assign(all, &BTreeSet::new());
    assert_equals_rebuild(&engine, feed(700, 2, MIXED));
    assert!(estimate() == as_guest && as_guest != earlier);
}

#[test]
fn the_feed_may_skip_exactly_the_writes_without_a_flag_before_or_after() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = fitted(dir.path());
    let mut flagged = flags(&engine);
    engine.commit(new_offers(2), position).unwrap();
    flagged.extend(flags(&engine));
    for Update { id, version, .. } in new_offers(2) {
        let is_skipped = engine.state().unflagged.contains(write_hash(&id, Revision(2)));
        let has_flag = flagged.iter().any(|(_, one)| *one.id == id);
        assert_eq!(is_skipped, version.revision.0 == 2 && !has_flag, "{id}");
    }
}

//! The engine against a real database, with seeded feeds.

mod bench;

use std::path::Path;

use platbook_protocol::{Revision, TimeMs};
use platbook_runtime::verify::Version;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const TODAY: i32 = 20_000;

fn open(dir: &Path) -> (Engine, Position) {
    let engine = Engine::new(Database::open(dir).unwrap()).unwrap();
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
    let body = format!(
        r#"{{"StandardStatus":"{status}","ListPrice":{price},"ClosePrice":{price},
        "LivingArea":{area},
        "CloseDate":"{date}","Latitude":{latitude:.6},"Longitude":{longitude:.6},
        "YearBuilt":{built},
        "UnparsedAddress":"{id} Main St","City":"Everett","BedroomsTotal":3,"LotSizeAcres":0.2}}"#
    );
    let id = format!("listing-{id:012}");
    let version = Version { revision: Revision(revision), is_live: status != "deleted" };
    let listing = platbook_listing::read(body.as_bytes());
    Update { row: Row::read(&id, Zip::Unknown, &listing, version.revision.time()), id, version }
}

fn feed(listings: usize, revision: u64, statuses: &[&str]) -> Vec<Update> {
    let mut random = StdRng::seed_from_u64(revision);
    let next = |id| {
        let status = statuses[random.random_range(0..statuses.len())];
        update(&mut random, id, revision, status, 0.02)
    };
    (0..listings).map(next).collect()
}

fn assert_equals_rebuild(engine: &Engine, last: Vec<Update>) {
    let dir = tempfile::tempdir().unwrap();
    let (rebuilt, position) = open(dir.path());
    rebuilt.commit(last, position).unwrap();
    let [found, expected] = [engine, &rebuilt].map(|engine| {
        engine.refit_pending(TODAY).unwrap();
        let state = engine.state();
        assert!(state.flagged_at.keys().eq(state.opportunities.keys()));
        assert_eq!(engine.database.flag_times().unwrap(), state.flagged_at);
        let mut opportunities = state.opportunities.clone();
        // A rebuild has not seen the earlier prices.
        opportunities.values_mut().for_each(|one| one.price_age = None);
        let comparables = [&state.sales, &state.leases].map(Layer::comparables);
        (state.position.listings, comparables, opportunities, state.by_locality.clone())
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
                scope.spawn(|| engine.refit_pending(TODAY).unwrap());
                for batch in batches.chunks(50) {
                    engine.commit(batch.to_vec(), position.clone()).unwrap();
                }
            });
        }
        assert_equals_rebuild(&engine, feed(700, 3, statuses));
    }
}

#[test]
fn a_new_snapshot_replaces_newer_revisions_and_removes_absent_listings() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut position) = open(dir.path());
    engine.commit(feed(800, 9, MIXED), position.clone()).unwrap();
    engine.refit_pending(TODAY).unwrap();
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
        engine.refit_pending(TODAY).unwrap();
        engine.state().flagged_at.values().copied().collect::<Vec<_>>()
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
fn the_stored_row_format_is_stable() {
    let body = br#"{"Status":"Active","ListPrice":450000,"SqFt":1500,"Beds":3,"Baths":2.5,
        "APN":"12","Zip":"98103","ListDate":"2024-05-06","LandLeaseYN":true,
        "Lat":47.6,"Lon":-122.3,"YearBuilt":1990,"Address":"1 Elm St","City":"Kent",
        "ViewYN":true}"#;
    let read = |body: &[u8]| {
        Row::read("a", "98103".parse().unwrap(), &platbook_listing::read(body), TimeMs(7)).unwrap()
    };
    let decode = |hex: &str| {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        Row::decode(&(0..hex.trim().len()).step_by(2).map(byte).collect::<Vec<_>>()).unwrap()
    };
    let hex: String = read(body).encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("../../tests/row-format-3.hex").trim(), "raise database::FORMAT");
    assert_eq!(decode(&hex), read(body));

    let added = r#""Zip":"98103","ListDate":"2024-05-06","LandLeaseYN":true,"#;
    let earlier = read(String::from_utf8_lossy(body).replace(added, "").as_bytes());
    let earlier = Row { price_age: None, asking_price: None, ..earlier };
    assert_eq!(decode(include_str!("../../tests/row-format-2.hex")), earlier);
    let mut first = decode(include_str!("../../tests/row-format-1.hex"));
    first.sale.home.identity = earlier.sale.home.identity;
    assert_eq!(first, earlier);
}

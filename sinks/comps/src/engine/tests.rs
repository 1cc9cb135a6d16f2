//! The engine against a real database, with seeded feeds.

mod bench;

use std::path::Path;

use platbook_protocol::Revision;
use platbook_runtime::verify::Version;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const TODAY: i32 = 20_000;

fn open(dir: &Path) -> (Engine, Position) {
    let engine = Engine::new(Database::open(dir).unwrap());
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
    Update { row: Row::read(&id, Zip::Unknown, body.as_bytes()), id, version }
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
        (state.position.listings, state.sales(), state.opportunities.clone())
    });
    assert!(expected.2.len() > 5, "the feed has too few opportunities to compare");
    assert_eq!(found, expected);
}

const MIXED: &[&str] = &["Closed", "Closed", "Active", "Active", "Pending", "deleted"];

#[test]
fn a_shuffled_feed_with_a_restart_and_concurrent_refits_equals_a_rebuild() {
    // Without closed listings, the markets use asking prices.
    for statuses in [MIXED, &MIXED[2..]] {
        let mut updates = [1, 2, 3, 2].map(|revision| feed(600, revision, statuses)).concat();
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
        assert_equals_rebuild(&engine, feed(600, 3, statuses));
    }
}

#[test]
fn a_new_snapshot_replaces_newer_revisions_and_removes_absent_listings() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut position) = open(dir.path());
    engine.commit(feed(800, 9, MIXED), position.clone()).unwrap();
    engine.refit_pending(TODAY).unwrap();
    position.begin_snapshot();
    engine.commit(feed(600, 1, MIXED), position.clone()).unwrap();
    position.is_complete = true;
    engine.commit(Vec::new(), position).unwrap();
    assert_equals_rebuild(&engine, feed(600, 1, MIXED));
}

#[test]
fn the_stored_row_format_is_stable() {
    let body = br#"{"Status":"Active","ListPrice":450000,"SqFt":1500,"Beds":3,"Baths":2.5,
        "APN":"12",
        "Lat":47.6,"Lon":-122.3,"YearBuilt":1990,"Address":"1 Elm St","City":"Kent",
        "ViewYN":true}"#;
    let bytes = crate::database::encode(&Row::read("a", "98103".parse().unwrap(), body).unwrap());
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("../../tests/row-format-2.hex").trim(), "raise database::FORMAT");
    let old = include_str!("../../tests/row-format-1.hex").trim();
    let old = (0..old.len()).step_by(2).map(|at| u8::from_str_radix(&old[at..at + 2], 16).unwrap());
    let mut old: Row = platbook_protocol::codec::decode_borrowed(&old.collect::<Vec<_>>()).unwrap();
    let new: Row = platbook_protocol::codec::decode_borrowed(&bytes).unwrap();
    old.sale.home.identity = new.sale.home.identity;
    assert_eq!(old, new);
}

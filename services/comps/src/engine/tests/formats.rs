//! Stored bytes, and the conversion of earlier formats.

use platbook_runtime::verify::Version;
use redb::{ReadableDatabase, ReadableTableMetadata, TableHandle};
use tempfile::TempDir;

use super::*;

fn sample(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let path = format!("../../chaos-tests/system/tests/stored/{name}.tar.gz");
    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-xzf", &path, "-C"]).arg(dir.path()).status().unwrap().success());
    dir
}

#[derive(serde::Deserialize)]
struct Stamp {
    model: String,
}

/// Checks that a sample has its position, its listings and its flag without any refit. Returns the
/// flag with its time and the age of its price.
fn sample_flag(dir: &Path) -> (u64, Opportunity) {
    let (engine, position) = open(dir);
    // A later model refits its markets in the background.
    let is_current = engine.database.ledger::<Stamp>().unwrap().unwrap().model == MODEL_VERSION;
    assert!(position.token.is_some() && position.epoch == 1);
    assert_eq!(position.listings, 201);
    assert!(engine.database.version("H200").unwrap().unwrap().0.is_live);
    assert_eq!(engine.state().pending().is_empty(), is_current);
    let places = [Locality::Zip("98103".parse().unwrap())].into();
    let market = engine.database.markets_in(&places).pop_first().unwrap();
    assert_eq!(engine.database.catalog().listings(), [(market, 201)]);
    let read = |board: &Board| {
        let found = board.within(&places);
        Vec::from_iter(found.map(|(key, one)| (board.flagged_at[key], (**one).clone())))
    };
    let [(at, flag)] = engine.with_board(market, read).unwrap().unwrap().try_into().unwrap();
    assert_eq!((flag.price, flag.price_age.unwrap().written_at), (350_000, at));
    let unlocated = engine.database.row(engine.state().boards[&market].flagged_at.keys().sum());
    let home = unlocated.unwrap().unwrap().sale.home.without_coordinates().unwrap();
    assert_eq!(engine.market_of(Tenure::Sale, &home).unwrap(), market);
    (at, flag)
}

#[test]
fn the_stored_samples_of_formats_5_to_8_have_their_flags() {
    let earlier = sample("comps-5");
    assert_eq!(sample_flag(earlier.path()), sample_flag(earlier.path()));
    for name in ["comps-6", "comps-7", "comps-8"] {
        assert!(sample_flag(sample(name).path()).1.has_suspect_words);
    }
}

#[test]
fn a_fit_is_read_from_format_8_and_made_once_for_an_earlier_format() {
    let [earlier, stored] = ["comps-7", "comps-8"].map(|name| {
        let dir = sample(name);
        let (engine, _) = open(dir.path());
        let today = engine.state().day;
        let offer = engine.database.page(Source::Offered.all_keys()).unwrap().0.remove(0);
        engine.market(Tenure::Sale, &offer.sale.home, today).unwrap();
        engine.load_models(TimeMs(today as u64 * DAY_MS)).unwrap();
        let fitted = engine.market(Tenure::Sale, &offer.sale.home, today).unwrap();
        let estimate = fitted.interval(&offer.sale.home).unwrap().estimate.round();
        (estimate, fitted.assess(&offer).unwrap().has_suspect_words, engine.state().refits)
    });
    assert_eq!([earlier, stored], [(earlier.0, true, 1), (earlier.0, true, 0)]);
}

#[test]
fn format_4_is_converted_whole_however_far_an_earlier_attempt_came() {
    let dir = sample("alerts-6");
    let file = dir.path().join("comps.redb");
    let original = std::fs::read(&file).unwrap();
    let expected = sample_flag(dir.path());
    assert_eq!(sample_flag(dir.path()), expected);

    // The process died before the rename, and left tables that differ from the file.
    let (engine, position) = open(dir.path());
    engine.commit(feed(50, 1, MIXED), position).unwrap();
    drop(engine);
    std::fs::write(&file, &original).unwrap();
    std::fs::write(dir.path().join("comps.redb.new"), "torn").unwrap();
    assert_eq!(sample_flag(dir.path()), expected);
}

/// Returns the number of records in a table of an earlier format.
fn records(file: &Path, table: &str) -> u64 {
    let database = redb::Database::open(file).unwrap();
    let read = database.begin_read().unwrap();
    let found = read.list_tables().unwrap().find(|one| one.name() == table);
    found.map_or(0, |table| read.open_untyped_table(table).unwrap().len().unwrap())
}

#[test]
fn the_database_of_every_release_is_converted_whole() {
    for release in ["release-eae539f", "release-a201da72"] {
        let archive = sample(release);
        let dir = archive.path().join("comps");
        let expected = ["listings", "rows", "flags"].map(|it| records(&dir.join("comps.redb"), it));
        assert!(expected[1] > 100, "{release}");
        for _ in 0..2 {
            let database = Database::open(&dir).unwrap();
            let position = database.position().unwrap();
            assert!(position.token.is_some() && position.is_complete, "{release}");
            let mut versions: Vec<Version> = Vec::new();
            let add = |_: &str, version, _| {
                versions.push(version);
                Ok(())
            };
            database.versions("", add).unwrap();
            let live = versions.iter().filter(|version| version.is_live).count();
            assert_eq!(position.listings, live as u64, "{release}");
            let keys = 0..=*Source::Leased.all_keys().end();
            let rows = database.page(keys.clone()).unwrap().0.len();
            let found = [versions.len(), rows, database.flags(keys).unwrap().len()];
            assert_eq!(found.map(|count| count as u64), expected, "{release}");
        }
    }
}

#[test]
fn the_format_file_locks_the_directory_and_deleting_it_causes_a_rebuild() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = open(dir.path());
    engine.commit(feed(5, 1, &["Closed"]), position).unwrap();
    let error = Database::open(dir.path()).err().unwrap();
    assert!(error.to_string().contains("its own --data"), "{error}");
    drop(engine);
    assert_eq!(open(dir.path()).1.listings, 5);
    std::fs::remove_file(dir.path().join("comps.redb")).unwrap();
    assert_eq!(open(dir.path()).1.listings, 0);
}

#[test]
fn the_stored_row_format_is_stable() {
    let body = br#"{"Status":"Active","ListPrice":450000,"SqFt":1500,"Beds":3,"Baths":2.5,
        "APN":"12","Zip":"98103","ListDate":"2024-05-06","LandLeaseYN":true,
        "Lat":47.6,"Lon":-122.3,"YearBuilt":1990,"Address":"1 Elm St","City":"Kent",
        "PublicRemarks":"Bright","PropertyCondition":"Average","ViewYN":true}"#;
    let read = |body: &[u8]| {
        Row::read("a", "98103".parse().unwrap(), &platbook_listing::read(body), TimeMs(7)).unwrap()
    };
    let decode = |hex: &str| {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        Row::decode(&(0..hex.trim().len()).step_by(2).map(byte).collect::<Vec<_>>()).unwrap()
    };
    let viewed = String::from_utf8_lossy(body).replace(r#""ViewYN":true"#, r#""View":"Golf""#);
    let hex: String =
        read(viewed.as_bytes()).encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        hex,
        include_str!("../../../tests/row-format-8.hex").trim(),
        "raise database::FORMAT"
    );
    assert_eq!(decode(&hex), read(viewed.as_bytes()));
    assert_eq!(decode(include_str!("../../../tests/row-format-7.hex")), decode(&hex));

    let read =
        |body: &[u8]| Row { exposure: Default::default(), costs: Default::default(), ..read(body) };
    assert_eq!(decode(include_str!("../../../tests/row-format-6.hex")), read(body));

    let remarks = r#""PublicRemarks":"Bright","PropertyCondition":"Average","#;
    let body = String::from_utf8_lossy(body).replace(remarks, "");
    assert_eq!(decode(include_str!("../../../tests/row-format-3.hex")), read(body.as_bytes()));

    let added = r#""Zip":"98103","ListDate":"2024-05-06","LandLeaseYN":true,"#;
    let earlier = read(body.replace(added, "").as_bytes());
    let earlier = Row { price_age: None, asking_price: None, ..earlier };
    assert_eq!(decode(include_str!("../../../tests/row-format-2.hex")), earlier);
    let mut first = decode(include_str!("../../../tests/row-format-1.hex"));
    first.sale.home.identity = earlier.sale.home.identity;
    assert_eq!(first, earlier);
}

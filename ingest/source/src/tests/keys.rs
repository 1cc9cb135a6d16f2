//! The keys of a source on every path, and the keys that a store already holds.

use super::{Loaded, load, suggest};
use crate::other_keys::SourceRow;

const REDFIN: &str = "SALE TYPE,SOLD DATE,ADDRESS,ZIP OR POSTAL CODE,PRICE,STATUS,URL (SEE),MLS#\n";
const OFFER: &str = "MLS Listing,,5 Elm St,97038,400000,Active,https://a.example/home/51,801\n";
const SALE: &str =
    "PAST SALE,May-6-2024,5 Elm St,97038,390000,Sold,https://a.example/home/51,801\n";
const DEED: &str = "PAST SALE,May-7-2024,7 Elm St,97038,380000,,https://a.example/home/71,\n";

fn ids(loaded: &Loaded) -> Vec<String> {
    loaded.facts().iter().map(|facts| facts.split(' ').next().unwrap().to_string()).collect()
}

#[test]
fn the_suggestion_for_any_download_of_a_portal_reads_the_others_like_a_plain_load() {
    let files = [OFFER, &[SALE, DEED].concat(), DEED].map(|rows| format!("{REDFIN}{rows}"));
    for mapping in files.iter().map(|file| suggest(file).unwrap()) {
        for file in &files {
            assert_eq!(load(file, Some(&mapping)).facts(), load(file, None).facts(), "{mapping}");
        }
    }
    assert_eq!(ids(&load(&files[1], None)), ["801", "home-71"]);
}

#[test]
fn records_without_an_mls_number_do_not_change_the_keys_of_the_others() {
    for blanks in [1, 5] {
        let deeds: String =
            (0..blanks).map(|n| format!(",{n}1 Oak St,97038,Sold,300000\n")).collect();
        let table =
            format!("ML#,Address,Zip,Status,Price\n801,5 Elm St,97038,Sold,390000\n{deeds}");
        let ids = ids(&load(&table, Some(&suggest(&table).unwrap())));
        assert_eq!((ids[0].as_str(), ids.len()), ("801", blanks + 1));
    }
}

/// Loads a table under two mappings, and returns the advice that leads back to the first one.
fn advice(table: &str, stored: Option<&str>, new: Option<&str>) -> Option<String> {
    let loads = [stored, new].map(|mapping| load(table, mapping));
    let ids = loads.each_ref().map(|loaded| ids(loaded).remove(0));
    let [stored, new] = [0, 1]
        .map(|at| SourceRow::new(&ids[at], loads[at].records[0].as_ref().unwrap().as_bytes()));
    assert!(new.resembles(&stored) && new.is_same_home(&stored));
    let schemes = stored.schemes_other_than(&new);
    schemes.iter().find(|one| one.id_of(&new).as_ref() == Some(&ids[0])).map(ToString::to_string)
}

#[test]
fn the_key_of_a_stored_listing_is_traced_back_to_its_mapping() {
    let table = "ListingKey,Block,Lot,Address,Zip,Sold Date,Sold Price\n\
        K9,12,7,5 Elm St,97038,5/26/2024,390000\n";
    let other = "id_prefix = 'x-'\nfields.id = '/Lot'\nfields.CloseDate = '/Sold Date'";
    for (prefix, id) in [
        ("", r#""/ListingKey""#),
        ("m-", r#""/ListingKey""#),
        ("county-", r#"["/Block", "/Lot", "/Sold Date"]"#),
        ("", r#"["/Address", "/Zip", "/Sold Date"]"#),
    ] {
        let mapping =
            format!("id_prefix = '{prefix}'\n[fields]\nid = {id}\nCloseDate = '/Sold Date'");
        let expected = format!("id_prefix = \"{prefix}\" and, under [fields], id = {id}");
        assert_eq!(advice(table, Some(&mapping), Some(other)), Some(expected));
        assert_eq!(advice(table, Some(&mapping), Some(&mapping)), None);
    }
    let download = format!("{REDFIN}{DEED}");
    let by_url = Some("fields.id = ['/URL (SEE)']\nfields.zip = '/ZIP OR POSTAL CODE'");
    assert!(advice(&download, None, by_url).unwrap().ends_with("no id"));
    assert!(advice(&download, by_url, None).unwrap().ends_with(r#"id = ["/URL (SEE)"]"#));
}

//! Values that contradict the way their source is read.

use std::path::Path;

use super::{load, suggest, try_load};
use crate::source::{OnContradiction, collect_findings};
use crate::{Keys, SourceArgs};

/// Returns a table with one row for each number from 1 to `count`.
fn table(header: &str, count: u64, row: impl Fn(u64) -> String) -> String {
    (1..=count).fold(format!("{header}\n"), |table, n| table + &row(n) + "\n")
}

fn sold(status: &str) -> String {
    table("MLS Number,Zip,St,Address,List Price,Sale Price", 30, |n| {
        format!("R{n},97066,{status},{n} Elm Way,{},{}", 400_000 + n, 390_000 + n)
    })
}

fn rents() -> String {
    table("ListingId,zipCode,price,bedrooms,squareFootage,status", 30, |n| {
        format!("u{n},97066,{},3,1400,Active", 1_200 + n * 25)
    })
}

fn buildings() -> String {
    table("ADDRESS,ZIP CODE,BUILDING CLASS CATEGORY,SALE PRICE,SALE DATE", 30, |n| {
        format!("{n} Elm Way,97066,07 RENTALS - WALKUP APARTMENTS,{},2024-05-06", 2_000_000 + n)
    })
}

fn refusal(text: &str, mapping: Option<&str>) -> String {
    format!("{:#}", try_load(text, mapping, Keys::Required).unwrap_err())
}

/// Loads a file with its suggestion, and returns the status and price of each record.
fn as_suggested(text: &str) -> Vec<String> {
    let loaded = load(text, Some(&suggest(text).unwrap()));
    let read = |at| {
        let listing = loaded.listing(at);
        format!("{} {}", listing.status_name().unwrap_or("-"), listing.price().unwrap())
    };
    (0..loaded.records.len()).map(read).collect()
}

#[test]
fn a_suggestion_follows_the_values() {
    assert_eq!(as_suggested(&sold("CS"))[0], "Closed $390,001");
    assert_eq!(as_suggested(&rents())[0], "Active $1,225/mo");
    assert_eq!(as_suggested(&buildings())[0], "Closed $2,000,001");
    let coming = "ML#,Status,List Price,Sale Price\n1,CS,400000,0\n";
    assert_eq!(as_suggested(coming), ["Coming Soon $400,000"]);
    let asking = table("ML#,Status,Sale Price", 9, |n| format!("{n},For Sale,400000"));
    assert_eq!(as_suggested(&asking)[0], "Active $400,000");
    let resold = table("ML#,Status,Price,Last Sale Price", 9, |n| format!("{n},Active,400000,9"));
    assert_eq!(as_suggested(&resold)[0], "Active $400,000");
    let roll =
        table("APN,Status,Sale Price,Sale Date", 9, |n| format!("p{n},Active,400000,2024-05-06"));
    assert_eq!(as_suggested(&roll)[0], "Closed $400,000");
    assert_eq!(as_suggested("id,price,price_type\na,900,Weekly"), ["Active $900/week"]);
    assert_eq!(as_suggested("id,beds,unit_id,rent_net\na,2,7,900"), ["Active $900/mo"]);
    let portal = "zpid,statusText,statusType,price\na,Elm Court,FOR_RENT,900";
    assert_eq!(as_suggested(portal), ["Active $900/mo"]);
    let flagged = "ML#,Price,Sold\n1,400000,true\n2,500000,false\n";
    assert_eq!(as_suggested(flagged), ["Closed $400,000", "Active $500,000"]);
}

#[test]
fn a_suggestion_separates_the_rents_of_a_mixed_file() {
    for (column, rent, sale) in [("Operation", "to rent", "to buy"), ("Deal Class", "R", "S")] {
        let mixed = table(&format!("ML#,Status,Price,{column}"), 30, |n| match n % 3 {
            1 => format!("m{n},Active,1500,{rent}"),
            _ => format!("m{n},Active,400000,{sale}"),
        });
        assert_eq!(as_suggested(&mixed)[..2], ["Active $1,500/mo", "Active $400,000"], "{column}");
    }
}

#[test]
fn a_suggestion_says_what_it_cannot_decide() {
    let thousands = table("ML#,Status,Price,SqFt", 9, |n| format!("m{n},Active,650,2400"));
    let mapping = suggest(&thousands).unwrap();
    assert!(mapping.contains("# WARNING: a load stops, because 9 of 9 sale prices"), "{mapping}");
    assert!(refusal(&thousands, Some(&mapping)).contains("in thousands"));
    assert!(suggest(&sold("Active")).unwrap().contains("offers look like closed sales"));
    for bare in ["price,beds\n400000,3", "url,price,date\nhttp://a.example,400000,2024-05-06"] {
        assert_eq!(load(bare, Some(&suggest(bare).unwrap())).listing(0).status(), None, "{bare}");
    }
}

#[test]
fn a_clear_contradiction_stops_a_load_unless_it_is_accepted() {
    let by_type = "fields = { id = ['/ADDRESS'], type = '/BUILDING CLASS CATEGORY' }";
    let dated = table("ML#,St,Price,Close Date", 9, |n| format!("{n},S,400000,2024-05-06"));
    let undated = table("ML#,Status,Current Price", 9, |n| format!("{n},CS,400000"));
    for (text, mapping, check) in [
        (sold("A"), None, "sold-offers"),
        (undated, None, "sold-offers"),
        (sold("Sld"), Some("constants.status = 'Active'"), "sold-offers"),
        (dated, Some("fields.status = '/St'\nvalues.status.S = 'Active'"), "sold-offers"),
        (rents(), None, "low-prices"),
        (buildings(), Some(by_type), "high-rents"),
        ("Lot,Price\n1,400000".into(), Some("fields.id = ['/Lot', '/Price']"), "changing-key"),
        ("Scraped,Price\n1,400000".into(), Some("fields.id = ['/Scraped']"), "changing-key"),
    ] {
        let error = refusal(&text, mapping);
        assert!(error.ends_with(&format!("--accept {check}")), "{error}");
        let accepting = format!("accept = ['{check}']\n{}", mapping.unwrap_or_default());
        assert!(!load(&text, Some(&accepting)).notes.contains("warning"), "{check}");
    }
}

#[test]
fn no_contradicting_record_is_passed_on_however_late_it_comes() {
    let record = |n: u64| {
        let price = if n < 1_200 { 400_000 } else { 1_500 };
        format!("{{\"ListingKey\":\"{n}\",\"ListPrice\":{price},\"BedroomsTotal\":2}}\n")
    };
    let text: String = (0..1_300).map(record).collect();
    let count = |action| {
        let mut args = SourceArgs::default();
        let findings = collect_findings(&mut args, action);
        let source = args.open(Keys::Required).unwrap();
        let mut records = source.read(Path::new("-"), text.as_bytes()).unwrap();
        let count = std::iter::from_fn(|| records.try_next().ok()?).count();
        assert_eq!(findings.failed_check(), Some("low-prices"));
        count
    };
    assert_eq!([count(OnContradiction::Stop), count(OnContradiction::Continue)], [1_200, 1_300]);
}

#[test]
fn odd_but_possible_values_do_not_stop_a_load() {
    let header = "ListingKey,Status,PropertyType,ListPrice,ClosePrice,CloseDate,ListDate";
    for row in [
        "Active,Land,5000,,,",
        "Active,Mobile Home,5000,,,",
        "Active,Residential,400000,400000,,",
        "Active,Residential,400000,200000,2009-01-01,2024-01-01",
        "For Sale,Residential,400000,200000,,",
        "Active Under Contract,Residential,400000,390000,,",
    ] {
        assert_eq!(load(&table(header, 9, |n| format!("{n},{row}")), None).notes, "", "{row}");
    }
    let few = table(header, 90, |n| format!("{n},Active,Residential,{},,,", n * 4_000));
    assert!(load(&few, None).notes.contains("warning: 2 of 90 sale prices look like rents"));
    let deeds = table(header, 9, |n| format!("{n},Sold,Residential,,100,,"));
    assert!(load(&deeds, None).notes.contains("warning: 9 of 9 sale prices"));
    assert!(try_load(&rents(), None, Keys::Optional).unwrap().notes.contains("look like rents"));
}

#[test]
fn the_key_of_an_offer_has_no_column_that_changes() {
    for (key, expected) in [("id", r#"id = "/id" "#), ("note", r#"id = ["/address"] "#)] {
        let history = table(&format!("capture_date,{key},address,price,status,dom"), 28, |n| {
            let home = n % 4;
            format!("2024-05-{n:02},h{home},{home} Elm Way,{},Active,{n}", 400_000 - n)
        });
        let mapping = suggest(&history).unwrap();
        assert!(mapping.contains(expected), "{mapping}");
        assert!(mapping.contains(r#"modified = "/capture_date""#), "{mapping}");
    }
}

#[test]
fn cheap_homes_among_ordinary_ones_are_loaded_in_any_order() {
    // Sorted, the 600 cheap homes fill the window in which each is judged.
    let orders: [fn(u64) -> bool; 3] = [|n| n % 3 == 0, |n| n <= 600, |n| n > 1_200];
    for is_cheap in orders {
        let text = table("ListingKey,Beds,ListPrice", 1_800, |n| {
            format!("{n},3,{}", if is_cheap(n) { 3_000 } else { 120_000 })
        });
        super::with_file(&text, |path| {
            let source = SourceArgs::default().open(Keys::Required).unwrap();
            let mut records = source.read(path, text.as_bytes()).unwrap();
            assert_eq!(std::iter::from_fn(|| records.try_next().unwrap()).count(), 1_800);
            assert!(records.take_notes().concat().contains("warning: 600 of 1800 sale prices"));
        });
    }
}

//! Suggested mappings, and the sources that need none.

use platbook_listing::Visibility;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{load, suggest, try_load};
use crate::{Keys, SourceMapping};

const EXPORT: &str = "\
#,ML#,Zip Code,P. Type,St,Current Price,Approx Liv Area,COE Dt,Price/SqFt,Agent Remarks
1,3800001,97038,RES,A-ER,\"$410,000 \",\"1,640\",,250,Gate code 1234
1,3800002,97038,RES,S,\"$395,000 \",\"1,500\",12/18/2026,263,
1,3800003,97038,RES,S,\"$385,000 \",\"1,500\",12/8/2026,256,
";
const REGISTER: &str = "\
Suburb,Address,Type,Price,Date,BuildingArea,OWNERZIP
Kew,5 Elm St,h,900000,3/12/2016,93,10001
Kew,5 Elm St,h,990000,23/9/2017,93,10001
";
const SPARK: &str = r#"{"D":{"Results":[{"Id":"a","StandardFields":{"ListingKey":"a",
    "PostalCode":"97043","MlsStatus":"Active","ListPrice":"300000.0",
    "InternetAddressDisplayYN":false}}]}}"#;
const ZILLOW: &str = r#"{"zpid":"a","price":"$300,000","statusType":"FOR_SALE",
    "addressZipcode":"97043","isUndisclosedAddress":true,"zestimate":1}"#;
const SIMPLYRETS: &str = r#"[{"mlsId":"a","listingId":"b","listPrice":300000,
    "internetAddressDisplay":false,
    "mls":{"status":"Active"},"address":{"postalCode":"97043"},"property":{"type":"RES"},
    "sales":{"closePrice":123000,"closeDate":"1996-10-21T15:15:54Z"}}]"#;

#[test]
fn an_mls_export_is_right_with_its_suggestion_and_safe_without() {
    let mapping = suggest(EXPORT).unwrap();
    let loaded = load(EXPORT, Some(&mapping));
    assert_eq!(
        loaded.facts()[..2],
        ["3800001 97038 Active 410000", "3800002 97038 Closed 395000 2026-12-18"],
        "{mapping}"
    );
    assert_eq!(loaded.listing(0).living_area(), Some(1_640));
    assert!(mapping.contains("# guess: 2 records") && !mapping.contains("Remarks"), "{mapping}");
    let unmapped = load(EXPORT, None);
    assert!((0..3).all(|at| !unmapped.listing(at).is_offer()), "{unmapped:?}");
}

#[test]
fn a_suggestion_quotes_no_name_code_or_address() {
    let export = "ML#,Zip Code,Price,Address,APN,Titleholder,Occ,Entry\n\
                  1,97038,410000,77 Withheld Ln,P-9921,Jane Example,Ann,4711\n\
                  2,97038,395000,78 Withheld Ln,P-9922,John Example,Bob,4712\n";
    let mapping = suggest(export).unwrap();
    assert!(mapping.contains("/Titleholder") && mapping.contains("/Address"), "{mapping}");
    for secret in ["Withheld", "P-992", "Example", "Ann", "471"] {
        assert!(!mapping.contains(secret), "{secret}: {mapping}");
    }
}

#[test]
fn a_register_of_sales_gets_a_composite_key_units_and_a_date_order() {
    let loaded = load(REGISTER, Some(&suggest(REGISTER).unwrap()));
    let facts = loaded.facts();
    assert_eq!(&facts[0][24..], " unknown Closed 900000 2016-12-03");
    assert_ne!(facts[0][..24], facts[1][..24]);
    assert_eq!(loaded.listing(0).living_area(), Some(1_001));
}

#[test]
fn only_commands_that_store_listings_need_a_key() {
    let numbered = try_load(REGISTER, None, Keys::Optional).unwrap();
    assert_eq!(numbered.facts()[1], "row-2 unknown Closed 990000 2017-09-23");
    for table in [REGISTER, "ML#,ListingId,Price\n1,2,3\n"] {
        let error = try_load(table, None, Keys::Required).unwrap_err();
        assert!(error.to_string().contains("--suggest-mapping"), "{error}");
    }
}

#[test]
fn an_unambiguous_key_needs_no_mapping() {
    for key in ["MLS#", "MLS Number", "ML#", "ListingId", "zpid"] {
        let table = format!("{key},Zip Code,Status,Price,Beds\n390001,97039,Active,410000,3\n");
        assert_eq!(load(&table, None).facts(), ["390001 97039 Active 410000"], "{key}");
    }
}

#[test]
fn known_providers_are_read_with_their_address_opt_out() {
    for response in [SPARK, ZILLOW, SIMPLYRETS] {
        for mapping in [None, Some(suggest(response).unwrap())] {
            let loaded = load(response, mapping.as_deref());
            assert_eq!(loaded.facts(), ["a 97043 Active 300000"], "{mapping:?}");
            assert_eq!(loaded.listing(0).visibility(), Visibility::AddressWithheld, "{loaded:?}");
        }
    }
}

#[test]
fn the_records_of_an_unknown_page_are_found() {
    let page = format!(r#"{{"total":1,"cat1":{{"hits":[{ZILLOW}],"more":false}}}}"#);
    assert_eq!(load(&page, Some(&suggest(&page).unwrap())).facts(), ["a 97043 Active 300000"]);
}

#[test]
fn any_input_gives_a_valid_mapping_or_an_error() {
    let pieces = [
        "\"", "\n", ",", "\\", "\u{7f}", "é", "#", "/", "~", "{", "]", "\r", "\0", "1e999", "'",
        ".",
    ];
    for seed in 0..150 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut text = [EXPORT, REGISTER, SPARK, ZILLOW, SIMPLYRETS][seed as usize % 5].to_string();
        for _ in 0..random.random_range(1..5) {
            let at = text.floor_char_boundary(random.random_range(0..text.len()));
            text.insert_str(at, pieces[random.random_range(0..pieces.len())]);
        }
        let Ok(mapping) = suggest(&text) else { continue };
        assert!(SourceMapping::parse(&mapping).is_ok(), "seed {seed}: {mapping}");
        let loaded = try_load(&text, Some(&mapping), Keys::Optional);
        assert!(loaded.is_ok(), "seed {seed}: {loaded:?}");
    }
}

#[test]
fn format_hints_unit_columns_markers_and_blank_headings_are_understood() {
    let sold =
        "zpid,Price,Sold date (MM/DD/YYYY),Lot size,Lot size unit\n7,50000,12/19/2022,2,acres";
    let loaded = load(sold, Some(&suggest(sold).unwrap()));
    assert_eq!(loaded.facts(), ["7 unknown Closed 50000 2022-12-19"]);
    assert_eq!(loaded.listing(0).lot_acres(), Some(2.0));

    let rows = (0..20).map(|n| format!("R{n},A,5,900,2,1,Size\n")).collect::<String>();
    let export = format!("ML#,,Price,Liv Area,#FBaths,#HBaths,Unit\nR,X,5,¤950,2,1,Size\n{rows}");
    let loaded = load(&export, Some(&suggest(&export).unwrap()));
    let first = loaded.listing(0);
    assert_eq!(loaded.facts()[0], "R unknown Expired 5");
    assert_eq!(
        (first.living_area(), first.baths(), first.address().unit),
        (Some(950), Some(2.5), None)
    );
}

#[test]
fn a_misspelled_status_in_json_is_refused() {
    let mapping = suggest(SIMPLYRETS).unwrap().replace("/mls/status", "/mls/staus");
    let error = try_load(SIMPLYRETS, Some(&mapping), Keys::Required).unwrap_err();
    assert!(error.to_string().contains("/mls/staus"), "{error}");
}

#[test]
fn the_default_dates_of_c_java_and_javascript_keep_their_local_day() {
    for date in [
        "Wed May  7 23:30:00 2008",
        "Wed May 07 23:30:00 EDT 2008",
        "Wed May 07 00:00:00 GMT+02:00 2008",
        "Wed May 07 23:30:00 GMT 2008",
        "Wed May 07 2008 23:30:00 GMT-0400 (Eastern Daylight Time)",
    ] {
        let sold = format!("MLS Number,zip,price,sale_date\n7,95838,50000,{date}");
        let loaded = load(&sold, Some(&suggest(&sold).unwrap()));
        assert_eq!(loaded.facts(), ["7 95838 Closed 50000 2008-05-07"], "{date}");
    }
}

#[test]
fn an_unmapped_column_of_codes_shows_each_of_them() {
    let mapping = suggest("ML#,Price,Method\n1,5,S\n2,6,PI\n3,7,S").unwrap();
    assert!(mapping.contains("# S (2), PI (1)"), "{mapping}");
}

#[test]
fn half_baths_lot_units_and_dates_of_sales_are_read_from_the_right_columns() {
    let offers = "MLS #,Zip,Status,List Price,Baths - Full,Baths - 1/2,Projected Closing Date,\
        lotSize,lotAreaValue,lotAreaUnits\n7001,97038,Active,400000,3,1,2026-12-18,87120,2,Acres\n";
    let mapping = suggest(offers).unwrap();
    let loaded = load(offers, Some(&mapping));
    assert_eq!(loaded.listing(0).baths(), Some(3.5), "{mapping}");
    assert_eq!(loaded.listing(0).lot_square_feet(), Some(87_120.0), "{mapping}");
    assert!(!mapping.contains("CloseDate"), "{mapping}");

    let sales = |column: &str| {
        format!("sale_price,address,zip,{column}\n82000,98 Elm St,97038,1995/12/29 00:00\n")
    };
    let mapping = suggest(&sales("date_time")).unwrap();
    let facts = load(&sales("date_time"), Some(&mapping)).facts();
    assert!(facts[0].ends_with("Closed 82000 1995-12-29"), "{facts:?} {mapping}");
    assert!(suggest(&sales("x")).unwrap().contains("# CloseDate = \"/COLUMN\""));
}

const PORTAL: &str = r#"[
    {"listing_id":"1","status":"for_sale","zip":"97043","list_price":300000,
     "photos":[{"href":"https://img.example/1.jpg"},{"href":"https://img.example/2.jpg"}]},
    {"listing_id":"2","status":"for_sale","zip":"97043","list_price":null,
     "list_price_min":410000,"list_price_max":450000}]"#;

#[test]
fn photos_and_the_low_end_of_a_price_range_are_suggested() {
    let loaded = load(PORTAL, Some(&suggest(PORTAL).unwrap()));
    assert_eq!(loaded.facts(), ["1 97043 Active 300000", "2 97043 Active 410000"]);
    assert_eq!(loaded.listing(0).photos().len(), 2);
}

#[test]
fn unread_columns_are_named_until_a_mapping_reads_them() {
    let table = "ML#,Zip,Status,Price,Building SqFt,# Bedrooms,Baths - Full,Baths - 1/2,\
        Garage SqFt\n7,97043,Active,300000,1500,3,2,1,400\n";
    let warnings = |text, mapping: Option<&str>| {
        let bodies: Vec<_> = load(text, mapping).records.into_iter().flatten().collect();
        crate::suggest::unused_columns(&bodies, &[])
    };
    for (text, entries) in [
        (table, &["beds = \"/# Bedrooms", "Half = \"/Baths - 1~12", "area = \"/Building"][..]),
        (PORTAL, &["CurrentPrice = \"/list_price_min", "Media = \"/photos"]),
    ] {
        let found = warnings(text, None);
        assert_eq!(found.len(), entries.len(), "{found:?}");
        assert!(found.iter().zip(entries).all(|(one, entry)| one.contains(entry)), "{found:?}");
        assert_eq!(warnings(text, Some(&suggest(text).unwrap())), [""; 0]);
    }
}

#[test]
fn two_spellings_of_an_address_do_not_put_it_into_the_key() {
    for (second, is_one_sale) in [("2 Alder Ln #2", true), ("2 Alder Ln #3", false)] {
        let mapping = suggest(&format!(
            "MLS,Address,Zip,Sold Price,Sold Date\nA71,2 Alder #2,97043,300000,2024-05-06\n\
             A71,{second},97043,300000,2024-05-06\nA72,5 Elm St,97043,400000,2024-05-07\n"
        ));
        assert_eq!(mapping.unwrap().contains("id = \"/MLS\""), is_one_sale, "{second}");
    }
}

#[test]
fn a_code_for_a_contract_is_not_guessed_to_be_active() {
    for code in ["A/C", "A-UC", "ACT/KO"] {
        let table = format!("ML#,Zip,Status,Price\n7,97043,{code},300000\n");
        let facts = load(&table, Some(&suggest(&table).unwrap())).facts();
        assert_eq!(facts, ["7 97043 Active Under Contract 300000"], "{code}");
    }
}

#[test]
fn a_table_that_was_quoted_twice_needs_no_mapping() {
    let row = r#""""7""","""97043""","""Sold""","""300000""","""5/26/2024""""#;
    for key in ["ML#", "ListingKey"] {
        let table = format!("{key},Zip,Status,Price,Sold Date\n{row}\n");
        assert_eq!(load(&table, None).facts(), ["7 97043 Closed 300000 2024-05-26"], "{key}");
    }
}

#[test]
fn a_suggestion_reads_deletes_and_rejects_fragments_but_not_sparse_listings() {
    let table = "action,ML#,Zip,Status,Price,Beds,Address\n\
        update,71,97043,Active,300000,3,5 Elm St\ndelete,72,,,,,\n";
    let mapping = suggest(table).unwrap();
    for line in [r#"required = ["/Zip", "/Status"]"#, r#"deletes = { "/action" = "delete" }"#] {
        assert!(mapping.contains(line), "{mapping}");
    }
    let later = format!("{table}update,73,97043,Sold,,,\nupdate,71,97043,,290000,,\n");
    let records = load(&later, Some(&mapping)).records;
    assert_eq!(records[1].as_deref(), Ok(r#"{"op":"delete","id":"72"}"#));
    assert!(records[2].is_ok() && records[3].is_err(), "{records:?}");
    assert!(suggest(&later).unwrap().contains(r#"required = ["/Zip"]"#));
}

#[test]
fn columns_that_land_or_a_withheld_address_would_lack_are_not_required() {
    let table = "ML#,Address,Building Type,Lease Rent\n7,\"5 Elm St, Kent, WA 98030\",Condo,1900\n";
    let mapping = suggest(table).unwrap();
    assert!(!mapping.contains("required"), "{mapping}");
    assert_eq!(load(table, Some(&mapping)).facts(), ["7 98030 Active 1900"]);
}

#[test]
fn a_column_is_offered_for_a_core_field_that_no_name_supplies() {
    let mapping = suggest("ML#,Zip,Price,Yb,Hsz\n7,97043,300000,1987,1480").unwrap();
    let area = mapping.lines().find(|line| line.starts_with("# area")).unwrap();
    assert!(area.ends_with("not found; perhaps \"/Hsz\""), "{mapping}");
}

#[test]
fn rows_of_units_and_of_summaries_are_no_listings_and_do_not_change_the_key() {
    let sheet = "Ref,Zip,Status,Price,SqFt\n,,,(USD),sq. ft.\nA71,97043,Active,300000,1500\n\
        Average:,,,300000,1500\n";
    let mapping = suggest(sheet).unwrap();
    assert!(mapping.contains("id = \"/Ref\""), "{mapping}");
    let records = load(sheet, Some(&mapping)).records;
    assert!(matches!(&records[..], [Ok(_), Err(why)] if why.contains("summary")), "{records:?}");
    let metric = load(&sheet.replace("sq. ft.", "m²"), Some(&mapping)).records;
    assert!(metric[0].as_ref().is_err_and(|why| why.contains("m²")), "{metric:?}");
}

#[test]
fn grouped_areas_and_full_width_digits_are_read_or_named() {
    for (area, latitude) in [("1.285", "45,52"), ("１２８５", "45.52")] {
        let table = format!("ListingKey\tPrice\tSqFt\tLat\n7\t300000\t{area}\t{latitude}\n");
        let mapped = load(&table, Some(&suggest(&table).unwrap()));
        assert_eq!(mapped.listing(0).living_area(), Some(1_285), "{area}");
        assert!(load(&table, None).notes.contains(area), "{area}");
    }
}

#[test]
fn a_column_of_another_kind_of_fact_is_not_guessed() {
    for (name, values) in [
        ("Area", ["140", "705", "390"]),
        ("Price Rank", ["120", "340", "560"]),
        ("Price Quintile", ["1", "3", "5"]),
        ("Price Set", ["20240506", "20240612", "20240701"]),
        ("Zip Name", ["Fremont", "Ballard", "Magnolia"]),
        ("Zip Population", ["45911", "23210", "18002"]),
    ] {
        let rows = (0..30).map(|n| format!("A{n},Active,{n} Elm St,{}\n", values[n % 3]));
        let text = format!("MLS #,Status,Address,{name}\n{}", rows.collect::<String>());
        let mapping = super::suggest(&text).unwrap();
        let mut entries = mapping.lines().filter(|line| !line.starts_with('#'));
        assert!(!entries.any(|line| line.contains(&format!("\"/{name}\""))), "{mapping}");
    }
}

#[test]
fn a_note_in_a_sheet_is_not_a_listing() {
    let mapping = "fields.id = ['/Address', '/Zip']\nconstants.status = 'Active'";
    for (row, is_note) in [
        ("Prices as of March 2026 and subject to change,,,,", true),
        ("Information deemed reliable but, as ever not guaranteed,,,", true),
        ("Source:,County records,,,", true),
        (",* under contract,,,", true),
        ("New this week,,,,", true),
        ("Lot 2 Cedar Ct,,98103,,", false),
        ("The Old Mill House,Kent,98103,450000,", false),
    ] {
        let text =
            format!("Address,City,Zip,List Price,Beds\n1 Elm St,Kent,98103,450000,3\n{row}\n");
        let records = super::load(&text, Some(mapping)).records;
        assert_eq!(records[1].is_err(), is_note, "{row}: {records:?}");
    }
}

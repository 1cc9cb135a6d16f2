//! Mapping files, and the dates of files without one.

use platbook_listing::Visibility;
use platbook_parser::Parsed;

use super::{load, try_load};
use crate::{Keys, SourceMapping};

#[test]
fn a_record_keeps_its_fields_and_gains_the_standard_ones() {
    let mapping = "id_prefix = 'x-'\nfields = { id = '/Ref', price = '/Ask' }\n\
                   values.status.L = 'Active'\nconstants.zip = '98103'\nunits.price = 1000";
    let loaded = load(r#"{"Ref":7,"Ask":450.50,"StandardStatus":"l"}"#, Some(mapping));
    let expected = concat!(
        r#"{"Ref":7,"Ask":450.50,"Source.StandardStatus":"l","ListingKey":"x-7","#,
        r#""StandardStatus":"Active","ListPrice":450500,"PostalCode":"98103"}"#
    );
    assert_eq!(loaded.records, [Ok(expected.to_string())]);
}

#[test]
fn the_rent_that_tenants_pay_gets_its_standard_name() {
    let mapping = "decimal = 'comma'\nfields = { id = '/Ref', TotalActualRent = '/Miete' }";
    let loaded = load(r#"{"Ref":7,"ListPrice":400000,"Miete":"3.100,50"}"#, Some(mapping));
    let record = loaded.records[0].as_ref().unwrap();
    assert!(record.contains(r#""TotalActualRent":3100.5"#), "{record}");
    assert!(try_load("Ref,ListPrice\n7,400000\n", Some(mapping), Keys::Required).is_err());
}

#[test]
fn standard_records_pass_byte_for_byte() {
    let json = r#"{ "ListingKey":"a", "Zip":98103, "CloseDate":"12/25/2024" }"#;
    let loaded = load(json, None);
    assert_eq!(loaded.records, [Ok(json.to_string())]);
    assert_eq!(loaded.notes, "");
    let table = load("ListingKey,Sold Date\na,12/25/2024\n", None);
    assert_eq!(table.records, [Ok(r#"{"ListingKey":"a","Sold Date":"12/25/2024"}"#.to_string())]);
}

#[test]
fn composite_keys_are_stable_and_distinct() {
    let mapping = "fields = { id = ['/Block', '/Lot', '/Day'], CloseDate = '/Day' }";
    let table = "Report,,,\nBlock,Lot,Day,Sale Price\n1,2,5/16/2024,9\n1.0,2,2024-05-16,9\n\
                 Block,Lot,Day,Sale Price\n1-2,3,,9\n1,2-3,,9\n";
    let facts = load(table, Some(mapping)).facts();
    let ids: Vec<_> = facts.iter().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(
        ids,
        ["1-2-20240516", "1-2-20240516", "e48ed7124b7e7dbb47777da6", "75f640ee21a87bb2365ff1ed"]
    );
}

#[test]
fn units_decimals_and_date_patterns_are_converted() {
    let mapping = "decimal = 'comma'\nunits.area = 'm2'\ndates.CloseDate = '%y%m%d'\n\
        fields = { id = '/Nr', area = '/Fläche', ClosePrice = '/Preis', CloseDate = '/Tag' }";
    let loaded = load("Nr;Fläche;Preis;Tag\na;92,9;450.000;240506\n", Some(mapping));
    assert_eq!(loaded.facts(), ["a unknown Closed 450000 2024-05-06"]);
    assert_eq!(loaded.listing(0).living_area(), Some(1_000));
}

#[test]
fn a_mapping_replaces_the_meaning_of_a_name_but_never_lifts_an_opt_out() {
    let mapping = "fields = { id = '/Ref', price = '/SalePrice', Address = '/Place/Line' }\n\
                   constants.InternetEntireListingDisplayYN = true\n\
                   values.ShowAddress.Allowed = true";
    let lines = r#"{"Ref":1,"SalePrice":5,"ShowAddress":"Allowed"}
        {"Ref":2,"SalePrice":5,"InternetEntireListingDisplayYN":"N"}
        {"Ref":3,"SalePrice":5,"Place":{"Line":"1 Elm St","HideAddress":true}}"#;
    let loaded = load(lines, Some(mapping));
    assert!(loaded.listing(0).is_offer());
    assert_eq!(loaded.listing(0).visibility(), Visibility::Public);
    assert!(!loaded.listing(1).is_public());
    assert_eq!(loaded.listing(2).visibility(), Visibility::AddressWithheld);
}

#[test]
fn deletes_stay_deletes_and_stubs_replace_nothing() {
    let mapping = "id_prefix = 'x-'\nfields.id = '/Ref'\nconstants.type = 'Land'";
    let mapping = SourceMapping::parse(mapping).unwrap();
    for (message, expected) in [
        (r#"{"Ref":7}"#, "delete x-7"),
        (r#"{"id":"7"}"#, "delete x-7"),
        (r#"{"op":"delete","id":7}"#, "delete x-7"),
        (r#"{"op":"delete","Ref":7}"#, "delete x-7"),
        (r#"{"op":"upsert","listing":{"Ref":7,"Beds":2}}"#, "upsert x-7"),
        (r#"{"Ref":7,"Price":null}"#, "no_listing"),
        (r#"{"Ref":7,"OpenHouseKey":1}"#, "bad_field"),
    ] {
        let mapped = mapping.apply(message.into()).unwrap();
        let found = match platbook_listing::parser().message(&mapped) {
            Ok(Parsed::Delete { id, .. }) => format!("delete {id}"),
            Ok(Parsed::Upsert(listing)) => format!("upsert {}", listing.id),
            other => other.unwrap_err().code().as_str().to_string(),
        };
        assert_eq!(found, expected, "{message}");
    }
}

#[test]
fn mistakes_in_a_mapping_are_named() {
    for (mapping, expected) in [
        ("fields.prise = '/Ask'", "[fields] prise: unknown field"),
        ("fields.price = 'Ask'", "not a JSON pointer"),
        ("fields.status = '/Stta'", "\"/Stta\", but the table has: zpid, Ask"),
        ("values.status.A = 'Activ'", "is not a status"),
        ("units.area = 'yards'", "[units] area"),
        ("dates.CloseDate = 'DD/MM/YYYY'", "invalid format"),
        ("\n[field]", "line 2: unknown field `field`"),
    ] {
        let error = try_load("zpid,Ask\n1,2\n", Some(mapping), Keys::Required).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
}

#[test]
fn each_column_has_its_own_date_order_however_late_it_shows() {
    let rows = "a,9,5/6/2024,5/6/2024\n".repeat(600);
    let table = format!("ListingKey,ClosePrice,CloseDate,ListDate\n{rows}");
    let loaded = load(&format!("{table}b,9,25/6/2024,6/25/2024\n"), None);
    let days = [loaded.listing(0).closed_on(), loaded.listing(0).listed_on()];
    assert_eq!(days.map(|day| day.unwrap().to_string()), ["2024-06-05", "2024-05-06"]);
    assert_eq!(loaded.notes, "");
    assert!(load(&table, None).notes.contains("CloseDate is ambiguous"));
    let mixed = load("ListingKey,CloseDate\na,25/6/24\nb,26.6.24\nc,6/27/24\n", None);
    assert!(mixed.notes.contains("mixes 2 day-first and 1 month-first"), "{mixed:?}");
    assert!(mixed.records[2].as_ref().unwrap_err().contains("does not fit"));
}

#[test]
fn the_pages_of_other_resources_are_rejected_among_those_of_listings() {
    let page = |name| {
        format!(
            r#"{{"@odata.context":"$metadata#{name}","value":[{{"ListingKey":"a","Price":5}}]}}"#
        )
    };
    let loaded = load(&["Property", "OpenHouse", "Property"].map(page).join("\n"), None);
    assert_eq!(loaded.records.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn a_status_that_is_mapped_to_unknown_is_not_an_offer() {
    let loaded = load("zpid,Status,Price\n1,A,5\n", Some("values.status.A = 'Unknown'"));
    assert!(!loaded.listing(0).is_offer(), "{loaded:?}");
}

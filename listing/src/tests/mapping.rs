//! Field names, portal exports and the configured mapping.

use super::listing;
use crate::names::same;
use crate::{Field, Listing, Mapping};

#[test]
fn no_two_fields_share_a_name() {
    let mut seen: Vec<&str> = Vec::new();
    for field in Field::ALL {
        for name in field.aliases().iter().chain([&field.name()]) {
            let name = name.trim_start_matches('*');
            assert!(!seen.iter().any(|other| same(other, name)), "{name}");
            seen.push(name);
        }
    }
}

#[test]
fn the_standard_name_wins_in_any_order() {
    for fields in [
        r#""ListPrice":1,"list_price":2,"AskingPrice":3,"Price":4"#,
        r#""Price":4,"AskingPrice":3,"list_price":2,"ListPrice":1"#,
        r#""AskingPrice":1,"ListPrice":null"#,
    ] {
        assert_eq!(listing(fields).list_price(), Some(1), "{fields}");
    }
}

#[test]
fn a_configured_location_wins_but_cannot_disable_an_opt_out() {
    let pairs = [("price", "/offer/a~1b/1"), ("TaxAnnualAmount", "/Beds"), ("MlgCanView", "/ok")];
    let mapping = Mapping::default().with(pairs).unwrap();
    let read = |body: &'static str| Listing::new(&mapping, body.as_bytes());
    let mapped = read(r#"{"offer":{"a/b":[6,7]},"ListPrice":8,"Beds":9}"#);
    assert_eq!((mapped.list_price(), mapped.beds()), (Some(7), None));
    assert_eq!(read(r#"{"ListPrice":8}"#).list_price(), Some(8));
    for body in [r#"{"ok":0}"#, r#"{"ok":1,"MlgCanView":0}"#, r#"{"offer":{"MlgCanView":0}}"#] {
        assert!(!read(body).is_public(), "{body}");
    }
    assert_ne!(mapping.fingerprint(), Mapping::default().fingerprint());
}

#[test]
fn an_invalid_mapping_is_rejected_by_name() {
    for (name, pointer) in [("ListPrise", "/a"), ("zip", "Zip"), ("price", "/a~2")] {
        let error = Mapping::default().with([(name, pointer)]).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn redfin_columns_are_understood() {
    let sale = listing(
        r#""SOLD DATE":"May-6-2024","PropertyType":"Condo/Co-op","ZIP OR POSTAL CODE":"97033",
        "PRICE":"410000","SQUARE FEET":"1100","$/SQUARE FEET":"373","LOT SIZE":"21780",
        "HOA/MONTH":"250","STATUS":"Sold""#,
    );
    assert_eq!((sale.list_price(), sale.close_price()), (None, Some(410_000)));
    assert_eq!((sale.living_area(), sale.lot_acres()), (Some(1_100), Some(0.5)));
    assert_eq!(sale.type_names().collect::<Vec<_>>(), ["Residential", "Condo/Co-op"]);
    let public = sale.public_json().unwrap();
    assert_eq!(public["PropertySubType"], "Condominium");
    assert_eq!(public["CloseDate"], "2024-05-06");
    assert_eq!(public["AssociationFee"], 250);
}

#[test]
fn a_homeharvest_rental_does_not_inherit_the_previous_sale() {
    let rental = listing(
        r#""status":"FOR_RENT","style":"SINGLE_FAMILY","text":"Sunny","list_price":2400,
        "sold_price":300000,"last_sold_date":"2015-01-02","property_url":"https://a""#,
    );
    assert_eq!(rental.price().unwrap().to_string(), "$2,400/mo");
    assert_eq!((rental.money(Field::ClosePrice), rental.date(Field::CloseDate)), (None, None));
    assert_eq!(rental.sub_type().as_deref(), Some("Single Family Residence"));
    assert_eq!(rental.text(Field::PublicRemarks).as_deref(), Some("Sunny"));
}

#[test]
fn common_spreadsheet_columns_are_interpreted() {
    let sale = listing(r#""Pool":"Y","HOA":"$250","Sale Price":"790000","Sale Date":"5/2/2014""#);
    assert_eq!(sale.has(crate::Feature::Pool), Some(true));
    assert_eq!(sale.money(Field::AssociationFee), Some(250));
    assert_eq!(sale.close_price(), Some(790_000));
    assert_eq!(sale.closed_on().unwrap().to_string(), "2014-05-02");
}

//! The identity of homes and the screening of sales.

use super::listing;
use crate::sales::{Closing, Defect, screen};
use crate::{Date, HomeIdentity, Market};

/// Reads `parcel|address|area|subtype`.
fn home(text: &str) -> HomeIdentity {
    let names = ["APN", "Address", "SqFt", "PropertySubType"].iter().zip(text.split('|'));
    let fields: Vec<_> = names.map(|(name, value)| format!(r#""{name}":"{value}""#)).collect();
    listing(&fields.join(",")).home()
}

#[test]
fn records_are_one_home_only_if_nothing_disagrees() {
    for (one, other, is_same) in [
        ("R-45|10 Elm St", "r45|10 ELM STREET", true),
        ("R-45|10 Elm St|2000", "R-45|10 Elm St|2100", true),
        ("R-45|10 Elm|2000", "R-45|10 N Elm St|2000", true),
        ("|10 N. Peña St Apt 4-B|900", "7|10 North Pena Street #4b, Kent, WA|905", true),
        ("R-45|10 Elm St #1|900", "R-45|10 Elm St #2|900", false),
        ("R-45|10 Elm St A|900", "R-45|10 Elm St B|900", false),
        ("R-45|10 Elm St|900", "R-45|10 Elm St|1400", false),
        ("R-45|10 Elm St|900", "R-46|10 Elm St|900", false),
        ("|10 Elm St|900|Condo", "|10 Elm St|900|Condo", false),
        ("|10 Elm St", "|10 Elm St", false),
        ("000|0 Elm St|900", "000|0 Elm St|900", false),
        ("R-45|Lot 1 Cedar Ct|900", "R-45|Lot 2 Cedar Ct|900", false),
        ("R-45|Cedar Ct Homesite A|900", "R-45|Cedar Ct Homesite B|900", false),
        ("R-45|Cedar Ct, Lot 1, Kent|900", "R-45|Cedar Ct, Lot 2, Kent|900", false),
        ("R-45|10 Park Rd, Spc 4|900", "R-45|10 Park Rd, Spc 5|900", false),
        ("R-45|10 Park Rd, Lot 4|900", "R-45|10 Park Road Lot 4|900", true),
        ("R-45|TBD Cedar Ct|900", "R-45|TBD Birch Rd|900", false),
        ("R-45|0 Cedar Ct #1|900", "R-45|0 Cedar Ct #2|900", false),
        ("R-45|Lot 1 Cedar Ct|900", "R-45|14 Cedar Ct|900", false),
        ("R-45|10 Elm St|900|Condo", "R-45|12 Elm St|900|Condo", false),
        ("R-45|Lot 1 Cedar Ct|900", "R-45|LOT 1 Cedar Court|900", true),
        ("R-45|TBD Cedar Ct|900", "R-45|0 Cedar Court|900", true),
        ("R-45|TBD Cedar Ct|900", "R-45|14 Cedar Ct|900", true),
        ("R-45|Undisclosed Address|900", "R-45|Lot 1 Cedar Ct|900", true),
        ("|TBD Cedar Ct|900", "|TBD Cedar Ct|900", false),
        ("1.2E+13||900", "1.2E+13||900", false),
    ] {
        assert_eq!(home(one).is_same(&home(other)) == Some(true), is_same, "{one} and {other}");
        assert_eq!(home(one).is_same(&home(other)), home(other).is_same(&home(one)));
    }
}

#[test]
fn stored_identities_are_stable() {
    assert_eq!(
        home("R-45|10 Elm St #1|900"),
        HomeIdentity { parcel: 3_670_316_807, address: 993_827_946, area: 900 }
    );
}

fn sale(parcel: u32, day: i32, price: u64) -> Closing {
    Closing {
        home: HomeIdentity { parcel, address: 0, area: 2_000 },
        locality: 0,
        position: Some((45.5, -122.6)),
        market: Market::Sale,
        day: Date(day),
        price: Some(price),
        defect: None,
    }
}

/// Screens sales after 20 that closed at about $500,000.
fn defects(sales: impl IntoIterator<Item = Closing>) -> Vec<Option<Defect>> {
    let earlier = (0..20).map(|n| sale(1_000_000 + n, n as i32, 490_000 + u64::from(n) * 1_000));
    screen(&earlier.chain(sales).collect::<Vec<_>>()).split_off(20)
}

#[test]
fn equal_prices_are_one_deed_only_if_they_are_too_high_for_one_home() {
    for (count, price, is_deed) in [
        (6, 3_000_000, true),
        (2, 1_000_000, true),
        (6, 520_000, false),
        (1, 3_000_000, false),
        (500, 90_000_000, true),
    ] {
        let found = defects((1..=count).map(|parcel| sale(parcel, 50, price)));
        assert_eq!(found, vec![is_deed.then_some(Defect::MultiParcel); count as usize], "{count}");
    }
    let distant = Closing { position: Some((45.6, -122.6)), ..sale(2, 50, 1_000_000) };
    assert_eq!(defects([sale(1, 50, 1_000_000), distant]), [None, None]);
    let in_city = |city| Closing { position: None, locality: city, ..sale(city, 50, 1_000_000) };
    assert_eq!(defects([in_city(1), in_city(2)]), [None, None]);
}

#[test]
fn a_sale_counts_once_but_a_resale_counts_again() {
    let undisclosed = Closing { price: None, ..sale(1, 50, 0) };
    let sales = [(50, 505_000), (53, 505_000), (60, 560_000), (400, 505_000)];
    let found =
        defects([undisclosed].into_iter().chain(sales.map(|(day, price)| sale(1, day, price))));
    assert_eq!(found, [Some(Defect::Duplicate), None, Some(Defect::Duplicate), None, None]);
}

#[test]
fn a_record_can_disqualify_itself() {
    for (fields, defect) in [
        (r#""ClosePrice":10"#, Some(Defect::Nominal)),
        (r#""ClosePrice":5000,"PropertyType":"Land""#, None),
        (r#""ClosePrice":900,"PropertyType":"Rental""#, None),
        (r#""ClosePrice":90000,"ParcelsSold":2"#, Some(Defect::MultiParcel)),
        (r#""ClosePrice":90000,"Valid Sale":"N""#, Some(Defect::Unqualified)),
    ] {
        let listing = listing(&format!(r#""Status":"Closed",{fields}"#));
        assert_eq!(listing.sale_defect(), defect, "{fields}");
    }
}

#[test]
fn a_sale_counts_once_however_its_street_is_spelled() {
    let first = Closing { home: home("|2 Alder #2|900"), ..sale(0, 50, 225_000) };
    for (other, day, price, is_duplicate) in [
        ("|2 Alder Ln #2|900", 50, 225_000, true),
        ("|2 Alder Ln #3|900", 50, 225_000, false),
        ("|2 Birch Ln #2|950", 50, 225_000, false),
        ("|2 Birch Ln #2|900", 51, 225_000, false),
        ("|2 Birch Ln #2|900", 50, 226_000, false),
    ] {
        let found = defects([first, Closing { home: home(other), ..sale(0, day, price) }]);
        assert_eq!(found, [None, is_duplicate.then_some(Defect::Duplicate)], "{other}");
    }
}

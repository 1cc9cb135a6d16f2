//! Numbers, dates, classification and addresses.

use super::{listing, warned};
use crate::{Feature, Field, Market, Status, warnings, words};

#[test]
fn prices_are_parsed_ignored_or_reported() {
    for (json, expected, warnings) in [
        ("450000.75", Some(450_000), 0),
        (r#""$450,000""#, Some(450_000), 0),
        (r#""450000.000""#, Some(450_000), 0),
        (r#""450K""#, Some(450_000), 0),
        (r#""$1.275M""#, Some(1_275_000), 0),
        ("0", None, 0),
        (r#""$0.00""#, None, 0),
        (r#""N/A""#, None, 0),
        ("999999999", None, 0),
        (r#""450.000""#, None, 1),
        (r#""400,000-500,000""#, None, 1),
        (r#""call""#, None, 1),
        (r#""inf""#, None, 1),
        ("-1", None, 1),
        ("{}", None, 1),
    ] {
        let listing = listing(&format!(r#""ListPrice":{json}"#));
        assert_eq!((listing.list_price(), warned(&listing).len()), (expected, warnings), "{json}");
    }
}

#[test]
fn prices_have_a_label_and_a_unit() {
    for (fields, expected) in [
        (r#""ListPrice":1250000,"ClosePrice":5"#, "Asking price $1,250,000"),
        (r#""ListPrice":699,"ClosePrice":660,"MlsStatus":"Sold""#, "Sold price $660"),
        (r#""ListPrice":699,"CurrentPrice":699,"MlsStatus":"Sold""#, "Last asking price $699"),
        (r#""PRICE":"660","SALE TYPE":"PAST SALE""#, "Sold price $660"),
        (r#""ListPrice":2400,"PropertyType":"ResidentialLease""#, "Rent $2,400/mo"),
        (r#""ListPrice":24,"PropertyType":"Commercial Lease""#, "Rent $24 rent"),
        (r#""ListPrice":"$600 per week""#, "Rent $600/week"),
        (r#""LeaseAmount":9000,"LeaseAmountFrequency":"Annually""#, "Rent $9,000/yr"),
        (r#""ClosePrice":900,"MlsStatus":"Leased""#, "Agreed rent $900/mo"),
        (r#""ListPrice":9,"LeaseAmount":1,"PropertyType":"Commercial Sale""#, "Asking price $9"),
    ] {
        let price = listing(fields).price().expect(fields);
        assert_eq!(format!("{} {price}", price.label()), expected);
    }
    assert_eq!(listing(r#""Price":"600/wk""#).price().unwrap().monthly(), Some(2_600));
}

#[test]
fn local_statuses_map_to_the_standard_life_cycle() {
    for (text, expected) in [
        ("FOR_SALE", Some(Status::Active)),
        ("Enums.StandardStatus'ComingSoon'", Some(Status::ComingSoon)),
        ("Active - New", Some(Status::Active)),
        ("Active Contingent", Some(Status::ActiveUnderContract)),
        ("Sold Conditional", Some(Status::ActiveUnderContract)),
        ("Pending - Taking Backups", Some(Status::Pending)),
        ("Under Contract", Some(Status::Pending)),
        ("Temporarily Off Market", Some(Status::Hold)),
        ("Withdrawn Conditional", Some(Status::Withdrawn)),
        ("Cancelled", Some(Status::Canceled)),
        ("Sold-Inner Office", Some(Status::Closed)),
        ("Unsold", None),
        ("Foreclosed", None),
        ("", None),
    ] {
        assert_eq!(Status::parse(text), expected, "{text}");
    }
    let unknown = listing(r#""MlsStatus":"Odd""#);
    assert_eq!((unknown.status_name(), warned(&unknown)), (Some("Odd"), vec!["MlsStatus"]));
}

#[test]
fn sales_leases_and_land_are_separate_markets() {
    for (fields, expected) in [
        ("", Market::Sale),
        (r#""PropertyType":"Leasehold""#, Market::Sale),
        (r#""PropertyType":"Residential","MlsStatus":"Released""#, Market::Sale),
        (r#""PropertyType":"Residential","LeaseAmountFrequency":"Monthly""#, Market::Sale),
        (r#""PropertyType":"Residential","TransactionType":"For Lease""#, Market::Lease),
        (r#""PropertyType":"Condo Rental""#, Market::Lease),
        (r#""PropertySubType":"UnimprovedLand""#, Market::Land),
    ] {
        assert_eq!(listing(fields).market(), expected, "{fields}");
    }
}

#[test]
fn baths_come_from_a_total_or_from_parts() {
    for (fields, expected) in [
        (r#""BathroomsTotalInteger":3,"BathroomsFull":2,"BathroomsHalf":1"#, Some(2.5)),
        (r#""BathroomsTotalInteger":0,"BathroomsFull":2,"BathroomsHalf":1"#, Some(2.5)),
        (r#""BathroomsFull":1,"BathroomsThreeQuarter":1,"BathroomsPartial":1"#, Some(1.75)),
        (r#""BathroomsTotalDecimal":2.1"#, Some(2.5)),
        (r#""Baths":"2 1/2""#, Some(2.5)),
        (r#""Baths":"2/1""#, Some(2.5)),
        (r#""Baths":"3 / 0""#, Some(3.0)),
        (r#""Baths":"1 Full, 2 Half""#, Some(2.0)),
        (r#""Baths":"3/4""#, None),
        (r#""Baths":"2/1/2024""#, None),
        (r#""BathroomsFull":0"#, None),
    ] {
        assert_eq!(listing(fields).baths(), expected, "{fields}");
    }
}

#[test]
fn placeholders_are_missing_values_without_warnings() {
    let blank = listing(
        r#""LivingArea":0,"Latitude":0,"Longitude":0,"YearBuilt":9999,"LotSizeArea":0,
        "CloseDate":"1970-01-01","City":"Unknown","BedroomsTotal":0,"PropertyType":"Land""#,
    );
    let public = blank.public_json().unwrap();
    let mut names: Vec<_> = public.keys().collect();
    names.sort();
    assert_eq!(names, ["Address", "Features", "Market", "Pictures", "PropertyType"]);
    assert!(warned(&blank).is_empty());
    assert_eq!(listing(r#""Beds":"Studio""#).beds(), Some(0));
}

#[test]
fn an_unknown_unit_is_counted_instead_of_guessed() {
    let listing = listing(r#""LivingArea":30,"LivingAreaUnits":"Tsubo","LotSizeArea":5"#);
    assert_eq!((listing.living_area(), listing.lot_acres()), (None, None));
    assert_eq!(warned(&listing), ["LivingArea", "LivingAreaUnits", "LotSizeArea"]);
    listing.count_warnings();
    assert!(warnings::counts().any(|count| count == ("LivingAreaUnits", 1)));
}

#[test]
fn dates_keep_the_day_as_written() {
    for text in ["1998-06-15T23:30:00-08:00", "6/15/98", "06-15-1998", "June-15-1998", "35961"] {
        let date = listing(&format!(r#""CloseDate":"{text}""#)).date(Field::CloseDate);
        assert_eq!(date.expect(text).to_string(), "1998-06-15", "{text}");
    }
    assert_eq!(warned(&listing(r#""CloseDate":"2024-02-30""#)), ["CloseDate"]);
}

#[test]
fn each_status_is_dated_by_its_own_event() {
    let dates = r#""OnMarketDate":"2009-01-01","PurchaseContractDate":"2009-02-01",
        "CloseDate":"2009-03-01","ExpirationDate":"2009-04-01","OffMarketDate":"2009-05-01""#;
    for (status, month) in ["Active", "Pending", "Closed", "Expired", "Canceled"].iter().zip(1..) {
        let listing = listing(&format!(r#"{dates},"StandardStatus":"{status}""#));
        assert_eq!(listing.status_on().unwrap().to_string(), format!("2009-0{month}-01"));
        assert_eq!(listing.closed_on().is_some(), *status == "Closed");
    }
}

#[test]
fn features_come_from_flags_counts_and_details() {
    let listing = listing(
        r#""WaterfrontYN":"N","WaterfrontFeatures":["Creek"],"View":"['Lake', 'CityLights']",
        "PoolFeatures":["Community"],"ParkingFeatures":["NoGarage"],"FireplacesTotal":2,
        "Basement":["None"],"Cooling":["Ceiling Fan(s)"]"#,
    );
    assert_eq!(listing.features().collect::<Vec<_>>(), [Feature::View, Feature::Fireplace]);
    assert_eq!(listing.words(Field::View), ["Lake", "City Lights"]);
    assert_eq!(listing.has(Feature::Spa), None);
    assert_eq!(["RVParking", "HEAT_PUMP", "HOA"].map(words), ["RV Parking", "Heat Pump", "HOA"]);
}

#[test]
fn address_lines_are_split_into_parts() {
    for (line, expected) in [
        ("12  Main St, Apt 3, Kent, WA 98030", "12 Main St #3, Kent, WA"),
        ("Unit 3, 12 Main St", "12 Main St #3"),
        ("12 Main St # 3", "12 Main St #3"),
        ("5 Ste Marie St", "5 Ste Marie St"),
        ("Lot 5", "Lot 5"),
    ] {
        let address = listing(&format!(r#""UnparsedAddress":"{line}""#)).address();
        assert_eq!(address.to_string(), expected);
    }
    let court = listing(r#""Address":"9 Kent Ct","City":"Kent","State":"Connecticut""#);
    assert_eq!(court.address().to_string(), "9 Kent Ct, Kent, CT");
}

#[test]
fn an_address_line_keeps_its_city_before_a_nine_digit_zip() {
    let address = listing(r#""UnparsedAddress":"2431 W Elm St, Lodi, CA 95242-3648""#).address();
    assert_eq!((address.city.as_deref(), address.state.as_deref()), (Some("Lodi"), Some("CA")));
}

#[test]
fn status_codes_with_a_slash_are_understood() {
    for (fields, status) in [
        (r#""Status":"A/C""#, Status::ActiveUnderContract),
        (r#""Status":"C/S","ListPrice":5"#, Status::ComingSoon),
        (r#""Status":"C/S","ClosePrice":5"#, Status::Closed),
        (r#""Status":"T/O""#, Status::Hold),
    ] {
        assert_eq!(listing(fields).status(), Some(status), "{fields}");
    }
}

#[test]
fn values_that_were_quoted_twice_are_read_but_remarks_keep_their_quotes() {
    let read = listing(
        r#""Status":"\"Sold\"","ClosePrice":"\"450,000\"","OptOut":"\"\"",
        "PublicRemarks":"\"Wow\"""#,
    );
    assert_eq!(read.close_price(), Some(450_000));
    assert!(read.is_public());
    assert_eq!(read.text(Field::PublicRemarks).unwrap(), "\"Wow\"");
}

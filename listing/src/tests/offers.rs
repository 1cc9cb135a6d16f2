//! What counts as an offer, and the values that are derived from several fields.

use super::listing;
use crate::{Date, Field, Listing, Mapping, Visibility};

#[test]
fn unknown_never_means_for_sale() {
    for (fields, is_offer) in [
        (r#""Status":"Active""#, true),
        (r#""Status":"Coming Soon""#, true),
        (r#""Price":5"#, true),
        (r#""Rent":5,"Status":" ""#, true),
        (r#""ListPrice":5,"ClosePrice":0,"CloseDate":"1900-01-01""#, true),
        (r#""Status":"Active","ClosePrice":5,"CloseDate":"1996-10-21""#, true),
        (r#""Beds":3"#, false),
        (r#""Price":0"#, false),
        (r#""Price":5,"Status":"Pending""#, false),
        (r#""Price":5,"homeStatus":"OTHER""#, false),
        (r#""Price":5,"Stat":"S""#, false),
        (r#""Price":5,"Status":"Unknown""#, false),
        (r#""Price":5,"StandardStatus":7"#, false),
        (r#""Price":5,"StandardStatus":{"code":1}"#, false),
        (r#""ListPrice":5,"SoldPrice":4"#, false),
        (r#""ListPrice":5,"SoldDate":"last spring""#, false),
        (r#""ListPrice":5,"OffMarketDate":"2024-05-06""#, false),
    ] {
        assert_eq!(listing(fields).is_offer(), is_offer, "{fields}");
    }
}

#[test]
fn feed_types_restrict_only_if_they_list_a_feed() {
    for (fields, is_public) in [
        (r#""FeedTypes":[]"#, true),
        (r#""FeedTypes":"[]""#, true),
        (r#""FeedTypes":["IDX","VOW"]"#, true),
        (r#""FeedTypes":["VOW"]"#, false),
        (r#""FeedTypes":[{}]"#, false),
        (r#""MlgCanUse":[]"#, false),
    ] {
        assert_eq!(listing(fields).is_public(), is_public, "{fields}");
    }
    assert_eq!(listing(r#""isUndisclosedAddress":true"#).visibility(), Visibility::AddressWithheld);
}

#[test]
fn the_fields_beside_a_nested_id_need_no_mapping() {
    let mapping = Mapping::default().with([("id", "/StandardFields/ListingKey")]).unwrap();
    let body = br#"{"Beds":4,"StandardFields":{"ListPrice":"300000.0","BedsTotal":3}}"#;
    let listing = Listing::new(&mapping, body);
    assert_eq!((listing.list_price(), listing.beds()), (Some(300_000), Some(4)));
}

#[test]
fn two_and_a_half_baths_are_not_three() {
    for fields in [
        r#""BathroomsTotalInteger":3,"BathroomsFull":2,"BathroomsHalf":1"#,
        r#""BathroomsTotalInteger":2,"BathroomsFull":2,"BathroomsHalf":1"#,
        r#""BathroomsTotalInteger":3,"BathroomsTotalDecimal":2.5"#,
        r#""BathroomsTotalInteger":3,"BathroomsPartial":1"#,
        r#""Baths Total":3,"Full Baths":2,"Half Baths":1"#,
    ] {
        assert_eq!(listing(fields).baths(), Some(2.5), "{fields}");
    }
    assert_eq!(listing(r#""BathroomsTotalInteger":3,"BathroomsFull":2"#).baths(), Some(3.0));
}

#[test]
fn all_association_fees_count_and_an_unstated_one_is_not_zero() {
    for (fields, fee) in [
        (r#""AssociationYN":false"#, Some(0.0)),
        (r#""HOA":"No""#, Some(0.0)),
        (r#""AssociationYN":true"#, None),
        (r#""HOA":"Yes","HOA/Month":40"#, Some(40.0)),
        (r#""HOA":50,"AssociationFee2":1200,"AssociationFee2Frequency":"Annually""#, Some(150.0)),
        (r#""HOA":50,"AssociationFee2":900,"AssociationFee2Frequency":"One Time""#, Some(50.0)),
        (r#""HOA":50,"AssociationFee3":"ask""#, None),
    ] {
        assert_eq!(listing(fields).monthly_fee(), fee, "{fields}");
    }
}

#[test]
fn days_on_market_keep_counting_without_updates() {
    // 2024-10-04, and five days earlier.
    let (today, stored_at) = (Date(20_000), Date(19_995).start());
    for (fields, days) in [
        (r#""DOM":1,"ModificationTimestamp":"2024-09-04""#, 31),
        (r#""DOM":1"#, 6),
        (r#""DOM":33,"ModificationTimestamp":"2024-09-04","ListDate":"2024-09-01""#, 33),
        (r#""DOM":1,"ModificationTimestamp":"2024-09-04","StandardStatus":"Pending""#, 1),
    ] {
        let time = listing(&format!(r#""Price":5,{fields}"#)).time_on_market(Some(stored_at));
        assert_eq!(time.unwrap().days(today), Some(days), "{fields}");
    }
}

#[test]
fn the_code_cs_is_a_closed_sale_if_the_record_has_a_closing() {
    for (fields, expected) in [
        (r#""Status":"CS","SalePrice":390000"#, "Closed"),
        (r#""MlsStatus":"cs","CloseDate":"2024-05-06""#, "Closed"),
        (r#""Status":"CS","SalePrice":0"#, "Coming Soon"),
        (r#""Status":"Coming Soon","SalePrice":390000"#, "Coming Soon"),
    ] {
        let listing = listing(&format!(r#""ListPrice":400000,{fields}"#));
        assert_eq!(listing.status_name(), Some(expected), "{fields}");
    }
}

#[test]
fn unambiguous_dates_are_read_in_their_common_spellings() {
    let usual = ["2024.05.06", "20240506T000000", "6/May/2024", "May 6th, 2024", "06MAY2024"];
    let of_programs = ["Mon May  6 23:30:00 2024", "Mon May 06 23:30:00 EDT 2024"];
    for text in usual.into_iter().chain(of_programs) {
        let date = listing(&format!(r#""CloseDate":"{text}""#)).date(Field::CloseDate);
        assert_eq!(date.map(|date| date.to_string()).as_deref(), Some("2024-05-06"), "{text}");
    }
}

#[test]
fn a_cost_has_the_period_in_its_value() {
    for (fields, fee) in [
        (r#""AssociationFee":"$1200/yr""#, Some(100.0)),
        (r#""AssociationFee":"300 quarterly","AssociationFeeFrequency":"Monthly""#, Some(100.0)),
        (r#""AssociationFeeMonthly":"$1,200 per year""#, Some(100.0)),
        (r#""AssociationFee":"$1200/fortnight or so""#, None),
        (r#""AssociationFee":"$100""#, Some(100.0)),
    ] {
        assert_eq!(listing(fields).monthly_fee(), fee, "{fields}");
    }
    let tax = crate::Field::TaxAnnualAmount;
    assert_eq!(listing(r#""TaxAnnualAmount":"$300/mo""#).number(tax), Some(3_600.0));
}

#[test]
fn a_slip_is_a_price_with_another_number_of_digits() {
    let is_slip = |price| crate::price::is_slip(500_000, price);
    assert_eq!([49_500, 4_950_000, 20_000, 4_950, 495, 50, 1].map(is_slip), [true; 7]);
    assert_eq!([0, 100_000, 250_000, 500_000, 1_500_000].map(is_slip), [false; 5]);
}

use serde_json::{Value, json};

use super::*;

fn stored() -> Value {
    json!({
        "ListingKey": "7", "OriginatingSystemName": "metro", "PostalCode": "97001",
        "UnparsedAddress": "10 Elm St", "ListPrice": 5, "StandardStatus": "Active", "Roof": "Tile",
        "BedroomsTotal": 3, "ModificationTimestamp": "2026-01-01T00:00:00Z",
    })
}

/// Returns the profiles of the record and of the stored listing.
fn profiles(stored: &str, record: &str, is_mapped: bool) -> (Profile, Profile) {
    let mut columns = Columns::default();
    let record = Profile::of_record("7", record.as_bytes(), &mut columns);
    let stored = Profile::of_stored("7", stored.as_bytes(), &columns, is_mapped);
    assert_eq!(Profile::decode(&stored.encode()), stored);
    (record, stored)
}

fn judge(stored: &str, record: &str, is_narrow: bool) -> Option<Objection> {
    let (record, stored) = profiles(stored, record, false);
    objection(&record, &stored, is_narrow)
}

/// Returns whether a mapped record, which must be acceptable, discards a column.
fn drops_column(stored: &str, record: &str) -> bool {
    let (record, stored) = profiles(stored, record, true);
    assert_eq!(objection(&record, &stored, true), None);
    lacks_columns(&record, &stored)
}

/// Returns a later version of the stored listing that has `changes` and lacks the fields `omitted`.
fn version(changes: &Value, omitted: &str) -> String {
    let mut record = stored().as_object().unwrap().clone();
    record.insert("ModificationTimestamp".into(), "2026-02-01T00:00:00Z".into());
    record.extend(changes.as_object().unwrap().clone());
    record.retain(|name, _| !omitted.split(' ').any(|omitted| omitted == name));
    Value::from(record).to_string()
}

fn judge_version(changes: Value, omitted: &str) -> Option<Objection> {
    judge(&stored().to_string(), &version(&changes, omitted), false)
}

#[test]
fn another_home_from_another_mls_is_a_conflict_but_a_correction_is_not() {
    let conflict = Some(Objection::Conflict);
    let moved = json!({"PostalCode": "10001", "UnparsedAddress": "2 Oak Ave"});
    for (changes, omitted, expected) in [
        (json!({"OriginatingSystemName": "coast", "UnparsedAddress": "2 Oak Ave"}), "", conflict),
        (json!({"OriginatingSystemName": "coast"}), "UnparsedAddress", conflict),
        (json!({"OriginatingSystemName": "coast", "PostalCode": "10001"}), "", conflict),
        (moved.clone(), "OriginatingSystemName", conflict),
        (moved, "", None),
        (json!({"OriginatingSystemName": "coast", "UnparsedAddress": "10 Elm"}), "", None),
        (json!({"OriginatingSystemName": "coast", "UnparsedAddress": "10 Oak"}), "", conflict),
        (json!({"OriginatingSystemName": "new", "UnparsedAddress": "10 Elm Street"}), "", None),
        (json!({"PostalCode": "10001"}), "OriginatingSystemName", None),
    ] {
        assert_eq!(judge_version(changes.clone(), omitted), expected, "{changes} {omitted}");
    }
}

#[test]
fn a_record_is_partial_if_it_lacks_essentials_or_half_of_the_fields() {
    let partial = Some(Objection::Partial);
    let unchanged = json!({"ModificationTimestamp": "2026-01-01T00:00:00Z"});
    for (changes, omitted, expected) in [
        (json!({}), "ListPrice", partial),
        (json!({}), "PostalCode", partial),
        (json!({}), "UnparsedAddress StandardStatus Roof BedroomsTotal", partial),
        (unchanged, "Roof", None),
        (json!({}), "Roof", None),
        (json!({"ListPrice": null, "Roof": null, "BedroomsTotal": null}), "", None),
        (json!({"MlgCanView": false}), "ListPrice PostalCode Roof BedroomsTotal", None),
    ] {
        assert_eq!(judge_version(changes.clone(), omitted), expected, "{changes} {omitted}");
    }
}

#[test]
fn a_corrected_mapping_may_drop_a_field_that_the_earlier_one_added() {
    let row = r#""Ref":"7","Ask":5,"Tax":9,"ListingKey":"7","ListPrice":5"#;
    let earlier = format!(r#"{{{row},"ClosePrice":9}}"#);
    assert!(!drops_column(&earlier, &format!("{{{row}}}")));
    let narrow = r#"{"Ref":"7","Ask":5,"ListingKey":"7","ListPrice":5}"#;
    let wide = r#"{"Ref":"7","Ask":5,"Note":"x","ListingKey":"7","ListPrice":5}"#;
    assert!(drops_column(wide, narrow));
}

#[test]
fn the_fields_of_a_mapping_do_not_hide_a_missing_column() {
    let mapped = r#""ListingKey":"7","PostalCode":"97001","ListPrice":5"#;
    let wide = format!(r#"{{"Ref":"7","Post":"97001","Ask":5,"Note":"x",{mapped}}}"#);
    let narrow = format!(r#"{{"Ref":"7","Post":"97001","Ask":5,{mapped}}}"#);
    assert!(drops_column(&wide, &narrow));
    assert_eq!(lacking_fields(narrow.as_bytes(), wide.as_bytes()), ["Note"]);
}

#[test]
fn closings_and_withheld_addresses_do_not_make_a_copy_narrow() {
    for (changes, omitted, expected) in [
        (json!({"StandardStatus": "Closed"}), "Roof", false),
        (json!({"InternetAddressDisplayYN": false}), "UnparsedAddress Roof", false),
        (json!({"ListPrice": 4}), "Roof", true),
    ] {
        let mut columns = Columns::default();
        let record = Profile::of_record("7", version(&changes, omitted).as_bytes(), &mut columns);
        let stored = Profile::of_stored("7", stored().to_string().as_bytes(), &columns, false);
        let mut width = Width::default();
        (0..NARROW_LISTINGS_MIN).for_each(|_| width.add(&record, &stored));
        assert_eq!(width.is_narrow(), expected, "{changes}");
    }
}

#[test]
fn a_record_may_clear_a_flag_or_a_status_but_not_omit_it() {
    let both = json!({"InternetYN": "N", "VOWEntireListingDisplayYN": "Y"});
    // The last value says whether the record is refused in sparse JSON, and in a table.
    for (old, new, omitted, expected) in [
        (json!({"InternetYN": "N"}), json!({}), "", [true, true]),
        (json!({"Suppress Addr": "Y"}), json!({"Pool": "Y"}), "", [true, true]),
        (both, json!({"VOWEntireListingDisplayYN": "Y"}), "", [true, true]),
        (json!({"InternetYN": "Y"}), json!({}), "", [false, true]),
        (json!({"Owner Opt Out": "Y"}), json!({"Owner Opt Out": null}), "Roof", [false, false]),
        (json!({"InternetYN": "N"}), json!({"OptOut": "N"}), "", [false, false]),
        (json!({"StandardStatus": "Pending"}), json!({}), "StandardStatus", [true, true]),
        (json!({"Pool": null}), json!({"Pool": null}), "ListPrice", [true, true]),
        (json!({"OptOut": "Y"}), json!({"OptOut": null}), "StandardStatus", [true, true]),
        (json!({}), json!({}), "Roof", [false, false]),
    ] {
        let (stored, record) = (version(&old, ""), version(&new, omitted));
        let refused = [false, true].map(|is_narrow| judge(&stored, &record, is_narrow).is_some());
        assert_eq!(refused, expected, "{old} {new} {omitted}");
    }
}

#[test]
fn a_record_that_ends_an_offer_applies_unless_it_lifts_an_opt_out() {
    let partial = Some(Objection::Partial);
    let stub = |status: &str| json!({"ListingKey": "7", "StandardStatus": status}).to_string();
    let mut withheld = stored();
    withheld["InternetAddressDisplayYN"] = false.into();
    for status in ["Withdrawn", "Expired", "Canceled", "Closed"] {
        assert_eq!(judge_version(json!({"StandardStatus": status}), "ListPrice Roof"), None);
        assert_eq!(judge(&stored().to_string(), &stub(status), false), None);
        assert_eq!(judge(&withheld.to_string(), &stub(status), false), partial);
        let ended = version(&json!({"StandardStatus": status}), "");
        assert_eq!(judge(&ended, &stub(status), false), partial);
    }
    assert_eq!(judge(&stored().to_string(), &stub("Withdrawn"), true), None);
    assert_eq!(judge(&stored().to_string(), &stub("Closed"), true), partial);
    assert_eq!(judge(&stored().to_string(), &stub("Active"), false), partial);
}

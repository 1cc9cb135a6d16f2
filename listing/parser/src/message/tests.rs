use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::envelope::POINTER_CLASSES;
use super::*;
use crate::{Summary, WarningKind};
use platbook_protocol::problem::Code;

fn parse(raw: &str) -> Result<Parsed<'_>, ListingError> {
    let parser = Parser::default();
    parser.message(raw.as_bytes())
}

fn upsert(raw: &str) -> Listing<'_> {
    match parse(raw) {
        Ok(Parsed::Upsert(listing)) => listing,
        other => panic!("{raw} gave {other:?}"),
    }
}

fn refusal(raw: &str) -> (Code, String) {
    let e = parse(raw).expect_err("it must be refused");
    (e.code(), e.detail())
}

const LISTING: &str = r#"{"ListingKey":"ACT1","PostalCode":"98101","ListPrice":5}"#;

#[test]
fn all_message_forms_yield_the_same_listing() {
    let sns = json!({"Type": "Notification", "TopicArn": "t", "Message": LISTING});
    let both = json!({
        "Message": format!("{{\"op\":\"upsert\",\"listing\":{LISTING}}}"),
        "Type": "Notification",
    });
    let doors = [
        format!("\n {LISTING} "),
        format!("\u{feff}{LISTING}"),
        LISTING.replace(':', " :\t").replace(',', "\n,"),
        format!(r#"{{"op":"upsert","listing":{LISTING}}}"#),
        format!(r#" {{ "listing" : {LISTING} , "op" : "upsert" }} "#),
        sns.to_string(),
        both.to_string(),
    ];
    let expected = upsert(LISTING);
    assert_eq!((expected.id.as_str(), expected.zip.as_str()), ("ACT1", "98101"));
    assert_eq!(expected.body, LISTING.as_bytes());
    for door in &doors {
        assert_eq!(upsert(door), expected, "{door}");
    }
    let id = ListingId::try_new("ACT1").unwrap();
    assert_eq!(Parser::default().listing(LISTING.as_bytes(), &id), Ok(expected));
}

#[test]
fn a_parser_without_summaries_differs_only_in_summary_and_warnings() {
    let listing = r#"{"ListingKey":"a","PostalCode":"98103","ListPrice":"soon","Beds":3}"#;
    let (enveloped, parser) = (
        format!(r#"{{"op":"upsert","listing":{listing}}}"#),
        Parser::default().without_summaries(),
    );
    for raw in [listing, &enveloped] {
        let full = upsert(raw);
        assert!(!full.summary.is_empty() && !full.warnings.is_empty());
        let expected = Listing { summary: Vec::new(), warnings: Vec::new(), ..full };
        assert_eq!(parser.message(raw.as_bytes()).unwrap(), Parsed::Upsert(expected));
    }
}

#[test]
fn only_an_object_of_nothing_but_an_id_is_a_delete() {
    for (raw, sent) in [
        (r#"{"op":"delete","id":"A"}"#, None),
        (r#"{"op":"delete","id":"A","sent":5,"why":"sold"}"#, Some(TimeMs(5))),
        (r#"{"op":"delete","ListingKey":"A"}"#, None),
        (r#"{"id":"A"}"#, None),
        (r#"{"sent":7,"id":"A"}"#, Some(TimeMs(7))),
        (r#"{"ListingKey":"A"}"#, None),
        (r#"{"Type":"Notification","Message":"{\"id\":\"A\"}"}"#, None),
    ] {
        let (id, order) = (ListingId::try_new("A").unwrap(), Order { sent, ..Order::default() });
        assert_eq!(parse(raw), Ok(Parsed::Delete { id, order }), "{raw}");
    }
    assert_eq!(upsert(r#"{"ListingKey":"A","id":"A","a":1}"#).zip, Zip::Unknown);
    assert_eq!(
        upsert(r#"{"ListingKey":"A","Type":"Notification","Message":"m"}"#).order,
        Order::default()
    );
    let nested = FieldMap { id: "/Keys/Listing".to_string(), ..FieldMap::default() };
    let parser = Parser::try_new(nested).unwrap();
    let found = parser.message(br#"{"Keys":{"Listing":"A"}}"#);
    assert!(matches!(found, Ok(Parsed::Upsert(_))), "{found:?}");
}

#[test]
fn sent_is_read_from_the_envelope_not_the_listing() {
    let raw = format!(r#"{{"op":"upsert","sent":123,"sequence":4,"listing":{LISTING}}}"#);
    assert_eq!(
        upsert(&raw).order,
        Order { sent: Some(TimeMs(123)), sequence: Some(4), modified: None }
    );
    let raw = r#"{"ListingKey":"A","ListPrice":1,"sent":5}"#;
    assert_eq!(upsert(raw).order, Order::default());
    for bad in ["\"5\"", "-1", "1.5", "{}", "99999999999999999999"] {
        let raw = format!(r#"{{"op":"delete","id":"A","sent":{bad}}}"#);
        assert_eq!(refusal(&raw).0, Code::BadField, "{bad}");
    }
}

#[test]
fn a_whole_number_is_the_same_id_as_its_text() {
    for number in ["805000000001", "805000000001.0", r#""805000000001""#] {
        let listing = format!(r#"{{"ListingKey":{number},"ListPrice":1}}"#);
        let found = upsert(&listing);
        assert_eq!(found.id.as_str(), "805000000001");
        assert_eq!(found.body, listing.as_bytes(), "the body stays as it was sent");
        let delete = format!(r#"{{"ListingKey":{number}}}"#);
        assert!(matches!(parse(&delete), Ok(Parsed::Delete { id, .. }) if id == found.id));
    }
}

#[test]
fn a_listing_may_be_nested_one_level() {
    let expected = upsert(LISTING);
    for name in ["Property", "listing", "data"] {
        let line = format!(r#"{{"{name}": {LISTING} ,"sequence":"0001000001"}}"#);
        assert_eq!(upsert(&line), expected, "{line}");
    }
    assert_eq!(refusal(r#"{"Property":{"ListPrice":1}}"#).0, Code::NoId);
}

#[test]
fn sns_metadata_is_read_from_the_envelope() {
    let envelope = json!({
        "Type": "Notification", "Message": LISTING, "Timestamp": "2024-05-06T07:08:09.123Z",
        "MessageAttributes": {"seq": {"Type": "Number", "Value": "41"}},
    });
    let raw = envelope.to_string();
    let (parsed, notification) = Parser::default().delivery(raw.as_bytes()).unwrap();
    assert_eq!(parsed, parse(LISTING).unwrap());
    let notification = notification.expect("there is an envelope");
    assert_eq!(notification.published, Some(TimeMs(1_714_979_289_123)));
    assert_eq!(notification.attributes, [("seq".to_string(), "41".to_string())]);
    assert_eq!(Parser::default().delivery(LISTING.as_bytes()).unwrap().1, None);
}

#[test]
fn pointers_of_both_classes_are_recognised() {
    for class in POINTER_CLASSES {
        let raw = format!(r#" ["{class}", {{"s3BucketName":"b","s3Key":"k/\u0061"}}]"#);
        let expected = Parsed::Pointer { bucket: "b".to_string(), key: "k/a".to_string() };
        assert_eq!(parse(&raw), Ok(expected));
        assert_eq!(refusal(&format!(r#"["{class}",{{"s3Key":"k"}}]"#)).0, Code::BadField);
        assert_eq!(refusal(&format!(r#"["{class}"]"#)).0, Code::BadField);
    }
    assert_eq!(refusal(r#"["other.Class",{"s3BucketName":"b","s3Key":"k"}]"#).0, Code::BadField);
}

#[test]
fn errors_have_a_stable_code_and_name_the_cause() {
    let long = format!(r#"{{"id":"{}"}}"#, "x".repeat(256));
    let cases = [
        (r#"{"ListingKey":8.05e11,"a":1}"#, Code::BadField, "/ListingKey is 8.05e11, a string"),
        (r#"{"ListingKey":7.5,"a":1}"#, Code::BadField, "/ListingKey is 7.5"),
        (r#"{"ListingKeyNumeric":7,"a":1}"#, Code::NoId, "found ListingKeyNumeric"),
        (r#"{"ListingKey":"A","ModificationTimestamp":"x"}"#, Code::NoListing, "only its key"),
        (r#"{"ListingKey":"A","PostalCode":null}"#, Code::NoListing, "only its key"),
        (
            r#"{"EntityEventSequence":1,"ResourceName":"Property","ResourceRecordKey":"A9"}"#,
            Code::NoListing,
            "event names record \"A9\"",
        ),
        (r#"{"ListingKey":null,"a":1}"#, Code::NoId, "/ListingKey"),
        (r#"{"ListPrice":1}"#, Code::NoId, "/ListingKey"),
        ("{}", Code::NoId, "/ListingKey"),
        (r#"{"op":"delete"}"#, Code::NoId, "/id"),
        (r#"{"op":"upsert","listing":{"a":1}}"#, Code::NoId, "/listing/ListingKey"),
        (r#"{"op":"upsert"}"#, Code::NoListing, "/listing"),
        (r#"{"op":"upsert","listing":[1]}"#, Code::BadField, "/listing is [1], an object"),
        (r#"{"op":"merge","id":"A"}"#, Code::UnknownOp, "\"merge\""),
        (r#"{"op":null}"#, Code::BadField, "/op is null"),
        (r#"{"id":""}"#, Code::BadId, "empty"),
        (r#"{"id":"a\u0000b"}"#, Code::BadId, "U+0000"),
        (&long, Code::IdTooLong, "256 bytes, the limit is 255"),
        ("[1]", Code::BadField, "an object was expected"),
        ("7", Code::BadField, "an object was expected"),
        (r#"{"id":"A"} x"#, Code::BadJson, "byte 11"),
        ("eyJMaXN0aW5nS2V5IjoiQSJ9", Code::BadJson, "is base64"),
        (r#"{"Type":"Notification","Message":"no"}"#, Code::BadJson, "byte 0"),
    ];
    for (raw, code, part) in cases {
        let (found, detail) = refusal(raw);
        assert_eq!(found, code, "{raw}: {detail}");
        assert!(detail.contains(part), "{raw}: {detail}");
    }
    assert_eq!(Parser::default().message(b"\xff").map_err(|e| e.code()), Err(Code::BadUtf8));
}

#[test]
fn listing_limits_exclude_the_envelope() {
    let sized = |bytes: usize| {
        let frame = r#"{"ListingKey":"A","x":""}"#.len();
        format!(r#"{{"ListingKey":"A","x":"{}"}}"#, "y".repeat(bytes - frame))
    };
    let deep = |depth: usize| {
        let (open, close) = ("[".repeat(depth - 1), "]".repeat(depth - 1));
        format!(r#"{{"ListingKey":"A","x":{open}{close}}}"#)
    };
    let enveloped = |listing: &str| format!(r#"{{"op":"upsert","listing":{listing}}}"#);
    for (good, bad, code) in [
        (sized(LISTING_BYTES_MAX), sized(LISTING_BYTES_MAX + 1), Code::ListingTooLarge),
        (deep(128), deep(129), Code::TooDeep),
    ] {
        upsert(&format!(" {good} "));
        upsert(&enveloped(&good));
        assert_eq!(refusal(&bad).0, code);
        assert_eq!(refusal(&enveloped(&bad)).0, code);
    }
    let (code, detail) = refusal(&" ".repeat(MESSAGE_BYTES_MAX + 1));
    assert_eq!(code, Code::ListingTooLarge, "{detail}");
}

#[test]
fn a_mismatched_listing_id_is_rejected() {
    let parser = Parser::default();
    let id = ListingId::try_new("A").unwrap();
    let without = parser.listing(br#"{"PostalCode":"98101"}"#, &id).unwrap();
    assert_eq!((without.id, without.zip.as_str()), (id.clone(), "98101"));
    let code = |raw: &str| parser.listing(raw.as_bytes(), &id).map(|_| ()).map_err(|e| e.code());
    assert_eq!(code(LISTING), Err(Code::IdMismatch));
    assert_eq!(code(r#"{"ListingKey":1}"#), Err(Code::IdMismatch));
    assert_eq!(code(r#"{"ListingKey":[1]}"#), Err(Code::BadField));
    assert_eq!(code("[]"), Err(Code::BadField));
    assert!(code(r#"{"ListingKey":"A"}"#).is_ok());
}

proptest! {
    #[test]
    fn any_json_is_taken_or_refused_without_a_panic(
        op in proptest::sample::select(vec!["upsert", "delete", "merge", ""]),
        listing: Option<String>, id: Option<String>, text: String, extra: bool,
    ) {
        let mut message = json!({"op": op, "id": id, "listing": {"ListingKey": listing}});
        if extra {
            let inner = message.to_string();
            message = json!({"Type": "Notification", "Message": inner, "x": text});
        }
        let raw = message.to_string();
        if let Ok(Parsed::Upsert(found)) = Parser::default().message(raw.as_bytes()) {
            let body: Value = serde_json::from_slice(&found.body).unwrap();
            prop_assert_eq!(body["ListingKey"].as_str(), Some(found.id.as_str()));
        }
        let _either = Parser::default().message(text.as_bytes());
    }

    #[test]
    fn every_value_is_parsed_or_reported(value in value(), field in 0_usize..4) {
        let fields = ["ListingKey", "PostalCode", "ModificationTimestamp", "ListPrice"];
        let mut listing = json!({"ListingKey": "A", "PostalCode": "98103", "BedroomsTotal": 1});
        listing[fields[field]] = value.clone();
        let raw = listing.to_string();
        let found = match Parser::default().message(raw.as_bytes()) {
            Ok(Parsed::Upsert(found)) => found,
            Ok(other) => panic!("{raw} gave {other:?}"),
            Err(error) => {
                prop_assert_eq!(field, 0, "only an id makes a listing unusable: {}", error);
                return Ok(());
            }
        };
        let summary = Summary::decode(&found.summary).unwrap();
        let is_blank = value.as_str().is_some_and(|text| text.trim().is_empty());
        let is_there = !value.is_null() && !is_blank;
        let (is_understood, kind) = match field {
            0 => (true, None),
            1 => (found.zip != Zip::Unknown, Some(WarningKind::UnknownZip)),
            2 => (found.modified.is_some() || value.is_null(), Some(WarningKind::UnreadableTime)),
            _ => (summary.price.is_some() || !is_there, Some(WarningKind::UnreadablePrice)),
        };
        let warned = found.warnings.iter().map(|warning| warning.kind);
        let warned: Vec<WarningKind> =
            warned.filter(|kind| *kind != WarningKind::TimeWithoutZone).collect();
        let expected: Vec<WarningKind> = kind.filter(|_| !is_understood).into_iter().collect();
        prop_assert_eq!(warned, expected, "{}", raw);
    }
}

/// Generates realistic and invalid field values.
fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (0_u64..1_000_000_000).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        any::<String>().prop_map(Value::from),
        "[0-9$,. :/APMTZ-]{0,24}".prop_map(Value::from),
        Just(json!([1])),
        Just(json!({"a": 1})),
    ]
}

#[test]
fn the_model_does_not_change_the_digest_of_a_listing() {
    let body =
        br#"{"ListingKey":"a","zip":"98103","modification_timestamp":17e8,"ListPrice":"4K"}"#;
    let Ok(Parsed::Upsert(listing)) = Parser::default().message(body) else { panic!("rejected") };
    assert_eq!(crate::Summary::decode(&listing.summary).unwrap().price, Some(4_000));
    assert_eq!(listing.digest(), digest::digest(&Zip::Unknown, b"", body, false));
}

#[test]
fn respelled_keys_identify_a_listing_but_never_delete_one() {
    let parser = Parser::default();
    let body = r#"{"listing_key":"a","postal_code":2139,"modification_timestamp":1714979289}"#;
    let put = parser.listing(body.as_bytes(), &ListingId::try_new("a").unwrap()).unwrap();
    assert_eq!(put.zip.to_string(), "02139");
    assert_eq!(put.modified.unwrap().at, TimeMs(1_714_979_289_000));
    for template in ["@", r#"{"op":"upsert","listing":@}"#, r#"{"data":@}"#] {
        let message = template.replace('@', body);
        assert_eq!(parser.message(message.as_bytes()).unwrap(), Parsed::Upsert(put.clone()));
    }
    assert!(matches!(parser.message(br#"{"listing_key":"a"}"#), Err(ListingError::KeyOnly)));
}

#[test]
fn times_and_the_name_of_the_source_do_not_make_a_key_a_listing() {
    let parser = Parser::default();
    let record = |fields: &str| format!(r#"{{"ListingKey":"a",{fields}}}"#).into_bytes();
    for fields in [
        r#""ModificationTimestamp":"2026-01-02","PhotosChangeTimestamp":"2026-01-02""#,
        r#""bridge_modification_timestamp":17,"OriginatingSystemName":"x","MlgCanView":true"#,
    ] {
        assert!(parser.key_only(&record(fields)).is_some(), "{fields}");
        assert_eq!(parser.message(&record(fields)), Err(ListingError::KeyOnly));
    }
    for fields in [r#""MlgCanView":false"#, r#""PriceChangeTimestamp":17,"ListPrice":1"#] {
        assert!(matches!(parser.message(&record(fields)), Ok(Parsed::Upsert(_))), "{fields}");
    }
}

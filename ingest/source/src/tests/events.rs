//! Tests of envelopes, marked operations and required fields.

use platbook_parser::Parsed;

use super::{load, suggest};
use crate::SourceMapping;

const HOME: &str = r#""ListingKey":"1","PostalCode":"98103","ListPrice":500000"#;

/// Returns what the store would do with a message that has these fields.
fn outcome(mapping: &str, fields: &str) -> String {
    let mapping = SourceMapping::parse(&format!("id_prefix = 'x'\n{mapping}")).unwrap();
    let fields = fields.replace("HOME", HOME).replace("KEY", r#""ListingKey":"1""#);
    let mapped = match mapping.apply(format!("{{{fields}}}").into()) {
        Ok(mapped) => mapped,
        Err(bad) => return bad.code.as_str().to_string(),
    };
    match platbook_listing::parser().message(&mapped) {
        Ok(Parsed::Upsert(one)) if platbook_listing::read(&one.body).is_public() => {
            format!("store {} {}", one.id, one.zip)
        }
        Ok(Parsed::Upsert(one)) => format!("hide {}", one.id),
        Ok(Parsed::Delete { id, .. }) => format!("delete {id}"),
        Ok(Parsed::Pointer { .. }) => "pointer".to_string(),
        Err(error) => error.code().as_str().to_string(),
    }
}

#[test]
fn a_message_is_understood_or_rejected() {
    let marked = "deletes = { '/type' = 'Delete', '/gone' = true, '/deleted_at' = '*' }";
    let debezium =
        "envelope = ['/after', '/before']\ndeletes.'/op' = 'd'\nupserts.'/op' = ['c', 'u']";
    let (root, envelope) = ("root = '/detail'", "envelope = '/detail'");
    let required = "required = ['/PostalCode', '/ListPrice']";
    for (mapping, fields, expected) in [
        (marked, r#""type":"DELETE","id":1"#, "delete x1"),
        (marked, r#""gone":"Y",HOME"#, "delete x1"),
        (marked, r#""deleted_at":"2024-05-06",KEY"#, "delete x1"),
        (marked, r#""type":"Condo","gone":0,"deleted_at":"0000-00-00",HOME"#, "store x1 98103"),
        (marked, r#""type":"purge",KEY"#, "unknown_op"),
        (debezium, r#""op":"u","before":{KEY},"after":{HOME}"#, "store x1 98103"),
        (debezium, r#""op":"u",HOME"#, "store x1 98103"),
        (debezium, r#""op":"d","before":{HOME},"after":null"#, "delete x1"),
        (debezium, r#""op":"t","after":{HOME}"#, "unknown_op"),
        (debezium, r#""op":"u","after":{HOME,"deleted":true}"#, "unknown_op"),
        (debezium, r#""op":"u","after":{KEY}"#, "no_listing"),
        ("upserts.'/action' = 'remove'", r#""action":"remove",HOME"#, "store x1 98103"),
        (root, r#""id":"e","detail-type":"Listing Deleted","detail":{KEY}"#, "delete x1"),
        (root, r#""id":"e","detail-type":"Listing Updated","detail":{KEY}"#, "unknown_op"),
        (envelope, r#""detail-type":"Listing Deleted","detail":{HOME}"#, "unknown_op"),
        (envelope, r#""detail":"{\"ListingKey\":1,\"Zip\":98103}""#, "store x1 98103"),
        (envelope, r#""InternetEntireListingDisplayYN":false,"detail":{HOME}"#, "hide x1"),
        (required, "HOME", "store x1 98103"),
        (required, r#""action":"delete",KEY"#, "unknown_op"),
        (debezium, r#""op":"patch","after":{KEY,"IDXOptOutYN":true}"#, "hide x1"),
        (required, r#"KEY,"InternetAddressDisplayYN":false"#, "store x1 unknown"),
        ("envelope = '/a/before'", r#""a":{"op":"d","before":{HOME}}"#, "unknown_op"),
        (required, "KEY", "delete x1"),
        (required, r#"KEY,"ListPrice":480000,"PostalCode":null"#, "partial_record"),
        (required, r#"KEY,"StandardStatus":"Withdrawn""#, "store x1 unknown"),
        (required, r#"KEY,"StandardStatus":"Active""#, "partial_record"),
        ("required = '/ShowAddress'", r#"HOME,"StandardStatus":"Withdrawn""#, "partial_record"),
        ("required = '/Zip'\nconstants.status = 'Closed'", r#"KEY,"Price":5"#, "partial_record"),
        (required, r#"KEY,"MlgCanView":false"#, "hide x1"),
    ] {
        assert_eq!(outcome(mapping, fields), expected, "{mapping}: {fields}");
    }
}

#[test]
fn a_file_of_events_is_sampled_without_its_envelopes() {
    let text = format!(r#"{{"id":"e","time":1,"detail":{{{HOME},"Stat":"Pending"}}}}"#);
    let loaded = load(&text, Some("envelope = '/detail'\nfields.status = '/Stat'"));
    assert_eq!(loaded.facts(), ["1 98103 Pending 500000"]);
    assert_eq!(loaded.notes, "");
}

#[test]
fn a_mistake_in_these_settings_is_named() {
    for (text, expected) in [
        ("[fields]\ndeletes = { '/a' = 'd' }", "above the first table"),
        ("deletes.'/a' = 'd'\nupserts.'/a' = 'D'", "under both"),
        ("deletes.'/a' = ''", "expected a value"),
        ("required = ['Price']", "not a JSON pointer"),
    ] {
        let error = format!("{:#}", SourceMapping::parse(text).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_suggestion_opens_events() {
    let text = r#"{"payload":{"op":"c","before":null,"after":{HOME}}}
{"payload":{"op":"d","before":{HOME},"after":null}}"#
        .replace("HOME", HOME);
    let loaded = load(&text, Some(&suggest(&text).unwrap()));
    let expected = [format!("{{{HOME}}}"), r#"{"op":"delete","id":"1"}"#.to_string()];
    assert_eq!(loaded.records, expected.map(Ok));
}

#[test]
fn a_placeholder_for_an_unchanged_value_is_held_back_unless_the_seller_opts_out() {
    let mapping = crate::SourceMapping::parse("envelope = '/after'\nupserts.'/op' = 'u'").unwrap();
    let apply = |is_shown: bool| {
        let listing = serde_json::json!({"ListingKey": "a", "ListPrice": 450_000,
            "PublicRemarks": "__debezium_unavailable_value", "InternetAddressDisplayYN": is_shown});
        mapping.apply(serde_json::json!({"op": "u", "after": listing}).to_string().into())
    };
    assert_eq!(apply(true).unwrap_err().code.as_str(), "partial_record");
    assert!(!String::from_utf8_lossy(&apply(false).unwrap()).contains("debezium"));
}

#[test]
fn the_placeholder_is_also_held_back_without_a_mapping() {
    let parse = |more: &str| {
        let body = format!(r#"{{{HOME},"PublicRemarks":"__debezium_unavailable_value"{more}}}"#);
        let enveloped = format!(r#"{{"op":"upsert","listing":{body}}}"#);
        let remarks = platbook_listing::Field::PublicRemarks;
        assert_eq!(platbook_listing::read(body.as_bytes()).text(remarks), None);
        [body, enveloped].map(|one| platbook_listing::parser().message(one.as_bytes()).is_ok())
    };
    assert_eq!(parse(r#","InternetAddressDisplayYN":true"#), [false; 2]);
    for more in [r#","InternetAddressDisplayYN":false"#, r#","StandardStatus":"Withdrawn""#] {
        assert_eq!(parse(more), [true; 2], "{more}");
    }
}

#[test]
fn the_default_encodings_of_change_streams_are_suggested_and_read() {
    // 2024-05-06 is day 19,849, and `AvrwgA==` and `TEtA` are 50,000,000 and 5,000,000.
    let fields = r#"[{"field":"CloseDate","name":"io.debezium.time.Date"},
        {"field":"ClosePrice","name":"org.apache.kafka.connect.data.Decimal",
        "parameters":{"scale":"2"}}]"#;
    let schema = format!(r#"{{"fields":[{{"field":"after","fields":{fields}}}]}}"#);
    let with_schema = format!(
        r#"{{"schema":{schema},"payload":{{"op":"c","after":{{SALE,"CloseDate":19849,
        "ClosePrice":"AvrwgA=="}}}}}}"#
    );
    for message in [
        &with_schema,
        r#"{"op":"c","after":{SALE,"CloseDate":19849,"ClosePrice":{"scale":1,"value":"TEtA"}}}"#,
        r#"{"op":"c","after":{SALE,"CloseDate":1714953600000000,"ClosePrice":500000}}"#,
        r#"{"eventName":"INSERT","dynamodb":{"Keys":{"ListingKey":{"S":"1"}},"NewImage":{
        "ListingKey":{"S":"1"},"PostalCode":{"S":"98103"},"StandardStatus":{"S":"Closed"},
        "CloseDate":{"S":"2024-05-06"},"ClosePrice":{"N":"500000"},"Roof":{"NULL":true},
        "Rooms":{"L":[{"M":{"S":{"N":"1"}}}]}}}}"#,
        r#"{"operationType":"insert","fullDocument":{SALE,"ClosePrice":{"$numberDecimal":"500000"},
        "CloseDate":{"$date":{"$numberLong":"1714953600000"}}}}"#,
        r#"{"op":"c","after":"{\"ListingKey\":{\"$oid\":\"1\"},\"PostalCode\":\"98103\",
        \"StandardStatus\":\"Closed\",\"ClosePrice\":{\"$numberLong\":\"500000\"},
        \"CloseDate\":{\"$date\":1714953600000}}"}"#,
    ] {
        let sale = r#""ListingKey":"1","PostalCode":"98103","StandardStatus":"Closed""#;
        let text = message.replace("SALE", sale).replace('\n', "");
        let mapping = suggest(&text).unwrap();
        let facts = load(&text, Some(&mapping)).facts();
        assert_eq!(facts, ["1 98103 Closed 500000 2024-05-06"], "{mapping}");
    }
    let remove = r#""eventName":"REMOVE","dynamodb":{"Keys":{"ListingKey":{"S":"1"}}}"#;
    let mapping =
        "encoding = 'dynamodb'\nenvelope = '/dynamodb/Keys'\ndeletes.'/eventName' = 'REMOVE'";
    assert_eq!(outcome(mapping, remove), "delete x1");
    let bare = r#"{"ListingKey":"1","PostalCode":"98103","ListPrice":"AvrwgA=="}"#;
    assert_eq!(load(bare, Some("scales.price = 2")).listing(0).list_price(), Some(500_000));
}

#[test]
fn a_change_stream_is_keyed_by_its_serial_number_and_its_scales_are_left_to_decide() {
    for event in [
        r#"{"op":"c","before":null,"after":ROW}"#,
        r#"{"database":"mls","table":"listings","type":"insert","data":ROW}"#,
    ] {
        let message = |id| {
            let row = r#"{"id":ID,"zip":"98103","status":"Active","list_price":"AvrwgA=="}"#;
            event.replace("ROW", &row.replace("ID", id)) + "\n"
        };
        let text = ["1", "2", "3"].map(message).concat();
        let mapping = suggest(&text).unwrap();
        assert!(mapping.contains("AvrwgA== is 500000"), "{mapping}");
        let decided = mapping.replace("# price = 2", "price = 2");
        assert_eq!(load(&text, Some(&decided)).facts()[2], "3 98103 Active 500000", "{mapping}");
    }
}

use platbook_input::{Options, ShapeError};
use serde_json::{Value, json};

use super::{Found, read, read_with, texts};

fn values(input: &str) -> Vec<Value> {
    let parse = |(_, text): (u64, String)| serde_json::from_str(&text).expect("JSON");
    read(input).into_iter().map(parse).collect()
}

fn listings() -> Vec<Value> {
    let remarks = ["café; \"new\" roof", "a\nb \\", "{[,", ""];
    let listing = |(at, remarks): (usize, &str)| {
        json!({
            "ListingKey": format!("K{at}"), "ListPrice": 1480.5, "PublicRemarks": remarks,
            "Media": [{"Order": 0, "Tags": []}, {"Order": 1}], "City": null,
        })
    };
    remarks.into_iter().enumerate().map(listing).collect()
}

#[test]
fn listings_are_extracted_from_every_layout() {
    let listings = listings();
    let compact = |value: &Value| value.to_string();
    let pretty = |value: &Value| serde_json::to_string_pretty(value).unwrap();
    let all = Value::from(listings.clone());
    let page = json!({"@odata.context": "$metadata", "value": all, "@odata.count": 4});
    let nested = json!({"d": {"results": all}, "status": 200});
    let each = |write: &dyn Fn(&Value) -> String, between: &str| {
        listings.iter().map(write).collect::<Vec<_>>().join(between)
    };
    let layouts = [
        each(&compact, "\n"),
        each(&compact, ""),
        each(&compact, ",\n"),
        each(&pretty, "\n"),
        each(&pretty, ",\n"),
        compact(&all),
        pretty(&all),
        pretty(&all).replace('\n', "\r\n"),
        pretty(&all).replace("\n ", "\n"),
        format!("[\n{}\n]\n", each(&compact, ",\n")),
        format!("[{}]", each(&compact, "\n,")),
        compact(&page),
        pretty(&page),
        compact(&nested),
        pretty(&nested),
    ];
    for layout in layouts {
        assert_eq!(values(&layout), listings, "{layout}");
    }
}

#[test]
fn concatenated_pages_are_read_in_order() {
    let page = |key: &str| json!({"value": [{"ListingKey": key}], "@odata.nextLink": "x"});
    let found = [json!({"ListingKey": "a"}), json!({"ListingKey": "b"})];
    for between in ["\n", "", "\n\u{feff}"] {
        assert_eq!(values(&format!("{}{between}{}", page("a"), page("b"))), found);
    }
    assert_eq!(read("[]"), []);
    assert_eq!(read("{\"value\":[]}\n"), []);
    assert_eq!(read("[[],[]]").len(), 2);
}

#[test]
fn messages_and_pointers_stay_whole() {
    let messages = [
        "{\"op\":\"upsert\",\"listing\":{\"ListingKey\":\"a\"}}",
        "{\"Type\":\"Notification\",\"Message\":\"[1]\"}",
        "{\"Property\":{\"ListingKey\":\"a\"},\"sequence\":\"1\"}",
        "[\"software.amazon.payloadoffloading.PayloadS3Pointer\",{\"s3BucketName\":\"b\"}]",
        "[ \"a\", {}]",
    ];
    for message in messages {
        assert_eq!(read(message), texts(&[(1, message)]));
        let two = format!("{message}\n{message}\n");
        assert_eq!(read(two), texts(&[(1, message), (2, message)]));
    }
    assert_eq!(read("{\"value\": {\"a\": 1}, \"x\": 1}"), texts(&[(1, "{\"a\": 1}")]));
}

#[test]
fn a_record_reports_its_first_line() {
    let lines: Vec<u64> = read("[\n  {\n    \"a\": 1\n  },\n\n  {\"a\": 2},\n  {\"a\":\n3}\n]")
        .into_iter()
        .map(|(line, _)| line)
        .collect();
    assert_eq!(lines, [2, 6, 7]);
}

fn found(input: &str) -> Found {
    read_with(input.as_bytes(), &Options::default())
}

/// Returns the line numbers of the valid records and the errors of the others.
fn split(found: &Found) -> (Vec<u64>, Vec<String>) {
    let good = found.records.iter().filter(|(_, content)| content.is_ok());
    let bad = found.records.iter().filter_map(|(line, content)| {
        content.as_ref().err().map(|detail| format!("{line}: {detail}"))
    });
    (good.map(|(line, _)| *line).collect(), bad.collect())
}

#[test]
fn a_malformed_record_does_not_affect_others() {
    let pretty = serde_json::to_string_pretty(&listings()).unwrap();
    let cases = [
        // A missing quote, an extra quote and an extra brace.
        pretty.replace("\"K1\"", "\"K1"),
        pretty.replace("\"K1\"", "\"K\"1\""),
        pretty.replace("\"K1\",", "\"K1\"},"),
        pretty.replace("\"K1\",", "\"K1\"}"),
    ];
    for text in cases {
        let (good, bad) = split(&found(&text));
        assert_eq!((good.len(), bad.len()), (3, 1), "{bad:?}\n{text}");
        assert!(bad[0].starts_with("17: bad_json: invalid JSON in line "), "{bad:?}");
    }
}

#[test]
fn single_line_json_recovers_by_the_first_field_name() {
    let compact = Value::from(listings()).to_string();
    assert!(compact.starts_with("[{\"City\""), "names are sorted: {compact}");
    let broken = compact.replace("\"K1\"", "\"K\"1\"");
    let (good, bad) = split(&found(&broken));
    assert_eq!((good.len(), bad.len()), (3, 1), "{bad:?}");
    let first = compact.replace("\"K0\"", "\"K\"0\"");
    let found = found(&first);
    assert_eq!(found.records, []);
    let Err(ShapeError::NoEnd { line: 1, .. }) = found.end else { panic!("{:?}", found.end) };
}

#[test]
fn a_malformed_line_at_any_position_does_not_affect_others() {
    let good = "{\"ListingKey\":\"a\"}";
    let broken =
        ["{\"ListingKey\":\"a", "{\"a\":\"6\" pipe\"}", "{\"a\":1", "{\"a\":1}}", "{a}", "}"];
    for broken in broken {
        for lines in [[broken, good, good], [good, broken, good], [good, good, broken]] {
            let found = found(&lines.join("\n"));
            let sound =
                |(_, content): &&(u64, Result<String, String>)| content.as_deref() == Ok(good);
            assert_eq!(found.records.iter().filter(sound).count(), 2, "{lines:?}: {found:?}");
            assert_eq!(found.records.len(), 3, "{lines:?}: {found:?}");
        }
    }
}

#[test]
fn a_line_feed_in_a_string_rejects_only_its_record() {
    let expected =
        "1: bad_json: unescaped line feed in a string at the end of line 1: write it as \\n";
    for text in ["{\"a\":\"x\ny\"}\n{\"b\":1}\n", "{\"a\":\"x\\\ny\"}\n{\"b\":1}\n"] {
        let (good, bad) = split(&found(text));
        assert_eq!((good, bad), (vec![3], vec![expected.to_string()]), "{text}");
    }
}

#[test]
fn truncated_input_is_reported() {
    for (text, good_lines) in [
        ("[\n{\"a\":1},\n{\"a\":", vec![2]),
        ("[\n{\"a\":1},\n", vec![2]),
        ("{\"value\":[{\"a\":1},{\"a\"", vec![1]),
        ("{\"value\":[{\"a\":1}],", vec![1]),
        ("{\n\"a\":1", vec![]),
    ] {
        let (good, bad) = split(&found(text));
        assert_eq!((good, bad.len()), (good_lines, 1), "{text}: {bad:?}");
        assert!(bad[0].ends_with("it may be truncated"), "{bad:?}");
    }
}

#[test]
fn an_oversized_record_does_not_affect_others() {
    let options = Options { record_bytes_max: 40, ..Options::default() };
    let long = format!("{{\"ListingKey\": \"b\", \"x\": \"{}\"}}", "x".repeat(100));
    let short = "{\"ListingKey\": \"a\"}";
    for text in [
        format!("[{short},{long},{short}]"),
        format!("[\n  {short},\n  {long},\n  {short}\n]"),
        format!("{{\"value\": [{short},{long},{short}], \"more\": \"{}\"}}", "x".repeat(100)),
        format!("{long}\n{short}\n{short}"),
        format!("{short}\n{long}\n{short}"),
        format!("{short}{long}{short}"),
    ] {
        let (good, bad) = split(&read_with(text.as_bytes(), &options));
        assert_eq!((good.len(), bad.len()), (2, 1), "{text}: {bad:?}");
        assert!(bad[0].contains("listing_too_large"), "{bad:?}");
    }
}

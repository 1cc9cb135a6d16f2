use platbook_input::{Decimal, Encoding, Options};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::{read_in_pieces, read_with};

/// Fragments that are significant to at least one of the parsers.
const WORDS: [&str; 44] = [
    "{",
    "}",
    "[",
    "]",
    ":",
    ",",
    ";",
    "\t",
    "|",
    "\"",
    "\"\"",
    "\\",
    "\\\"",
    "\n",
    "\r\n",
    "\r",
    "  ",
    "\n  ",
    "'",
    "=",
    "\"a\"",
    "\"a\":",
    "\"ListingKey\":",
    "\"value\":[",
    "\"value\":{",
    "\"d\":{\"results\":[",
    "\"@odata.nextLink\":\"x\"",
    "{\"ListingKey\":\"a\"}",
    "{\"ListingKey\":\"a\",",
    "ListingKey",
    "ListingKey,City,ListPrice\n",
    "ListingKey;City;ListPrice\r\n",
    "sep=;\n",
    "K1,a,1.234\n",
    "K2;b;1480,5\n",
    "8.05E+11",
    "1",
    "null",
    "x",
    "é",
    "🏠",
    "\u{feff}",
    "\0",
    "<",
];

/// Fragments of RETS responses and of GeoJSON, separated by `~`.
const RETS: &str = "<DATA>~</DATA>~<DATA>\ta\t1\t</DATA>~\
    <COLUMNS>\tListingKey\tListPrice\t</COLUMNS>~</RETS>~<RETS ReplyCode='0'>~<MAXROWS/>~\
    <DELIMITER value='3B'/>~\t~;~\n~\r~\"~<~>~&amp;~&#10;~&#~<![CDATA[~]]>~é";
const GEOJSON: &str = concat!(
    r#"{~}~}}~[~]~,~"type":"Feature"~{"type":"Feature","properties":{"a":1},~"crs":~"#,
    r#""geometry":~{"coordinates":~[1,2]~1e999~null"#
);

/// Returns random fragments after a fixed start.
fn after(start: &'static str, fragments: &'static str) -> impl Strategy<Value = String> {
    let words = prop::sample::select(fragments.split('~').collect::<Vec<_>>());
    prop::collection::vec(words, 0..30).prop_map(move |words| format!("{start}{}", words.concat()))
}

fn texts() -> impl Strategy<Value = String> {
    let words = prop::sample::select(WORDS.to_vec());
    prop::collection::vec(words, 0..40).prop_map(|words| words.concat())
}

fn options() -> impl Strategy<Value = Options> {
    let encodings = [None, None, Some("windows-1252"), Some("utf-16le")];
    let encodings = encodings.map(|name| name.map(|name| name.parse::<Encoding>().unwrap()));
    let decimals = [None, Some(Decimal::Comma)];
    let limits = [5, 30, 100, 1000];
    let all = (
        prop::sample::select(encodings.to_vec()),
        prop::sample::select(decimals.to_vec()),
        prop::sample::select(limits.to_vec()),
    );
    all.prop_map(|(encoding, decimal, record_bytes_max)| Options {
        encoding,
        decimal,
        record_bytes_max,
        ..Options::default()
    })
}

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i32>().prop_map(Value::from),
        ".{0,12}".prop_map(Value::from),
        prop::sample::select(WORDS.to_vec()).prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::hash_map("[a-z\"{ ]{0,4}", inner, 0..4)
                .prop_map(|members| Value::Object(members.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

proptest! {
    #[test]
    fn records_are_independent_of_chunk_boundaries(
        text in texts(),
        options in options(),
        piece_bytes in 1..50_usize,
    ) {
        let whole = read_in_pieces(text.as_bytes(), text.len().max(1), &options);
        let cut = read_in_pieces(text.as_bytes(), piece_bytes, &options);
        prop_assert_eq!(cut, whole);
    }

    #[test]
    fn rets_and_geojson_are_independent_of_chunk_boundaries(
        text in prop_oneof![
            after("<RETS ReplyCode='0'><COLUMNS>\tListingKey\tCity\t</COLUMNS>", RETS),
            after(r#"{"type":"FeatureCollection","features":["#, GEOJSON),
            after(r#"{"type":"Feature","properties":{},"geometry":{"coordinates":"#, GEOJSON),
        ],
        options in options(),
    ) {
        read_with(text.as_bytes(), &options);
    }

    #[test]
    fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>, options in options()) {
        read_with(&bytes, &options);
        let packed = zstd::encode_all(&bytes[..], 1).expect("zstd succeeds");
        read_in_pieces(&packed, 10, &options);
    }

    #[test]
    fn serde_json_output_round_trips_in_any_layout(
        values in prop::collection::vec(values(), 1..5),
        is_pretty: bool,
        layout in 0..4_usize,
    ) {
        let listing = |(at, value): (usize, Value)| {
            json!({"ListingKey": at.to_string(), "x": value})
        };
        let listings: Vec<Value> = values.into_iter().enumerate().map(listing).collect();
        let write = |value: &Value| match is_pretty {
            true => serde_json::to_string_pretty(value).expect("JSON"),
            false => value.to_string(),
        };
        let text = match layout {
            0 => listings.iter().map(write).collect::<Vec<_>>().join("\n"),
            1 => listings.iter().map(write).collect::<Vec<_>>().concat(),
            2 => write(&json!(listings)),
            _ => write(&json!({"@odata.context": "x", "value": listings, "z": 1})),
        };
        let found = read_with(text.as_bytes(), &Options::default());
        prop_assert_eq!(found.end, Ok(()));
        let parse = |(_, content): (u64, Result<String, String>)| {
            serde_json::from_str::<Value>(&content.expect("a record")).expect("JSON")
        };
        prop_assert_eq!(found.records.into_iter().map(parse).collect::<Vec<_>>(), listings);
    }
}

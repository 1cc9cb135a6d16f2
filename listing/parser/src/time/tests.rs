use proptest::prelude::*;

use super::*;

const MORNING: u64 = 1_714_979_289_123;

#[test]
fn provider_timestamp_formats_are_parsed() {
    let exact = [
        ("1970-01-01T00:00:00Z", 0),
        ("2000-02-29T00:00:00Z", 951_782_400_000),
        ("2024-12-31T23:59:59.999Z", 1_735_689_599_999),
        ("9999-12-31T23:59:59.999Z", TIME_MS_MAX),
        ("2024-05-06T07:08:09.123Z", MORNING),
        ("2024-05-06t07:08:09.1239999z", MORNING),
        ("2024-05-06T09:08:09.123+02:00", MORNING),
        ("2024-05-06T00:38:09.123-0630", MORNING),
        ("2024-05-06T09:08:09.123+02", MORNING),
        ("2024-05-06 07:08:09.123 UTC", MORNING),
        ("2024-05-06 03:08:09.123 -0400", MORNING),
        ("5/6/2024 3:08:09.123 AM EDT", MORNING),
        ("Mon, 06 May 2024 07:08:09 GMT", MORNING - 123),
        ("2016-12-31T23:59:60Z", 1_483_228_800_000),
        ("/Date(1714979289123)/", MORNING),
        ("/Date(1714979289123-0700)/", MORNING),
        ("1714979289", MORNING - 123),
        ("1714979289123", MORNING),
        ("1714979289123456", MORNING),
        ("1714979289123456789", MORNING),
    ];
    for (text, ms) in exact {
        let expected = WrittenTime { at: TimeMs(ms), zoneless: false };
        assert_eq!(read_time(text), Some(expected), "{text}");
    }
    let local = [
        ("2024-05-06 07:08:09.123", MORNING),
        ("2024-05-06T07:08:09,1", 1_714_979_289_100),
        ("2024-05-06T07:08", 1_714_979_280_000),
        ("2024/05/06 07:08", 1_714_979_280_000),
        (" 2024-05-06 ", 1_714_953_600_000),
        ("20240506", 1_714_953_600_000),
        ("20240506T07:08:09.123", MORNING),
        ("20240506070809", MORNING - 123),
        ("20240506070809123", MORNING),
        ("05/06/2024 07:08:09", MORNING - 123),
        ("5/6/2024 7:08:09 AM", MORNING - 123),
        ("5/6/2024, 7:08:09\u{202f}AM", MORNING - 123),
        ("5/6/24 7:08", 1_714_979_280_000),
        ("5/6/2024 12:08 am", 1_714_954_080_000),
        ("5/6/2024 12:08PM", 1_714_997_280_000),
        ("May 6, 2024 7:08 a.m.", 1_714_979_280_000),
        ("06-May-2024 07:08", 1_714_979_280_000),
        ("6 May 2024", 1_714_953_600_000),
    ];
    for (text, ms) in local {
        let expected = WrittenTime { at: TimeMs(ms), zoneless: true };
        assert_eq!(read_time(text), Some(expected), "{text}");
    }
}

#[test]
fn invalid_timestamps_are_rejected() {
    let cases = [
        "",
        "now",
        "soon 2024",
        "2024",
        "0",
        "2024-13-01",
        "2024-02-30",
        "2023-02-29",
        "1900-02-29",
        "2024-00-10",
        "2024-01-00",
        "2024-05-06T",
        "2024-05-06T24:00:00",
        "2024-05-06T07",
        "2024-05-06T07:60",
        "2024-05-06T07:08:09.",
        "2024-05-06T07:08:09+25:00",
        "2024-05-06T07:08:09+2",
        "2024-05-06T07:08:09Z.",
        "1969-12-31T23:59:59Z",
        "1970-01-01T00:00:00+01:00",
        "2024-05-06Z",
        "2024-05-06T07:08:09\u{661}",
        "13/05/2024 07:08",
        "5/6/2024 13:08 PM",
        "5/6/2024 0:08 PM",
        "5/6/2024 7:08 XYZ",
        "1/2/3",
        "/Date()/",
        "1.2.3",
    ];
    for text in cases {
        assert_eq!(read_time(text), None, "{text}");
    }
}

#[test]
fn the_unit_of_a_number_depends_on_its_magnitude() {
    let at = |number: &str| read_number(number).map(|time| time.at.0);
    assert_eq!(at("1714979289"), Some(MORNING - 123));
    assert_eq!(at("1714979289.123"), Some(MORNING));
    assert_eq!(at("1.714979289123e12"), Some(MORNING));
    for garbage in ["-1", "1e300", "99999999999999999999", "253402300800000", "-0.5", "5", "2024"] {
        assert_eq!(at(garbage), None, "{garbage}");
    }
}

proptest! {
    #[test]
    fn arbitrary_text_never_panics(text: String) {
        let _either = read_time(&text);
    }

    #[test]
    fn random_timestamp_fragments_never_panic(
        parts in proptest::collection::vec(
            proptest::sample::select(vec![
                "2024", "05", "6", "7", "-", "/", ":", " ", "T", "Z", "+", "May", "PM", ".", ",",
                "é", "am", "Mon", "20240506", "GMT",
            ]),
            0..14,
        ),
    ) {
        let _either = read_time(&parts.concat());
    }
}

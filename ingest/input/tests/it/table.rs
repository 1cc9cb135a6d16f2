use platbook_input::{Decimal, Input, Options, Shape, ShapeError};

use super::{Found, read, read_with, texts};

const HEADER: &str = "ListingKey,City,PostalCode,ListPrice";

fn found(input: &str) -> Found {
    read_with(input.as_bytes(), &Options::default())
}

/// Returns the errors of the rejected records with their line numbers.
fn problems(found: &Found) -> Vec<(u64, &str)> {
    let bad = found.records.iter().filter_map(|(line, content)| {
        content.as_ref().err().map(|detail| (*line, detail.as_str()))
    });
    bad.collect()
}

#[test]
fn a_row_is_an_object_however_the_table_is_written() {
    let row =
        "{\"ListingKey\":\"K1\",\"City\":\"Seattle\",\"PostalCode\":\"02139\",\"ListPrice\":5}";
    let tables = [
        (2, format!("{HEADER}\nK1,Seattle,02139,5\n")),
        (2, format!("{HEADER}\r\nK1,Seattle,02139,5")),
        (2, format!("\u{feff}{HEADER}\n\"K1\",\"Seattle\",\"02139\",\"5\"\n\n,,,\n")),
        (2, format!("{}\nK1;Seattle;02139;5\n", HEADER.replace(',', ";"))),
        (2, format!("{}\nK1\tSeattle\t02139\t5\n", HEADER.replace(',', "\t"))),
        (2, format!("{}\nK1|Seattle|02139|5\n", HEADER.replace(',', "|"))),
        (3, format!("sep=;\r\n{}\r\nK1;Seattle;02139;5\r\n", HEADER.replace(',', ";"))),
        (5, format!("Active listings, week 3\n\n,,,\n{HEADER}\nK1,Seattle,02139,5\n")),
        (2, format!("{HEADER},\nK1,Seattle,02139,5,\n")),
        (2, " listing_key , City,PostalCode,ListPrice\nK1, Seattle ,02139, 5\n".to_string()),
        (2, "LISTINGKEY,City,PostalCode,ListPrice\n'K1,Seattle,=\"02139\",5\n".to_string()),
        (2, format!("{HEADER}\nK1,Seattle,'02139,'5\n")),
        (2, "listing key,CITY,postal_code,List Price\nK1,Seattle,02139,$5\n".to_string()),
        (2, format!(",{HEADER}\n0,K1,Seattle,02139,5\n")),
    ];
    for (line, table) in tables {
        assert_eq!(read(&table), texts(&[(line, row)]), "{table}");
    }
}

#[test]
fn cells_keep_their_text_and_empty_ones_are_null() {
    let table =
        "ListingKey,PublicRemarks,City\nK1,\"He said \"\"hi\"\",\nthen \\ left\",\nK2\nK3,x\n";
    let expected = [
        (
            2,
            "{\"ListingKey\":\"K1\",\"PublicRemarks\":\"He said \\\"hi\\\",\\nthen \\\\ left\",\
             \"City\":null}",
        ),
        (5, "{\"ListingKey\":\"K3\",\"PublicRemarks\":\"x\",\"City\":null}"),
    ];
    let found = found(table);
    assert_eq!(problems(&found), [(4, "bad_field: the row has one cell, the header has 3")]);
    let good = found.records.into_iter().filter_map(|(line, text)| Some((line, text.ok()?)));
    assert_eq!(good.collect::<Vec<_>>(), texts(&expected));
}

#[test]
fn concatenated_tables_keep_their_columns() {
    let tables = [
        "ListingKey,City\nK1,Seattle\n",
        "\u{feff}ListingKey,City\nK2,Boston\n",
        "City,ListingKey\nBath,K3\n",
    ];
    let cities = [
        (2, "{\"ListingKey\":\"K1\",\"City\":\"Seattle\"}"),
        (4, "{\"ListingKey\":\"K2\",\"City\":\"Boston\"}"),
        (6, "{\"City\":\"Bath\",\"ListingKey\":\"K3\"}"),
    ];
    assert_eq!(read(tables.concat()), texts(&cities));
}

/// Returns each row's price or error.
fn prices(table: &str, decimal: Option<Decimal>) -> Vec<String> {
    let options = Options { decimal, ..Options::default() };
    let price = |(_, content): (u64, Result<String, String>)| match content {
        Ok(text) => {
            let listing: serde_json::Value = serde_json::from_str(&text).expect("JSON");
            listing["ListPrice"].to_string()
        }
        Err(detail) => detail,
    };
    read_with(table.as_bytes(), &options).records.into_iter().map(price).collect()
}

#[test]
fn a_table_decides_its_decimal_separator_once() {
    let ambiguous = "bad_field: column ListPrice has \"1.234\", whose decimal separator is \
         ambiguous: specify --decimal comma or --decimal point";
    let table = "ListingKey\tListPrice\nK1\t1.234\n";
    assert_eq!(prices(table, None), [ambiguous]);
    assert_eq!(prices(table, Some(Decimal::Comma)), ["1234"]);
    assert_eq!(prices(table, Some(Decimal::Point)), ["1.234"]);
    assert_eq!(prices(&format!("{table}K2\t1480,5\n"), None), ["1234", "1480.5"]);
    assert_eq!(prices(&format!("{table}K2\t1480.5\n"), None), ["1.234", "1480.5"]);
    assert_eq!(prices(&format!("{table}K2\t1.5\nK3\t1,5\n"), None), [ambiguous, "1.5", "1.5"]);
    assert_eq!(prices(&table.replace('\t', ";"), None), ["1234"]);
    let other = prices("ListingKey,ListPrice\nK1,\"1480,5\"\n", Some(Decimal::Point));
    assert!(other[0].contains("ListPrice has \"1480,5\", but"), "{other:?}");
    assert_eq!(prices("ListingKey,ListPrice\nK1,on request\n", None), ["\"on request\""]);
}

#[test]
fn an_id_rounded_by_a_spreadsheet_is_rejected() {
    let found = found("ListingKey,City\n8.05E+11,Seattle\nK2,Boston\n");
    assert_eq!(found.records.len(), 2);
    assert!(problems(&found)[0].1.contains("a spreadsheet has rounded the ID"), "{found:?}");
}

#[test]
fn a_row_with_too_many_cells_does_not_affect_others() {
    let found = found("ListingKey,City\nK1,Seattle, WA\nK2,Boston,,\n");
    let expected = "bad_field: the row has more cells than the header has columns (2), such as \
         \"WA\": quote any cell that contains the separator";
    assert_eq!(problems(&found), [(2, expected)]);
    assert_eq!(found.records.len(), 2);
}

#[test]
fn an_unclosed_quote_rejects_only_its_row() {
    let rows =
        |broken: &str| format!("ListingKey,City,A\nK1,a,b\n{broken}\nK3,\"c\",d\nK4,\"e\",f\n");
    for broken in ["K2,\"Seattle,b", "K2,\"6\" pipe\",b", "K2,\"a\"b,c"] {
        let found = found(&rows(broken));
        let problems = problems(&found);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert_eq!(problems[0].0, 3);
        assert_eq!(found.records.len(), 4);
    }
    let last = found("ListingKey,City\nK1,a\nK2,\"b\nK3,c\n");
    assert_eq!(problems(&last), [(3, "bad_field: a quote is opened and not closed")]);
    assert_eq!(last.records.len(), 3);
    // The remainder of the malformed cell must not be parsed as a listing.
    let text = found("ListingKey,City,A\nK1,\"6\" pipe\nand more,x\",b\nK2,a,b\n");
    assert_eq!(problems(&text).iter().map(|(line, _)| *line).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn an_oversized_or_non_utf_8_row_does_not_affect_others() {
    let options = Options { record_bytes_max: 60, ..Options::default() };
    let long = "x".repeat(100);
    let table =
        [b"ListingKey,City\nK1,\xAE\nK2,".as_slice(), long.as_bytes(), b"\nK3,a\n"].concat();
    let found = read_with(&table, &options);
    assert_eq!(found.records.len(), 3);
    let problems = problems(&found);
    assert!(problems[0].1.starts_with("bad_utf8: byte 0xAE at byte 4 of the row"), "{problems:?}");
    assert!(problems[1].1.starts_with("listing_too_large: "), "{problems:?}");
}

#[test]
fn a_table_without_the_id_is_refused_as_a_whole() {
    let end = found("Id,City,Price\n1,Seattle,5\n2,Boston,6\n").end;
    let expected = "the listing ID column ListingKey is missing; the first row has: Id, City, \
         Price. Rename the ID column to ListingKey, or set `id` in the field mapping";
    assert_eq!(end.expect_err("no id").to_string(), expected);
    let end = found("ListingKey,City,City\n1,a,b\n").end;
    assert_eq!(end, Err(ShapeError::RepeatedColumn { name: "City".to_string() }));
}

#[test]
fn a_separator_is_one_character_of_ascii() {
    let refused = found("sep=é\ncafé,b\n").end.expect_err("no id").to_string();
    assert!(refused.contains("the first row has: café, b."), "{refused}");
}

#[test]
fn the_shape_is_known_with_the_first_record() {
    let cases = [
        ("ListingKey;City\nK1;a\n", Shape::Table { separator: ';' }),
        ("\n{\"a\":1}\n{\"a\":2}\n", Shape::Lines),
        ("{\"a\":1}", Shape::Lines),
        ("{\n\"a\":1}\n{\n\"a\":2}", Shape::Objects),
        ("[{\"a\":1}]", Shape::List),
        ("{\"value\":[{\"a\":1}]}", Shape::Page),
        ("{\"value\":{\"a\":1}}", Shape::Page),
    ];
    for (text, expected) in cases {
        let mut input = Input::new(Options::default());
        assert_eq!(input.shape(), None);
        input.push(text.into());
        input.end();
        assert!(input.next().unwrap().is_some_and(|record| record.content.is_ok()), "{text}");
        assert_eq!(input.shape(), Some(expected), "{text}");
    }
}

#[test]
fn values_and_rows_in_doubled_quotes_are_read() {
    let row = r#"{"ListingKey":"K1","City":"Kent, WA","PostalCode":null,"ListPrice":5}"#;
    let doubled = r#"""ListingKey"",""City"","""PostalCode""",""ListPrice"""#;
    for written in [
        r#"""K1"",""Kent, WA"","""",""5"""#,
        r#""""K1""","Kent, WA","","""5""""#,
        r#""K1,""Kent, WA"",,5""#,
    ] {
        for header in [HEADER, doubled] {
            assert_eq!(read(format!("{header}\r\n{written}\r\n")), texts(&[(2, row)]), "{written}");
        }
    }
    for broken in [r#"K1,""Kent,,5"#, r#"K1,""Old" Kent",,5"#] {
        let found = found(&format!("{HEADER}\n{broken}\nK2,Kent,,5\n"));
        assert_eq!((problems(&found).len(), found.records.len()), (1, 2), "{broken}");
    }
}

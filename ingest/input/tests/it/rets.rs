//! RETS search responses in the COMPACT formats.

use platbook_input::{Input, Options};

use crate::{read, read_with, texts};

const HEAD: &str = "<?xml version=\"1.0\"?>\r\n<RETS ReplyCode=\"0\" ReplyText=\"Success\">\n\
    <COUNT Records=\"2\"/><DELIMITER value = \"09\"/>\n\
    <COLUMNS>\tListingKey\tListPrice\tPublicRemarks\t</COLUMNS>\n";

/// Returns the records and the problems of an input, one on each line.
fn outcome(input: impl AsRef<[u8]>) -> String {
    let found = read_with(input.as_ref(), &Options { record_bytes_max: 200, ..Options::default() });
    let records = found.records.into_iter().map(|(_, content)| content.unwrap_or_else(|bad| bad));
    records.chain(found.end.err().map(|error| error.to_string())).collect::<Vec<_>>().join("\n")
}

#[test]
fn rows_become_records_with_their_escapes_resolved() {
    let response = format!(
        "HTTP/1.1 200 OK\r\n\r\n{HEAD}\
         <DATA>\ta\t450000.000\t\"B&amp;B\" &lt;1&#9;mi&#xE9;, R&D <b>\nnew\t</DATA>\n\
         <DATA/><DATA>\tb\t\t<![CDATA[&amp;]]>\t</DATA>\n</RETS>"
    );
    let expected = [
        (
            7,
            concat!(
                r#"{"ListingKey":"a","ListPrice":450000.000,"#,
                r#""PublicRemarks":"\"B&B\" <1\tmié, R&D <b>\nnew"}"#
            ),
        ),
        (9, r#"{"ListingKey":"b","ListPrice":null,"PublicRemarks":"&amp;"}"#),
    ];
    assert_eq!(read(response), texts(&expected));
}

#[test]
fn each_response_has_its_own_delimiter_and_columns() {
    let response = |delimiter: &str, columns: &str, data: &str| {
        format!(
            "<RETS ReplyCode='0'>{delimiter}<COLUMNS>{columns}</COLUMNS><DATA>{data}</DATA></RETS>"
        )
    };
    let input = [
        response("<DELIMITER value='7C'/>", "|ListingKey|City|", "|a|Kent|"),
        response("", "City\tListingKey\t", "\tb\t"),
        response("", "\tListingKey\tCity", "\tc\t"),
    ];
    let expected = [
        (1, r#"{"ListingKey":"a","City":"Kent"}"#),
        (1, r#"{"City":null,"ListingKey":"b"}"#),
        (1, r#"{"ListingKey":"c","City":null}"#),
    ];
    assert_eq!(read(input.concat()), texts(&expected));
}

#[test]
fn a_bad_row_does_not_affect_the_next() {
    let long = format!("\ta\t1\t{}\t", "x".repeat(900));
    for (row, expected) in [
        ("\ta\t1\tone\ttwo\t", "has 4 cells"),
        ("\ta", "has 1 cells"),
        (&long, "exceeds the limit"),
    ] {
        let found = outcome(format!("{HEAD}<DATA>{row}</DATA><DATA>\tb\t2\t\t</DATA></RETS>"));
        let (bad, good) = found.split_once('\n').unwrap();
        assert!(bad.contains(expected) && good.starts_with(r#"{"ListingKey":"b""#), "{found}");
    }
}

#[test]
fn failed_truncated_and_foreign_responses_are_named() {
    let root = "<RETS ReplyCode=\"0\">";
    for (input, expected) in [
        ("<RETS ReplyCode=\"20206\" ReplyText=\"Bad query\"/>".into(), "20206, \"Bad query\""),
        (format!("{HEAD}<RETS-STATUS ReplyCode=\"20209\"/></RETS>"), "error 20209"),
        (format!("{HEAD}<DATA>\ta\t1\t\t</DATA>"), "may be truncated"),
        (format!("{HEAD}<DATA>\ta\t1"), "may be truncated"),
        (format!("{HEAD}{HEAD}</RETS>"), "may be truncated"),
        (format!("{root}<REData><Property>"), "Format=COMPACT-DECODED"),
        (format!("{root}<METADATA-TABLE Class=\"A\">"), "RETS metadata"),
        (format!("{root}<DATA>\ta\t</DATA>"), "without COLUMNS"),
        (format!("{root}<DELIMITER value=\"tab\"/>"), "DELIMITER"),
        (format!("{root}<COLUMNS>\tA\tB\t</COLUMNS>"), "ListingKey is missing"),
    ] {
        assert!(outcome(&input).contains(expected), "{input}: {}", outcome(&input));
    }
    assert_eq!(outcome("<RETS ReplyCode=\"20201\" ReplyText=\"No Records Found\" />"), "");
}

/// Returns a response that declares an encoding, with one row.
fn declaring(encoding: &str, remarks: &[u8]) -> Vec<u8> {
    let head = HEAD.replace("?>", &format!(" encoding='{encoding}'?>"));
    [head.as_bytes(), b"<DATA>\ta\t1\t", remarks, b"\t</DATA></RETS>"].concat()
}

#[test]
fn the_declared_encoding_is_used() {
    assert!(outcome(declaring("ISO-8859-1", b"Caf\xE9")).contains("Café"));
    for encoding in ["UTF-8", "utf-16", "unknown"] {
        assert!(outcome(declaring(encoding, "Café".as_bytes())).contains("Café"), "{encoding}");
    }
}

#[test]
fn a_mislabelled_response_is_rejected_until_its_encoding_is_stated() {
    for (response, actual) in [
        (declaring("ISO-8859-1", "Café".as_bytes()), "utf-8"),
        (declaring("UTF-8", b"Caf\xE9"), "windows-1252"),
    ] {
        let problem = outcome(&response);
        assert!(problem.starts_with("bad_utf8"), "{problem}");
        assert!(problem.ends_with(&format!("pass --encoding, such as {actual}")), "{problem}");
        let options = Options { encoding: actual.parse().ok(), ..Options::default() };
        let found = read_with(&response, &options);
        assert!(found.records[0].1.as_ref().unwrap().contains("Café"), "{actual}");
    }
    // An editor that converts a file adds the mark, but leaves the declaration.
    let converted = [b"\xEF\xBB\xBF".to_vec(), declaring("ISO-8859-1", "Café".as_bytes())];
    assert!(outcome(converted.concat()).contains("Café"));
}

#[test]
fn a_response_that_the_server_cut_short_has_a_next_page() {
    let has_next = |endings: &[&str]| {
        let mut input = Input::new(Options::default());
        endings.iter().for_each(|ending| input.push(format!("{HEAD}{ending}</RETS>").into()));
        input.end();
        assert_eq!(input.next(), Ok(None));
        input.next_page().is_some()
    };
    assert!(has_next(&["<MAXROWS/>"]) && has_next(&["<RETS-STATUS ReplyCode=\"20208\"/>"]));
    assert!(!has_next(&[""]) && !has_next(&["<MAXROWS />", ""]));
}

#[test]
fn each_response_is_a_page_with_its_count() {
    let response = |rest: &str| {
        format!(
            "<RETS ReplyCode=\"0\"><COUNT Records=\"3\"/><COLUMNS>\tListingKey\t</COLUMNS>\
             <DATA>\ta\t</DATA>{rest}</RETS>"
        )
    };
    let mut input = Input::new(Options::default());
    input.push((response("<DATA>\tb\t</DATA><MAXROWS/>") + &response("")).into());
    input.end();
    while input.next().expect("the format is known").is_some() {}
    let pages = input.pages().iter();
    let pages: Vec<_> = pages.map(|page| (page.records, page.total, page.has_more)).collect();
    assert_eq!(pages, [(2, Some(3), true), (1, Some(3), false)]);
}

use platbook_input::Options;

use super::read_with;

fn refusal(input: &[u8]) -> String {
    let found = read_with(input, &Options::default());
    assert_eq!(found.records, []);
    found.end.expect_err("the format is unsupported").to_string()
}

#[test]
fn unsupported_formats_are_named_with_a_remedy() {
    let zip = |name: &str| [b"PK\x03\x04", [0; 26].as_slice(), name.as_bytes(), &[7; 99]].concat();
    let mut tar = b"listings.json".to_vec();
    tar.resize(257, 0);
    tar.extend_from_slice(b"ustar\0");
    let cases = [
        (zip("[Content_Types].xml"), "an Excel workbook (.xlsx): save the sheet as CSV UTF-8"),
        (zip("listings.json"), "a ZIP archive: unpack it first"),
        (b"PAR1\x15\x04".to_vec(), "a Parquet file: export the listings as CSV or JSON"),
        (b"BZh91AY&SY".to_vec(), "compressed with bzip2: unpack it first"),
        (b"\xFD7zXZ\0\0".to_vec(), "compressed with xz: unpack it first"),
        (b"%PDF-1.7\n".to_vec(), "a PDF document: export the listings as CSV or JSON"),
        (tar, "a tar archive: unpack it first"),
        (b"\x7FELF\x02\x01\x01\0\0\0".to_vec(), "binary data: export the listings as CSV or JSON"),
        (
            b"\n<!DOCTYPE html>\n<html>\n".to_vec(),
            "an HTML page: check whether the download returned an error page",
        ),
        (b"<?xml version=\"1.0\"?><RETS/>".to_vec(), "XML: export the listings as CSV or JSON"),
    ];
    for (input, expected) in cases {
        assert_eq!(refusal(&input), format!("the input is {expected}"));
        let twice = zstd::encode_all(&input[..], 1).unwrap();
        assert_eq!(refusal(&twice), format!("the input is {expected}"));
    }
}

#[test]
fn unrecognised_text_is_quoted_in_the_error() {
    let expected = "the input is neither JSON nor a table with a column ListingKey; it begins with \
                    \"eyJMaXN0aW5nS2V5IjoiYSJ9\"";
    assert_eq!(refusal(b"\neyJMaXN0aW5nS2V5IjoiYSJ9\n"), expected);
}

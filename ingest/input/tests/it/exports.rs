//! Portal exports and Excel workbooks. `exports/generate.py` writes the workbooks.

use platbook_input::{Options, Reader};
use serde_json::{Value, json};

use super::{plain, read, read_with};

const REDFIN: &str = include_str!("../exports/redfin.csv");
const REPORT: &[u8] = include_bytes!("../exports/report.xlsx");
const TWO_SHEETS: &[u8] = include_bytes!("../exports/two-sheets.xlsx");
const ROW: &str = concat!(
    r#"{"ListingKey":"805000000001","PostalCode":"02139","ListPrice":450000,"LotSizeAcres":1.234,"#,
    r#""CloseDate":"2024-05-06","ModificationTimestamp":"2024-05-06T07:08:09","#,
    r#""WaterfrontYN":"false","PublicRemarks":"Café, \"as is\"\nNew roof"}"#,
);

type Row = (u64, Result<String, String>);

fn workbook(bytes: &[u8], sheet: Option<&str>) -> Result<Vec<Row>, String> {
    let mut reader = Reader::new(bytes, Options::default()).with_sheet(sheet.map(String::from));
    let records = std::iter::from_fn(|| reader.try_next().transpose());
    records.map(|record| record.map(plain).map_err(|error| format!("{error:?}"))).collect()
}

fn column(table: &str, name: &str) -> Value {
    let rows = read(table).into_iter();
    rows.map(|(_, row)| serde_json::from_str::<Value>(&row).unwrap()[name].take()).collect()
}

#[test]
fn portal_rows_get_an_id_and_a_postal_code() {
    assert_eq!(column(&REDFIN.repeat(2), "ListingKey"), json!(["R1", "home-12", "R1", "home-12"]));
    assert_eq!(column(REDFIN, "PostalCode"), json!(["97033", "97033"]));
    assert_eq!(column(REDFIN, "PRICE"), json!([410_000, 690_000]));
    let homeharvest = include_str!("../exports/homeharvest.csv");
    assert_eq!(column(homeharvest, "ListingKey"), json!(["2901", "22"]));
    assert_eq!(column("property_id;zip_code\n21,0;97033\n", "ListingKey"), json!(["21"]));
    assert_eq!(column(homeharvest, "StateOrProvince"), json!(["MA", "MA"]));
}

#[test]
fn a_portal_row_without_a_reliable_id_is_rejected() {
    let found = read_with(b"MLS#,ZIP\nN/A,97033\n8.05E+11,97033\nTotal,\n", &Options::default());
    assert_eq!(found.records.iter().filter(|(_, row)| row.is_err()).count(), 3);
}

#[test]
fn a_configured_id_column_leaves_portal_rows_unchanged() {
    let options = Options { id_name: "MLS#".to_string(), ..Options::default() };
    let found = read_with(b"MLS#,ZIP,PRICE\na,97033,5\n", &options);
    assert_eq!(found.records, [(2, Ok(r#"{"MLS#":"a","ZIP":"97033","PRICE":"5"}"#.to_string()))]);
}

#[test]
fn workbook_rows_keep_their_values_and_row_numbers() {
    let rows = workbook(REPORT, None).unwrap();
    let [(4, Ok(row)), (6, Err(id)), (7, Err(formula))] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!(row, ROW);
    assert!(id.contains("rounded the ID") && formula.contains("#DIV/0!"), "{rows:?}");
}

#[test]
fn several_sheets_of_listings_require_a_choice() {
    assert!(workbook(TWO_SHEETS, None).unwrap_err().contains("--sheet"));
    assert!(workbook(TWO_SHEETS, Some("Other")).unwrap_err().contains("Active"));
    assert_eq!(workbook(TWO_SHEETS, Some("Sold")), Ok(vec![(2, Ok(ROW.to_string()))]));
}

#[test]
fn a_truncated_workbook_is_an_error() {
    for length in (4..REPORT.len()).step_by(499) {
        assert!(workbook(&REPORT[..length], None).unwrap_err().contains("corrupt"), "{length}");
    }
}

#[test]
fn a_zip_column_supplies_a_missing_postal_code() {
    let table = "ListingKey,Zip Code,State\na,2139,MA\n";
    assert_eq!(column(table, "PostalCode"), json!(["2139"]));
    assert_eq!(column(table, "Zip Code"), json!(["2139"]));
    assert_eq!(column(table, "StateOrProvince"), json!(["MA"]));
    assert_eq!(column("ListingKey,PostalCode,Zip\na,98117,1\n", "PostalCode"), json!(["98117"]));
}

//! An analyst's questions get the right answer or a warning, and the same answer in DuckDB.

use std::path::Path;

use serde_json::json;

use crate::queries::{both, sql};
use crate::store::Warehouse;

/// Imports a home that was sold twice, and two others with a placeholder for a parcel number.
pub(crate) fn import(dir: &Path, day: &str, price: u32) -> Warehouse {
    let sales = [
        ("a", "012-34", 1, price),
        ("b", "1234", 6, 600_000),
        ("c", "000", 1, 490_000),
        ("d", "000", 6, 450_000),
    ];
    let lines = sales.map(|(id, parcel, month, price)| {
        let listing = json!({
            "ListingKey": id, "PostalCode": "98103", "StandardStatus": "Closed",
            "ParcelNumber": parcel, "ListPrice": 500_000, "ClosePrice": price,
            "CloseDate": format!("2020-0{month}-15"), "WaterfrontYN": id == "b",
            "View": ["Lake", "Park"], "Note": null,
        });
        listing.to_string()
    });
    let file = dir.join("sales.ndjson");
    std::fs::write(&file, lines.join("\n")).expect("the file is written");
    let warehouse = Warehouse::offline(dir);
    warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", day]);
    warehouse
}

#[test]
fn answers_equal_those_of_duckdb_and_misleading_ones_have_a_warning() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = import(dir.path(), "2026-12-01", 400_000);
    warehouse.run("compact");
    let json = "SELECT id, body->'View'->>1, json_extract_string(body, '$.View[0]'), body->>'Note' \
                FROM listing_changes WHERE (body->>'WaterfrontYN') = 'true'";
    let ratio = "SELECT avg(close_price / list_price) FROM listing_changes";
    for (words, expected) in [
        (&[json][..], "b,Park,Lake,"),
        (&[ratio], "0.25"),
        (&["SELECT median(length(id) + close_price / 480000) FROM listings_at()"], "1.5"),
        (&["SELECT id FROM listing_sales ORDER BY home DESC, id"], "c d a b"),
        (&["SELECT count(*) FROM listings_at($1)", "2026-11-30 12:00"], "0"),
        (&["SELECT count(*) FROM listings_at($1)", "now"], "4"),
        (&["@sale_to_list", "98103"], "2020-01,0.89,2 2020-06,1.05,2"),
        (&["@resales", "98103"], "2020-06-15,b,a,2020-01-15,400000.0,600000.0,0.5"),
    ] {
        let results: [String; 2] = both(&warehouse.dir, words).into();
        let rows = results.map(|text| text.lines().skip(1).collect::<Vec<_>>().join(" "));
        assert_eq!(rows, [expected; 2], "{words:?}");
    }
    let warning = |query| String::from_utf8(sql(&warehouse.dir, query, &[]).stderr).expect("UTF-8");
    assert!(warning(ratio).contains("integer division"));
    assert!(warning("SELECT to_char(day, 'YYYY-MM') FROM listing_sales").contains("%Y-%m-%d"));
    assert!(warning("SELECT list_price::float FROM listing_changes").contains("seven digits"));
    let safe = "SELECT 1.0 * close_price / list_price, list_price / 1000 FROM listing_history";
    assert_eq!(warning(safe), "");
    import(dir.path(), "2026-12-02", 410_000);
    assert!(warning(safe).contains("stale"));
    assert_eq!(warning(json), "");
}

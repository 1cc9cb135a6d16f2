use platbook_parser::parse_time;

use super::*;

fn page(records: u64, next: &str) -> Page {
    let next = (!next.is_empty()).then(|| format!("https://mls.example/Property?{next}"));
    Page { records, next, ..Page::default() }
}

fn examine(pages: Vec<Page>) -> Findings {
    let listings = pages.iter().map(|page| page.records).sum();
    Completeness { files: Vec::new(), pages }.findings(listings, parse_time("2026-03-01T00:00:00Z"))
}

/// Returns the gap in pages of 100 records with the given links. An empty link ends a download.
fn gap(links: &[&str]) -> String {
    examine(links.iter().map(|link| page(100, link)).collect()).gap.unwrap_or_default()
}

#[test]
fn links_reveal_a_missing_first_middle_or_last_page() {
    for (links, expected) in [
        (&["$skip=200", "", "$skip=100"][..], ""),
        (&["$skip=100", "$skip=200"], "the copy links to further pages that are missing"),
        (&["%24skip=200", ""], "the page with records 1 to 100 is missing"),
        (&["$top=100&$skip=100", "$skip=300", ""], "the page with records 101 to 200 is missing"),
        (&["$top=120&$skip=120", "$top=120&$skip=240", ""], ""),
        (&["page=2", "page=3", ""], ""),
        (&["page=3", ""], "page 1 is missing"),
        (&["page=2", "page=4", ""], "page 2 is missing"),
        (&["$skiptoken=100", "$skiptoken=300", ""], "the page at $skiptoken=100 is missing"),
        (&["$skiptoken=117", "$skiptoken=940", ""], ""),
        (
            &["$filter=PropertyType eq 'Land'", "$filter=PropertyType eq 'Farm'", ""],
            "the copy links to further pages that are missing",
        ),
    ] {
        assert_eq!(gap(links), expected, "{links:?}");
    }
}

#[test]
fn a_total_either_reveals_a_missing_page_or_rules_it_out() {
    let counted = |total| vec![Page { total, ..page(100, "$skiptoken=x") }, page(100, "")];
    let short = examine(counted(Some(300))).gap.unwrap();
    assert_eq!(short, "the copy has 200 listings, but its pages count 300");
    assert_eq!(examine(counted(Some(200))).unverified_part, None);
    assert_eq!(examine(counted(Some(100))).unverified_part, Some(100), "it counts one page");
    assert_eq!(examine(counted(None)).unverified_part, Some(100));
}

#[test]
fn a_filter_is_a_gap_unless_it_names_the_source_or_continues_the_download() {
    for (filter, is_gap) in [
        ("ModificationTimestamp%20gt%202026-02-01T00:00:00Z", true),
        ("ModificationTimestamp+ge+datetime'2026-03-01T00:00:00Z'", true),
        ("BridgeModificationTimestamp gt 2026-04-01T00:00:00Z", true),
        ("City eq 'Salem'", true),
        ("contains(City,'a eq b')", true),
        ("ListPrice ge 500000", true),
        ("ModificationTimestamp gt 2026-04-01T00:00:00Z", false),
        ("ModificationTimestamp gt 1970-01-01T00:00:00Z", false),
        ("OriginatingSystemName eq 'City eq x' and MlgCanView eq true", false),
        ("FeedTypes/any(t: t eq 'IDX') and ListingKey gt '17'", false),
        ("StandardStatus eq Odata.Models.StandardStatus'Active'", false),
        ("'", false),
    ] {
        assert_eq!(!gap(&[&format!("$filter={filter}"), ""]).is_empty(), is_gap, "{filter}");
    }
    let found = examine(vec![page(1, "$select=a&$filter=PostalCode in ('1','2')"), page(1, "")]);
    assert_eq!(found.filtered, [Field::PostalCode]);
}

#[test]
fn a_numbered_series_of_files_must_have_no_gap() {
    for (names, missing) in [
        ("p1.json p2.json p3.json", None),
        ("2026-12/p000.json 2026-12/p001.json", None),
        ("p1.json p3.json", Some(2)),
        ("é/p2.json é/p3.json", Some(1)),
        ("skip-0.json skip-100.json skip-300.json", Some(200)),
        ("part-1-of-3.csv part-2-of-3.csv", Some(3)),
        ("page-2.json", Some(1)),
        ("part-1-of-2.csv", Some(2)),
        ("a1.json a2.json b1.json b3.json", Some(2)),
        ("98103.csv 98105.csv sales-2021.csv sales-2024.csv copy7.csv", None),
    ] {
        let found = numbering::gap(&names.split(' ').collect::<Vec<_>>(), 100);
        let number = found.map(|text| text.split(' ').nth(1).unwrap().parse::<u64>().unwrap());
        assert_eq!(number, missing, "{names}");
    }
}

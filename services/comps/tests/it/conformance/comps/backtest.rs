//! `platbook comps backtest`.

use std::fs;

use super::*;

#[test]
fn king_county_meets_the_accuracy_targets() {
    let dir = tempfile::tempdir().unwrap();
    let mut sales = sales("");
    for (index, sale) in sales.iter_mut().enumerate() {
        let percent = [120, 125, 125, 125, 130][index % 5];
        sale["ListPrice"] = (sale["ClosePrice"].as_u64().unwrap() * percent / 100).into();
    }
    fs::write(dir.path().join("sales"), ndjson(&sales)).unwrap();
    let report = run(dir.path(), "backtest sales -o json --estimates out.csv --plot out.svg");
    let report: Value = serde_json::from_str(&report.unwrap()).unwrap();
    let overall = &report["overall"];
    let number = |path| overall.pointer(path).unwrap().as_f64().unwrap();
    assert!(number("/comps/median_error") <= 0.0805, "{overall}");
    let flagged = &report["asking_prices"][1];
    assert!(flagged["name"] == "possible" && flagged["near_estimate"] == 0.0, "{flagged}");
    assert!((flagged["median_over_asking"].as_f64().unwrap() + 0.2).abs() < 1e-4, "{flagged}");
    assert!((0.77..=0.83).contains(&number("/comps/coverage")), "{overall}");
    assert!((0.13..0.16).contains(&number("/baseline/median_error")), "{overall}");
    assert!(number("/estimated") >= 0.97 * 8_654.0, "{overall}");
    for group in report["by_estimate"].as_array().unwrap().iter().chain([&report["current_model"]])
    {
        assert!(group["bias"].as_f64().unwrap().abs() < 0.03, "{group}");
    }
    assert!(report["likely_close"]["median_error"].as_f64().unwrap() < 1e-4, "{report}");
    assert_eq!(report["by_zip"].as_array().unwrap().len(), 70);
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    assert!(read("out.csv").starts_with("ListingKey,p02,p10,estimate,p90\n"));
    assert!(read("out.svg").contains("<circle") && !read("out.svg").contains("NaN"));
}

#[test]
fn a_spreadsheet_is_read_and_every_unused_record_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let mut table = "\u{feff}ListingKey;Sold Price;Sold Date;Sq Ft;Lat;Lng\r\n".to_string();
    for sale in sales("98006") {
        let fields = ["ClosePrice", "CloseDate", "LivingArea", "Latitude", "Longitude"];
        let cells = fields.map(|field| sale[field].to_string().replace('.', ","));
        table += &format!("@{};{}\r\n", id(&sale), cells.join(";"));
    }
    table += "gift;1;20150101;1500;47,55;-122,15\r\nnowhere;500000;20150101;1500;;\r\n";
    let backtest = |text: &str, flags: &str| {
        fs::write(dir.path().join("in.csv"), text).unwrap();
        run(dir.path(), &format!("backtest in.csv{flags}"))
    };
    let report = backtest(&table, " --estimates out.csv").unwrap();
    assert!(report.contains("Skipped records: 1 no_location, 1 no_plausible_price."), "{report}");
    assert!(fs::read_to_string(dir.path().join("out.csv")).unwrap().contains("\n'@2015"));
    let short: String = table.split_inclusive('\n').take(60).collect();
    for (text, flags, expected) in [
        (table.as_str(), " --estimates ./in.csv", "is an input file"),
        (&table.replace("Sq Ft", "Size"), "", "no_area"),
        (&short, "", "100 earlier sales"),
        (&short, " --rents", "no usable leases"),
        ("", "", "no usable sales"),
    ] {
        let error = backtest(text, flags).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn resales_at_unchanged_relative_prices_refute_the_estimates_of_flagged_homes() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = sales("98052");
    for sale in all.clone() {
        let date = sale["CloseDate"].as_str().unwrap().replacen("2014", "2017", 1);
        let date = date.replacen("2015", "2018", 1);
        let price = sale["ClosePrice"].as_u64().unwrap() * 13 / 10;
        let key = format!("again-{}", id(&sale));
        all.push(with(&sale, json!({"ListingKey": key, "CloseDate": date, "ClosePrice": price})));
    }
    fs::write(dir.path().join("sales"), ndjson(&all)).unwrap();
    let report = run(dir.path(), "backtest sales -o json").unwrap();
    let flagged = &serde_json::from_str::<Value>(&report).unwrap()["resales"][0];
    let bias = |of: &str| flagged[of]["bias"].as_f64().unwrap();
    assert!(bias("estimate") > 0.15 && bias("value").abs() < 0.03, "{flagged}");
    assert!(bias("default_value") > bias("value"), "{flagged}");
    assert_eq!(flagged["without_asking_price"], flagged["resales"]);
}

#[test]
fn a_ranking_is_replayed_from_earlier_sales_and_scored_against_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let first = [sales("98052"), sales("98053")].concat();
    // Every fifth home of 2015 is a fixer at 60% of its worth, and is resold in January 2016.
    let report = |resale_percent: u64| {
        let mut all = first.clone();
        let is_late = |sale: &&mut Value| sale["CloseDate"].as_str() > Some("2015");
        let mut resales = Vec::new();
        for sale in all.iter_mut().filter(is_late).step_by(5) {
            let worth = sale["ClosePrice"].as_u64().unwrap();
            let again = json!({"ListingKey": format!("again-{}", id(sale)),
                "CloseDate": "2016-01-15", "ClosePrice": worth * resale_percent / 100});
            resales.push(with(sale, again));
            *sale = with(sale, json!({"PropertyCondition": "Fixer", "ClosePrice": worth * 6 / 10}));
        }
        // Too few resales for a month of their own, which would rank them too.
        resales.truncate(19);
        fs::write(dir.path().join("sales"), ndjson(&[all, resales].concat())).unwrap();
        serde_json::from_str::<Value>(&run(dir.path(), "backtest sales -o json").unwrap()).unwrap()
    };
    let [good, bad] = [100, 70].map(report);
    let number = |of: &Value, path: &str| of.pointer(path).and_then(Value::as_f64).expect(path);
    let [stated, realised] = ["stated", "realised"].map(|figure| {
        let path = format!("/ranking/rankings/0/quick_resales/{figure}/value");
        [&good, &bad].map(|report| number(report, &path))
    });
    assert!(stated[0] == stated[1] && realised[0] > realised[1] + 0.2, "{stated:?} {realised:?}");
    let fixers = &bad["quick_resales"][0];
    assert_eq!(fixers["value"], fixers["default_value"], "no resale precedes a purchase");
    assert!(fixers["name"] == "needs work" && number(fixers, "/value/bias/interval/0") > 0.1);
}

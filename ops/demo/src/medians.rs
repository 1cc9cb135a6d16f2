//! Computes monthly median sale prices per ZIP from the expected listings.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Expected;

/// The median by ZIP and month, such as `2014-05`.
pub type Medians = BTreeMap<(String, String), f64>;

/// Computes the monthly medians for `zips`.
pub fn expected(expected: &Expected, zips: &[&str]) -> Medians {
    let mut prices: BTreeMap<(String, String), Vec<f64>> = BTreeMap::new();
    for zip in zips {
        for listing in expected.zips.get(*zip).into_iter().flat_map(BTreeMap::values) {
            let listing: Value = serde_json::from_str(listing).unwrap_or_default();
            let month = listing["CloseDate"].as_str().and_then(|date| date.get(..7));
            if let (Some(month), Some(price)) = (month, listing["ClosePrice"].as_f64()) {
                prices.entry((zip.to_string(), month.to_string())).or_default().push(price);
            }
        }
    }
    prices.into_iter().map(|(month, prices)| (month, median(prices))).collect()
}

fn median(mut prices: Vec<f64>) -> f64 {
    prices.sort_by(f64::total_cmp);
    let (low, high) = ((prices.len() - 1) / 2, prices.len() / 2);
    f64::midpoint(prices[low], prices[high])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_median_lies_between_the_two_in_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), 2.5);
    }

    #[test]
    fn sales_count_in_their_zip_and_month() {
        let sale =
            |date: &str, price: u64| format!(r#"{{"CloseDate":"{date}","ClosePrice":{price}}}"#);
        let of = |sales: &[String]| {
            sales.iter().enumerate().map(|(at, sale)| (at.to_string(), sale.clone())).collect()
        };
        let zip = [sale("2014-05-02", 10), sale("2014-05-30", 20), sale("2014-06-01", 7)];
        let other = [sale("2014-05-02", 1)];
        let zips = [("98103".to_string(), of(&zip)), ("98115".to_string(), of(&other))].into();
        let found = expected(&Expected { zips, ..Expected::default() }, &["98103", "98199"]);
        let month = |month: &str| ("98103".to_string(), month.to_string());
        assert_eq!(found, [(month("2014-05"), 15.0), (month("2014-06"), 7.0)].into());
    }
}

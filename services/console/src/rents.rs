//! The firm's table of rents, which a rental plan uses unless it has a table of its own.
//!
//! It is stored in the roster, from which the alerts service reads it too. Links and saved searches
//! therefore hold no copy, and follow its changes.

use platbook_criteria::strategy::terms::Terms;

use crate::reply::ApiResult;

const TERM: &str = "rent_table";
/// With this, a link chooses the firm's table over the one in its reader's defaults.
const FIRMS: &str = "rent_table=firm";

/// Refuses a table that comps would refuse.
pub(crate) fn check(table: &str) -> ApiResult<()> {
    let terms = [("plan", "rental"), (TERM, table)];
    Terms::take(&mut terms.map(|(name, text)| (name.into(), text.into())).into()).map(drop)
}

/// Adds the firm's `table` to a query for comps, if it applies.
pub(crate) fn complete(query: &str, table: &str) -> String {
    let mut pairs: Vec<&str> = query.split('&').filter(|pair| *pair != FIRMS).collect();
    let has_own = pairs.iter().any(|pair| pair.split('=').next() == Some(TERM));
    let added = format!("{TERM}={}", platbook_http::encode(table));
    if pairs.contains(&"plan=rental") && !has_own && !table.is_empty() {
        pairs.push(&added);
    }
    pairs.join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rental_without_its_own_table_gets_the_firms() {
        for (query, table, expected) in [
            ("plan=rental&down=5", "98103-900", "plan=rental&down=5&rent_table=98103-900"),
            ("rent_table=firm&plan=rental", "98103-900", "plan=rental&rent_table=98103-900"),
            ("plan=rental&rent_table=98004-1", "98103-900", "plan=rental&rent_table=98004-1"),
            ("plan=resale&rent_table=firm", "98103-900", "plan=resale"),
            ("plan=rental", "", "plan=rental"),
            ("", "98103-900", ""),
        ] {
            assert_eq!(complete(query, table), expected);
        }
    }

    #[test]
    fn a_table_is_checked_as_comps_checks_it() {
        assert!(check("").is_ok() && check("98103-1500--2400").is_ok());
        assert!(check("98103-1500&view=full").is_err());
    }
}

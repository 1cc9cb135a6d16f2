//! The `strategy` of a saved search, which has the parameters of the comps service's ranking.

use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_criteria::strategy::Strategy;
use platbook_criteria::strategy::activity::ActivityFilter;
use url::form_urlencoded;

const BYTES_MAX: usize = 4_000;
const RENT_TABLE: &str = "rent_table";

/// Returns whether a strategy is a rental without a table of rents of its own.
pub(crate) fn needs_firm_rents(query: &str) -> bool {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    { pairs }.any(|(name, value)| name == "plan" && value == "rental")
        && pairs.all(|(name, _)| name != RENT_TABLE)
}

pub(crate) struct Conditions {
    pub(crate) activity: ActivityFilter,
    pub(crate) strategy: Option<Strategy>,
}

impl Conditions {
    /// `firm_rents` is the table of a rental that [has none](needs_firm_rents). It may be empty.
    pub(crate) fn parse(query: &str, firm_rents: &str) -> Result<Conditions, ApiError> {
        if query.is_empty() || query.len() > BYTES_MAX {
            return Err(bad(format!("strategy: expected a query of at most {BYTES_MAX} bytes")));
        }
        let mut pairs = Vec::from_iter(form_urlencoded::parse(query.as_bytes()).into_owned());
        if !firm_rents.is_empty() && needs_firm_rents(query) {
            pairs.push((RENT_TABLE.into(), firm_rents.into()));
        }
        let activity = ActivityFilter::take(&mut pairs)?;
        let strategy = Strategy::take(&mut pairs)?;
        if let Some((name, _)) = pairs.first() {
            return Err(bad(format!("strategy: `{name}` is unknown, repeated or needs a `plan`")));
        }
        Ok(Conditions { activity, strategy })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_openapi_document_allows_the_longest_strategy() {
        let document: Value = serde_json::from_str(include_str!("../api/openapi.json")).unwrap();
        let limit = "/components/schemas/Search/allOf/1/properties/strategy/maxLength";
        assert_eq!(document.pointer(limit), Some(&Value::from(BYTES_MAX)));
    }
}

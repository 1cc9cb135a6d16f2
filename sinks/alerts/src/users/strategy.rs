//! The `strategy` of a saved search, which has the parameters of the comps service's ranking.

use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_criteria::internal::{ActivityFilter, Strategy};
use url::form_urlencoded;

const BYTES_MAX: usize = 4_000;

pub(crate) struct Conditions {
    pub(crate) activity: ActivityFilter,
    pub(crate) strategy: Option<Strategy>,
}

impl Conditions {
    pub(crate) fn parse(query: &str) -> Result<Conditions, ApiError> {
        if query.is_empty() || query.len() > BYTES_MAX {
            return Err(bad(format!("strategy: expected a query of at most {BYTES_MAX} bytes")));
        }
        let mut pairs = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let activity = ActivityFilter::take(&mut pairs)?;
        let strategy = Strategy::take(&mut pairs)?;
        if let Some((name, _)) = pairs.first() {
            return Err(bad(format!("strategy: `{name}` is unknown, repeated or needs a `plan`")));
        }
        Ok(Conditions { activity, strategy })
    }
}

//! The conditions of a saved search beyond the filters that it shares with search.

use std::ops::Not;

use platbook_api::ApiError;
use platbook_criteria::{bad, value};
use serde::{Deserialize, Serialize};

use crate::users::strategy::Conditions;

/// The fields that may have several values.
pub(crate) const LISTS: [&str; 3] = ["keywords", "caveat", "without_caveat"];
const CAVEATS: &str =
    "needs_work, as_is, teardown, distressed, restricted, fractional, land_lease, any";
const KEYWORDS_MAX: usize = 40;
const KEYWORD_BYTES_MAX: usize = 400;

/// Field names are stored and appear in the API.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Refinements {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) keywords: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) min_discount: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    caveat: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_caveat: Vec<String>,
    #[serde(skip_serializing_if = "Not::not")]
    distressed: bool,
    /// Whether only the user's favourites match.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) favourites: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) paused: bool,
    /// The query that [`Conditions`] parses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) strategy: Option<String>,
}

impl Refinements {
    /// Removes its own fields from those of a request.
    pub(crate) fn take(fields: &mut Vec<(String, String)>) -> Result<Refinements, ApiError> {
        let mut found = Refinements::default();
        for (name, text) in std::mem::take(fields) {
            match name.as_str() {
                "keywords" => found.keywords.push(keyword(text)?),
                "min_discount" => found.min_discount = Some(value(&name, &text)?),
                "caveat" => found.caveat.push(caveat(&name, text)?),
                "without_caveat" => found.without_caveat.push(caveat(&name, text)?),
                "distressed" => found.distressed = value(&name, &text)?,
                "favourites" => found.favourites = value(&name, &text)?,
                "paused" => found.paused = value(&name, &text)?,
                "strategy" => found.strategy = Some(Conditions::parse(&text, "").map(|_| text)?),
                _ => fields.push((name, text)),
            }
        }
        if found.min_discount.is_some_and(|share| !(0.0..=1.0).contains(&share)) {
            return Err(bad("min_discount: expected a fraction such as 0.15"));
        }
        if found.keywords.len() > KEYWORDS_MAX {
            return Err(bad(format!("keywords: the limit is {KEYWORDS_MAX}")));
        }
        Ok(found)
    }

    /// Returns whether any condition applies only to opportunities.
    pub(crate) fn concern_opportunities(&self) -> bool {
        let has_caveats = self.distressed || self.caveat.len() + self.without_caveat.len() > 0;
        self.min_discount.is_some() || has_caveats && self.strategy.is_none()
    }

    /// Applies the same rules as the comps service's list of opportunities.
    pub(crate) fn accept_caveats(&self, caveats: &[String], is_distressed: bool) -> bool {
        let names =
            |list: &[String], caveat: &str| list.iter().any(|it| it == caveat || it == "any");
        let has_one_of = |list| caveats.iter().any(|caveat| names(list, caveat));
        (!is_distressed || self.distressed || names(&self.caveat, "distressed"))
            && (self.caveat.is_empty() || has_one_of(&self.caveat))
            && !has_one_of(&self.without_caveat)
    }
}

fn keyword(text: String) -> Result<String, ApiError> {
    let has_words = text.split('|').all(|phrase| phrase.contains(char::is_alphanumeric));
    let invalid = || bad(format!("keywords: expected words, of at most {KEYWORD_BYTES_MAX} bytes"));
    (has_words && text.len() <= KEYWORD_BYTES_MAX).then_some(text).ok_or_else(invalid)
}

fn caveat(name: &str, text: String) -> Result<String, ApiError> {
    let is_known = CAVEATS.split(", ").any(|known| known == text);
    is_known.then_some(text).ok_or_else(|| bad(format!("{name}: expected one of {CAVEATS}")))
}

//! The state of repair of a home.

use platbook_listing::names::contains_any;
use platbook_listing::{Field, Listing};
use serde::{Deserialize, Serialize};

use crate::Remarks;

/// Parts of the values of `PropertyCondition`. The first match wins.
const NAMES: [(Condition, &str); 5] = [
    (Condition::Poor, "fixer|poor|teardown|needs|repairsmajor"),
    (Condition::Fair, "fair|belowaverage|repairscosmetic"),
    (Condition::Excellent, "verygood|excellent"),
    (Condition::Good, "good|aboveaverage|updated|remodeled|renovated|turnkey"),
    (Condition::Average, "average"),
];

/// The state of repair of a home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// It needs major repairs.
    Poor,
    /// It is worn or dated.
    Fair,
    /// It is neither worn nor updated.
    Average,
    /// It is updated.
    Good,
    /// It is thoroughly renovated.
    Excellent,
}

impl Condition {
    /// Returns a number from -2 to 2.
    pub(crate) fn grade(self) -> i8 {
        self as i8 - 2
    }

    pub(crate) fn from_grade(grade: i8) -> Option<Condition> {
        NAMES.iter().map(|(condition, _)| *condition).find(|one| one.grade() == grade)
    }

    /// Returns the condition in `PropertyCondition`.
    pub(crate) fn stated(listing: &Listing<'_>) -> Option<Condition> {
        let text = listing.words(Field::PropertyCondition).join(",");
        NAMES.iter().find(|(_, parts)| contains_any(&text, parts)).map(|(condition, _)| *condition)
    }

    /// Returns the condition, and whether it is inferred from the remarks.
    pub(crate) fn read(
        listing: &Listing<'_>,
        remarks: Option<&Remarks<'_>>,
    ) -> (Option<Condition>, bool) {
        match (Condition::stated(listing), remarks) {
            (Some(stated), _) => (Some(stated), false),
            (None, Some(remarks)) => (Some(remarks.condition()), true),
            (None, None) => {
                // "Resale" says only that the home is not new, so any remarks take precedence.
                let text = listing.words(Field::PropertyCondition).join(",");
                (contains_any(&text, "resale").then_some(Condition::Average), false)
            }
        }
    }
}

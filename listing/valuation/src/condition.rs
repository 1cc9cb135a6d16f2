//! The state of repair of a home.

use platbook_listing::names::{contains_any, is_any};
use platbook_listing::{Field, Listing};
use serde::{Deserialize, Serialize};

use crate::Remarks;

/// Parts of one value of `PropertyCondition`. The first match wins.
const NAMES: [(Condition, &str); 8] = [
    (Condition::Average, "norepair|nowork|needsno"),
    (
        Condition::Poor,
        "fixer|poor|teardown|repairsmajor|repairmajor|majorrepair|majorrehab|majorwork|handyman|\
         uninhabitable|unlivable|gutted",
    ),
    (Condition::Fair, "cosmetic|minorrepair|repairminor|repairsminor"),
    (Condition::Poor, "needs|needed|repairsrequired|rehabpotential|tlc|damaged"),
    (Condition::Fair, "fair|belowaverage|outdated|notupdated|notrenov|unrenov|notremod"),
    (Condition::Excellent, "verygood|excellent|likenew"),
    (Condition::Good, "good|aboveaverage|updated|remod|renov|rehabbed|restored|turnkey|showswell"),
    (Condition::Average, "average"),
];
/// Whole values, including the ratings of the Uniform Appraisal Dataset.
const CODES: [(Condition, &str); 5] = [
    (Condition::Poor, "c5|c6|shell|rehab|underrenovation"),
    (Condition::Fair, "dated"),
    (Condition::Average, "c4"),
    (Condition::Good, "c3"),
    (Condition::Excellent, "c1|c2"),
];
/// Parts of the values that are known to say nothing about the state of repair.
const NEUTRAL: &str = "resale|existing|new|construction|built|proposed|complete|asis|remarks|\
                       unknown|other|addition|permit|termite";

fn parse(value: &str) -> Option<Condition> {
    let code = CODES.iter().find(|(_, names)| is_any(value, names));
    let found = code.or_else(|| NAMES.iter().find(|(_, parts)| contains_any(value, parts)));
    found.map(|(condition, _)| *condition)
}

/// Returns the values of `PropertyCondition` that are ignored because their meaning is unknown.
pub fn unknown_conditions(listing: &Listing<'_>) -> Vec<String> {
    let mut values = listing.words(Field::PropertyCondition);
    values.retain(|value| parse(value).is_none() && !contains_any(value, NEUTRAL));
    values
}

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

    /// Returns the condition in `PropertyCondition`. Of several values, the worst defect wins.
    pub(crate) fn stated(listing: &Listing<'_>) -> Option<Condition> {
        let values = listing.words(Field::PropertyCondition);
        let all = values.iter().filter_map(|value| parse(value));
        // "Updated" beside "Excellent" is further praise, not a reservation.
        all.clone().min().filter(|worst| *worst < Condition::Average).or_else(|| all.max())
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

#[cfg(test)]
mod tests {
    use super::Condition::*;
    use super::*;

    #[test]
    fn the_values_of_real_feeds_are_read_or_reported() {
        for (values, expected, unknown) in [
            (r#"["Major Rehab Needed"]"#, Some(Poor), ""),
            (r#"["Below Average", "Major Rehab Needed"]"#, Some(Poor), ""),
            (r#""Renovation Needed""#, Some(Poor), ""),
            (r#""Repair Cosmetic""#, Some(Fair), ""),
            (r#""Excellent, Repairs Cosmetic""#, Some(Fair), ""),
            (r#""Not Updated""#, Some(Fair), ""),
            (r#""No Repairs Needed""#, Some(Average), ""),
            (r#""Renov/Remod""#, Some(Good), ""),
            (r#"["Updated/Remodeled", "Very Good"]"#, Some(Excellent), ""),
            (r#""C5""#, Some(Poor), ""),
            (r#""New Construction""#, None, ""),
            (r#"["Good", "Grade 7"]"#, Some(Good), "Grade 7"),
        ] {
            let body = format!(r#"{{"PropertyCondition":{values}}}"#);
            let listing = platbook_listing::read(body.as_bytes());
            assert_eq!(Condition::stated(&listing), expected, "{values}");
            assert_eq!(unknown_conditions(&listing).concat(), unknown, "{values}");
        }
    }
}

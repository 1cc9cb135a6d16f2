//! What a search asks for, in the form that events are tested against.
//!
//! The index on PostgreSQL stores each search's *conditions* as a query string. Most conditions are
//! complete: together with the bucket they decide a match, so the search itself is never loaded.
//! The others only reject listings early.

use platbook_criteria::Filter;
use platbook_criteria::background::Background;
use url::form_urlencoded;

use crate::users::saved::{EventKind, SavedSearch};

/// The criteria that buckets stand for.
const PLACES: [&str; 6] = ["zip", "city", "near", "km", "bounds", "polygon"];
/// Longer conditions stay out of the index.
const CONDITIONS_BYTES_MAX: usize = 400;
/// The parameter that marks conditions as complete, and lists the events by their letters. Earlier
/// releases ignore it.
const EVENTS: &str = "e";
const LETTERS: [(char, EventKind); 3] =
    [('n', EventKind::New), ('s', EventKind::Status), ('p', EventKind::Price)];

#[derive(Default)]
pub(crate) struct Rule {
    pub(crate) filter: Filter,
    /// It needs the listing itself, so a rule from the index has none.
    pub(crate) background: Background,
    pub(crate) events: Vec<EventKind>,
    /// Absent if the rule comes from the index. It then has no keywords and no opportunities.
    pub(crate) saved: Option<SavedSearch>,
}

impl Rule {
    /// Returns `None` if the search sends no email.
    pub(crate) fn of(saved: SavedSearch) -> Option<Rule> {
        let filter = saved.filter().ok().filter(|_| saved.is_active())?;
        Some(Rule {
            filter,
            background: saved.background().ok()?,
            events: saved.events.clone(),
            saved: Some(saved),
        })
    }

    /// Parses the result of [`conditions`]. The rule has no events unless they are complete.
    pub(crate) fn parse(conditions: &str) -> Rule {
        let mut pairs = form_urlencoded::parse(conditions.as_bytes()).into_owned().collect();
        let Ok(filter) = Filter::take(&mut pairs) else {
            return Rule::default();
        };
        let letters = pairs.iter().find(|(name, _)| name == EVENTS).map_or("", |(_, text)| text);
        let events = LETTERS.iter().filter(|(letter, _)| letters.contains(*letter));
        let events = events.map(|(_, kind)| *kind).collect();
        Rule { filter: filter.with_implied_market(), events, ..Rule::default() }
    }

    /// Returns whether parsed conditions decide the match of a listing that has kept its ZIP.
    pub(crate) fn is_complete(&self) -> bool {
        !self.events.is_empty()
    }

    /// Returns whether a profile cannot decide a match.
    pub(crate) fn needs_listing(&self) -> bool {
        !self.keywords().is_empty() || !self.background.is_empty()
    }

    pub(crate) fn keywords(&self) -> &[String] {
        self.saved.as_ref().map_or(&[], |saved| &saved.refinements.keywords)
    }
}

/// Returns the conditions to store in the index, if they fit.
pub(crate) fn conditions(saved: &SavedSearch) -> Option<String> {
    let without = |omitted: &[&str], letters: Option<String>| {
        let pairs = saved.criteria.iter().filter(|(name, _)| !omitted.contains(&name.as_str()));
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(pairs).extend_pairs(letters.map(|letters| (EVENTS, letters)));
        Some(query.finish()).filter(|text| text.len() <= CONDITIONS_BYTES_MAX)
    };
    let needs_search = saved.refinements.favourites
        || saved.refinements.strategy.is_some()
        || !saved.refinements.keywords.is_empty()
        || !saved.background().is_ok_and(|it| it.is_empty())
        || saved.events.contains(&EventKind::Opportunity);
    if needs_search {
        return without(&PLACES, None);
    }
    let letters = LETTERS.iter().filter(|(_, kind)| saved.events.contains(kind));
    // A search that names ZIPs is indexed by them, so its bucket stands for that criterion.
    without(&["zip"], Some(letters.map(|(letter, _)| letter).collect()))
        .or_else(|| without(&PLACES, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(fields: &str) -> SavedSearch {
        let place = r#""zip":"98103","near":"47,-122","km":5"#;
        let body = format!(r#"{{"email":"a@b.c",{place},"max_price":500000,{fields}}}"#);
        SavedSearch::parse("ada", "home", body.as_bytes()).unwrap()
    }

    #[test]
    fn complete_conditions_are_the_search_without_its_zips() {
        let saved = saved(r#""feature":["pool","view"],"status":"a&e=n","events":["price"]"#);
        let mut expected = saved.filter().unwrap();
        expected.criteria.zips.clear();
        let rule = Rule::parse(&conditions(&saved).unwrap());
        assert_eq!((rule.filter, rule.events), (expected, vec![EventKind::Price]));
    }

    #[test]
    fn conditions_are_incomplete_if_they_cannot_hold_the_whole_search() {
        let cities = serde_json::json!(vec!["Rancho Santa Margarita"; 20]);
        for fields in [
            r#""keywords":["porch"]"#,
            r#""favourites":true"#,
            r#""strategy":"min_cuts=2""#,
            r#""events":["new","opportunity"]"#,
            &format!(r#""city":{cities}"#),
        ] {
            let conditions = conditions(&saved(fields)).unwrap();
            assert_eq!(conditions, "max_price=500000");
            assert!(!Rule::parse(&conditions).is_complete(), "{fields}");
        }
    }

    #[test]
    fn conditions_on_the_origin_or_the_history_need_the_search() {
        for fields in [r#""office":"Elm""#, r#""min_cuts":2"#] {
            assert!(!Rule::parse(&conditions(&saved(fields)).unwrap()).is_complete(), "{fields}");
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        let body = br#"{"email":"a@b.c","city":"St. Paul"}"#;
        let saved = SavedSearch::parse("ada", "home", body).unwrap();
        assert_eq!(conditions(&saved).unwrap(), "city=St.+Paul&e=nsp");
    }
}

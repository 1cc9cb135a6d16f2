//! The saved search: its validation, stored form and API representation.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use platbook_api::{ApiError, params};
use platbook_criteria::background::Background;
use platbook_criteria::catalog::lists;
use platbook_criteria::{Filter, bad, value};
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};

use crate::users::address;
use crate::users::refinements::{self, Refinements};

/// The maximum number of values in a list such as `zip`.
const VALUES_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 200;
const DEFAULT_HOUR: u8 = 8;

/// The request fields that are not criteria.
pub(crate) const SETTINGS: [&str; 9] =
    ["email", "when", "events", "hour", "time_zone", "quiet", "level", "confidence", "kind"];

/// The opportunities that a search reports, as in the comps service's `kind` parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OpportunityKind {
    /// Homes that are cheap as they stand.
    Underpriced,
    /// Those of them that need no repair.
    Bargain,
    /// Homes that are cheap compared with their value after repair.
    Renovation,
    All,
}

/// How often a search sends email.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Frequency {
    /// About a minute after a change.
    #[default]
    Instant,
    /// Every day at the configured hour.
    Daily,
    /// Every Monday at the configured hour.
    Weekly,
}

/// The reason for a notification, from most to least significant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EventKind {
    /// The listing matches now and did not match before.
    New,
    /// The listing's status changed.
    Status,
    /// The listing's price dropped.
    Price,
    /// The listing is priced below its estimate. This sorts last, so that a merged notification
    /// keeps its other event in case the opportunity has ended when the email is rendered.
    Opportunity,
}

const DEFAULT_EVENTS: [EventKind; 3] = [EventKind::New, EventKind::Status, EventKind::Price];

/// The local hours during which no email is sent. `until` is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct QuietHours {
    pub(crate) from: u8,
    pub(crate) until: u8,
}

/// A saved search. Field names are part of the stored format.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct SavedSearch {
    pub(crate) user: String,
    pub(crate) name: String,
    pub(crate) email: String,
    /// The search parameters, as submitted.
    pub(crate) criteria: Vec<(String, String)>,
    pub(crate) when: Frequency,
    pub(crate) events: Vec<EventKind>,
    pub(crate) hour: u8,
    pub(crate) time_zone: String,
    pub(crate) quiet: Option<QuietHours>,
    /// The creation time in Unix milliseconds.
    pub(crate) created: u64,
    /// The secret in the confirmation and unsubscribe links.
    pub(crate) link: String,
    /// Whether the recipient has confirmed the address, or confirmation was not required.
    pub(crate) is_confirmed: bool,
    /// Whether the recipient has unsubscribed.
    pub(crate) is_ended: bool,
    /// The minimum level of an opportunity, if it was specified.
    pub(crate) level: Option<String>,
    /// The minimum confidence of an opportunity, if it was specified.
    pub(crate) confidence: Option<String>,
    /// The kind of opportunity, if it was specified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<OpportunityKind>,
    /// Whether the search was saved with ZIP-limited credentials, which restricts its comparables.
    #[serde(default)]
    pub(crate) is_zip_limited: bool,
    #[serde(flatten)]
    pub(crate) refinements: Refinements,
    /// The user's favourites if the search is limited to them. The database keeps them current.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) listings: Vec<String>,
}

impl SavedSearch {
    /// Parses and validates a request body.
    pub(crate) fn parse(user: &str, name: &str, body: &[u8]) -> Result<SavedSearch, ApiError> {
        check_name("user", user)?;
        check_name("name", name)?;
        let mut all = parse_fields(body)?;
        // Programs edit a search by sending back every field that they do not know.
        all.retain(|(name, _)| name != "next_digest");
        let refinements = Refinements::take(&mut all)?;
        let mut others = all.clone();
        let criteria = Filter::take(&mut others)?.criteria;
        criteria.check_cities()?;
        Background::take(&mut others)?;
        let mut saved = SavedSearch {
            user: user.to_string(),
            name: name.to_string(),
            email: String::new(),
            criteria: all.into_iter().filter(|(name, _)| !SETTINGS.contains(&&name[..])).collect(),
            when: Frequency::Instant,
            events: Vec::new(),
            hour: DEFAULT_HOUR,
            time_zone: "UTC".to_string(),
            quiet: None,
            created: 0,
            link: String::new(),
            is_confirmed: false,
            is_ended: false,
            level: None,
            confidence: None,
            kind: None,
            is_zip_limited: false,
            refinements,
            listings: Vec::new(),
        };
        for (name, text) in others {
            saved.set(&name, &text)?;
        }
        let places = criteria.zips.len() + criteria.cities.len() + criteria.areas.len();
        if places == 0 && !saved.refinements.favourites {
            return Err(bad(
                "a location is required: set `zip`, `city`, `bounds`, `polygon` or `near`",
            ));
        }
        if saved.email.is_empty() {
            return Err(bad("`email` is required"));
        }
        if (saved.kind.is_some() || saved.refinements.concern_opportunities())
            && !saved.events.contains(&EventKind::Opportunity)
        {
            return Err(bad("`kind`, `min_discount` and caveats need the event `opportunity`"));
        }
        if saved.events.is_empty() {
            saved.events = DEFAULT_EVENTS.to_vec();
        }
        Ok(saved)
    }

    fn set(&mut self, name: &str, text: &str) -> Result<(), ApiError> {
        match name {
            "email" => self.email = address::parse(text).map_err(bad)?,
            "when" => {
                self.when = match text {
                    "instant" => Frequency::Instant,
                    "daily" => Frequency::Daily,
                    "weekly" => Frequency::Weekly,
                    _ => return Err(bad("when: expected `instant`, `daily` or `weekly`")),
                }
            }
            "events" => {
                let kind = serde_json::from_value(text.into());
                let unknown = |_| bad("events: expected `new`, `price`, `status` or `opportunity`");
                self.events.push(kind.map_err(unknown)?);
            }
            "level" => self.level = Some(either(name, text, ["strong", "possible"])?),
            "confidence" => self.confidence = Some(either(name, text, ["high", "medium"])?),
            "kind" => {
                let unknown =
                    |_| bad("kind: expected `underpriced`, `bargain`, `renovation` or `all`");
                self.kind = serde_json::from_value(text.into()).map_err(unknown)?;
            }
            "hour" => self.hour = hour(name, text)?,
            "time_zone" => {
                let unknown = || bad("time_zone: expected a name such as `America/New_York`");
                zone(text).ok_or_else(unknown)?;
                self.time_zone = text.to_string();
            }
            "quiet" => {
                let (from, until) = text
                    .split_once('-')
                    .ok_or_else(|| bad("quiet: expected a range of hours, such as `22-7`"))?;
                self.quiet =
                    Some(QuietHours { from: hour(name, from)?, until: hour(name, until)? });
            }
            "q" => {
                return Err(bad("q: a saved search takes filters, such as `city`, and `keywords`"));
            }
            _ => return Err(bad(format!("unknown field `{name}`"))),
        }
        Ok(())
    }

    /// Parses the stored search parameters.
    pub(crate) fn filter(&self) -> Result<Filter, ApiError> {
        Filter::take(&mut self.criteria.clone()).map(Filter::with_implied_market)
    }

    /// Parses those of them that concern a listing's origin and history.
    pub(crate) fn background(&self) -> Result<Background, ApiError> {
        Background::take(&mut self.criteria.clone())
    }

    /// Returns whether the search sends email.
    pub(crate) fn is_active(&self) -> bool {
        self.is_confirmed && !self.is_ended && !self.refinements.paused
    }

    /// Returns whether replacing `old` with this search cancels the emails that `old` has queued.
    pub(crate) fn cancels_emails_of(&self, old: &SavedSearch) -> bool {
        self.refinements.paused || self.email != old.email
    }

    /// Returns whether replacing `old` with this search changes when its matches are due.
    pub(crate) fn reschedules(&self, old: &SavedSearch) -> bool {
        // Matches may have been held behind an email that was cancelled.
        let restarts = self.email != old.email || (self.is_active() && !old.is_active());
        (self.when == Frequency::Instant && restarts)
            || (self.when, self.hour, &self.time_zone, self.quiet)
                != (old.when, old.hour, &old.time_zone, old.quiet)
    }

    /// Takes over the history of the search that this one replaces.
    ///
    /// The confirmation and the link secret are kept only if the address is unchanged. Otherwise
    /// the previous recipient could use the link to confirm the new address.
    pub(crate) fn inherit(&mut self, old: &SavedSearch) {
        self.created = old.created;
        if old.email == self.email {
            self.is_confirmed |= old.is_confirmed;
            self.link.clone_from(&old.link);
        }
    }

    /// Applies a confirmation link or an unsubscribe link.
    pub(crate) fn set_subscribed(&mut self, is_subscribed: bool) {
        self.is_confirmed |= is_subscribed;
        self.is_ended = !is_subscribed;
    }

    /// Returns the API representation, which omits the link secret.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        let mut fields = serde_json::json!({
            "user": self.user,
            "name": self.name,
            "email": self.email,
            "when": self.when,
            "events": self.events,
            "hour": self.hour,
            "time_zone": self.time_zone,
            "created": self.created,
            "confirmed": self.is_confirmed,
            "ended": self.is_ended,
        });
        if let Some(QuietHours { from, until }) = self.quiet {
            fields["quiet"] = format!("{from}-{until}").into();
        }
        if self.events.contains(&EventKind::Opportunity) {
            fields["level"] = "strong".into();
            fields["confidence"] = "high".into();
        }
        for (name, value) in serde_json::json!(self.refinements).as_object().into_iter().flatten() {
            fields[name] = value.clone();
        }
        if let Some(kind) = self.kind {
            fields["kind"] = serde_json::json!(kind);
        }
        for (name, value) in [("level", &self.level), ("confidence", &self.confidence)] {
            if let Some(value) = value {
                fields[name] = value.as_str().into();
            }
        }
        let lists = lists();
        for (name, value) in &self.criteria {
            if !lists.contains(&name.as_str()) {
                fields[name] = value.as_str().into();
            } else if let Some(values) = fields[name].as_array_mut() {
                values.push(value.as_str().into());
            } else {
                fields[name] = vec![value.as_str()].into();
            }
        }
        fields
    }
}

/// Returns whether a search may report on listings in `zip`.
///
/// This enforces access limits: the ZIPs of a search are checked against the caller's credentials
/// when it is saved, so it must not follow a listing into another ZIP.
pub(crate) fn includes_zip(filter: &Filter, zip: Zip) -> bool {
    filter.criteria.zips.is_empty() || filter.criteria.zips.contains(&zip)
}

/// Validates the name of a user or a search.
pub(crate) fn check_name(field: &str, text: &str) -> Result<(), ApiError> {
    if text.is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        let detail =
            format!("{field}: expected 1 to {NAME_BYTES_MAX} bytes without control characters");
        return Err(ApiError::new(Code::BadId, detail));
    }
    Ok(())
}

/// Converts a request body to parameters, and limits the length of its lists.
pub(crate) fn parse_fields(body: &[u8]) -> Result<Vec<(String, String)>, ApiError> {
    let lists = [&lists()[..], &["events"], &refinements::LISTS].concat();
    let pairs = params::object(body, &lists)?;
    for list in lists {
        let count = pairs.iter().filter(|(name, _)| name == list).count();
        if count > VALUES_MAX {
            return Err(bad(format!("{list}: {count} values exceed the limit of {VALUES_MAX}")));
        }
    }
    Ok(pairs)
}

fn either(name: &str, text: &str, [first, second]: [&str; 2]) -> Result<String, ApiError> {
    if text == first || text == second {
        return Ok(text.to_string());
    }
    Err(bad(format!("{name}: expected `{first}` or `{second}`")))
}

fn hour(name: &str, text: &str) -> Result<u8, ApiError> {
    let hour: u8 = value(name, text.trim())?;
    match hour {
        0..=23 => Ok(hour),
        _ => Err(bad(format!("{name}: expected an hour from 0 to 23, got {hour}"))),
    }
}

/// Looks up a time zone in the bundled database.
pub(crate) fn zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_search_round_trips_through_the_api_and_storage() {
        let given = json!({
            "email": "ada@example.com", "zip": ["98103", "98115"], "max_price": 500_000,
            "when": "daily", "hour": 7, "time_zone": "America/Los_Angeles", "quiet": "22-7",
            "events": ["price", "opportunity"], "level": "possible", "feature": ["pool", "view"],
            "kind": "renovation", "office": ["Elm", "Oak"], "min_cuts": 2,
        });
        let saved = SavedSearch::parse("ada", "home", given.to_string().as_bytes()).expect("valid");
        assert_eq!(saved.filter().unwrap().criteria.zips.len(), 2);
        assert_eq!(saved.filter().unwrap().markets, ["sale", "land"]);
        let fields = saved.to_json();
        assert_eq!(fields["confidence"], "high");
        for (name, value) in given.as_object().expect("an object") {
            let as_text = value.as_u64().map(|number| json!(number.to_string()));
            assert!(fields[name] == *value || Some(&fields[name]) == as_text.as_ref(), "{name}");
        }
        let stored = serde_json::to_vec(&saved).unwrap();
        assert_eq!(serde_json::from_slice::<SavedSearch>(&stored).unwrap(), saved);
    }

    #[test]
    fn the_time_of_the_next_digest_is_not_stored_when_it_is_sent_back() {
        let body = br#"{"email": "a@b.c", "zip": "98103", "next_digest": 1}"#;
        let saved = SavedSearch::parse("ada", "home", body).unwrap();
        assert_eq!(saved.to_json().get("next_digest"), None);
    }

    #[test]
    fn a_stored_search_with_every_optional_field_opens() {
        let stored = r#"{"user":"ada","name":"leads","email":"ada@example.com",
            "criteria":[["zip","98103"]],"when":"instant","events":["opportunity"],"hour":8,
            "time_zone":"UTC","quiet":null,"created":1,"link":"x","is_confirmed":true,
            "is_ended":false,"level":null,"confidence":null,"kind":"renovation",
            "is_zip_limited":false,"keywords":["porch"],"min_discount":0.25,"caveat":["any"],
            "without_caveat":["teardown"],"distressed":true,"favourites":true,"paused":true,
            "strategy":"min_cuts=2","listings":["A"]}"#;
        let saved: SavedSearch = serde_json::from_str(stored).unwrap();
        assert_eq!(saved.kind, Some(OpportunityKind::Renovation));
        assert_eq!(serde_json::to_string(&saved).unwrap(), stored.replace([' ', '\n'], ""));
    }

    #[test]
    fn invalid_searches_are_rejected() {
        for (name, body) in [
            ("no location", json!({"email": "a@b.c"})),
            ("a state", json!({"city": "Seattle, WA", "email": "a@b.c"})),
            ("no address", json!({"zip": "98103"})),
            ("two addresses", json!({"zip": "98103", "email": "a@b.c, d@e.f"})),
            ("a header", json!({"zip": "98103", "email": "a@b.c\r\nBcc: d@e.f"})),
            ("a typo", json!({"zip": "98103", "email": "a@b.c", "maxprice": 5})),
            ("no office", json!({"zip": "98103", "email": "a@b.c", "office": "-"})),
            ("unknown zone", json!({"zip": "98103", "email": "a@b.c", "time_zone": "Mars/Base"})),
            ("invalid hour", json!({"zip": "98103", "email": "a@b.c", "quiet": "22-24"})),
        ] {
            assert!(
                SavedSearch::parse("ada", "home", body.to_string().as_bytes()).is_err(),
                "{name}"
            );
        }
        assert!(SavedSearch::parse("a\nb", "home", b"{}").is_err());
    }
}

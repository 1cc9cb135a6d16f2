//! Shows a user's delivery log as far as the sellers' present choices allow.
//!
//! The log keeps each email as it was sent, so every response is compared with the store. A caller
//! with a ZIP limit sees only the emails of searches within that limit.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use platbook_api::{ApiError, Reader};
use platbook_protocol::problem::Code;
use serde::Serialize;
use serde_json::Value;

use super::present::{self, Permitted, Present};
use super::users::is_permitted;
use super::{ApiResult, User};
use crate::app::App;
use crate::database::outbox::SHOWN_MAX;
use crate::users::saved::SavedSearch;

const ENTRIES_MAX: usize = 100;
/// The number of listings that one request reads. It exceeds what all entries can have shown, so
/// only listings that an email merely counted can be left out.
const LISTINGS_MAX: usize = 5_000;
const READ_TIMEOUT: Duration = Duration::from_secs(8);
const WITHHELD_SUBJECT: &str =
    "An alert about a listing that has since been withdrawn or restricted";

#[derive(Serialize)]
pub(super) struct Log {
    mails: Vec<Value>,
}

pub(super) async fn show(
    State(app): State<Arc<App>>,
    User(user): User,
    reader: Reader,
) -> ApiResult<Json<Log>> {
    let mut mails = app.database.delivery_log(user.clone(), ENTRIES_MAX).await?;
    if reader.is_limited() {
        let mut searches = app.database.user_searches(user).await?;
        searches.retain(|one| is_permitted(&reader, &one.saved));
        mails.retain(|entry| searches.iter().any(|one| was_sent_by(entry, &one.saved)));
    }
    if reader.check_back_end().is_err() {
        mails.iter_mut().for_each(hide_confirmation_link);
    }
    let present = present::read(&app.client, ids(&mails), READ_TIMEOUT).await.map_err(|error| {
        tracing::warn!(error = format!("{error:#}"), "cannot check the listings of sent emails");
        let detail = "cannot check in the store which listings may still be shown; retry later";
        ApiError::new(Code::ShardUnavailable, detail)
    })?;
    mails.iter_mut().for_each(|entry| restrict(entry, &present));
    Ok(Json(Log { mails }))
}

/// Identifies a log entry's search by the link in its text. A name can be reused; a link cannot.
fn was_sent_by(entry: &Value, saved: &SavedSearch) -> bool {
    entry["text"].as_str().is_some_and(|text| text.contains(&saved.link))
}

/// Clears the text of a confirmation email, whose link only the owner of the address may know.
fn hide_confirmation_link(entry: &mut Value) {
    if listed(entry).next().is_none() {
        entry["text"] = "".into();
    }
}

fn id(listing: &Value) -> &str {
    listing["id"].as_str().unwrap_or_default()
}

/// Returns the IDs of an entry's listings. The email showed the first [`SHOWN_MAX`].
fn listed(entry: &Value) -> impl Iterator<Item = &str> {
    entry["listings"].as_array().into_iter().flatten().map(id)
}

fn ids(entries: &[Value]) -> Vec<String> {
    let shown = entries.iter().flat_map(|entry| listed(entry).take(SHOWN_MAX));
    let counted = entries.iter().flat_map(|entry| listed(entry).skip(SHOWN_MAX));
    let mut seen = HashSet::new();
    let distinct = shown.chain(counted).filter(|id| seen.insert(*id));
    distinct.take(LISTINGS_MAX).map(String::from).collect()
}

/// Removes from an entry whatever may no longer be shown.
fn restrict(entry: &mut Value, present: &Present) {
    let [subject, text] = ["subject", "text"].map(|name| entry[name].as_str().unwrap_or_default());
    let all = format!("{subject}\n\n{text}");
    let is_allowed = |id| present.get(id).is_some_and(|permitted| allows(permitted, &all));
    // Cutting one home out of the text would depend on the template of the release that wrote it.
    if listed(entry).take(SHOWN_MAX).all(is_allowed) {
        entry["text"] = without_comparables(text).into();
    } else {
        entry["subject"] = WITHHELD_SUBJECT.into();
        entry["text"] = "".into();
        entry["withheld"] = true.into();
    }
    if let Some(listings) = entry["listings"].as_array_mut() {
        listings.retain(|listing| present.contains_key(id(listing)));
    }
}

/// Returns whether an email that showed a listing did so as it would today.
fn allows(permitted: &Permitted, email: &str) -> bool {
    let has_valuation = |text: &str| {
        let text = text.to_ascii_lowercase();
        text.contains("market value") || text.contains("80% range")
    };
    let mut own = email.split("\n\n").filter(|it| it.contains(&permitted.label)).peekable();
    if own.peek().is_none() {
        // The email showed an address that has since been withheld or corrected, so any of its
        // paragraphs may be about this listing.
        return permitted.allows_address && (permitted.allows_valuation || !has_valuation(email));
    }
    permitted.allows_valuation || !own.any(has_valuation)
}

/// Removes the comparables. The log does not record their IDs, so they cannot be checked.
fn without_comparables(text: &str) -> String {
    let is_comparable = |line: &str| line.starts_with("  - ") || line.starts_with("  Comparable ");
    text.split_inclusive('\n').filter(|line| !is_comparable(line)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn restricted(text: &str, flags: &str) -> Value {
        let body = format!(r#"{{"UnparsedAddress":"7 Elm St","City":"Kent"{flags}}}"#);
        let present = Permitted::of("A", body.as_bytes()).map(|it| ("A".to_string(), it));
        let mut entry = json!({"subject": text, "text": text, "listings": [{"id": "A"}]});
        restrict(&mut entry, &present.into_iter().collect());
        entry
    }

    #[test]
    fn an_email_is_withheld_if_it_shows_more_than_its_listing_allows_today() {
        let no_address = r#","InternetAddressDisplayYN":false"#;
        let no_valuation = r#","InternetAutomatedValuationDisplayYN":false"#;
        for (text, flags, is_shown, is_listed) in [
            ("7 Elm St, Kent", "", true, true),
            ("7 Elm St, Kent", r#","InternetEntireListingDisplayYN":false"#, false, false),
            ("7 Elm St, Kent", no_address, false, true),
            ("9 Elms Rd, Kent", no_address, false, true),
            ("Kent (listing A)", no_address, true, true),
            ("7 Elm St, Kent", no_valuation, true, true),
            ("7 Elm St, Kent (9% below market value)", no_valuation, false, true),
            ("9 Elms Rd, Kent (9% below market value)", no_valuation, false, true),
            ("7 Elm St, Kent\n\n9 Oak St\n  Market value $5", no_valuation, true, true),
        ] {
            let entry = restricted(text, flags);
            assert_eq!(entry.to_string().contains("Kent"), is_shown, "{text} {flags}");
            assert_eq!(entry["withheld"].is_null(), is_shown);
            assert_eq!(entry["listings"][0]["id"] == "A", is_listed);
        }
    }

    #[test]
    fn comparables_are_never_shown() {
        let text = "7 Elm St\n  Market value $5\n  Comparable sales:\n  - 9 Oak St: sold\n\nEnd";
        assert_eq!(restricted(text, "")["text"], "7 Elm St\n  Market value $5\n\nEnd");
    }
}

//! The email that tells an administrator which findings have appeared or cleared.

use std::time::Duration;

use http::{Method, header};
use platbook_health::Severity;
use platbook_http::Limits;
use platbook_listing::Date;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ledger::{Delivery, Event};
use super::report::Reported;
use crate::service::Service;

/// The response waits for the relay.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(120), response_bytes: 64 << 10 };
const SUBJECT_CHARS_MAX: usize = 120;
const LINE_CHARS_MAX: usize = 600;

/// The body of `POST /v1/notices`.
#[derive(Debug, Serialize)]
pub(super) struct Notice {
    pub(super) email: String,
    pub(super) subject: String,
    pub(super) text: String,
    pub(super) key: String,
}

/// Findings quote feeds and other servers, whose text must not pose as lines of the email.
fn line(text: &str) -> String {
    format!("{text:.LINE_CHARS_MAX$}").replace(char::is_control, " ") + "\n"
}

fn headline(event: &Event) -> String {
    let label = match event.finding.severity {
        _ if event.has_cleared => "Cleared",
        Severity::Outage => "Outage",
        Severity::Problem => "Problem",
        Severity::Warning | Severity::Unchecked => "Warning",
    };
    format!("{label}: {}", event.finding.cause)
}

impl Notice {
    /// Describes the `events`, and lists the findings that are `open` after them.
    pub(super) fn new(email: String, events: &[Event], open: &[&Reported], origin: &str) -> Notice {
        let mut text = String::new();
        for event @ Event { at, finding, .. } in events {
            text += &line(&headline(event));
            let day = Date::of(TimeMs(at * 1_000));
            text += &format!("Time: {day} {:02}:{:02} UTC\n", at / 3_600 % 24, at / 60 % 60);
            if !event.has_cleared {
                text.extend(finding.detail.iter().map(|detail| line(&format!("Detail: {detail}"))));
                text += &line(&format!("Remedy: {}", finding.remedy));
            }
            text += "\n";
        }
        text += &format!("Open findings: {}\n", open.len());
        text.extend(open.iter().map(|finding| line(&format!("- {}", finding.cause))));
        text += &format!("\nYou are an administrator of {origin}/cluster\n");

        // The subject names the worst of what is new and still open, or else the latest event.
        let is_open = |event: &&Event| {
            !event.has_cleared && open.iter().any(|one| one.key() == event.finding.key())
        };
        let worst = events.iter().filter(is_open).min_by_key(|event| event.finding.severity);
        let main = worst.or(events.last()).map(headline).unwrap_or_default();
        let mut subject = format!("[Platbook] {main:.SUBJECT_CHARS_MAX$}");
        if events.len() > 1 {
            subject += &format!(" (and {} more)", events.len() - 1);
        }
        // The time keeps the key unique if the ledger is lost and its numbers start again.
        let key = events.last().map(|last| format!("{origin} {} {}", last.number, last.at));
        Notice { email, subject, text, key: key.unwrap_or_default() }
    }

    /// Makes one attempt. Unlike [`Service::submit`], it keeps the relay's error for the page.
    pub(super) async fn send(&self, alerts: &Service) -> Delivery {
        #[derive(Deserialize)]
        struct Problem {
            code: String,
            detail: String,
        }
        let request = alerts.endpoint.request(Method::POST, "/v1/notices");
        let request = request.header(header::CONTENT_TYPE, "application/json");
        let response = match alerts.http.send(request, json!(self).to_string(), LIMITS).await {
            Ok(response) if response.status().is_success() => return Delivery::Accepted,
            Ok(response) => response,
            Err(error) => return Delivery::Failed(format!("the alerts service failed: {error}")),
        };
        match serde_json::from_slice(response.body()) {
            Ok(Problem { code, detail }) if code == "outcome_unknown" => {
                Delivery::Unconfirmed(detail)
            }
            Ok(Problem { detail, .. }) => Delivery::Failed(detail),
            Err(_) => {
                Delivery::Failed(format!("the alerts service returned {}", response.status()))
            }
        }
    }
}

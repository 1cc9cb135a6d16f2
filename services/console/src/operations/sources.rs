//! How current each queue and pulled feed is, and which messages are held back.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_health::{Finding, Process};
use serde::Serialize;
use serde_json::json;

use super::{PAGE_SIZE, first_page, in_time};
use crate::app::App;
use crate::reply::ApiResult;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Activity {
    /// The process did not report its metrics.
    Unknown,
    Failing,
    /// Another process pulls the same feed.
    Standby,
    Copying,
    Running,
}

/// One ingester or `pull`. A missing figure is unknown, or does not apply.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Source {
    name: String,
    is_queue: bool,
    activity: Activity,
    /// The time of a queue's last accepted message or a feed's last complete poll, in Unix seconds.
    updated: Option<f64>,
    waiting: Option<f64>,
    /// The messages that the process has quarantined since it started.
    rejected: Option<f64>,
    withheld_deletes: Option<f64>,
    findings: Vec<Finding>,
}

impl Source {
    /// Returns `None` if the process is not a source.
    pub(super) fn of(process: &Process, findings: &[Finding]) -> Option<Source> {
        let is_queue = process.command() == "ingest";
        if !is_queue && process.command() != "pull" {
            return None;
        }
        let value = |name: &str| process.metric(name);
        let is_set = |name: &str| value(name) > Some(0.0);
        let activity = if process.metrics.is_err() {
            Activity::Unknown
        } else if findings.iter().any(Finding::is_failure) || is_set("pull_failing_seconds") {
            Activity::Failing
        } else if !is_queue && !is_set("pull_active") {
            Activity::Standby
        } else if is_set("pull_copying") {
            Activity::Copying
        } else {
            Activity::Running
        };
        let (updated, rejected) = if is_queue {
            ("ingest_accepted_timestamp_seconds", r#"ingest_messages_total{outcome="quarantined"}"#)
        } else {
            ("pull_polled_timestamp_seconds", "pull_listings_rejected_total")
        };
        // The gauge keeps its last value while the queue is not read.
        let is_read = !is_set("ingest_queue_unavailable") && !is_set("ingest_held_back");
        Some(Source {
            name: process.name.clone(),
            is_queue,
            activity,
            updated: value(updated).filter(|time| *time > 0.0),
            waiting: value("ingest_queue_messages_waiting").filter(|_| is_read),
            rejected: value(rejected),
            withheld_deletes: value("pull_deletes_withheld"),
            findings: findings.to_vec(),
        })
    }
}

/// `GET /api/operations/sources`.
pub(crate) async fn get(State(app): State<Arc<App>>) -> ApiResult {
    let admin = app.client.admin();
    let (store, quarantine) = tokio::join!(
        in_time(admin.restore_status()),
        in_time(admin.quarantine_list(PAGE_SIZE, None)),
    );
    Ok(Json(json!({
        "at": app.unix_seconds(),
        "has_listings": store.ok().map(|store| store.has_listings),
        "feeds": app.sampler.observed.borrow().sources,
        "quarantine": first_page(quarantine),
    })))
}

#[cfg(test)]
mod tests {
    use platbook_health::{Scrape, ScrapeError, check_process};
    use platbook_protocol::TimeMs;

    use super::*;

    fn source(name: &str, samples: &[&str]) -> Option<Source> {
        let page = format!("platbook_{}", samples.join("\nplatbook_"));
        let metrics = (!samples.is_empty()).then(|| Scrape::parse(&page));
        let process = Process::new(name.into(), String::new(), metrics.ok_or(ScrapeError::Timeout));
        Source::of(&process, &check_process(&process, TimeMs(0), 900))
    }

    #[test]
    fn a_feed_is_running_only_if_its_polls_succeed() {
        for (samples, expected) in [
            (&[][..], Activity::Unknown),
            (&["pull_active 0"], Activity::Standby),
            (&["pull_active 1", "pull_copying 1"], Activity::Copying),
            (&["pull_active 1", "pull_copying 1", "pull_failing_seconds 2"], Activity::Failing),
            (&["pull_active 1", "pull_overdue_seconds 9000"], Activity::Failing),
            (&["pull_active 1"], Activity::Running),
        ] {
            assert_eq!(source("pull-mls", samples).unwrap().activity, expected, "{samples:?}");
        }
        assert!(source("search", &[]).is_none());
    }

    #[test]
    fn the_backlog_of_an_unreadable_queue_is_unknown() {
        let samples = ["ingest_queue_messages_waiting 0", "ingest_queue_unavailable 1"];
        assert_eq!(source("ingest", &samples[..1]).unwrap().waiting, Some(0.0));
        assert_eq!(source("ingest", &samples).unwrap().waiting, None);
    }
}

//! Measures the feed, which consists of queues and pulled sources.

use platbook_client::TimeMs;
use platbook_health::{Check, Finding, Process, Severity};

use crate::screen::counted;

/// What makes a queue less current than its backlog suggests, by the metric that signals it.
const CAVEATS: [(&str, &str); 3] = [
    ("ingest_queue_gap", "messages may have expired"),
    ("ingest_queue_delete_refused", "deletes are refused"),
    ("ingest_objects_refused", "S3 refuses message bodies"),
];

/// Says how current the feed is, or returns `None` if that was not measured.
pub(super) fn summary(processes: &[&Process], now: TimeMs) -> Option<String> {
    let has_ingester = processes.iter().any(|one| one.command() == "ingest");
    match (queues(processes), polls(processes, now)) {
        (Some(queues), Some(polls)) => Some(format!("{queues}; {polls}")),
        // A pulled source says nothing about a queue beside it.
        (None, _) if has_ingester => None,
        (queues, polls) => queues.or(polls),
    }
}

/// Reports that only standbys were found, which know nothing about their source.
pub(super) fn check_standbys<'a>(processes: impl Iterator<Item = &'a Process>) -> Option<Finding> {
    let active = processes.filter_map(|one| one.metric("pull_active")).reduce(f64::max)?;
    let remedy = "Wait if it has just started; otherwise name it with --monitor pull=URL.";
    let cause = "No active pull process was checked";
    (active == 0.0).then(|| Severity::Unchecked.of(Check::Feed, cause, remedy))
}

fn queues(processes: &[&Process]) -> Option<String> {
    let values = |name: &'static str| processes.iter().filter_map(move |one| one.metric(name));
    if values("ingest_queue_unavailable").reduce(f64::min) > Some(0.0) {
        return Some("the queue is unreadable, so its backlog is unknown".to_string());
    }
    let waiting = values("ingest_queue_messages_waiting").reduce(f64::max)? as usize;
    let lag = values("ingest_lag_seconds").reduce(f64::max)?;
    let is_set = |name| values(name).any(|value| value > 0.0);
    let backlog = if is_set("ingest_queue_depth_unknown") {
        "backlog unknown".to_string()
    } else {
        format!("{} waiting", counted(waiting, "message", "messages"))
    };
    let caveats = CAVEATS.iter().filter(|(metric, _)| is_set(metric));
    let caveats: String = caveats.map(|(_, text)| format!("; {text}")).collect();
    Some(format!("{backlog}, {lag:.0} s behind{caveats}"))
}

fn polls(processes: &[&Process], now: TimeMs) -> Option<String> {
    let active = processes.iter().filter(|one| one.metric("pull_active") > Some(0.0));
    let times: Vec<_> =
        active.filter_map(|one| one.metric("pull_polled_timestamp_seconds")).collect();
    let sources = counted(times.len(), "pulled source", "pulled sources");
    let oldest = times.into_iter().reduce(f64::min)?;
    if oldest == 0.0 {
        return Some(format!("{sources}, not yet fully copied"));
    }
    let age = (now.0 as f64 / 1e3 - oldest).ceil() as u64;
    Some(format!("{sources}, polled at most {age} s ago"))
}

#[cfg(test)]
mod tests {
    use platbook_health::Scrape;

    use super::*;

    fn process(name: &str, page: &str) -> Process {
        Process::new(name.into(), String::new(), Ok(Scrape::parse(page)))
    }

    #[test]
    fn a_queue_that_refuses_or_has_lost_something_does_not_look_current() {
        let with = |metric: &str| {
            let page = "platbook_ingest_queue_messages_waiting 0\nplatbook_ingest_lag_seconds 0";
            let ingester = process("ingest", &format!("{page}\nplatbook_ingest_{metric}"));
            summary(&[&ingester], TimeMs(0)).unwrap()
        };
        assert_eq!(with("queue_gap 0"), "0 messages waiting, 0 s behind");
        assert_eq!(with("queue_depth_unknown 1"), "backlog unknown, 0 s behind");
        assert!(with("queue_gap 1").ends_with("behind; messages may have expired"));
        assert!(with("queue_delete_refused 1").ends_with("behind; deletes are refused"));
    }

    #[test]
    fn pulled_sources_are_as_current_as_the_oldest_poll_of_an_active_process() {
        let [old, new, copying, standby] =
            [(1, 40), (1, 90), (1, 0), (0, 0)].map(|(active, at)| {
                let polled = format!("platbook_pull_polled_timestamp_seconds {at}");
                process("pull", &format!("platbook_pull_active {active}\n{polled}"))
            });
        let of = |processes: &[&Process]| summary(processes, TimeMs(100_000));
        assert_eq!(
            of(&[&old, &new, &standby]).unwrap(),
            "2 pulled sources, polled at most 60 s ago"
        );
        assert_eq!(of(&[&new, &copying]).unwrap(), "2 pulled sources, not yet fully copied");
        assert_eq!(of(&[&new, &process("ingest", "")]), None);
        assert!(check_standbys([&standby].into_iter()).is_some());
        assert!(check_standbys([&standby, &new].into_iter()).is_none());
    }
}

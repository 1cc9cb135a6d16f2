//! Checks one process by its metrics. A rule applies to every process that exports its metric.

use platbook_protocol::TimeMs;

use crate::Check::{Backups, Certificates, Clocks, Disks, Feed, Lag, Processes};
use crate::Severity::{Problem, Unchecked, Warning};
use crate::cluster::CORRECT_CLOCK;
use crate::finding::duration;
use crate::rules::RULES;
use crate::{Check, Finding, Scrape};

/// Separates the URL in a finding's detail from the error that the process reports.
pub(crate) const LAST_ERROR: &str = "; last error: ";
/// The metric to which a service attaches the error of its consumer loop.
const SINK_ERRORS: &str = "sink_errors_total";
/// A `Date` header has whole seconds, and its response may take several more to arrive.
const CLOCK_OFFSET_SECONDS_MAX: u64 = 10;
const REPAIR_SINK: &str =
    "Read its log, and repair its destination or credentials. It resumes without a restart.";

/// Why the metrics of a process are unknown.
#[derive(Clone, Debug)]
pub enum ScrapeError {
    /// The connection failed with this error.
    Unreachable(String),
    /// No response arrived in time.
    Timeout,
    /// The response had this HTTP status.
    Status(u16),
}

/// What was observed of one process.
#[derive(Debug)]
pub struct Process {
    /// Its command, optionally followed by `-SUFFIX`.
    pub name: String,
    /// Its base URL, without credentials.
    pub url: String,
    /// Its metrics.
    pub metrics: Result<Scrape, ScrapeError>,
    /// The reason that `/readyz` gave, if it was requested and failed.
    pub unready: Option<String>,
    /// Whether it is a node that has just responded to a router.
    pub is_known_to_run: bool,
    /// How far its clock is ahead of the cluster's, if that was measured.
    pub clock_offset_seconds: Option<i64>,
}

impl Process {
    /// Records the result of a request for `/metrics`.
    pub fn new(name: String, url: String, metrics: Result<Scrape, ScrapeError>) -> Process {
        Process {
            name,
            url,
            metrics,
            unready: None,
            is_known_to_run: false,
            clock_offset_seconds: None,
        }
    }

    /// Returns the name without its suffix.
    pub fn command(&self) -> &str {
        self.name.split_once('-').map_or(&self.name, |(command, _)| command)
    }

    /// Returns the words with which the cause of each of its findings starts.
    pub fn subject(&self) -> String {
        match self.name.strip_prefix("node-") {
            Some(id) => format!("Node {id}"),
            None => format!("The {} service", self.name),
        }
    }

    /// Returns the highest value of a metric, whose name omits the `platbook_` prefix.
    pub fn metric(&self, name: &str) -> Option<f64> {
        self.metrics.as_ref().ok()?.max(name)
    }

    pub(crate) fn last_error(&self, metric: &str) -> Option<String> {
        self.metrics.as_ref().ok()?.last_error(metric).map(str::to_string)
    }

    /// Files the findings of ingesters and backups under their own checks.
    fn check_or(&self, other: Check) -> Check {
        match self.command() {
            "ingest" | "pull" | "feed" => Feed,
            "backup" => Backups,
            _ => other,
        }
    }

    fn liveness(&self) -> Option<Finding> {
        let check = self.check_or(Processes);
        Some(match &self.metrics {
            Ok(metrics) if metrics.is_empty() => {
                Problem.of(check, "exports no Platbook metrics", "Correct its URL in --monitor.")
            }
            Ok(_) => {
                let remedy = match self.last_error(SINK_ERRORS) {
                    Some(_) => REPAIR_SINK,
                    None => "Wait if it has just started; otherwise read its log.",
                };
                Problem.of(check, format!("is not ready: {}", self.unready.as_ref()?), remedy)
            }
            // A firewall may hide the nodes from everyone except the routers.
            Err(_) if self.is_known_to_run => {
                let remedy = "Run this command with --tls on a host that can reach the nodes.";
                Unchecked.of(Disks, "did not report its free space and certificate", remedy)
            }
            Err(ScrapeError::Unreachable(error))
                if error.to_lowercase().contains("certificate") =>
            {
                let remedy = "Renew the certificate if it has expired; otherwise check --tls, the \
                              host name and the clocks.";
                Problem.of(Certificates, "fails the TLS handshake", remedy)
            }
            Err(ScrapeError::Unreachable(_)) => {
                let remedy = "Start it, and read its log if it exits. If it is running, check its \
                              URL and the network.";
                Problem.of(check, "is unreachable", remedy)
            }
            Err(ScrapeError::Timeout) => {
                let remedy = "Check its host and the network, and restart it if it hangs.";
                Problem.of(check, "is not responding", remedy)
            }
            Err(ScrapeError::Status(status)) => {
                let remedy = "Check its URL, and pass credentials with --tls or --bearer-file.";
                Problem.of(check, format!("returned {status} for /metrics"), remedy)
            }
        })
    }

    fn lag(&self, seconds_max: u64) -> Option<Finding> {
        let behind = |lag: f64| format!("is {} behind", duration(lag as u64));
        let lag = self.metric("sink_lag_seconds")?;
        if self.metric("sink_stalled") > Some(0.0) {
            return Some(Problem.of(Lag, format!("is stalled and {}", behind(lag)), REPAIR_SINK));
        }
        let remedy = if self.metric(SINK_ERRORS) > Some(0.0) {
            REPAIR_SINK
        } else {
            "Wait if this is its first snapshot; otherwise add CPU or speed up its destination."
        };
        (lag > seconds_max as f64).then(|| Problem.of(Lag, behind(lag), remedy))
    }

    /// Reports a pulled source that is not known to be current, before any alarm is due.
    fn polling(&self) -> Option<Finding> {
        const FAILING: &str = "pull_failing_seconds";
        self.metric("pull_active").filter(|active| *active > 0.0)?;
        if self.metric(FAILING) > Some(0.0) {
            let remedy = "It is retrying. If this lasts, check the provider and the credentials.";
            let finding = Warning.of(Feed, "cannot replicate its source", remedy);
            return Some(Finding { detail: self.last_error(FAILING), ..finding });
        }
        // The saved time of a poll does not show that the provider accepts this process.
        let is_unproven =
            self.metric("pull_copying") > Some(0.0) || self.metric("pull_polls_total") == Some(0.0);
        let remedy = "Wait if it has just started or is copying; its log shows the progress.";
        is_unproven.then(|| Unchecked.of(Feed, "has not finished its first poll", remedy))
    }

    fn clock(&self) -> Option<Finding> {
        let offset = self.clock_offset_seconds?;
        let seconds = offset.unsigned_abs();
        let direction = if offset > 0 { "ahead" } else { "behind" };
        let problem = format!("has a clock that is {} {direction}", duration(seconds));
        (seconds > CLOCK_OFFSET_SECONDS_MAX).then(|| Problem.of(Clocks, problem, CORRECT_CLOCK))
    }
}

/// Checks a process. Every cause starts with its [subject](Process::subject).
pub fn check_process(process: &Process, now: TimeMs, lag_seconds_max: u64) -> Vec<Finding> {
    let mut found: Vec<_> = RULES.iter().filter_map(|rule| rule.check(process, now)).collect();
    // A service that is held back stalls on purpose, and has nothing to repair.
    let is_set = |metric| process.metric(metric) > Some(0.0);
    if !is_set("ingest_held_back") && !is_set("warehouse_held_back") {
        found.extend(process.lag(lag_seconds_max));
    }
    // Most failures already explain why a process is not ready.
    if !found.iter().any(|finding| finding.is_failure() && finding.check != Certificates) {
        found.extend(process.liveness().or_else(|| process.polling()));
    }
    found.extend(process.clock());
    for finding in &mut found {
        if finding.check == Lag {
            finding.check = process.check_or(Lag);
        }
        let is_about_work = matches!(finding.check, Backups | Feed | Lag | Processes);
        let sink_error = process.last_error(SINK_ERRORS).filter(|_| is_about_work);
        finding.cause = format!("{} {}", process.subject(), finding.cause);
        finding.detail = Some(match (&process.metrics, finding.detail.take().or(sink_error)) {
            (Err(ScrapeError::Unreachable(error)), _) => error.clone(),
            (_, Some(error)) => format!("{}{LAST_ERROR}{error}", process.url),
            (_, None) => process.url.clone(),
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_judged_by_their_limits() {
        for (samples, expected) in [
            ("sink_lag_seconds 900,sink_last_gap_timestamp_seconds 0", None),
            ("sink_lag_seconds 901", Some("is 15 minutes behind")),
            ("sink_lag_seconds 90,sink_stalled 1", Some("is stalled and is 90 seconds behind")),
            (
                "warehouse_held_back 1,sink_lag_seconds 90,sink_stalled 1",
                Some("is held back, because its tables belong to another cluster"),
            ),
            ("ingest_lag_seconds 61", Some("is 61 seconds behind")),
            ("sink_last_gap_timestamp_seconds 1", Some("missed changes within the last hour")),
            ("tls_certificate_ends_seconds 864000", None),
            ("tls_certificate_ends_seconds -1", Some("has an expired certificate")),
            ("node_disk_free_bytes 1,node_disk_size_bytes 20", Some("has 5.0% of its disk free")),
            ("node_replicas_diverged_total 1", Some("had a replica that differed from the others")),
            ("node_disk_free_bytes 0,node_disk_size_bytes 0", None),
            ("ingest_queue_receives_max 0", None),
            ("ingest_queue_receives_max 96", None),
            ("alerts_backup_failing 1", Some("cannot back up the saved searches")),
            ("", Some("exports no Platbook metrics")),
        ] {
            let page = format!("platbook_{}", samples.replace(',', "\nplatbook_"));
            let process = Process::new("x".into(), String::new(), Ok(Scrape::parse(&page)));
            let cause = check_process(&process, TimeMs(9_000), 900).pop().map(|one| one.cause);
            assert_eq!(cause, expected.map(|problem| format!("The x service {problem}")));
        }
    }

    #[test]
    fn a_pulled_source_is_in_order_only_while_its_polls_succeed() {
        for (samples, expected) in [
            ("active 1,polls_total 1,failing_seconds 0", None),
            ("active 0,polls_total 0", None),
            ("active 1,polls_total 0", Some(Unchecked)),
            ("active 1,copying 1", Some(Unchecked)),
            ("active 1,polls_total 1,failing_seconds 1", Some(Warning)),
            ("active 1,polls_total 1,failing_seconds 301", Some(Problem)),
        ] {
            let help = "# HELP platbook_pull_failing_seconds Last error: 401";
            let page = format!("{help},{samples}").replace(',', "\nplatbook_pull_");
            let process = Process::new("pull".into(), String::new(), Ok(Scrape::parse(&page)));
            let found = check_process(&process, TimeMs(0), 900).pop();
            assert_eq!(found.as_ref().map(|one| one.severity), expected, "{samples}");
            if let Some(failure) = found.filter(|one| one.severity != Unchecked) {
                assert!(failure.detail.unwrap().ends_with("401"));
            }
        }
    }
}

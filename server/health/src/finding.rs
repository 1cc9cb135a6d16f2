//! Findings, and the verdict that follows from them.

use serde::{Deserialize, Serialize};

/// The part of an installation that a finding concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Check {
    /// Nodes, shards and replicas.
    Cluster,
    /// Routers and services.
    Processes,
    /// The queue, the ingesters and the quarantine.
    Feed,
    /// The lag of services and consumer groups.
    Lag,
    /// The backup processes.
    Backups,
    /// Certificates and access rules.
    Certificates,
    /// The clocks of all processes.
    Clocks,
    /// The disks of the nodes.
    Disks,
}

/// How serious a finding is, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Some listings cannot be read or written.
    Outage,
    /// Something needs a repair.
    Problem,
    /// Something deserves attention, but does not affect the verdict.
    Warning,
    /// A check could not be made. This does not affect the verdict.
    Unchecked,
}

/// One observation and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// What it concerns.
    pub check: Check,
    /// One sentence without a full stop.
    pub cause: String,
    /// The address or error message behind the cause.
    pub detail: Option<String>,
    /// What the administrator should do.
    pub remedy: String,
}

impl Severity {
    /// Creates a finding of this severity.
    pub fn of(self, check: Check, cause: impl Into<String>, remedy: &str) -> Finding {
        Finding { severity: self, check, cause: cause.into(), detail: None, remedy: remedy.into() }
    }
}

impl Finding {
    /// Sets the detail.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Finding {
        Finding { detail: Some(detail.into()), ..self }
    }

    /// Returns whether the finding makes the installation unhealthy.
    pub fn is_failure(&self) -> bool {
        self.severity <= Severity::Problem
    }
}

/// The health of a whole installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// There is an outage.
    Unavailable,
    /// There is a problem, but no outage.
    Degraded,
    /// No check has failed.
    Healthy,
}

/// A verdict and its reasons.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// Follows from the worst finding.
    pub verdict: Verdict,
    /// All findings, worst first.
    pub findings: Vec<Finding>,
}

impl Diagnosis {
    /// Orders the findings and derives the verdict.
    pub fn new(mut findings: Vec<Finding>) -> Diagnosis {
        findings.sort_by_key(|finding| (finding.severity, finding.check));
        let verdict = match findings.first().map(|worst| worst.severity) {
            Some(Severity::Outage) => Verdict::Unavailable,
            Some(Severity::Problem) => Verdict::Degraded,
            Some(Severity::Warning | Severity::Unchecked) | None => Verdict::Healthy,
        };
        Diagnosis { verdict, findings }
    }
}

/// Formats a duration in the largest unit that gives at least two.
pub(crate) fn duration(seconds: u64) -> String {
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let smallest = (1, if seconds == 1 { "second" } else { "seconds" });
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or(smallest);
    format!("{} {unit}", seconds.saturating_add(size / 2) / size)
}

//! Reads the report of `platbook doctor`, and recognises a finding from one report to the next.

use std::collections::BTreeSet;

use platbook_health::{Check, Finding, Severity};
use serde::{Deserialize, Serialize};

const CANNOT_RUN: &str = "The installation cannot be checked";
const NO_SPARE_NODE: &str = "The cluster cannot tolerate a node failure";
/// A process that keeps crashing alternates between these.
const DOWN: [&str; 3] = [" is unreachable", " is not responding", " is not ready"];
const UNITS: [&str; 5] = ["second", "seconds", "minutes", "hours", "days"];
/// Introduces the other processes whose findings the doctor has merged into one.
const MERGED: &str = " (also ";

/// A [`Finding`] as the doctor prints it and the ledger stores it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Reported {
    pub(super) severity: Severity,
    pub(super) check: Check,
    pub(super) cause: String,
    pub(super) detail: Option<String>,
    pub(super) remedy: String,
}

impl Reported {
    /// Returns the cause without its measurements and quoted errors, which keep changing.
    pub(super) fn key(&self) -> String {
        let cause = [": ", MERGED].iter().fold(self.cause.as_str(), |cause, separator| {
            cause.split(separator).next().unwrap_or(cause)
        });
        if let Some(subject) = DOWN.iter().find_map(|symptom| cause.strip_suffix(symptom)) {
            return format!("{subject} is down");
        }
        let mut previous = "";
        let words = cause.split(' ').filter(|word| {
            let noun = std::mem::replace(&mut previous, word).to_lowercase();
            let is_name = matches!(noun.as_str(), "node" | "shard" | "group" | "host");
            is_name || !(word.starts_with(char::is_numeric) || UNITS.contains(word))
        });
        words.collect::<Vec<_>>().join(" ")
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Examined {
    pub(super) name: String,
    pub(super) responds: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Report {
    pub(super) findings: Vec<Reported>,
    pub(super) processes: Vec<Examined>,
}

impl Report {
    /// Stands in for the report of a doctor that has failed, so that silence never means health.
    pub(super) fn failed(error: String) -> Report {
        let finding = Reported {
            severity: Severity::Problem,
            check: Check::Processes,
            cause: CANNOT_RUN.to_string(),
            detail: Some(error),
            remedy: "Run `platbook doctor` on the server.".to_string(),
        };
        Report { findings: vec![finding], processes: Vec::new() }
    }

    /// Returns whether a finding only says that one server is one server.
    pub(super) fn is_by_design(&self, finding: &Reported) -> bool {
        let nodes = self.processes.iter().filter(|process| process.name.starts_with("node-"));
        finding.cause == NO_SPARE_NODE && nodes.count() == 1
    }

    /// Names the circumstances that could keep this report from showing `finding`. For example, a
    /// backup that has stopped no longer says that it has lost a file.
    pub(super) fn blind_spots(&self, finding: &Reported) -> BTreeSet<String> {
        let is_about = |subject: &str| finding.cause.starts_with(subject);
        let hiding = self.findings.iter().filter(|other| {
            // "No ingester was checked" can last for ever, and a service answers for itself.
            let is_gap = other.severity == Severity::Unchecked
                && !other.cause.starts_with("No ")
                && !finding.cause.contains(" service ");
            let is_partial = is_gap || other.cause.contains(MERGED);
            other.severity == Severity::Outage
                || other.cause == CANNOT_RUN
                || other.cause.starts_with("Host ")
                || (is_partial && other.check == finding.check)
                || other.key().strip_suffix("is down").is_some_and(is_about)
        });
        let silent = self.processes.iter().filter(|process| {
            let subject = format!("The {} service ", process.name);
            // The restorable times come from several services, which their findings do not name.
            let is_source = is_about(&subject) || finding.check == Check::Backups;
            is_source && !process.responds
        });
        hiding.map(Reported::key).chain(silent.map(|process| process.name.clone())).collect()
    }

    /// Returns the findings, with those of the console's more frequent checks that are worse. The
    /// others would bring back symptoms that the doctor has replaced with their cause.
    pub(super) fn updated_with(&self, mut recent: Vec<Finding>) -> Vec<Finding> {
        recent.retain(|new| self.findings.iter().all(|known| new.severity < known.severity));
        for Reported { severity, check, cause, detail, remedy } in self.findings.iter().cloned() {
            recent.push(Finding { severity, check, cause, detail, remedy });
        }
        recent
    }
}

//! Combines the reports of all processes into one restorable time for each part of the data.
//!
//! The rules and the alarms read the same metrics, and name the process that has a fault. This
//! module adds what no single process can report: that a part is not accounted for.

use platbook_protocol::TimeMs;
use serde::Serialize;

use crate::Severity::{Problem, Unchecked, Warning};
use crate::finding::duration;
use crate::{Check, Finding, Process};

/// Data that cannot be rebuilt from other data.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Part {
    /// Its label in metrics and JSON.
    #[serde(rename = "part")]
    label: &'static str,
    #[serde(skip)]
    noun: &'static str,
    /// The service that reports on it.
    #[serde(skip)]
    command: &'static str,
}

const LISTINGS: Part = Part { label: "listings", noun: "listings", command: "backup" };
const USERS: Part = Part { label: "users", noun: "users' data", command: "alerts" };
const HISTORY: Part = Part { label: "history", noun: "history", command: "warehouse" };
/// Only the backup of `platbook serve` has this part.
const CONFIGURATION: Part =
    Part { label: "configuration", noun: "configuration", command: "backup" };

/// The configuration is broken only while the location of all four parts is gone.
const LOCATION_LOST: &str = "backup_broken{part=\"configuration\"}";
const LOST_CAUSE: &str = "The backup location is unavailable, so nothing is backed up";
const LOST_REMEDY: &str = "Mount it again; the services then catch up without a restart. If it is \
                           mounted or gone for good, see \"If the mount drops\" in \
                           docs/serve-backup.md.";

/// The state of a part's copy, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase", tag = "state", content = "until")]
enum State {
    Broken,
    Absent,
    Unknown,
    Unconfirmed,
    Restorable(TimeMs),
}

impl Part {
    /// Returns what a process says, or `None` if it leaves the part to others.
    fn state_in(&self, process: &Process) -> Option<State> {
        let value = |name| process.metric(&format!("backup_{name}{{part=\"{}\"}}", self.label));
        let Some(seconds) = value("restorable_timestamp_seconds") else {
            // It is down, and may be responsible for some shards.
            return (process.command() == self.command).then_some(State::Unknown);
        };
        let faults = [
            ("broken", State::Broken),
            ("absent", State::Absent),
            ("unconfirmed", State::Unconfirmed),
        ];
        let fault = faults.into_iter().find(|(name, _)| value(name) > Some(0.0));
        let until = State::Restorable(TimeMs((seconds * 1e3).round() as u64));
        fault.map(|(_, state)| state).or((seconds > 0.0).then_some(until))
    }
}

#[derive(Debug, Serialize)]
struct PartBackup {
    #[serde(flatten)]
    part: Part,
    #[serde(flatten)]
    state: State,
}

/// The state of each part whose service was examined.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Backups {
    parts: Vec<PartBackup>,
    /// Why the location of `platbook serve` is unavailable, if it is.
    #[serde(skip)]
    lost: Option<String>,
}

impl Backups {
    /// Gives each part the worst state that any process reports.
    pub fn of(processes: &[&Process]) -> Backups {
        let assess = |part: Part| {
            let worst = processes.iter().filter_map(|process| part.state_in(process)).min();
            let exists = processes.iter().any(|process| process.command() == part.command);
            Some(PartBackup { state: worst.or(exists.then_some(State::Unknown))?, part })
        };
        let mut parts: Vec<_> = [LISTINGS, USERS, HISTORY].into_iter().filter_map(assess).collect();
        parts.extend(assess(CONFIGURATION).filter(|backup| backup.state != State::Unknown));
        let witness = processes.iter().find(|process| process.metric(LOCATION_LOST) > Some(0.0));
        let lost = witness.map(|one| one.last_error("backup_broken").unwrap_or(one.url.clone()));
        if lost.is_some() {
            // The other parts would notice only at their next checks, up to an hour later.
            for backup in &mut parts {
                backup.state = State::Unconfirmed;
            }
        }
        Backups { parts, lost }
    }

    /// Removes the findings that a lost location explains, because their remedies would mislead.
    pub fn remove_consequences(&self, findings: &mut Vec<Finding>) {
        let Some(error) = &self.lost else { return };
        findings.retain(|finding| {
            let is_explained = finding.check == Check::Backups
                || finding.cause.starts_with("Group warehouse-")
                || finding.detail.as_ref().is_some_and(|detail| detail.contains(error));
            finding.cause == LOST_CAUSE || !is_explained
        });
    }

    /// Describes all parts in one line, or returns `None` if there are none.
    pub fn summary(&self, now: TimeMs) -> Option<String> {
        let describe = |PartBackup { part: Part { noun, .. }, state }: &PartBackup| match state {
            State::Broken => format!("{noun} broken"),
            State::Absent => format!("{noun} without a copy"),
            State::Unknown => format!("{noun} unknown"),
            State::Unconfirmed => format!("{noun} unconfirmed"),
            State::Restorable(until) => format!("{noun} {} s behind", age_seconds(*until, now)),
        };
        (!self.parts.is_empty())
            .then(|| self.parts.iter().map(describe).collect::<Vec<_>>().join(", "))
    }

    /// Returns the findings that keep the check from passing although no rule is broken.
    pub fn check(&self, now: TimeMs, lag_seconds_max: u64) -> Vec<Finding> {
        if let Some(error) = &self.lost {
            return vec![Problem.of(Check::Backups, LOST_CAUSE, LOST_REMEDY).with_detail(error)];
        }
        let mut found = Vec::new();
        if self.parts.iter().all(|backup| backup.part != LISTINGS) {
            let remedy = "Run a continuous backup, and name it with --monitor backup=URL.";
            found.push(Unchecked.of(Check::Backups, "No backup was checked", remedy));
        }
        for PartBackup { part, state } in &self.parts {
            let Part { noun, command, .. } = part;
            match *state {
                State::Unknown => {
                    let cause = format!("The restorable time of the {noun} is unknown");
                    let mut remedy = format!(
                        "Every {command} process must run this release and be named by --monitor."
                    );
                    if *part == USERS {
                        remedy += " On PostgreSQL, set --backup-dir or check its own backups.";
                    }
                    found.push(Unchecked.of(Check::Backups, cause, &remedy));
                }
                // The alerts service has its own schedule, and a rule for missing it.
                State::Restorable(until)
                    if *part != USERS && age_seconds(until, now) > lag_seconds_max =>
                {
                    let age = duration(age_seconds(until, now));
                    let cause = format!("A restore would lose the last {age} of the {noun}");
                    let remedy = format!("Let the {command} service catch up.");
                    found.push(Warning.of(Check::Backups, cause, &remedy));
                }
                _ => {}
            }
        }
        found
    }
}

fn age_seconds(until: TimeMs, now: TimeMs) -> u64 {
    now.0.saturating_sub(until.0).div_ceil(1_000)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Scrape, ScrapeError, check_process};

    const NOW: TimeMs = TimeMs(100_000);
    const UNTIL: &str = "restorable_timestamp_seconds";

    fn process(part: &Part, metric: &str, value: u32) -> Process {
        let label = format!("{{part=\"{}\"}}", part.label);
        let page = format!(
            "platbook_backup_{UNTIL}{label} 0\n\
             # HELP platbook_backup_{metric} Last error: why\n\
             platbook_backup_{metric}{label} {value}"
        );
        Process::new(part.command.into(), String::new(), Ok(Scrape::parse(&page)))
    }

    #[test]
    fn each_part_is_as_recent_as_its_slowest_responsible_process() {
        let backups = Backups::of(&[
            &process(&LISTINGS, UNTIL, 97),
            &process(&LISTINGS, UNTIL, 93),
            &process(&LISTINGS, UNTIL, 0),
            &process(&USERS, "absent", 1),
        ]);
        let expected = json!([
            {"part": "listings", "state": "restorable", "until": 93_000},
            {"part": "users", "state": "absent"},
        ]);
        assert_eq!(json!(backups), expected);
        assert_eq!(
            backups.summary(NOW).unwrap(),
            "listings 7 s behind, users' data without a copy"
        );
        assert_eq!([7, 6].map(|limit| backups.check(NOW, limit).len()), [0, 1]);
    }

    #[test]
    fn the_configuration_is_listed_if_a_process_reports_it() {
        let backups = Backups::of(&[&process(&CONFIGURATION, "unconfirmed", 1)]);
        assert_eq!(backups.summary(NOW).unwrap(), "listings unknown, configuration unconfirmed");
    }

    #[test]
    fn a_lost_location_withdraws_every_time_and_is_one_finding() {
        let backups =
            Backups::of(&[&process(&CONFIGURATION, "broken", 1), &process(&HISTORY, UNTIL, 99)]);
        let summary = "listings unconfirmed, history unconfirmed, configuration unconfirmed";
        assert_eq!(backups.summary(NOW).unwrap(), summary);
        let mut found = backups.check(NOW, 900);
        found.extend(["Group warehouse-1", "Group other"].map(|it| Warning.of(Check::Lag, it, "")));
        backups.remove_consequences(&mut found);
        let [lost, other] = &found[..] else { panic!("{found:?}") };
        assert_eq!((lost.severity, lost.detail.as_deref()), (Problem, Some("why")));
        assert_eq!(other.cause, "Group other");
    }

    #[test]
    fn a_silent_or_older_process_leaves_its_part_unknown() {
        for metrics in [Err(ScrapeError::Timeout), Ok(Scrape::parse("platbook_sink_lag_seconds 1"))]
        {
            let other = Process::new("backup-2".into(), String::new(), metrics);
            let backups = Backups::of(&[&process(&LISTINGS, UNTIL, 99), &other]);
            assert_eq!(backups.summary(NOW).unwrap(), "listings unknown");
            assert_eq!(backups.check(NOW, 900)[0].severity, Unchecked);
        }
        let backups = Backups::of(&[&process(&USERS, UNTIL, 0)]);
        assert_eq!(backups.summary(NOW).unwrap(), "users' data unknown");
        assert_eq!(backups.check(NOW, 900)[0].cause, "No backup was checked");
    }

    #[test]
    fn every_fault_withdraws_the_time_and_breaks_one_rule() {
        for (part, fault, is_failure) in [
            (LISTINGS, "broken", true),
            (LISTINGS, "unconfirmed", false),
            (USERS, "absent", false),
            (HISTORY, "absent", false),
            (HISTORY, "broken", true),
        ] {
            let faulty = process(&part, fault, 1);
            let backups = Backups::of(&[&process(&part, UNTIL, 99), &faulty]);
            assert_eq!(json!(backups), json!([{"part": part.label, "state": fault}]));
            let [finding] = &check_process(&faulty, NOW, 900)[..] else { panic!("{faulty:?}") };
            assert_eq!((finding.check, finding.is_failure()), (Check::Backups, is_failure));
            assert!(finding.detail.as_ref().unwrap().ends_with("why"), "{finding:?}");
        }
    }
}

//! Turns a survey into a diagnosis, with one line for each check.

use std::collections::BTreeSet;

use platbook_client::TimeMs;
use platbook_health::Severity::{Unchecked, Warning};
use platbook_health::{
    Backups, Check, Diagnosis, Finding, Process, advise_recovery, check_cluster, check_groups,
    check_process, merge_by_cause,
};
use serde::Serialize;
use serde_json::json;

use super::feed;
use super::survey::Survey;
use crate::screen::counted;
use crate::table::{self, Column};

const CHECKS: [Check; 8] = [
    Check::Cluster,
    Check::Processes,
    Check::Feed,
    Check::Lag,
    Check::Backups,
    Check::Certificates,
    Check::Clocks,
    Check::Disks,
];
const CHECK_COLUMNS: [Column; 3] =
    [table::text("CHECK", 12), table::text("RESULT", 9), table::text("MEASURED", 120)];
/// Findings quote other processes. Printing them as cells removes control characters.
const FINDING_COLUMNS: [Column; 2] = [table::text("", 9), table::text("", 1_000)];

#[derive(Serialize)]
pub(super) struct Report<'a> {
    at: TimeMs,
    #[serde(flatten)]
    diagnosis: Diagnosis,
    checks: [Outcome; CHECKS.len()],
    backups: &'a Backups,
    processes: Vec<Examined<'a>>,
}

#[derive(Serialize)]
struct Outcome {
    check: Check,
    /// `ok`, or the severity of the worst finding.
    result: String,
    measured: Option<String>,
}

#[derive(Serialize)]
struct Examined<'a> {
    name: &'a str,
    url: &'a str,
    responds: bool,
    version: Option<String>,
}

impl<'a> Report<'a> {
    pub(super) fn new(survey: &'a Survey, lag_seconds_max: u64) -> Report<'a> {
        let at = survey.at;
        let mut findings = check_cluster(&survey.cluster);
        findings.extend(survey.processes().flat_map(|one| check_process(one, at, lag_seconds_max)));
        findings.extend(check_groups(&survey.groups, at, lag_seconds_max));
        findings.extend(feed::check_standbys(survey.processes()));
        findings.extend(check_lists(survey));
        findings.extend(check_versions(survey));
        findings.extend(survey.backups.check(at, lag_seconds_max));
        for check in CHECKS {
            let is_explained =
                findings.iter().any(|one| one.check == check && one.severity != Warning);
            if !is_explained && measured(survey, check).is_none() {
                findings.push(unchecked(check));
            }
        }
        // A check keeps its result even if its findings are merged into those of another.
        let checks = CHECKS.map(|check| {
            let own = findings.iter().filter(|finding| finding.check == check);
            let worst = own.map(|finding| finding.severity).min();
            let result = worst.map_or_else(|| "ok".to_string(), label);
            Outcome { check, result, measured: measured(survey, check) }
        });
        survey.backups.remove_consequences(&mut findings);
        let all: Vec<&Process> = survey.processes().collect();
        let cluster = survey.cluster.as_ref().ok();
        let findings = advise_recovery(findings, cluster, &all, survey.is_held_back);
        // A host whose services are all held back is silent, but not lost.
        let expected = all.iter().copied().filter(|process| {
            !survey.is_held_back || matches!(process.command(), "node" | "router")
        });
        let diagnosis =
            Diagnosis::new(merge_by_cause(findings, cluster, &Vec::from_iter(expected)));
        let processes = survey.processes().map(|process| Examined {
            name: &process.name,
            url: &process.url,
            responds: process.metrics.is_ok(),
            version: version(process),
        });
        Report { at, diagnosis, checks, backups: &survey.backups, processes: processes.collect() }
    }

    pub(super) fn failures(&self) -> usize {
        self.diagnosis.findings.iter().filter(|finding| finding.is_failure()).count()
    }

    pub(super) fn table(&self) -> String {
        let mut lines = vec![table::head(&CHECK_COLUMNS)];
        for Outcome { check, result, measured } in &self.checks {
            let cells = [label(check), result.clone(), table::optional(measured.as_ref())];
            lines.push(table::row(&CHECK_COLUMNS, cells));
        }
        let line =
            |head: &str, text: &str| table::row(&FINDING_COLUMNS, [head.into(), text.into()]);
        for Finding { severity, cause, detail, remedy, .. } in &self.diagnosis.findings {
            lines.extend([String::new(), line(&label(severity), cause)]);
            lines.extend(detail.iter().map(|detail| line("", detail)));
            lines.push(line("  remedy", remedy));
        }
        let is_partial = self.diagnosis.findings.iter().any(|one| one.severity == Unchecked);
        let caveat = if is_partial { "; some checks could not be made" } else { "" };
        let verdict = label(self.diagnosis.verdict);
        format!("{}\n\nThe installation is {verdict}{caveat}.\n", lines.join("\n"))
    }
}

/// Returns the name that a variant has in JSON.
fn label(variant: impl Serialize) -> String {
    table::shown(&json!(variant))
}

fn version(process: &Process) -> Option<String> {
    let label = |name| process.metrics.as_ref().ok()?.label("build_info", name);
    Some(format!("{} ({})", label("version")?, label("build")?))
}

fn check_versions(survey: &Survey) -> Option<Finding> {
    let versions: BTreeSet<String> = survey.processes().filter_map(version).collect();
    (versions.len() > 1).then(|| {
        let cause = "The processes run different releases";
        let finding = Warning.of(Check::Processes, cause, "Complete the rolling upgrade.");
        finding.with_detail(Vec::from_iter(versions).join(", "))
    })
}

fn check_lists(survey: &Survey) -> impl Iterator<Item = Finding> {
    let lists = [
        (&survey.has_quarantined, "quarantined messages", "platbook quarantine list"),
        (&survey.has_suspects, "suspect listings", "platbook suspects"),
    ];
    lists.into_iter().filter_map(|(has_items, items, command)| match has_items {
        Ok(false) => None,
        Ok(true) => {
            let remedy = format!("Review them with `{command}`.");
            Some(Warning.of(Check::Feed, format!("There are {items}"), &remedy))
        }
        Err(error) => {
            let remedy = "This needs a working cluster and an operator's credentials.";
            let finding = Unchecked.of(Check::Feed, format!("Cannot list the {items}"), remedy);
            Some(finding.with_detail(error))
        }
    })
}

/// Explains why a check had nothing to measure.
fn unchecked(check: Check) -> Finding {
    let (cause, remedy) = match check {
        Check::Feed => (
            "No ingester was checked",
            "None is needed if listings come only from files. Otherwise name each ingester with \
             --monitor ingest=URL, and each pulled source with pull=URL.",
        ),
        Check::Certificates => {
            ("No process reported a certificate", "None is needed on loopback addresses.")
        }
        Check::Clocks => ("The clocks were not compared", "This needs the cluster's status."),
        Check::Disks => ("No node reported its free space", "This needs the nodes' metrics."),
        Check::Cluster | Check::Processes | Check::Lag | Check::Backups => {
            ("Nothing was measured", "Repair the cluster first.")
        }
    };
    Unchecked.of(check, cause, remedy)
}

/// Summarises the evidence of a check, or returns `None` if there is none.
fn measured(survey: &Survey, check: Check) -> Option<String> {
    let values = |name: &'static str| survey.processes().filter_map(move |one| one.metric(name));
    let most = |name| values(name).reduce(f64::max);
    let least = |name| values(name).reduce(f64::min);
    let cluster = survey.cluster.as_ref().ok();
    Some(match check {
        Check::Cluster => {
            let nodes = &cluster?.nodes;
            let reachable = nodes.iter().filter(|node| node.reachable).count();
            let shards = cluster?.shards.len();
            format!(
                "{reachable} of {} reachable, {shards} shards",
                counted(nodes.len(), "node", "nodes")
            )
        }
        Check::Processes => {
            // The other processes count towards their own checks.
            let others = ["node", "ingest", "feed", "backup"];
            let all: Vec<_> =
                survey.processes().filter(|one| !others.contains(&one.command())).collect();
            let responding = all.iter().filter(|one| one.metrics.is_ok()).count();
            format!("{responding} of {} responded, besides nodes, ingesters and backups", all.len())
        }
        Check::Feed => feed::summary(&Vec::from_iter(survey.processes()), survey.at)?,
        Check::Lag => {
            let groups = counted(survey.groups.as_ref().ok()?.len(), "group", "groups");
            let services = counted(values("sink_lag_seconds").count(), "service", "services");
            let lag = most("sink_lag_seconds").map(|lag| format!(" at most {lag:.0} s behind"));
            format!("{groups}, {services}{}", lag.unwrap_or_default())
        }
        Check::Backups => survey.backups.summary(survey.at)?,
        Check::Certificates => {
            let days = least("tls_certificate_ends_seconds")?.max(0.0) / 86_400.0;
            format!("valid for at least {days:.1} days")
        }
        Check::Clocks => {
            let nodes = &cluster?.nodes;
            let reports = nodes.iter().flat_map(|node| &node.report);
            let offset_ms = reports.map(|report| report.clock_offset_ms.unsigned_abs()).max()?;
            format!("nodes within {offset_ms} ms of the cluster time")
        }
        Check::Disks => {
            format!("at least {:.1} GB free on each node", least("node_disk_free_bytes")? / 1e9)
        }
    })
}

//! Advises on the installation as a whole when its store is lost or being restored.
//!
//! In both cases every service looks broken, and the usual remedy of starting it is wrong: a feed
//! that starts before the restore ends is drained into an empty store.

use platbook_protocol::status::ClusterStatus;

use crate::Severity::{Outage, Unchecked};
use crate::{Check, Finding, Process};

const RESTORE: &str = "If the nodes still have their data, start them and the routers. If their \
    disks are lost, restore the backup before you start the feed or any service: see \"Restoring \
    an installation\" in docs/recovery.md.";
const AWAIT_RESTORE: &str = "Leave the stopped services stopped until it ends. If it was \
    interrupted, repeat restore.sh, or the restore command with --resume.";
const END_RESTORE: &str = "Do not start them by hand. Run restore.sh unless it has succeeded; then \
    remove [restore], and set up and deploy again. With the chart, unset restore.from once its Job \
    has finished.";
/// What the findings about a process say if it is down or waits for the store.
const SYMPTOMS: [&str; 4] = ["is unreachable", "is not responding", "is not ready", "is stalled"];

/// Replaces the symptoms of a lost store or of a restore with one finding, which comes first.
/// `is_held_back` says that the services are stopped on purpose.
pub fn advise_recovery(
    mut findings: Vec<Finding>,
    cluster: Option<&ClusterStatus>,
    processes: &[&Process],
    is_held_back: bool,
) -> Vec<Finding> {
    // A restore increments the incarnation, which starts at 1, when it begins and when it ends.
    let is_restoring =
        cluster.is_some_and(|it| it.incarnation > 0 && it.incarnation.is_multiple_of(2));
    let (cause, remedy) = if is_restoring {
        ("A restore is in progress", AWAIT_RESTORE)
    } else if is_held_back {
        ("The feed and the services are held back for a restore", END_RESTORE)
    } else if may_be_lost(&findings, cluster, processes) {
        ("No node is known to have the listings", RESTORE)
    } else {
        return findings;
    };
    let mut affected = Vec::new();
    for process in processes {
        let symptoms = match process.command() {
            "router" if is_restoring => &["is not ready"][..],
            // Nothing can be restored without these.
            "router" | "node" => continue,
            _ => &SYMPTOMS,
        };
        let before = findings.len();
        for symptom in symptoms {
            let start = format!("{} {symptom}", process.subject());
            findings.retain(|finding| !finding.cause.starts_with(&start));
        }
        if findings.len() < before {
            affected.push(process.name.as_str());
        }
    }
    // The remedies of these would also be to start services.
    findings.retain(|finding| finding.severity != Unchecked);
    let detail =
        (!affected.is_empty()).then(|| format!("Down or waiting: {}", affected.join(", ")));
    findings.insert(0, Finding { detail, ..Outage.of(Check::Cluster, cause, remedy) });
    findings
}

/// From outside, lost disks cannot be told from stopped nodes. A router that is ready or rejects
/// the caller, however, points to a different fault.
fn may_be_lost(findings: &[Finding], cluster: Option<&ClusterStatus>, all: &[&Process]) -> bool {
    if let Some(cluster) = cluster {
        let mut replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas).peekable();
        return replicas.peek().is_some() && replicas.all(|replica| replica.report.is_none());
    }
    all.iter().filter(|process| process.command() == "router").all(|router| {
        let starts = SYMPTOMS.map(|symptom| format!("{} {symptom}", router.subject()));
        findings.iter().any(|finding| starts.iter().any(|start| finding.cause.starts_with(start)))
    })
}

#[cfg(test)]
mod tests {
    use platbook_protocol::TimeMs;

    use super::*;
    use crate::{Scrape, ScrapeError, check_process};

    /// Diagnoses a router with this error, if any, and two services that are down.
    fn advise(
        router: Option<ScrapeError>,
        incarnation: Option<u64>,
        is_held: bool,
    ) -> Vec<Finding> {
        let down = || Err(ScrapeError::Unreachable("refused".into()));
        let router = router.map_or(Ok(Scrape::parse("platbook_build_info 1")), Err);
        let all = [("router", router), ("ingest", down()), ("alerts", down())]
            .map(|(name, metrics)| Process::new(name.into(), String::new(), metrics));
        let cluster = incarnation.map(|incarnation| {
            let mut cluster = ClusterStatus::default();
            cluster.incarnation = incarnation;
            cluster
        });
        let found = all.iter().flat_map(|one| check_process(one, TimeMs(0), 900)).collect();
        advise_recovery(found, cluster.as_ref(), &all.each_ref(), is_held)
    }

    #[test]
    fn a_total_loss_is_answered_with_a_restore() {
        let found = advise(Some(ScrapeError::Timeout), None, false);
        assert_eq!(found.len(), 2, "{found:?}");
        assert_eq!(found[0].remedy, RESTORE);
        assert_eq!(found[0].detail.as_deref(), Some("Down or waiting: ingest, alerts"));
        assert_eq!(found[1].cause, "The router service is not responding");
    }

    #[test]
    fn a_working_store_or_wrong_credentials_suggest_no_restore() {
        let handshake = ScrapeError::Unreachable("invalid certificate".into());
        for (router, incarnation) in [
            (None, Some(3)),
            (None, None),
            (Some(ScrapeError::Status(403)), None),
            (Some(handshake), None),
        ] {
            let found = advise(router, incarnation, false);
            assert!(
                found.len() >= 2 && found.iter().all(|one| one.severity != Outage),
                "{found:?}"
            );
        }
    }

    #[test]
    fn no_stage_of_a_restore_advises_starting_the_services() {
        for (incarnation, is_held, remedy) in
            [(1, true, END_RESTORE), (2, false, AWAIT_RESTORE), (3, true, END_RESTORE)]
        {
            let found = advise(None, Some(incarnation), is_held);
            assert_eq!(Vec::from_iter(found.iter().map(|one| &one.remedy)), [remedy]);
        }
    }
}

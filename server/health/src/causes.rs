//! Merges the findings that have one cause, so that the cause stands out.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::status::ClusterStatus;

use crate::Severity::{Problem, Warning};
use crate::cluster::REPLICAS_MISSING;
use crate::process::LAST_ERROR;
use crate::{Check, Finding, Process, ScrapeError};

const REPAIR_HOST: &str = "Start the host or repair the network. If it is lost, replace it as the \
                           production guide describes.";
/// The end of the finding that a router's metrics give if one of its links is broken.
const RELAYED: &str = " reaches a node only through another node";
/// Separates the two ends of a broken link in a finding from the cluster's status.
const CANNOT_REACH: &str = " cannot reach node ";
/// The end of the finding about a replica that its leader's messages do not reach.
const NO_CONTACT: &str = "it has no contact with a leader";

/// A process, as one of those on its host.
struct Resident {
    name: String,
    /// The words with which its findings start.
    subject: String,
    is_silent: bool,
}

/// Replaces the findings that a lost host explains with one about the host, and those that show the
/// same error in several processes with one that names them all. A broken link is reported once.
pub fn merge_by_cause(
    mut findings: Vec<Finding>,
    cluster: Option<&ClusterStatus>,
    processes: &[&Process],
) -> Vec<Finding> {
    let hosts = hosts(cluster, processes);
    // If nothing responds anywhere, the fault is more likely on this side.
    let has_witness = hosts.values().flatten().any(|resident| !resident.is_silent);
    let is_lost = |residents: &[Resident]| {
        has_witness && residents.len() > 1 && residents.iter().all(|resident| resident.is_silent)
    };
    let has_other_silent_node = (hosts.values().filter(|residents| !is_lost(residents)).flatten())
        .any(|resident| resident.is_silent && resident.name.starts_with("node-"));
    for (host, residents) in hosts.iter().filter(|(_, residents)| is_lost(residents)) {
        let has_node = residents.iter().any(|resident| resident.name.starts_with("node-"));
        let mut detail = format!("It runs {}", names(residents.iter().map(|one| &*one.name)));
        findings.retain(|finding| {
            if has_node && !has_other_silent_node && finding.cause.starts_with(REPLICAS_MISSING) {
                detail = format!("{detail}. {}", finding.cause);
                return false;
            }
            !residents.iter().any(|resident| explains(resident, finding))
        });
        let check = if has_node { Check::Cluster } else { Check::Processes };
        let finding = Problem.of(check, format!("Host {host} is unreachable"), REPAIR_HOST);
        findings.push(finding.with_detail(detail));
    }
    remove_repeated_relay(&mut findings);
    merge_cut_off_replicas(&mut findings);
    merge_directions(&mut findings);
    merge_equal_errors(findings, processes)
}

/// The router that answered the request for the status shows a broken link there and in its
/// metrics. Keeps the first finding, which names the node.
fn remove_repeated_relay(findings: &mut Vec<Finding>) {
    let named = findings.iter().find_map(|finding| {
        let (address, _) = finding.cause.strip_prefix("Router ")?.split_once(CANNOT_REACH)?;
        Some(address.to_string())
    });
    let Some(address) = named else { return };
    let is_relayed = |finding: &Finding| finding.cause.ends_with(RELAYED);
    // A router knows only the address on which it listens, and its URL may have another.
    let is_only_one = findings.iter().filter(|finding| is_relayed(finding)).count() == 1;
    let has_address =
        |finding: &Finding| finding.detail.as_deref().map(authority) == Some(address.as_str());
    findings.retain(|finding| !(is_relayed(finding) && (is_only_one || has_address(finding))));
}

/// Moves the replicas that have lost their leader, on either end of a broken link between nodes,
/// into the detail of the finding about that link.
fn merge_cut_off_replicas(findings: &mut Vec<Finding>) {
    let links = Vec::from_iter(findings.iter().filter_map(|finding| {
        let (from, to) = finding.cause.strip_prefix("Node ")?.split_once(CANNOT_REACH)?;
        let ends = [from, to].map(|node| format!(" on node {node}: {NO_CONTACT}"));
        Some((finding.cause.clone(), ends))
    }));
    for (cause, ends) in links {
        let count_before = findings.len();
        findings.retain(|finding| !ends.iter().any(|end| finding.cause.ends_with(end)));
        let count = count_before - findings.len();
        let link = findings.iter_mut().find(|finding| finding.cause == cause);
        if let Some(link) = link.filter(|_| count > 0) {
            let detail = format!("Replicas without a leader on these nodes: {count}. Stop no node");
            link.detail = Some(detail);
        }
    }
}

/// Merges the two findings about a pair of nodes of which neither reaches the other.
fn merge_directions(findings: &mut Vec<Finding>) {
    let mut kept: Vec<Finding> = Vec::new();
    for finding in findings.drain(..) {
        let ends = finding.cause.strip_prefix("Node ").and_then(|it| it.split_once(CANNOT_REACH));
        let reverse = ends.map(|(from, to)| format!("Node {to}{CANNOT_REACH}{from}"));
        match kept.iter_mut().find(|known| Some(&known.cause) == reverse.as_ref()) {
            Some(known) => known.cause.push_str(" (also in the other direction)"),
            None => kept.push(finding),
        }
    }
    *findings = kept;
}

/// Returns whether the silence of a process explains a finding.
fn explains(resident: &Resident, finding: &Finding) -> bool {
    let command = resident.name.split('-').next().unwrap_or_default();
    let is_own_group = finding.severity == Warning
        && finding.cause.starts_with(&format!("Group {command}"))
        && finding.cause.ends_with("has no members");
    is_own_group || finding.cause.starts_with(&format!("{} ", resident.subject))
}

fn hosts<'a>(
    cluster: Option<&'a ClusterStatus>,
    processes: &[&'a Process],
) -> BTreeMap<&'a str, Vec<Resident>> {
    let mut hosts: BTreeMap<&str, Vec<Resident>> = BTreeMap::new();
    for node in cluster.iter().flat_map(|cluster| &cluster.nodes) {
        hosts.entry(host(&node.address)).or_default().push(Resident {
            name: format!("node-{}", node.id),
            subject: format!("Node {}", node.id),
            is_silent: node.report.is_err(),
        });
    }
    for process in processes {
        let is_silent = match &process.metrics {
            // A failed handshake proves that the host is up.
            Err(ScrapeError::Unreachable(error)) => !error.to_lowercase().contains("certificate"),
            Err(ScrapeError::Timeout) => true,
            Ok(_) | Err(ScrapeError::Status(_)) => false,
        };
        let residents = hosts.entry(host(&process.url)).or_default();
        if residents.iter().all(|known| known.name != process.name) {
            let name = process.name.clone();
            residents.push(Resident { name, subject: process.subject(), is_silent });
        }
    }
    hosts
}

/// Returns the `HOST:PORT` of a URL.
fn authority(address: &str) -> &str {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    rest.split('/').next().unwrap_or_default()
}

/// Returns the host of a URL or of `HOST:PORT`.
fn host(address: &str) -> &str {
    let authority = authority(address);
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
    authority.rsplit_once(':').filter(has_port).map_or(authority, |(host, _)| host)
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ")
}

fn merge_equal_errors(findings: Vec<Finding>, processes: &[&Process]) -> Vec<Finding> {
    /// A finding, and the other processes that have the same.
    struct Merged<'a> {
        finding: Finding,
        others: Vec<&'a str>,
    }
    let error =
        |finding: &Finding| Some(finding.detail.as_ref()?.split_once(LAST_ERROR)?.1.to_string());
    let mut merged: Vec<Merged<'_>> = Vec::new();
    for finding in findings {
        let is_about = |process: &&&Process| finding.cause.starts_with(&(process.subject() + " "));
        let is_equal = |known: &&mut Merged<'_>| {
            known.finding.remedy == finding.remedy
                && error(&finding).is_some_and(|text| error(&known.finding) == Some(text))
        };
        match merged.iter_mut().find(is_equal).zip(processes.iter().find(is_about)) {
            Some((known, process)) => known.others.push(&process.name),
            None => merged.push(Merged { finding, others: Vec::new() }),
        }
    }
    let finish = |Merged { mut finding, others }: Merged<'_>| {
        if !others.is_empty() {
            finding.cause = format!("{} (also {})", finding.cause, names(others.into_iter()));
        }
        finding
    };
    merged.into_iter().map(finish).collect()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::TimeMs;

    use super::*;
    use crate::{Scrape, check_cluster, check_process};

    const UP: &str = "platbook_build_info 1";

    /// Diagnoses processes, each with its name, its host, and its metrics if it responds.
    fn diagnose(processes: &[(&str, &str, Option<&str>)], others: Vec<Finding>) -> Vec<Finding> {
        let process = |&(name, host, page): &(&str, &str, Option<&str>)| {
            let metrics = page.map(Scrape::parse).ok_or(ScrapeError::Timeout);
            Process::new(name.to_string(), format!("https://{host}:80"), metrics)
        };
        let processes: Vec<Process> = processes.iter().map(process).collect();
        let found = processes.iter().flat_map(|process| check_process(process, TimeMs(0), 900));
        merge_by_cause(found.chain(others).collect(), None, &Vec::from_iter(&processes))
    }

    fn causes(findings: &[Finding]) -> Vec<&str> {
        findings.iter().map(|finding| finding.cause.as_str()).collect()
    }

    #[test]
    fn a_host_on_which_nothing_responds_is_one_finding() {
        let consequences = vec![
            Problem.of(Check::Cluster, format!("{REPLICAS_MISSING} on 2 of 2 shards"), ""),
            Warning.of(Check::Lag, "Group warehouse-1f has no members", ""),
            Warning.of(Check::Lag, "Group pricing has no members", ""),
        ];
        let site = [("router", "a", Some(UP)), ("node-2", "b", None), ("warehouse", "b", None)];
        let found = diagnose(&site, consequences);
        assert_eq!(causes(&found), ["Group pricing has no members", "Host b is unreachable"]);
        let detail = "It runs node-2, warehouse. Replicas missing on 2 of 2 shards";
        assert_eq!(found[1].detail.as_deref(), Some(detail));
    }

    #[test]
    fn a_host_is_blamed_only_if_another_responds_and_it_does_not() {
        for page in [Some(UP), None] {
            let site = [("router", "[::1]", page), ("a", "[::1]", None), ("b", "[::1]", None)];
            let found = diagnose(&site, Vec::new());
            assert!(causes(&found).contains(&"The a service is not responding"), "{found:?}");
        }
    }

    /// Returns the findings for a cluster whose status has these problems.
    fn reported(problems: &[&str]) -> Vec<Finding> {
        let mut status = ClusterStatus::default();
        status.problems.extend(problems.iter().map(ToString::to_string));
        check_cluster(&Ok(status)).into_iter().filter(Finding::is_failure).collect()
    }

    #[test]
    fn a_routers_broken_link_is_one_finding() {
        let relayed = Some("platbook_router_nodes_relayed 1");
        let other = "The router-b service reaches a node only through another node";
        for (listens, other_page, others) in [
            ("a:80", Some(UP), None),
            ("0.0.0.0:80", Some(UP), None),
            ("a:80", relayed, Some(other)),
        ] {
            let link = format!("{listens} cannot reach node 3 (c:1): node 1 relays its calls");
            let site = [("router-a", "a", relayed), ("router-b", "b", other_page)];
            let found = diagnose(&site, reported(&[&format!("router {link}")]));
            let named = format!("Router {link}");
            assert_eq!(causes(&found), Vec::from_iter(others.into_iter().chain([&*named])));
        }
        // The status of another router does not name the link.
        let found = diagnose(&[("router-b", "b", relayed)], reported(&[]));
        assert_eq!(causes(&found), [other]);
    }

    #[test]
    fn a_link_between_nodes_that_is_broken_both_ways_is_one_finding() {
        let links =
            [(1, 3), (2, 3), (3, 2)].map(|(a, b)| format!("node {a} cannot reach node {b}"));
        let found = diagnose(&[], reported(&links.each_ref().map(String::as_str)));
        let both = "Node 2 cannot reach node 3 (also in the other direction)";
        assert_eq!(causes(&found), ["Node 1 cannot reach node 3", both]);
    }

    #[test]
    fn a_broken_link_explains_the_cut_off_replicas_on_its_ends_only() {
        let problems = [
            "shard 0 is behind on node 2: it has no contact with a leader",
            "shard 1 is behind on node 1: it has no contact with a leader",
            "shard 2 is behind on node 12: it has no contact with a leader",
            "shard 3 is behind on node 2: its disk is full",
            "node 1 cannot reach node 2",
            "node 2 cannot reach node 1",
        ];
        let found = diagnose(&[], reported(&problems));
        let expected = [
            "Shard 2 is behind on node 12: it has no contact with a leader",
            "Shard 3 is behind on node 2: its disk is full",
            "Node 1 cannot reach node 2 (also in the other direction)",
        ];
        assert_eq!(causes(&found), expected);
        let detail = "Replicas without a leader on these nodes: 2. Stop no node";
        assert_eq!(found[2].detail.as_deref(), Some(detail));
    }

    #[test]
    fn processes_with_the_same_error_share_a_finding() {
        let metric = "platbook_ingest_queue_unavailable";
        let page = |error| format!("# HELP {metric} Last error: {error}\n{metric} 1");
        let [missing, denied] = ["no such queue", "access denied"].map(page);
        let site = [
            ("ingest-a", "a", Some(&*missing)),
            ("ingest-b", "b", Some(&*denied)),
            ("ingest-c", "c", Some(&*missing)),
        ];
        let found = diagnose(&site, Vec::new());
        let first = "The ingest-a service cannot read the queue (also ingest-c)";
        assert_eq!(causes(&found), [first, "The ingest-b service cannot read the queue"]);
        assert_eq!(found[1].detail.as_deref(), Some("https://b:80; last error: access denied"));
    }
}

//! Presents the diagnosis of `platbook doctor`, and the state of each shard, to the page.

use platbook_client::status::{ClusterStatus, ShardStatus};
use platbook_health::{Diagnosis, Finding, Quorum, ShardState};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Serialize)]
pub(super) struct Health {
    #[serde(flatten)]
    diagnosis: Diagnosis,
    /// The causes of the findings that decide the verdict, worst first.
    causes: Vec<String>,
}

impl Health {
    pub(super) fn new(findings: Vec<Finding>) -> Health {
        let diagnosis = Diagnosis::new(findings);
        let failures = diagnosis.findings.iter().filter(|finding| finding.is_failure());
        let causes = failures.map(|finding| finding.cause.clone()).collect();
        Health { diagnosis, causes }
    }
}

#[derive(Serialize)]
struct ClusterView {
    #[serde(flatten)]
    status: ClusterStatus,
    /// Replaces the field of the status, because a [`Value`] keeps the last of two equal keys.
    shards: Vec<ShardView>,
}

#[derive(Serialize)]
struct ShardView {
    #[serde(flatten)]
    status: ShardStatus,
    #[serde(flatten)]
    quorum: Quorum,
}

/// Returns the status with the quorum of each shard.
pub(super) fn annotated(mut status: ClusterStatus) -> Value {
    let behind = status.replication.iter().filter(|lag| lag.votes && lag.state != "current");
    let behind: Vec<_> = behind.map(|lag| lag.shard).collect();
    let view = |mut status: ShardStatus| {
        let mut quorum = Quorum::of(&status);
        if quorum.state == ShardState::Healthy && behind.contains(&status.id) {
            quorum.state = ShardState::UnderReplicated;
        }
        // The router reports the last leader that it knew.
        if matches!(quorum.state, ShardState::NoQuorum | ShardState::NoLeader) {
            status.leader = None;
        }
        ShardView { status, quorum }
    };
    let shards = status.shards.drain(..).map(view).collect();
    json!(ClusterView { status, shards })
}

#[cfg(test)]
mod tests {
    use platbook_client::status::{ReplicaReport, ReplicaStatus};
    use platbook_health::check_cluster;

    use super::*;

    #[test]
    fn a_leader_without_a_majority_is_not_reported() {
        let assess = |cluster| json!(Health::new(check_cluster(&cluster)));
        let replica = |role: &str| {
            let report = ReplicaReport { role: role.to_string(), ..ReplicaReport::default() };
            ReplicaStatus { report: (role != "unknown").then_some(report), ..Default::default() }
        };
        for (roles, verdict, cause) in [
            ("leader follower follower learner", "healthy", None),
            ("leader follower unknown", "degraded", Some("Replicas missing on 1 of 1 shards")),
            ("leader unknown unknown learner", "unavailable", Some("Quorum lost on 1 of 1 shards")),
            ("unknown candidate follower", "unavailable", Some("No leader on 1 of 1 shards")),
        ] {
            let replicas = roles.split(' ').map(replica).collect();
            let mut cluster = ClusterStatus::default();
            cluster.shards.push(ShardStatus {
                leader: Some(1.into()),
                replicas,
                ..Default::default()
            });
            let health = assess(Ok(cluster.clone()));
            assert_eq!(health["verdict"], verdict);
            assert_eq!(health["causes"], json!(cause.as_slice()));
            let shard = &annotated(cluster)["shards"][0];
            assert_eq!(shard["leader"].is_null(), verdict == "unavailable");
            assert_eq!(shard["voters"], 3);
        }
        assert_eq!(assess(Err("timed out".to_string()))["verdict"], "unavailable");
    }
}

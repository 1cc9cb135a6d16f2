//! Readers of changes whose nodes lag behind, have deleted changes, or are unreachable.

use http::Method;
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{NodeId, Seq, ShardId};
use platbook_router::config::Limits;
use serde_json::Value;

use crate::client::TestResponse;
use crate::feed::NodeHistory;
use crate::node::Cluster;

const SHARDS: std::ops::RangeInclusive<u32> = 1..=4;

impl Cluster {
    /// A cluster with one node for each history.
    async fn with_histories(nodes: &[NodeHistory]) -> Cluster {
        let cluster = Cluster::with(nodes.len(), Limits::default()).await;
        let numbered = (1..).map(NodeId).zip(nodes.iter().copied());
        cluster.shared().feed.0 = numbered.collect();
        cluster
    }

    /// A token of all shards.
    fn token(&self, position: &Position) -> String {
        let map = self.shared().state.map.clone();
        let (cluster, incarnation, epoch) = (map.cluster, map.incarnation, map.epoch);
        let shards = SHARDS.map(|shard| (ShardId(shard), position.clone())).collect();
        Token { cluster, incarnation, epoch, shards }.encode().expect("it is short")
    }

    /// Reads the changes up to the end.
    async fn changes(&self, query: &str) -> TestResponse {
        self.client.get(&format!("/v1/changes?live=false&{query}")).await
    }
}

/// Returns a string field of an error response.
fn member(response: &TestResponse, name: &str) -> String {
    let problem = response.json();
    problem[name].as_str().unwrap_or_else(|| panic!("no {name} in {problem}")).to_string()
}

fn behind(seq: u64) -> Position {
    Position::Follow { seq: Seq(seq) }
}

/// Number of skipped changes, of all shards.
fn skipped(response: &TestResponse) -> u64 {
    let number = |line: &Value, name: &str| -> u64 {
        line[name].as_str().expect("a text").parse().expect("a number")
    };
    let lines = response.text().lines().map(|line| serde_json::from_str(line).expect("JSON"));
    let skips = lines.filter(|line: &Value| line["control"] == "skip");
    skips.map(|line| number(&line, "last") + 1 - number(&line, "first")).sum()
}

#[tokio::test]
async fn the_stream_ends_after_all_acknowledged_changes_even_if_replicas_lag_behind() {
    let history = |newest| NodeHistory { newest, ..NodeHistory::default() };
    let cluster = Cluster::with_histories(&[history(5), history(9), history(2)]).await;
    let from = format!("from={}", cluster.token(&behind(2)));
    assert_eq!(skipped(&cluster.changes(&from).await), 4 * 7);
}

#[tokio::test]
async fn changes_are_gone_if_no_reachable_node_has_them() {
    let trimmed = NodeHistory { trimmed: 5, newest: 9, ..NodeHistory::default() };
    let cluster =
        Cluster::with_histories(&[trimmed, trimmed, NodeHistory { trimmed: 0, ..trimmed }]).await;
    let from = format!("mode=history&from={}", cluster.token(&behind(2)));
    assert_eq!(cluster.changes(&from).await.status, 200, "one has them");
    cluster.shared().away.insert(NodeId(3));
    assert_eq!(cluster.changes(&from).await.problem(), (410, "token_too_old".to_string()));
}

/// The token comes from a router that has seen a split. Dropping the new shard's position would
/// redeliver its changes.
#[tokio::test]
async fn a_router_does_not_drop_a_shard_that_only_the_token_knows() {
    let cluster = Cluster::with_histories(&[NodeHistory::default()]).await;
    let mut token = Token::decode(&cluster.token(&behind(0))).expect("a token");
    token.shards.insert(ShardId(5), behind(0));
    let path = format!("/v1/changes?live=false&from={}", token.encode().expect("it is short"));
    let response = cluster.client.ask(Method::GET, &path, &[("x-deadline-ms", "300")], "").await;
    assert_eq!(response.problem(), (503, "shard_unavailable".to_string()), "{}", response.text());
}

#[tokio::test]
async fn a_refusal_has_a_new_position_for_every_shard() {
    let cluster =
        Cluster::with_histories(&[NodeHistory { trimmed: 5, forgotten: 5, newest: 9 }]).await;
    for mode in ["state", "history"] {
        let query = format!("mode={mode}&from={}", cluster.token(&behind(2)));
        let refused = cluster.changes(&query).await;
        assert_eq!(refused.problem(), (410, "token_too_old".to_string()));
        assert_eq!(
            (member(&refused, "oldest"), member(&refused, "newest")),
            ("6".into(), "9".into())
        );
        let earliest = member(&refused, "earliest");
        let response = cluster.changes(&format!("mode={mode}&from={earliest}")).await;
        assert_eq!(
            (response.status.as_u16(), skipped(&response)),
            (200, 4 * 4),
            "{}",
            response.text()
        );
        let resync = cluster.changes(&format!("from={}", member(&refused, "resync"))).await;
        assert!(resync.text().contains("resync-begin"), "{}", resync.text());
    }
}

#[tokio::test]
async fn a_reader_is_not_refused_while_markers_replace_the_deleted_changes() {
    let cluster =
        Cluster::with_histories(&[NodeHistory { trimmed: 5, newest: 9, ..NodeHistory::default() }])
            .await;
    let response = cluster.changes(&format!("from={}", cluster.token(&behind(2)))).await;
    assert_eq!(response.text().matches("\"catch-up\"").count(), 4, "{}", response.text());
}

#[tokio::test]
async fn a_time_before_the_oldest_change_is_refused_in_the_same_way() {
    let cluster =
        Cluster::with_histories(&[NodeHistory { trimmed: 5, newest: 9, ..NodeHistory::default() }])
            .await;
    let refused = cluster.changes("from=2026-12-01T00:00:00Z").await;
    assert_eq!(refused.problem(), (410, "token_too_old".to_string()));
    assert_eq!((member(&refused, "oldest"), member(&refused, "newest")), ("6".into(), "9".into()));
    let response = cluster.changes(&format!("from={}", member(&refused, "earliest"))).await;
    assert_eq!((response.status.as_u16(), skipped(&response)), (200, 4 * 4), "{}", response.text());
    let resync = cluster.changes(&format!("from={}", member(&refused, "resync"))).await;
    assert_eq!(resync.status, 200);
}

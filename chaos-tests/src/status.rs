//! The leaders and terms of all shards, from `/v1/cluster`.

use std::collections::BTreeMap;

use platbook_protocol::status::ClusterStatus;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{Error, Scrape, http};

/// The status of a cluster.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// All shards, the system shard included.
    pub shards: Vec<Shard>,
}

/// The status of one shard.
#[derive(Clone, Debug, Deserialize)]
pub struct Shard {
    /// The shard's id.
    pub id: u32,
    /// The shard's slot range, or `None` for the system shard.
    pub slots: Option<Slots>,
    /// The leader's node id, if known.
    pub leader: Option<u64>,
    /// Whether the shard is the parent or child of a split in progress.
    #[serde(default)]
    pub splitting: bool,
    replicas: Vec<Replica>,
}

/// Slots `first..=last`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Slots {
    /// First slot.
    pub first: u16,
    /// Last slot.
    pub last: u16,
}

#[derive(Clone, Debug, Deserialize)]
struct Replica {
    #[serde(default)]
    term: u64,
}

/// Fetches the complete status from the router at `address`.
pub(crate) async fn cluster_status(address: &str) -> Result<ClusterStatus, Error> {
    fetch(address, "/v1/cluster").await
}

pub(crate) async fn fetch<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Error> {
    let response = http::get(address, path, &[]).await?;
    serde_json::from_slice(&response.body).map_err(|error| Error::Malformed {
        what: format!("GET {path} ({} {})", response.status, response.text()),
        reason: error.to_string(),
    })
}

impl Status {
    /// Fetches the status from the router at `address`.
    pub async fn of(address: &str) -> Result<Status, Error> {
        let shards = cluster_status(address).await?.shards.into_iter().map(|shard| {
            let reports = shard.replicas.into_iter().filter_map(|replica| replica.report);
            Shard {
                id: shard.id.0,
                slots: shard.slots.map(|slots| Slots { first: slots.first, last: slots.last }),
                leader: shard.leader.map(|node| node.0),
                splitting: shard.splitting,
                replicas: reports.map(|report| Replica { term: report.term }).collect(),
            }
        });
        Ok(Status { shards: shards.collect() })
    }

    /// Returns the shards that a node leads.
    pub fn led_by(&self, node: u64) -> Vec<u32> {
        self.shards.iter().filter(|s| s.leader == Some(node)).map(|s| s.id).collect()
    }

    /// Returns a shard in `led` that has not yet elected a leader other than `former`.
    ///
    /// This compares leaders instead of terms: if a leader is killed during a leadership transfer,
    /// the next term has already begun and no further election is needed.
    pub(crate) fn not_taken_over(&self, former: u64, led: &[u32]) -> Option<u32> {
        let is_led = |id: u32| {
            let shard = self.shards.iter().find(|shard| shard.id == id);
            shard.and_then(|shard| shard.leader).is_some_and(|leader| leader != former)
        };
        led.iter().copied().find(|shard| !is_led(*shard))
    }

    /// Returns the highest term of each shard.
    pub fn terms(&self) -> BTreeMap<u32, u64> {
        let term = |shard: &Shard| shard.replicas.iter().map(|r| r.term).max().unwrap_or(0);
        self.shards.iter().map(|shard| (shard.id, term(shard))).collect()
    }
}

/// Counts elections and attributes them to injected failures or leadership transfers.
#[derive(Debug)]
pub(crate) struct Elections {
    terms: BTreeMap<u32, u64>,
    /// The total increase in terms over all shards.
    passed: u64,
    /// The part of `passed` from shards whose leader was killed.
    by_kills: u64,
    /// Leadership transfers received by each node since its last start.
    received: Vec<u64>,
    /// Total leadership transfers, across all nodes and restarts.
    handed_over: u64,
}

impl Elections {
    /// Starts counting with `status` as the baseline.
    pub(crate) fn since(status: &Status, nodes: usize) -> Elections {
        let terms = status.terms();
        Elections { terms, passed: 0, by_kills: 0, received: vec![0; nodes], handed_over: 0 }
    }

    /// Returns the number of leadership transfers.
    pub(crate) fn handed_over(&self) -> u64 {
        self.handed_over
    }

    /// Returns the number of elections caused by killing a leader.
    pub(crate) fn by_kills(&self) -> u64 {
        self.by_kills
    }

    /// Returns the number of elections that neither a kill nor a transfer explains.
    pub(crate) fn unexplained(&self) -> u64 {
        self.passed.saturating_sub(self.by_kills + self.handed_over)
    }

    /// Counts new terms since the previous status. `killed` lists the shards whose leader was
    /// killed in between.
    pub(crate) fn on_status(&mut self, status: &Status, killed: &[u32]) {
        for (shard, term) in status.terms() {
            let known = self.terms.entry(shard).or_insert(term);
            let passed = term.saturating_sub(*known);
            *known = term.max(*known);
            self.passed += passed;
            self.by_kills += if killed.contains(&shard) { passed } else { 0 };
        }
    }

    /// Records the current value of a node's leadership transfer counter.
    pub(crate) fn on_received(&mut self, node: usize, count: u64) {
        self.handed_over += count.saturating_sub(self.received[node]);
        self.received[node] = count;
    }

    /// Records that a restart has reset a node's counter.
    pub(crate) fn on_start(&mut self, node: usize) {
        self.received[node] = 0;
    }

    /// Reads the counters of all nodes.
    pub(crate) async fn look(&mut self, addresses: &[String]) -> Result<(), Error> {
        for (node, address) in addresses.iter().enumerate() {
            let scrape = Scrape::of(address).await?;
            let count = scrape.sum("platbook_node_leaderships_received_total", "");
            self.on_received(node, count as u64);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(terms: &[u64]) -> Status {
        let shard = |(id, term): (usize, &u64)| Shard {
            id: id as u32,
            slots: None,
            leader: Some(1),
            splitting: false,
            replicas: vec![Replica { term: *term }, Replica { term: term - 1 }],
        };
        Status { shards: terms.iter().enumerate().map(shard).collect() }
    }

    #[test]
    fn an_election_has_a_cause_or_is_counted() {
        let mut elections = Elections::since(&status(&[1, 1, 1]), 2);
        elections.on_status(&status(&[2, 1, 1]), &[0]);
        assert_eq!((elections.by_kills(), elections.unexplained()), (1, 0));
        elections.on_received(1, 1);
        elections.on_status(&status(&[3, 1, 1]), &[]);
        assert_eq!((elections.handed_over(), elections.unexplained()), (1, 0));
        elections.on_start(1);
        elections.on_received(1, 1);
        elections.on_status(&status(&[3, 2, 2]), &[]);
        assert_eq!((elections.handed_over(), elections.unexplained()), (2, 1));
    }

    #[test]
    fn failover_during_a_leadership_transfer_needs_no_new_term() {
        let mut seen = status(&[7, 7]);
        assert_eq!(seen.not_taken_over(1, &[0, 1]), Some(0));
        seen.shards[0].leader = Some(2);
        assert_eq!(seen.not_taken_over(1, &[0, 1]), Some(1));
        seen.shards[1].leader = None;
        assert_eq!(seen.not_taken_over(1, &[0, 1]), Some(1), "it has no leader");
        seen.shards[1].leader = Some(3);
        assert_eq!(seen.terms(), status(&[7, 7]).terms());
        assert_eq!(seen.not_taken_over(1, &[0, 1]), None, "although no term ended");
    }

    #[test]
    fn a_shard_without_slots_or_leader_can_be_read() {
        let text = r#"{"shards":[
            {"id":0,"slots":null,"leader":null,"replicas":[{"role":"unknown"}]},
            {"id":1,"slots":{"first":0,"last":9},"leader":2,"replicas":[{"term":7}]}]}"#;
        let status: Status = serde_json::from_str(text).expect("a status");
        assert_eq!(status.led_by(2), [1]);
        assert_eq!(status.terms(), BTreeMap::from([(0, 0), (1, 7)]));
    }
}

//! The steps of each incident.

use std::time::Duration;

use http::Method;
use platbook_protocol::NodeId;
use platbook_protocol::status::ClusterStatus;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Administrator, BULKY_ZIP, Incident, POLL, REQUEST_TIMEOUT, archive};
use crate::http::Http;
use crate::machines::router_address;
use crate::work::mover;
use crate::{promise, world};

/// The longest random pause between two steps.
const PAUSE_MS_MAX: u64 = 2_000;
/// A log record can fill at most a quarter of a segment, and may hold other writes too.
const BULKY_PER_SEGMENT: u32 = 16;

pub(super) fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

impl Administrator {
    /// Causes an incident once the previous one is repaired.
    pub(crate) async fn cause(&mut self, incident: Incident) -> Result<(), String> {
        let status = self.repaired().await?;
        let holders = &archive::shard_of(&status).replicas;
        let node = index_of(holders[self.rng.below(holders.len() as u64) as usize].node);
        self.pause().await;
        match incident {
            Incident::Wipe => self.wipe(node).await,
            Incident::WipeTwice => self.wipe_twice(node, &status).await?,
            Incident::Outage => {
                self.outage(node).await;
                self.machines.restart(node).await;
            }
            Incident::Damage => self.damage(node),
            Incident::DamageInOutage | Incident::DamageInWipe => {
                self.damage_source(node, incident == Incident::DamageInWipe).await?;
            }
            Incident::Replace => self.replace(node).await?,
            Incident::RollingRestart => self.roll().await?,
            Incident::StalledLeader
            | Incident::StalledEverywhere
            | Incident::HungLog
            | Incident::CutLeader
            | Incident::CutFollower => self.fail_by_half(incident).await?,
            // It has a scenario of its own, which follows the workloads.
            Incident::Redelivery => {}
        }
        Ok(())
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.below(PAUSE_MS_MAX))).await;
    }

    fn erase(&self, node: usize) {
        self.note("wipe", node);
        self.machines.wipe(node, &self.recorder);
    }

    async fn wipe(&mut self, node: usize) {
        self.machines.kill(node).await;
        self.erase(node);
        self.pause().await;
        self.machines.restart(node).await;
    }

    async fn wipe_twice(&mut self, node: usize, before: &ClusterStatus) -> Result<(), String> {
        let newest = |status: &ClusterStatus| {
            status.shards[0].replicas.iter().map(|replica| replica.replica).max()
        };
        self.wipe(node).await;
        let has_begun =
            |status: &ClusterStatus| newest(status) > newest(before) || promise::is_healthy(status);
        self.until("the rebuild begins", has_begun).await?;
        self.wipe(node).await;
        Ok(())
    }

    /// Kills a node, and returns when its replicas are too far behind to be called current.
    async fn outage(&mut self, node: usize) {
        self.note("outage", node);
        self.machines.kill(node).await;
        let lag = Duration::from_millis(promise::lag_ms_max(&self.plan));
        // Other faults may keep the writes from finishing.
        let _ = tokio::join!(timeout(lag, self.fill_segment()), sleep(lag));
        self.pause().await;
    }

    /// Overwrites a large listing until the logs have grown by a segment. A short log is then
    /// trimmed past a node that is down.
    async fn fill_segment(&mut self) {
        let mut http = Http::to(router_address("router1"));
        let bytes = self.plan.segment_bytes / BULKY_PER_SEGMENT;
        // Compression nearly halves random letters.
        for _ in 0..2 * BULKY_PER_SEGMENT {
            let text: String =
                (0..bytes).map(|_| char::from(b'a' + self.rng.below(26) as u8)).collect();
            let body = json!({"ListingKey": "bulky", "PostalCode": BULKY_ZIP, "Filler": text});
            let _ = http
                .call(Method::PUT, "/v1/listings/bulky", &[], body.to_string(), REQUEST_TIMEOUT)
                .await;
        }
    }

    /// Damages the leader from which a returning node has to catch up.
    async fn damage_source(&mut self, node: usize, is_wiped: bool) -> Result<(), String> {
        self.outage(node).await;
        if is_wiped {
            self.erase(node);
        }
        let leader = |status: &ClusterStatus| {
            let replicas = &archive::shard_of(status).replicas;
            replicas.iter().find(|replica| replica.role() == "leader").map(|leader| leader.node)
        };
        let status = self.until("the archive has a leader", |one| leader(one).is_some()).await?;
        self.damage(index_of(leader(&status).expect("it was awaited")));
        self.machines.restart(node).await;
        Ok(())
    }

    async fn replace(&mut self, old: usize) -> Result<(), String> {
        let spare = self.machines.nodes.len() - 1;
        let id = self.machines.nodes[old].borrow().id;
        if self.rng.below(2) == 0 {
            self.machines.kill(old).await;
            self.erase(old);
        }
        self.note("add", spare);
        self.machines.nodes[spare].borrow_mut().is_member = true;
        self.machines.restart(spare).await;
        self.order("drain", id).await?;
        self.until("the node is drained", |status| status.replicas_on(id) == 0).await?;
        self.note("remove", old);
        self.machines.nodes[old].borrow_mut().is_member = false;
        self.order("remove", id).await?;
        self.machines.kill(old).await;
        self.recorder.copies().on_disk_lost(id);
        Ok(())
    }

    /// Repeats a command until the cluster accepts it.
    async fn order(&self, name: &str, node: NodeId) -> Result<(), String> {
        let began_ms = world::now_ms();
        let mut http = Http::to(router_address("router1"));
        while !mover::order(&mut http, name, &json!({"node": node})).await {
            if self.is_overdue(began_ms) {
                return Err(format!("timed out: {name} node {node}"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Signals all nodes. Like an orchestrator, the injector restarts each one that exits.
    async fn roll(&mut self) -> Result<(), String> {
        let members = self.machines.members();
        for node in &members {
            self.note("stop in turn", *node);
            self.machines.nodes[*node].borrow().stop.cancel();
        }
        let began_ms = world::now_ms();
        loop {
            let has_stopped =
                |node: &&usize| self.machines.nodes[**node].borrow().has_stopped_cleanly;
            if members.iter().filter(has_stopped).count() > 1 {
                return Err("two nodes stopped at once despite --stop-wait".into());
            }
            if !self.machines.is_any_stopping() {
                return Ok(());
            }
            if self.is_overdue(began_ms) {
                return Err("timed out: every node has had its turn to stop".into());
            }
            sleep(POLL / 10).await;
        }
    }
}

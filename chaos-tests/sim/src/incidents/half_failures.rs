//! Incidents that stop no process and cause no election. The cluster must serve while they last.
//!
//! Any other fault could excuse an outage, so these wait until the random ones have ended.

use std::time::Duration;

use http::Method;
use platbook_engine::log::faults::Faults;
use platbook_protocol::status::{ClusterStatus, ShardStatus, Slots};
use platbook_protocol::{NodeId, Slot, Zip};
use serde_json::json;
use tokio::time::sleep;

use super::scripts::index_of;
use super::{Administrator, FAULTS_LINGER_MS, Incident, POLL, archive};
use crate::faults::Fault;
use crate::http::Http;
use crate::machines::router_address;
use crate::work::mover;
use crate::{promise, world};

/// The time within which writes and reads resume.
const RESUMES_WITHIN: Duration = Duration::from_secs(5);
/// Requests begin at this interval, so that some meet each step of the handover.
const PROBE_PAUSE: Duration = Duration::from_millis(200);
const PROBES: usize = 15;
/// The time within which the status names the cause, counted from the last request.
const NAMED_WITHIN_MS: u64 = 5_000;
/// A sync that outlasts all these checks.
const HANG: Duration = Duration::from_secs(14);
/// Longer than a leader waits before it hands over to any follower that is ahead.
const COMMON_STALL: Duration = Duration::from_secs(5);
/// More than two of the intervals at which leadership returns to the preferred node.
const WATCHED_MS: u64 = 12_000;
/// A node that has been starved twice refuses leadership for 20 s after it has recovered.
const STARVATION_LINGERS_MS: u64 = 25_000;

impl Administrator {
    pub(super) async fn fail_by_half(&mut self, incident: Incident) -> Result<(), String> {
        let (machines, recorder) = (self.machines.clone(), self.recorder.clone());
        let may_starve = self.plan.faults.contains(&Fault::Starve);
        let linger_ms = if may_starve { STARVATION_LINGERS_MS } else { FAULTS_LINGER_MS };
        let is_settled = |shard: &ShardStatus| {
            !shard.splitting && shard.replicas.iter().all(|replica| replica.change.is_none())
        };
        let is_calm = |status: &ClusterStatus| {
            promise::is_healthy(status)
                && !machines.is_any_stopping()
                && machines.quiet_ms() >= linger_ms
                && status.shards.iter().all(|shard| is_settled(shard) && shard.leader.is_some())
                && archive::is_whole(status, &recorder)
        };
        let status = self.until("the cluster is calm", is_calm).await?;
        let data: Vec<_> = status.shards.iter().filter(|shard| shard.slots.is_some()).collect();
        let shard = data[self.rng.below(data.len() as u64) as usize];
        let leader = shard.leader.expect("it was awaited");
        let slots = shard.slots.expect("it is a data shard");
        let served = match incident {
            Incident::StalledLeader => self.stall_leader(leader, slots).await,
            Incident::StalledEverywhere => self.stall_everywhere(slots).await,
            Incident::HungLog => self.hang_log(leader, slots).await,
            Incident::CutLeader => self.cut_leader(leader, slots).await,
            Incident::CutFollower => self.cut_follower(shard).await,
            other => unreachable!("{other:?} has a script of its own"),
        };
        self.machines.disturbed_ms.set(world::now_ms());
        served.map_err(|what| format!("{incident:?} of shard {}: {what}", shard.id))
    }

    async fn stall_leader(&mut self, leader: NodeId, slots: Slots) -> Result<(), String> {
        self.note("stall the leader", index_of(leader));
        self.recorder.set_stalled(leader, true);
        self.probe(slots).await?;
        self.await_problem(leader, " cannot apply ").await?;
        self.recorder.set_stalled(leader, false);
        Ok(())
    }

    /// Stalls all nodes, which recover one after the other. None has a reason to hand over.
    async fn stall_everywhere(&mut self, slots: Slots) -> Result<(), String> {
        let members = self.machines.members();
        let before = self.handovers().await?;
        for at in &members {
            self.note("stall with all others", *at);
            self.recorder.set_stalled(self.machines.nodes[*at].borrow().id, true);
        }
        tokio::task::spawn_local(request(Method::DELETE, promise::unused_path(slots), 1));
        sleep(COMMON_STALL).await;
        for at in members {
            self.recorder.set_stalled(self.machines.nodes[at].borrow().id, false);
            sleep(PROBE_PAUSE).await;
        }
        self.probe(slots).await?;
        match self.handovers().await? > before {
            true => Err("a node handed over although all were equally slow".into()),
            false => Ok(()),
        }
    }

    async fn handovers(&self) -> Result<f64, String> {
        let mut total = 0.0;
        for at in self.machines.members() {
            let scrape = crate::starvation::scrape(at + 1).await?;
            total += scrape.sum("platbook_node_stall_handovers_total", "");
        }
        Ok(total)
    }

    async fn hang_log(&mut self, leader: NodeId, slots: Slots) -> Result<(), String> {
        self.note("hang the log", index_of(leader));
        let files = self.machines.nodes[index_of(leader)].borrow().files.clone();
        files.set_faults(Faults { sync_delay: HANG, ..Faults::default() });
        self.probe(slots).await?;
        self.await_problem(leader, " hung disk: its log ").await?;
        files.set_faults(self.machines.no_faults());
        Ok(())
    }

    async fn cut_leader(&mut self, leader: NodeId, slots: Slots) -> Result<(), String> {
        self.note("cut from the router", index_of(leader));
        let link = ("router1".to_string(), format!("node{leader}"));
        self.machines.set_cut(&link, true);
        self.probe(slots).await?;
        self.await_problem(leader, " relays its calls").await?;
        self.machines.set_cut(&link, false);
        Ok(())
    }

    /// Cuts the preferred replica from a second one. The third, which reaches both, must keep the
    /// leadership once it has it.
    async fn cut_follower(&mut self, shard: &ShardStatus) -> Result<(), String> {
        let nodes = |shard: &ShardStatus| shard.replicas.iter().map(|one| one.node).collect();
        let placed: Vec<NodeId> = nodes(shard);
        let (preferred, second, third) = (placed[0], placed[1], placed[2]);
        self.note("cut from a follower", index_of(preferred));
        let link = (format!("node{preferred}"), format!("node{second}"));
        self.machines.set_cut(&link, true);
        sleep(Duration::from_millis(FAULTS_LINGER_MS)).await;
        let mut http = Http::to(router_address("router1"));
        mover::order(&mut http, "transfer-leader", &json!({"shard": shard.id, "to": third})).await;
        let (ends_ms, mut has_led) = (world::now_ms() + WATCHED_MS, false);
        while world::now_ms() < ends_ms {
            sleep(POLL).await;
            let Some(status) = self.monitor.status().await else { continue };
            // The planner may take a node that it cannot reach for lost, and move its replicas.
            let is_same = |now: &&ShardStatus| now.id == shard.id && nodes(now) == placed;
            let Some(now) = status.shards.iter().find(is_same) else { break };
            if has_led && now.leader == Some(preferred) {
                return Err(format!("node {preferred} leads again without reaching node {second}"));
            }
            has_led |= now.leader == Some(third);
        }
        self.machines.set_cut(&link, false);
        Ok(())
    }

    /// Checks that writes, reads by ID and reads of a ZIP succeed at their first attempts.
    async fn probe(&self, slots: Slots) -> Result<(), String> {
        let is_inside = |code: &String| {
            (slots.first..=slots.last).contains(&Slot::of_zip(&Zip::normalise(Some(code))).0)
        };
        let zip = (60_000..70_000).map(|code| code.to_string()).find(is_inside);
        let zip = format!("/v1/zips/{}/listings", zip.expect("every shard has ZIPs"));
        let mut requests = Vec::new();
        for _ in 0..PROBES {
            let listing = promise::unused_path(slots);
            requests.extend(
                [
                    request(Method::DELETE, listing.clone(), 1),
                    // A router that only reads does not learn of a new leader from its writes.
                    request(Method::GET, listing, self.plan.routers),
                    request(Method::GET, zip.clone(), 1),
                ]
                .map(tokio::task::spawn_local),
            );
            sleep(PROBE_PAUSE).await;
        }
        for request in requests {
            request.await.map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    async fn await_problem(&mut self, node: NodeId, words: &str) -> Result<(), String> {
        let (ends_ms, subject) = (world::now_ms() + NAMED_WITHIN_MS, format!("node {node} ("));
        loop {
            let problems = self.monitor.status().await.map(|status| status.problems);
            let is_named = |one: &String| one.contains(&subject) && one.contains(words);
            if problems.iter().flatten().any(is_named) {
                return Ok(());
            }
            if world::now_ms() > ends_ms {
                return Err(format!("the status does not name the cause: {problems:?}"));
            }
            sleep(POLL).await;
        }
    }
}

/// Sends one request whose deadline is too long to rescue it.
async fn request(method: Method, path: String, router: u64) -> Result<(), String> {
    let mut http = Http::to(router_address(&format!("router{router}")));
    let headers = [("x-deadline-ms", "10000")];
    match http.call(method.clone(), &path, &headers, "", RESUMES_WITHIN).await {
        Ok(response) if matches!(response.status, 200 | 404) => Ok(()),
        Ok(response) => Err(format!("{method} {path}: {} {}", response.status, response.text())),
        Err(error) => Err(format!("{method} {path}: {error}")),
    }
}

//! Begins a run with a cluster of an old format level, which is stopped and raised under faults.
//!
//! Nodes that speak only the old levels stand in for the earlier release. No router talks to them,
//! so this module proposes the operations itself. The replicas stop at different indexes, and the
//! cluster must raise its level without one of its nodes. The usual workloads follow.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use platbook_chaos_tests::operator::Chance;
use platbook_parser::{Clocks, FieldMap, Parser, Prepared};
use platbook_protocol::command::{Operation, Outcome, Response, Submission};
use platbook_protocol::frame::Compressor;
use platbook_protocol::level::{LEVELS_HEADER, Level, Levels};
use platbook_protocol::map::ShardMap;
use platbook_protocol::register::{Admission, Decision, Message};
use platbook_protocol::row::WriteOutcome;
use platbook_protocol::rpc::{GetMap, MapAnswer, Propose, RpcError};
use platbook_protocol::{ListingId, Revision, Slot, TimeMs, codec};
use tokio::time::sleep;

use crate::faults::Fault;
use crate::http::Http;
use crate::machines::{Machines, node_address, router_address};
use crate::recorder::Recorder;
use crate::world;

/// The ZIPs of the listings that are written at the old level. Nothing changes them afterwards.
pub(crate) const OLD_ZIPS: [&str; 2] = ["80002", "80003"];
/// The faults that are injected while the level is raised.
pub(crate) const FAULTS: [Fault; 6] =
    [Fault::Kill, Fault::Power, Fault::PowerAll, Fault::Cut, Fault::Isolate, Fault::SlowDisk];
const LISTINGS: u64 = 8;
/// The number of messages before a node falls behind, and again afterwards.
const MESSAGES: u64 = 12;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// A cluster that began at an old level.
pub(crate) struct OldCluster {
    machines: Rc<Machines>,
    /// The node that stays down until the others have raised the level.
    absent: Option<usize>,
    /// The ZIP and the text of each listing that exists.
    expected: BTreeMap<String, (&'static str, String)>,
}

impl OldCluster {
    /// Fills the cluster, kills it, and starts all nodes but one with the current levels.
    pub(crate) async fn fill_and_upgrade(seed: u64, machines: Rc<Machines>) -> OldCluster {
        let mut rng = Chance::new(seed, "old cluster");
        let members = machines.members();
        let mut any = || (members.len() > 1).then(|| rng.below(members.len() as u64) as usize);
        let (lagging, absent) = (any(), any());
        let mut cluster = OldCluster { machines, absent, expected: BTreeMap::new() };
        // A node that has not received the first map has no data to be raised.
        for node in &members {
            while map_of(*node).await.is_none() {
                sleep(POLL).await;
            }
        }
        for number in 0..2 * MESSAGES {
            if let Some(node) = lagging.filter(|_| number == MESSAGES) {
                cluster.machines.kill(node).await;
            }
            let id = format!("old-{}", rng.below(LISTINGS));
            // One message in three is a delete.
            cluster.send(id, OLD_ZIPS.get(rng.below(3) as usize).copied(), number).await;
        }
        for node in &members {
            cluster.machines.kill(*node).await;
            cluster.machines.nodes[*node].borrow_mut().levels = Levels::SPOKEN;
        }
        for node in members.into_iter().filter(|node| Some(*node) != absent) {
            cluster.machines.restart(node).await;
        }
        cluster
    }

    /// Waits until a router serves the old listings without the absent node, and then starts that.
    pub(crate) async fn check_raised(&self, recorder: &Recorder) -> Result<(), String> {
        let mut http = Http::to(router_address("router1"));
        let headers = [("accept", "application/x-ndjson")];
        for zip in OLD_ZIPS {
            let path = format!("/v1/zips/{zip}/listings");
            let text = loop {
                match http.call(Method::GET, &path, &headers, "", REQUEST_TIMEOUT).await {
                    Ok(response) if response.status == 200 => break response.text(),
                    Ok(_) | Err(_) => sleep(POLL).await,
                }
            };
            let here = self.expected.values().filter(|(other, _)| *other == zip);
            let expected: Vec<&str> = here.map(|(_, text)| text.as_str()).collect();
            if !text.lines().eq(expected.iter().copied()) {
                return Err(format!("after the raise, ZIP {zip} has {text:?}, not {expected:?}"));
            }
        }
        recorder.reached("old format level raised");
        if let Some(node) = self.absent {
            self.machines.restart(node).await;
        }
        Ok(())
    }

    /// Writes a listing to `zip`, or deletes it. Each attempt is a newer message.
    async fn send(&mut self, id: String, zip: Option<&'static str>, number: u64) {
        let text = |zip| format!(r#"{{"ListingKey":"{id}","PostalCode":"{zip}","N":{number}}}"#);
        let key = ListingId::try_new(&id).expect("a valid ID");
        let listing = zip.map(|zip| (zip, text(zip)));
        loop {
            sleep(POLL).await;
            let clocks = Clocks::two(TimeMs(world::BEGINS_MS + world::now_ms()));
            let prepared = match &listing {
                Some((_, text)) => upsert(&key, text, clocks),
                None => Prepared::delete(key.clone(), clocks),
            };
            if self.write(&prepared).await.is_some() {
                break;
            }
        }
        match listing {
            Some(listing) => self.expected.insert(id, listing),
            None => self.expected.remove(&id),
        };
    }

    /// Performs the steps of a write, with the operations of the first level.
    async fn write(&self, prepared: &Prepared) -> Option<()> {
        let Prepared { id, message, queued_at, body } = prepared;
        let (id, message, queued_at) = (id.as_str(), *message, *queued_at);
        let admission =
            Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body: false };
        let admit = Operation::Admit(Submission::new(id, admission, None));
        let Outcome::Admitted(admitted) = self.propose(admit).await? else { return None };
        let (revision, target, erase, settle) = match admitted.decision {
            Decision::Do { revision, target, erase, settle } => (revision, target, erase, settle),
            Decision::Settled { .. } if body.is_none() => return Some(()),
            _ => return None,
        };
        if let (Some(zip), Message::Upsert(upsert), Some(body)) = (target, message, body) {
            let (digest, body) = (upsert.version.digest, body.as_body());
            let write = Operation::Write { id, zip, revision, digest, body, cause: None };
            (self.propose(write).await? == Outcome::Written(WriteOutcome::Done)).then_some(())?;
        }
        for zip in erase {
            let moved_to = target;
            self.propose(Operation::Erase { id, zip, revision, moved_to, cause: None }).await?;
        }
        if settle {
            self.propose(Operation::Settle { id, revision }).await?;
        }
        Some(())
    }

    /// Offers an operation to each running node. Returns `None` unless one has applied it.
    async fn propose(&self, operation: Operation<'_>) -> Option<Outcome> {
        let (slot, ops): (Slot, _) = (operation.slot()?, operation.encode());
        let is_up = |node: &usize| !self.machines.nodes[*node].borrow().is_down;
        for node in self.machines.members().into_iter().filter(is_up) {
            let shard = map_of(node).await?.shard_of(slot)?.id;
            let request = Propose { shard, deadline_ms: 1_000, count: 1, ops: &ops };
            let reply = call(node, "/rpc/propose", codec::encode(&request)).await?;
            match codec::decode::<Result<Response, RpcError>>(&reply).ok()? {
                Ok(response) => return response.into_outcomes([&ops[..]]).pop(),
                Err(refusal) if refusal.retryable() => {}
                Err(_) => return None,
            }
        }
        None
    }
}

/// Returns the levels of a release whose newest is `level`.
pub(crate) fn levels_up_to(level: Level) -> Levels {
    Levels { oldest: Level::FIRST, newest: level }
}

fn upsert(id: &ListingId, text: &str, clocks: Clocks) -> Prepared {
    let parser = Parser::try_new(FieldMap::default()).expect("the default fields are valid");
    let listing = parser.listing(text.as_bytes(), id).expect("a valid listing");
    let mut compressor = Compressor::try_new(None).expect("a compressor without a dictionary");
    Prepared::upsert(listing, clocks, &mut compressor).expect("a small listing")
}

async fn map_of(node: usize) -> Option<ShardMap> {
    let reply =
        call(node, "/rpc/map", codec::encode(&GetMap { known_epoch: 0, wait_ms: 0 })).await?;
    codec::decode::<Result<MapAnswer, RpcError>>(&reply).ok()?.ok()?.map
}

async fn call(node: usize, path: &str, request: Vec<u8>) -> Option<bytes::Bytes> {
    let mut http = Http::to(node_address(&format!("node{}", node + 1)));
    let levels = Levels::READ.to_string();
    let headers = [(LEVELS_HEADER, levels.as_str())];
    Some(http.call(Method::POST, path, &headers, request, REQUEST_TIMEOUT).await.ok()?.body)
}

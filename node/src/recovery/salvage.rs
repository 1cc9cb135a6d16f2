//! Assembles the surviving replicas in one store and describes the result.

use std::path::Path;

use platbook_engine::store::{
    ForkKind, SalvageReport, ShardSource, ShardStore, Store, StoreConfig,
};
use platbook_protocol::map::{Node, Replica, Shard, ShardMap, Transitions};
use platbook_protocol::{NodeId, ReplicaId, ShardId, SlotRange};
use platbook_server::Clock;

use super::choose::{Candidate, choose};
use super::error::RecoveryError;
use super::survivor::Survivors;
use crate::raft::RaftGroup;

/// The size of each fork's block cache, and of the memtables of forks that are only read.
const FORK_MEMORY_BYTES: usize = 32 << 20;
/// The number of open table files that all forks share.
const OPEN_FILES_MAX: usize = 512;

/// The origin of one shard of the recovered cluster.
#[derive(Clone, Debug)]
pub struct PlannedShard {
    /// The node whose replica is used, or `None` if no replica survived.
    pub source: Option<NodeId>,
    /// The nodes that had a replica and are not among the survivors.
    pub absent: Vec<NodeId>,
}

/// The content of the recovered cluster and its possible loss.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The new cluster. Its data shards are numbered in slot order.
    pub map: ShardMap,
    /// The origin of each shard, in the order of the map.
    pub shards: Vec<PlannedShard>,
    /// The listings that were found and repaired.
    pub report: SalvageReport,
    /// Conditions that the administrator should know before confirming.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Returns the shards of which no replica survived.
    pub fn lost_shards(&self) -> Vec<ShardId> {
        let shards = self.map.shards.iter().zip(&self.shards);
        shards.filter(|(_, planned)| planned.source.is_none()).map(|(shard, _)| shard.id).collect()
    }
}

/// A consistent store built from the survivors.
pub struct Salvage {
    /// The store.
    pub store: Store,
    /// Its description.
    pub plan: Plan,
}

impl Salvage {
    /// Builds a store in the empty directory `scratch` that refers to the survivors' files.
    pub fn temporary(survivors: &Survivors, scratch: &Path) -> Result<Salvage, RecoveryError> {
        Salvage::build(survivors, survivors.first().clone(), scratch, None)
    }

    /// Builds the store of `node`, at `permanent` if it must outlive the survivors.
    pub(super) fn build(
        survivors: &Survivors,
        node: Node,
        scratch: &Path,
        permanent: Option<&Path>,
    ) -> Result<Salvage, RecoveryError> {
        let forks = fork_all(survivors, scratch, permanent)?;
        let mut warnings = Vec::new();
        let mut replicas = Vec::new();
        for (survivor, fork) in survivors.all.iter().zip(&forks) {
            if let Some(successor) = survivor.data.successor()? {
                warnings.push(format!(
                    "{} was already recovered as cluster {successor}, whose writes it lacks",
                    survivor.data.path().display()
                ));
            }
            for replica in survivor.replay(fork, &mut warnings)? {
                replicas.push((survivor.node.id, replica));
            }
        }
        replicas.retain(|(_, replica)| replica.applied().position.is_some());
        let replicas = without_damaged(replicas, &mut warnings);
        let candidate = |(_, replica): &(NodeId, ShardStore)| Candidate {
            shard: replica.id(),
            slots: replica.slots(),
            position: replica.applied().position.unwrap_or_default(),
        };
        let candidates: Vec<Candidate> = replicas.iter().map(candidate).collect();
        let old = survivors.map();
        let chosen = choose(old.shards.iter().filter_map(|shard| shard.slots), &candidates);
        let Some(system) = chosen[0].1.map(|at| &replicas[at].1) else {
            return Err(RecoveryError::Refused(format!(
                "no replica of shard 0, which holds the compression dictionaries, was found: add \
                 the directory of one of the nodes {:?}, or restore a backup",
                absent(survivors, None).iter().map(|node| node.0).collect::<Vec<_>>()
            )));
        };
        let stored = system.map()?.filter(|stored| stored.epoch > old.epoch);
        let slots = chosen.iter().map(|(slots, _)| *slots);
        let mut map = successor_map(stored.as_ref().unwrap_or(old), node, slots);
        // A replica can receive entries of a new format level before its node adopts that map.
        map.level = survivors.all.iter().map(|s| s.identity.level).fold(map.level, Ord::max);

        let mut shards = Vec::new();
        let mut sources = Vec::new();
        for (shard, (slots, at)) in map.shards.iter().zip(chosen) {
            let (source, replica) = at.map(|at| replicas[at].clone()).unzip();
            let Replica { id, node } = shard.replicas[0];
            let members = RaftGroup::first_members(&[(id, node)]).expect("one voter is valid");
            shards.push(PlannedShard { source, absent: absent(survivors, slots) });
            sources.push(ShardSource { replica, membership: members.into() });
        }
        let store = forks[0].clone();
        let report = store.assemble(&map, sources, Clock::default().now())?;
        Ok(Salvage { store, plan: Plan { map, shards, report, warnings } })
    }
}

/// Drops each damaged replica for which an intact one has the same changes. If the intact one is
/// older, either choice loses data, so the administrator has to make it.
fn without_damaged(
    replicas: Vec<(NodeId, ShardStore)>,
    warnings: &mut Vec<String>,
) -> Vec<(NodeId, ShardStore)> {
    let (mut kept, damaged): (Vec<_>, Vec<_>) =
        replicas.into_iter().partition(|(_, replica)| replica.is_intact().unwrap_or(false));
    let intact = kept.len();
    let progress = |replica: &ShardStore| (replica.applied().seq, replica.latest_dictionary());
    for (node, replica) in damaged {
        let is_redundant = kept[..intact]
            .iter()
            .any(|(_, other)| other.id() == replica.id() && progress(other) >= progress(&replica));
        if !is_redundant {
            warnings.push(format!(
                "the replica of shard {} on node {node} is damaged, and no intact one is as \
                 recent; omit its directory to use an older one",
                replica.id()
            ));
            kept.push((node, replica));
        }
    }
    kept
}

/// Forks every survivor's store. The first fork receives the result.
fn fork_all(
    survivors: &Survivors,
    scratch: &Path,
    permanent: Option<&Path>,
) -> Result<Vec<Store>, RecoveryError> {
    let mut forks = Vec::new();
    for (at, survivor) in survivors.all.iter().enumerate() {
        let (mut config, kind) = match permanent.filter(|_| at == 0) {
            Some(path) => (StoreConfig::at(path), ForkKind::Permanent),
            None => (StoreConfig::at(scratch.join(at.to_string())), ForkKind::Temporary),
        };
        config.block_cache_bytes = FORK_MEMORY_BYTES;
        config.open_files_max = (OPEN_FILES_MAX / survivors.all.len()) as u16;
        if at > 0 {
            config.memtable_bytes = FORK_MEMORY_BYTES;
        }
        forks.push(Store::fork(&survivor.data.db(), config, kind)?);
    }
    Ok(forks)
}

/// Returns the missing nodes that had a replica of `slots`, or of the system shard.
fn absent(survivors: &Survivors, slots: Option<SlotRange>) -> Vec<NodeId> {
    let map = survivors.map();
    let shard = slots.map_or(map.shard(ShardId::SYSTEM), |slots| map.shard_of(slots.first));
    let nodes = shard.into_iter().flat_map(|shard| &shard.replicas).map(|replica| replica.node);
    let mut absent: Vec<NodeId> = nodes.filter(|node| !survivors.contains(*node)).collect();
    absent.sort_unstable();
    absent
}

fn successor_map(
    old: &ShardMap,
    node: Node,
    slots: impl Iterator<Item = Option<SlotRange>>,
) -> ShardMap {
    let shard = |(slots, id): (Option<SlotRange>, u32)| {
        let replica = Replica { id: ReplicaId(u64::from(id) + 1), node: node.id };
        Shard { id: ShardId(id), slots, replicas: vec![replica] }
    };
    let shards: Vec<Shard> = slots.zip(0..).map(shard).collect();
    ShardMap {
        level: old.level,
        cluster: old.cluster.successor(rand::random()),
        // The parity is preserved, because it records whether a restore is in progress.
        incarnation: old.incarnation + 2,
        epoch: 1,
        next_replica: ReplicaId(shards.len() as u64 + 1),
        nodes: vec![node],
        shards,
        transitions: Transitions::default(),
    }
}

//! Explores every interleaving of leader changes, delayed steps and plan changes.

use std::collections::{BTreeSet, HashSet};

use platbook_protocol::map::{ClusterId, Node, ShardMap};
use platbook_protocol::{NodeId, ReplicaId, ShardId};

use super::*;
use crate::{Change, settle};

/// Maximum number of steps that have been decided but not yet executed.
const PENDING_MAX: usize = 2;
/// Maximum number of plan changes.
const CHANGES_MAX: u8 = 2;
/// Number of steps within which an undisturbed shard must converge.
const STEPS_MAX: usize = 30;

/// The state of one shard and its pending steps.
#[derive(Clone)]
struct World {
    map: ShardMap,
    members: Members,
    /// Incremented on every membership change.
    version: u64,
    leader: ReplicaId,
    with_state: BTreeSet<ReplicaId>,
    pending: Vec<(MemberStep, u64, u64)>,
    changes: u8,
    /// Releases up to 0.4.0 use joint consensus for every voter change.
    skips_joint: bool,
}

/// Returns whether a majority of `old` and a majority of `new` can have no member in common.
fn has_disjoint_quorums(old: &BTreeSet<ReplicaId>, new: &BTreeSet<ReplicaId>) -> bool {
    let shared = (old & new).len();
    let shared_needed = |set: &BTreeSet<_>| (set.len() / 2 + 1).saturating_sub(set.len() - shared);
    shared_needed(old) + shared_needed(new) <= shared
}

impl World {
    fn new(nodes: u64, replicas: usize) -> World {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let mut map = ShardMap::initial(ClusterId(1), (1..=nodes).map(node).collect(), 1);
        map.shards.retain(|shard| shard.id != ShardId::SYSTEM);
        map.shards[0].replicas.truncate(replicas);
        let voters: BTreeSet<ReplicaId> = map.shards[0].replicas.iter().map(|r| r.id).collect();
        World {
            leader: *voters.first().expect("a shard has a replica"),
            with_state: voters.clone(),
            members: Members { voters: vec![voters], learners: BTreeSet::new() },
            map,
            version: 0,
            pending: Vec::new(),
            changes: 0,
            skips_joint: false,
        }
    }

    fn shard(&self) -> &Shard {
        &self.map.shards[0]
    }

    fn key(&self) -> String {
        let World { map, members, version, leader, with_state, pending, changes, .. } = self;
        let (shard, transitions) = (&map.shards[0].replicas, &map.transitions);
        format!(
            "{shard:?}{transitions:?}{members:?}{version}{leader}{with_state:?}{pending:?}{changes}"
        )
    }

    fn next_step(&self) -> Option<MemberStep> {
        let has_state = |id| self.with_state.contains(&id);
        next_step(&self.map, self.shard(), self.leader, &self.members, has_state)
    }

    /// Executes a step if its preconditions still hold. A voter change stops in joint consensus, as
    /// if the leader had crashed, unless it needs none.
    fn carry_out(&mut self, step: MemberStep, version: u64, epoch: u64) {
        let is_current = version == self.version;
        match step {
            MemberStep::AddLearner(id) if is_current => {
                self.members.learners.insert(id);
                self.version += 1;
            }
            MemberStep::RemoveLearners(ids) if is_current => {
                self.members.learners = &self.members.learners - &ids;
                self.version += 1;
            }
            MemberStep::ChangeVoters(wanted) if is_current => {
                let now = self.members.voters.last().expect("somebody votes").clone();
                let is_direct = self.skips_joint && !has_disjoint_quorums(&now, &wanted);
                self.members.voters = match self.members.voters.len() {
                    1 if !is_direct => vec![now, wanted.clone()],
                    _ => vec![wanted.clone()],
                };
                self.members.learners = &self.members.learners - &wanted;
                self.version += 1;
            }
            MemberStep::HandOver(heirs) => {
                if let Some(heir) = heirs.iter().find(|heir| self.may_lead(**heir)) {
                    self.leader = *heir;
                }
            }
            MemberStep::Settle { arrived, left } if epoch == self.map.epoch => {
                settle(&mut self.map, &arrived, &left);
            }
            _ => {}
        }
    }

    fn may_lead(&self, id: ReplicaId) -> bool {
        self.members.voters.iter().any(|voters| voters.contains(&id))
    }

    /// Returns all successor states.
    fn next(&self) -> Vec<World> {
        let mut found = Vec::new();
        let mut add = |change: &dyn Fn(&mut World)| {
            let mut next = self.clone();
            change(&mut next);
            found.push(next);
        };
        if self.pending.len() < PENDING_MAX
            && let Some(step) = self.next_step()
        {
            let pending = (step, self.version, self.map.epoch);
            if !self.pending.contains(&pending) {
                add(&|world| world.pending.push(pending.clone()));
            }
        }
        for at in 0..self.pending.len() {
            add(&|world| {
                let (step, version, epoch) = world.pending.remove(at);
                world.carry_out(step, version, epoch);
            });
            add(&|world| _ = world.pending.remove(at));
        }
        for id in self.members.voters.iter().flatten().filter(|id| **id != self.leader) {
            add(&|world| world.leader = *id);
        }
        for id in &self.members.learners - &self.with_state {
            if self.shard().replicas.iter().any(|replica| replica.id == id) {
                add(&|world| _ = world.with_state.insert(id));
            }
        }
        for change in self.plans() {
            add(&|world| {
                change.apply(&mut world.map);
                world.map.epoch += 1;
                world.changes += 1;
            });
        }
        found
    }

    /// Returns the possible plan changes: moving a replica to a free node, or replacing it in
    /// place. During a move, only the incoming replica can be abandoned in either way.
    fn plans(&self) -> Vec<Change> {
        if self.changes >= CHANGES_MAX {
            return Vec::new();
        }
        let (shard, transitions) = (self.shard(), &self.map.transitions);
        let is_free = |node: &NodeId| shard.replicas.iter().all(|r| r.node != *node);
        let free = self.map.nodes.iter().map(|node| node.id).find(is_free);
        let is_staying = |r: &&Replica| !transitions.leaving.contains(&r.id);
        let id = shard.id;
        let mut plans = Vec::new();
        for replica in shard.replicas.iter().filter(is_staying) {
            let is_coming = transitions.coming.contains(&replica.id);
            let from = Some(replica.id);
            if is_coming || transitions.coming.is_empty() {
                plans.extend(free.map(|node| Change::Move { shard: id, from, to: Some(node) }));
                if shard.replicas.iter().filter(is_staying).count() > 1 {
                    plans.push(Change::Move { shard: id, from, to: Some(replica.node) });
                }
            }
        }
        plans
    }

    fn check(&self) {
        let placed: BTreeSet<ReplicaId> = self.shard().replicas.iter().map(|r| r.id).collect();
        for voter in self.members.voters.iter().flatten() {
            assert!(self.with_state.contains(voter), "{voter} votes without the state");
            assert!(placed.contains(voter), "{voter} votes, and its node deletes it");
        }
        if !self.may_lead(self.leader) {
            assert_eq!(self.next_step(), None, "{} acts after its removal", self.leader);
        }
    }

    /// Asserts that the shard converges without further interference.
    fn settles(mut self) {
        self.pending.clear();
        for _ in 0..STEPS_MAX {
            self.with_state.extend(self.members.learners.iter().copied());
            if !self.may_lead(self.leader) {
                self.leader = *self.members.voters[0].first().expect("somebody votes");
            }
            let Some(step) = self.next_step() else {
                let placed = self.shard().replicas.iter().map(|replica| replica.id).collect();
                assert_eq!(self.members.voters, [placed], "the map and the members differ");
                assert!(self.members.learners.is_empty());
                assert!(self.map.transitions.coming.is_empty());
                assert!(self.map.transitions.leaving.is_empty());
                return;
            };
            self.carry_out(step, self.version, self.map.epoch);
            self.check();
        }
        panic!("it never ends");
    }
}

fn explore(start: World) -> usize {
    let mut seen = HashSet::from([start.key()]);
    let mut waiting = vec![start];
    while let Some(world) = waiting.pop() {
        world.check();
        world.clone().settles();
        waiting.extend(world.next().into_iter().filter(|next| seen.insert(next.key())));
    }
    seen.len()
}

#[test]
fn empty_or_deleted_replicas_never_vote_during_a_move() {
    assert!(explore(World::new(4, 3)) > 5_000);
}

#[test]
fn a_move_is_safe_if_voter_changes_skip_joint_consensus() {
    assert!(explore(World { skips_joint: true, ..World::new(4, 3) }) > 5_000);
    assert!(explore(World { skips_joint: true, ..World::new(3, 1) }) > 100);
}

#[test]
fn the_only_replica_of_a_shard_moves() {
    assert!(explore(World::new(3, 1)) > 500);
}

#[test]
fn a_leader_with_an_old_map_waits_for_the_next() {
    let mut world = World::new(4, 3);
    world.members.learners.insert(world.map.next_replica);
    assert_eq!(world.next_step(), None);
}

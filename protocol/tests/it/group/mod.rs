//! Model-checks a consumer group with two members and one shard. It explores every interleaving of
//! joins, leaves, claims, reads, acknowledgements and seeks, including delayed or lost
//! acknowledgements and members that crash or stall.
//!
//! Two invariants must hold: every change up to the group's offset was processed by a member since
//! the last seek, and only the latest claimant moves the offset.
//!
//! In a second scenario the members have different identities and both ask for ownership, and an
//! operator may change the owner. Only an operator may replace an owner or make the less privileged
//! member one, no other identity may hold a shard in a generation of the owner, and a change of
//! owner keeps the offsets.

use std::collections::{BTreeSet, HashSet, VecDeque};

use platbook_protocol::group::owner::{GroupAction, GroupRequest, Rank, Requester};
use platbook_protocol::group::{
    Claim, ConsumerGroup, GroupChange, GroupOutcome, GroupSettings, Lease, Offset,
};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId, TimeMs};

const SHARD: ShardId = ShardId(1);
const NOW: TimeMs = TimeMs(1);
const LEASE: Lease = Lease { ms: 1, bytes: 1 };
const MEMBERS: [&str; 2] = ["a", "b"];
/// The identity and rank of each member.
const IDENTITIES: [(&str, Rank); 2] = [("cert:a", Rank::Writer), ("token:i#a", Rank::Consumer)];
/// The number of changes in the shard.
const NEWEST: u64 = 2;
/// Bounds on system shard commands and on acknowledgements in flight.
const COMMANDS_MAX: u64 = 5;
const OWNED_COMMANDS_MAX: u64 = 4;
const UNDER_WAY_MAX: usize = 2;

/// A rule to disable, to verify that the checker detects the resulting violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    /// Acknowledgements are accepted regardless of which member holds the claim.
    Fencing,
    /// An offset from before a seek remains valid.
    Origin,
    /// The members of a group remain when it gets another owner.
    Eviction,
    /// Every identity may adopt a group.
    Rank,
}

/// A member's local state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    /// The origin and generation from the last heartbeat, if the shard was assigned to this member.
    claims: Option<(u64, u64)>,
    /// The origin, generation and last processed change of the member's stream.
    reads: Option<(u64, u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    /// Whether the members ask for ownership.
    has_owners: bool,
    commands: u64,
    group: ConsumerGroup,
    offset: Option<Offset>,
    members: [Member; 2],
    /// The generation and sequence number of each acknowledgement in flight.
    under_way: Vec<(u64, u64)>,
    /// The origin and sequence number of every processed change.
    dealt_with: BTreeSet<(u64, u64)>,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Attend(usize),
    Leave(usize),
    Seek,
    /// A member seeks with its own identity.
    Rewind(usize),
    /// An operator hands the group to a member's identity, or to none.
    SetOwner(Option<usize>),
    Claim(usize),
    Read(usize),
    Acknowledge(usize),
    Arrive(usize),
    Die(usize),
}

fn follow(seq: u64) -> Position {
    Position::Follow { seq: Seq(seq) }
}

fn rewind() -> GroupAction {
    GroupAction::Change(GroupChange::Seek { start: [(SHARD, follow(0))].into() })
}

impl World {
    fn new(has_owners: bool) -> World {
        let settings = GroupSettings { query: Vec::new(), lease: LEASE };
        let start = [(SHARD, follow(0))].into();
        let create = GroupChange::Create { settings, secret: [0; 32], start };
        let GroupOutcome::Stands(group) = create.apply(None, NOW, 1) else {
            panic!("it is the first")
        };
        World {
            has_owners,
            commands: 1,
            group: *group,
            offset: None,
            members: Default::default(),
            under_way: Vec::new(),
            dealt_with: BTreeSet::new(),
        }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        let commands_max = if self.has_owners { OWNED_COMMANDS_MAX } else { COMMANDS_MAX };
        for (at, member) in self.members.iter().enumerate() {
            if self.commands < commands_max {
                actions.push(Action::Attend(at));
                if self.group.members.contains_key(MEMBERS[at]) {
                    actions.push(Action::Leave(at));
                }
            }
            if member.claims.is_some() {
                actions.push(Action::Claim(at));
            }
            if let Some((_, _, last)) = member.reads {
                if last < NEWEST {
                    actions.push(Action::Read(at));
                }
                if self.under_way.len() < UNDER_WAY_MAX {
                    actions.push(Action::Acknowledge(at));
                }
            }
            if *member != Member::default() {
                actions.push(Action::Die(at));
            }
        }
        actions.extend((0..self.under_way.len()).map(Action::Arrive));
        if self.commands < commands_max {
            actions.push(Action::Seek);
            if self.has_owners {
                actions.extend([0, 1].map(Action::Rewind));
                actions.extend([None, Some(0), Some(1)].map(Action::SetOwner));
            }
        }
        actions
    }

    /// Applies the request of a member, or of an operator. Returns whether it was accepted.
    fn command(
        &mut self,
        by: Option<usize>,
        action: GroupAction,
        without: Without,
    ) -> Result<bool, String> {
        let (identity, mut rank) = by.map_or(("cert:admin", Rank::Operator), |at| IDENTITIES[at]);
        if without == Without::Rank {
            rank = rank.max(Rank::Writer);
        }
        let wants_ownership = self.has_owners && by.is_some();
        let requester = Requester { identity: Some(identity.into()), rank, wants_ownership };
        let is_seek = matches!(action, GroupAction::Change(GroupChange::Seek { .. }));
        let before = self.group.clone();
        self.commands += 1;
        match (GroupRequest { requester, action }).apply(Some(before.clone()), NOW, self.commands) {
            GroupOutcome::Stands(group) => self.group = *group,
            GroupOutcome::Taken(group) if *group == before => return Ok(false),
            other => panic!("nobody deletes it: {other:?}"),
        }
        let is_handed_over = self.group.owner() != before.owner();
        if is_handed_over && without == Without::Eviction {
            self.group.members.extend(before.members.clone());
        }
        let is_adoption = by == Some(0) && before.is_adoptable();
        if is_handed_over && by.is_some() && !is_adoption {
            return Err(format!("{identity} took the group from {:?}", before.owner()));
        }
        if is_seek && by.is_some() && self.group.owner() != Some(identity) {
            return Err(format!("{identity} moved the group of {:?}", self.group.owner()));
        }
        if !is_seek && self.group.origin != before.origin {
            return Err("the group lost its offsets".to_string());
        }
        Ok(true)
    }

    /// Performs an action. An error describes an invariant violation.
    fn act(&mut self, action: Action, without: Without) -> Result<(), String> {
        match action {
            Action::Attend(at) => {
                let member = MEMBERS[at].to_string();
                let attend = GroupAction::Change(GroupChange::Attend { member, session_ms: 3_000 });
                let is_accepted = self.command(Some(at), attend, without)?;
                let is_own = is_accepted && self.group.share_of(MEMBERS[at]) == [SHARD];
                let now = (self.group.origin, self.group.generation);
                self.members[at].claims = is_own.then_some(now);
            }
            // This also models the session expiry of a stalled member.
            Action::Leave(at) => {
                let leave = GroupChange::Leave { member: MEMBERS[at].to_string() };
                self.command(Some(at), GroupAction::Change(leave), without)?;
            }
            Action::Seek => drop(self.command(None, rewind(), without)?),
            Action::Rewind(at) => drop(self.command(Some(at), rewind(), without)?),
            Action::SetOwner(to) => {
                let owner = to.map(|at| IDENTITIES[at].0.to_string());
                self.command(None, GroupAction::SetOwner(owner), without)?;
            }
            Action::Claim(at) => self.claim(at, without),
            Action::Read(at) => {
                let reads = self.members[at].reads.as_mut().expect("it reads");
                reads.2 += 1;
                self.dealt_with.insert((reads.0, reads.2));
            }
            Action::Acknowledge(at) => {
                let (_, generation, last) = self.members[at].reads.expect("it reads");
                self.under_way.push((generation, last));
            }
            Action::Arrive(at) => {
                let (generation, last) = self.under_way.remove(at);
                return self.arrive(generation, last, without);
            }
            Action::Die(at) => self.members[at] = Member::default(),
        }
        Ok(())
    }

    fn claim(&mut self, at: usize, without: Without) {
        let (origin, generation) = self.members[at].claims.take().expect("it is about to");
        let known = self.offset.clone().map(|mut known| {
            if without == Without::Origin {
                known.origin = origin;
            }
            known
        });
        let claim = Claim { origin, generation, start: follow(0), lease: LEASE };
        self.members[at].reads = match claim.on(known, NOW) {
            Ok(offset) => {
                let last = offset.position.seq().0;
                self.offset = Some(offset);
                Some((origin, generation, last))
            }
            Err(_) => None,
        };
    }

    fn arrive(&mut self, generation: u64, last: u64, without: Without) -> Result<(), String> {
        let Some(offset) = &mut self.offset else { return Ok(()) };
        let claimed = offset.generation;
        let said = if without == Without::Fencing { claimed } else { generation };
        let before = offset.position.clone();
        let is_taken = offset.acknowledge(said, follow(last), NOW).is_ok();
        match generation != claimed && offset.position != before {
            true => Err(format!("{generation} moved what {claimed} relies on ({is_taken})")),
            false => Ok(()),
        }
    }

    fn check(&self) -> Result<(), String> {
        for (at, member) in self.members.iter().enumerate() {
            let generations = [member.claims.map(|claim| claim.1), member.reads.map(|read| read.1)];
            let takes_part = generations.contains(&Some(self.group.generation))
                || self.group.members.contains_key(MEMBERS[at]);
            if takes_part && self.group.owner().is_some_and(|owner| owner != IDENTITIES[at].0) {
                return Err(format!("{} takes part in another's group", MEMBERS[at]));
            }
        }
        let Some(offset) = &self.offset else { return Ok(()) };
        let done = 1..=offset.position.seq().0;
        match done.into_iter().find(|seq| !self.dealt_with.contains(&(offset.origin, *seq))) {
            Some(seq) => Err(format!("nobody received {seq} since origin {}", offset.origin)),
            None => Ok(()),
        }
    }
}

/// Explores all reachable states. An error contains the shortest trace to a violation.
fn explore(has_owners: bool, without: Without) -> Result<usize, String> {
    let start = World::new(has_owners);
    let mut seen = HashSet::from([start.clone()]);
    // Record the predecessor and action by which each state was first reached.
    let mut reached = vec![(0, Action::Seek)];
    let mut queue = VecDeque::from([(0, start)]);
    while let Some((number, world)) = queue.pop_front() {
        for action in world.actions() {
            let mut next = world.clone();
            if let Err(violation) = next.act(action, without).and_then(|()| next.check()) {
                return Err(format!("{violation}: {:?}", way(&reached, number, action)));
            }
            if seen.insert(next.clone()) {
                queue.push_back((reached.len(), next));
                reached.push((number, action));
            }
        }
    }
    Ok(seen.len())
}

fn way(reached: &[(usize, Action)], mut number: usize, last: Action) -> Vec<Action> {
    let mut way = vec![last];
    while number != 0 {
        let (from, action) = reached[number];
        way.push(action);
        number = from;
    }
    way.reverse();
    way
}

#[test]
fn acknowledged_changes_were_processed_despite_member_churn() {
    let states = explore(false, Without::Nothing).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(states, 157_679, "docs/adr/0005-groups.md says how many there are");
}

#[test]
fn only_the_owner_consumes_or_rewinds_its_group() {
    explore(true, Without::Nothing).unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
fn disabling_a_rule_causes_a_violation() {
    for without in [Without::Fencing, Without::Origin] {
        assert!(explore(false, without).is_err(), "{without:?}");
    }
    for without in [Without::Eviction, Without::Rank] {
        assert!(explore(true, without).is_err(), "{without:?}");
    }
}

//! Tests of consumer groups and their offsets.

use platbook_protocol::group::owner::{GroupAction, GroupRequest, Rank, Requester};
use platbook_protocol::group::roster::GROUPS_MAX;
use platbook_protocol::group::{
    Claim, ConsumerGroup, GroupChange, GroupOutcome, GroupSettings, Lease, OffsetOutcome,
};
use platbook_protocol::{Seq, codec, token};

use super::snapshot::{install, stream};
use super::*;
use crate::command;
use crate::system::SystemAnswer;

const LEASE: Lease = Lease { ms: HOUR, bytes: 1 << 30 };
/// The stored format of a command in which `cert:a` adopts the group `g` by joining it.
const GROUP_COMMAND: &[u8] = b"\x01\x08\x01g\x09\x01\x06cert:a\x01\x01\x00\x01\x01m\x07";

fn follow(seq: u64) -> token::Position {
    token::Position::Follow { seq: Seq(seq) }
}

fn create(secret: u8) -> GroupChange {
    let settings = GroupSettings { query: Vec::new(), lease: LEASE };
    GroupChange::Create { settings, secret: [secret; 32], start: [(SHARD, follow(0))].into() }
}

fn claim(generation: u64) -> Vec<u8> {
    codec::encode(&Claim { origin: 1, generation, start: follow(0), lease: LEASE })
}

impl Fixture {
    fn change(&mut self, name: &str, change: GroupChange) -> GroupOutcome {
        let (name, now) = (name.to_string(), TimeMs(NOW));
        let command = SystemOperation::ChangeGroup { name, now, change };
        match self.push(system_body(command)) {
            Reply::System(response) => match *response {
                SystemAnswer::Group(outcome) => outcome,
                other => panic!("a change of a group answered by {other:?}"),
            },
            other => panic!("a change of a group answered by {other:?}"),
        }
    }

    fn acknowledge(&mut self, generation: u64, seq: u64) -> Outcome {
        let position = codec::encode(&follow(seq));
        self.op(NOW, Operation::Acknowledge { group: "g", generation, position: &position })
    }
}

fn stands(outcome: GroupOutcome) -> ConsumerGroup {
    match outcome {
        GroupOutcome::Stands(group) => *group,
        other => panic!("the group does not stand: {other:?}"),
    }
}

#[test]
fn a_recreated_group_gets_a_new_generation_from_the_log() {
    let mut f = Fixture::of(ShardId::SYSTEM, None);
    let first = stands(f.change("g", create(1)));
    assert_eq!((first.origin, first.generation), (1, 1), "0 stands for none");
    assert_eq!(f.shard.group("g").unwrap(), Some(first.clone()));
    assert_eq!(f.shard.groups().unwrap(), [("g".to_string(), first.clone())]);
    assert_eq!(f.change("g", GroupChange::Delete), GroupOutcome::Gone);
    assert_eq!(f.shard.groups().unwrap(), []);
    assert_eq!(f.change("g", GroupChange::Delete), GroupOutcome::Gone, "it may be asked twice");
    let again = stands(f.change("g", create(1)));
    assert!(again.origin > first.generation, "nothing of the first one counts");
}

#[test]
fn a_command_without_a_requester_cannot_change_an_owned_group() {
    let mut f = Fixture::of(ShardId::SYSTEM, None);
    stands(f.change("g", create(1)));
    let identity = Some("cert:a".to_string());
    let requester = Requester { identity, rank: Rank::Writer, wants_ownership: true };
    let attend = GroupChange::Attend { member: "m".into(), session_ms: 7 };
    let request = GroupRequest { requester, action: GroupAction::Change(attend.clone()) };
    let operation = SystemOperation::RequestGroup { name: "g".into(), now: TimeMs(9), request };
    let payload = Command::System(operation).encode();
    assert_eq!(payload, GROUP_COMMAND);
    f.push(EntryBody::Command(payload));
    let owned = f.shard.group("g").unwrap().unwrap();
    assert_eq!((owned.owner(), owned.settings.query.len()), (Some("cert:a"), 0));
    for change in [attend, GroupChange::Delete] {
        assert_eq!(f.change("g", change), GroupOutcome::Taken(owned.clone().into()));
    }
    assert_eq!(f.shard.group("g").unwrap(), Some(owned));
}

#[test]
fn the_number_of_groups_is_limited() {
    let mut f = Fixture::of(ShardId::SYSTEM, None);
    for number in 0..GROUPS_MAX {
        stands(f.change(&format!("g{number}"), create(1)));
    }
    assert_eq!(f.change("one-more", create(1)), GroupOutcome::Full);
    stands(f.change("g7", create(1)));
}

#[test]
fn an_offset_moves_with_its_shard_and_is_forgotten_unless_it_was_claimed_since() {
    let mut f = Fixture::new();
    let stale = |generation| Outcome::Offset(OffsetOutcome::Stale { generation });
    let at = |seq| Outcome::Offset(OffsetOutcome::Stands(follow(seq)));
    assert_eq!(f.acknowledge(5, 3), stale(0));
    assert_eq!(f.op(NOW, Operation::Claim { group: "g", claim: &claim(5) }), at(0));
    assert_eq!(f.acknowledge(5, 3), at(3));
    assert_eq!(f.op(NOW, Operation::Claim { group: "g", claim: &claim(6) }), at(3));
    assert_eq!(f.acknowledge(5, 9), stale(6));
    let other = Fixture::new();
    install(&other, &stream(&f, 1 << 20)).unwrap();
    assert_eq!(other.shard.offsets().unwrap(), f.shard.offsets().unwrap());

    f.op(NOW, Operation::ForgetOffset { group: "g", generation: 5 });
    assert_eq!(f.shard.offsets().unwrap().len(), 1, "somebody reads it now");
    f.op(NOW, Operation::ForgetOffset { group: "g", generation: 6 });
    assert_eq!(f.shard.offsets().unwrap(), []);
}

#[test]
fn invalid_group_operations_are_rejected_before_proposal() {
    let position = |cursor: usize| {
        codec::encode(&token::Position::State { seq: Seq(1), cursor: vec![7; cursor] })
    };
    let check = |group: &str, position: &[u8]| {
        let mut list = OpList::default();
        list.push(&Operation::Acknowledge { group, generation: 1, position });
        command::check_ops(list.bytes())
    };
    assert_eq!(check("g", &position(token::CURSOR_BYTES_MAX)), Ok(1));
    assert!(check("g", &position(token::CURSOR_BYTES_MAX + 1)).is_err());
    assert!(check("a/b", &position(0)).is_err());
    assert!(check("g", b"\x01\xff").is_err());
}

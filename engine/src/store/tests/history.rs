//! Eras and declared rewinds.

use platbook_protocol::group::{GroupChange, GroupSettings, Lease};
use platbook_protocol::history::calls::DeclareRewind;
use platbook_protocol::map::{ClusterId, Node, ShardMap};
use platbook_protocol::{NodeId, Seq};

use super::contents::counted;
use super::*;

fn in_era(era: u32, op: Operation<'_>) -> EntryBody {
    let mut list = OpList::default();
    list.push(&op);
    batch_at(6, era, stamp(NOW), &list)
}

#[test]
fn an_era_begins_with_its_first_change_and_survives_a_split() {
    let mut fixture = Fixture::new();
    fixture.op(NOW, write("a", ZIP_A, at(NOW), b"1"));
    fixture.push(in_era(6, Operation::Sweep { collect_max: 1 }));
    for (era, id) in [(7, "b"), (7, "c"), (8, "d")] {
        fixture.push(in_era(era, write(id, ZIP_A, at(NOW), b"1")));
    }
    let eras = fixture.shard.eras().unwrap();
    assert_eq!(eras.starts(), [(Seq(0), Era(0)), (Seq(2), Era(7)), (Seq(4), Era(8))]);

    let (child, replica) = (ShardId(4), ReplicaId(10));
    let slots = SlotRange { first: Slot(0x8000), last: ALL.last };
    let replicas = vec![(REPLICA, replica)];
    let split = Split { child, slots, replicas, membership: Vec::new() };
    fixture.push(EntryBody::Command(Command::Split(split).encode()));
    let child = fixture.store.shard(child, Some(slots), replica).unwrap();
    assert_eq!(child.eras().unwrap(), eras);
}

#[test]
fn the_command_sum_begins_with_the_ledger_and_does_not_depend_on_batches() {
    let mut fixture = Fixture::new();
    fixture.push(in_era(7, write("a", ZIP_A, at(NOW), b"1")));
    assert_eq!(fixture.shard.applied_commands(), None);
    fixture.push(counted(in_era(7, write("b", ZIP_A, at(NOW), b"1"))));
    let first = fixture.shard.applied_commands().unwrap();
    // A new leader may briefly use an earlier level.
    fixture.push(in_era(8, Operation::Sweep { collect_max: 1 }));
    let last = fixture.shard.applied_commands().unwrap();
    assert!(last.sum != first.sum && !last.contradict(&first));

    let other = Fixture::new();
    other.shard.apply(&fixture.log).unwrap();
    assert_eq!(other.shard.applied_commands(), Some(last));
}

#[test]
fn only_the_first_declaration_of_a_rewind_deletes_the_groups_and_checkpoints() {
    let mut fixture = Fixture::of(ShardId::SYSTEM, None);
    let node = Node { id: NodeId(1), address: "a:1".into(), zone: String::new() };
    let map = ShardMap::initial(ClusterId(7), vec![node], 1);
    let declared = system_body(SystemOperation::DeclareRewind(DeclareRewind::of(&map)));
    fixture.push(system_body(SystemOperation::Form { map }));
    for groups_left in [0, 1] {
        let settings = GroupSettings { query: Vec::new(), lease: Lease { ms: HOUR, bytes: 1 } };
        let change = GroupChange::Create { settings, secret: [1; 32], start: Default::default() };
        let create = SystemOperation::ChangeGroup { name: "g".into(), now: TimeMs(NOW), change };
        fixture.push(system_body(create));
        fixture.swap("c", None, Some(1));
        fixture.push(declared.clone());
        assert_eq!(fixture.shard.map().unwrap().unwrap().incarnation, 3);
        assert_eq!(fixture.shard.groups().unwrap().len(), groups_left);
        assert_eq!(fixture.shard.checkpoint_names().unwrap().len(), groups_left);
    }
}

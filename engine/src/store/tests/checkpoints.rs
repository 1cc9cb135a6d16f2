//! The compare-and-set of checkpoints.

use platbook_protocol::checkpoint::{CHECKPOINTS_MAX, Checkpoint, CheckpointChange};

use super::*;

impl Fixture {
    /// Applies a change, and returns the version that is current afterwards.
    pub(super) fn swap(
        &mut self,
        name: &str,
        expected: Option<u64>,
        next: Option<u64>,
    ) -> Option<u64> {
        let next = next.map(|version| Checkpoint { version, value: b"{}".to_vec() });
        let change = CheckpointChange { name: name.into(), expected, next };
        self.push(system_body(SystemOperation::ChangeCheckpoint(change)));
        self.shard.checkpoint(name).unwrap().map(|stored| stored.version)
    }
}

#[test]
fn a_checkpoint_changes_only_from_the_expected_version() {
    let mut fixture = Fixture::of(ShardId::SYSTEM, None);
    for (expected, next, current) in [
        (Some(1), Some(2), None),
        (None, Some(3), Some(3)),
        (None, Some(4), Some(3)),
        (Some(3), Some(5), Some(5)),
        (Some(3), Some(6), Some(5)),
        (Some(3), None, Some(5)),
        (Some(5), None, None),
    ] {
        assert_eq!(fixture.swap("c", expected, next), current, "{expected:?} to {next:?}");
    }
}

#[test]
fn at_the_limit_checkpoints_can_change_but_not_be_added() {
    let mut fixture = Fixture::of(ShardId::SYSTEM, None);
    for number in 0..=CHECKPOINTS_MAX {
        fixture.swap(&number.to_string(), None, Some(1));
    }
    assert_eq!(fixture.shard.checkpoint_names().unwrap().len(), CHECKPOINTS_MAX);
    assert_eq!(fixture.swap("0", Some(1), Some(2)), Some(2));
    assert_eq!(fixture.swap("0", Some(2), None), None);
    assert_eq!(fixture.swap("new", None, Some(1)), Some(1));
}

//! Compares every variant with `golden.txt`, which the encoders that preceded this module wrote.

use std::collections::BTreeMap;

use crate::checkpoint::{Checkpoint, CheckpointChange};
use crate::command::*;
use crate::conditional::WriteKey;
use crate::coordination::Verdict;
use crate::group::owner::{GroupAction, GroupRequest, Rank, Requester};
use crate::group::{GroupChange, OffsetOutcome};
use crate::history::Era;
use crate::history::calls::DeclareRewind;
use crate::late::{Dating, Purpose, Received};
use crate::level::Level;
use crate::map::{ClusterId, Node, ShardMap};
use crate::op::{Body, OpList, Stamp};
use crate::register::{
    Admission, Admitted, Decision, Label, Message, Recreate, Settled, SuspectReason, Upsert,
    Version,
};
use crate::row::{MARKER_RETENTION_MS, WriteOutcome};
use crate::vetting::sketch::Sketch;
use crate::vetting::{Policy, Vetting};
use crate::{Digest, NodeId, ReplicaId, Revision, ShardId, Slot, SlotRange, TimeMs, Zip, codec};

const ZIP: Zip = Zip::Code(*b"98103");
const DIGEST: Digest = Digest([1; 16]);
const BODY: Body<'static> = Body { summary: b"s", frame: b"f" };
const VERSION: Version =
    Version { modified: TimeMs(4), sent: TimeMs(7), digest: DIGEST, zoneless: true };
const UPSERT: Received =
    Received { sent: TimeMs(7), message: Message::Upsert(Upsert { version: VERSION, zip: ZIP }) };
const ADMISSION: Admission = Admission {
    message: UPSERT.message,
    queued_at: UPSERT.sent,
    floor: Revision(3),
    if_match: None,
    keep_body: true,
};
const STAMP: Stamp = Stamp {
    clock: TimeMs(1),
    skew_ms: 2,
    recreate: Recreate::QueueTime,
    tombstone_retention_ms: 3,
};
/// A list with one sweep.
const SWEEP: &[u8] = &[2, 0, 0, 0, 4, 9];

fn golden(name: &str) -> Vec<u8> {
    let mut lines = include_str!("golden.txt").lines();
    let hex = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name);
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Returns the operations on a register, each with its name and the level at which it is encoded.
fn admissions() -> Vec<(&'static str, u32, Operation<'static>)> {
    use Operation::{Admit, Deliver};
    let plain = Submission::new("a", ADMISSION, Some(BODY));
    let only = |condition| Submission { condition: Some(condition), ..plain };
    let current = only(Condition::Revision(Revision(5)));
    let keyed = Submission { tag: Some(Tag::Key(WriteKey::from_bits(6))), ..current };
    let reordered = Submission { tag: Some(Tag::Reorder), ..current };
    let dating = |purpose| Some(Dating { received: UPSERT, purpose });
    let dated = Submission { dating: dating(Purpose::Ordinary), ..plain };
    let sketch = Sketch::from_bytes([20, 20, 7, 0x22, 1, 0, 1, 0]);
    let vetted = |one, policy| Submission { vetting: Some(Vetting { sketch, policy }), ..one };
    let against = Policy::CheckAgainst(Revision(5), Sketch::default());
    let report = |vetting, is_delivery| {
        let carrier = Carrier { admission: ADMISSION, vetting, is_delivery };
        Operation::Report { id: "a", received: UPSERT, body: Some(BODY), carrier }
    };
    vec![
        ("admit", 1, Admit(plain)),
        ("deliver", 2, Deliver(plain)),
        ("if-revision", 1, Admit(current)),
        ("if-present", 2, Admit(only(Condition::Present))),
        ("if-absent", 2, Admit(only(Condition::Absent))),
        ("if-unchanged", 5, Admit(only(Condition::Unchanged))),
        ("keyed-5", 5, Admit(keyed)),
        ("keyed", 6, Admit(keyed)),
        ("reordered-5", 5, Admit(reordered)),
        ("reordered", 6, Admit(reordered)),
        ("keyed-replacing", 7, Deliver(vetted(keyed, Policy::Replace))),
        ("dated", 7, Admit(dated)),
        ("unreported", 7, Admit(Submission { dating: dating(Purpose::Unreported), ..plain })),
        ("dated-checked", 7, Deliver(vetted(dated, Policy::Check))),
        ("checked", 7, Admit(vetted(plain, Policy::Check))),
        ("dated-replacing", 7, Admit(vetted(dated, Policy::Replace))),
        ("checked-against", 7, Admit(vetted(dated, against))),
        ("leeway", 8, Admit(Submission { leeway_ms: Some(60_000), ..dated })),
        ("report", 7, report(None, false)),
        ("report-in-delivery", 7, report(Some(Vetting { sketch, policy: Policy::Check }), true)),
    ]
}

/// Like [`admissions`], for all operations.
fn operations() -> Vec<(&'static str, u32, Operation<'static>)> {
    let (id, zip, revision) = ("a", ZIP, Revision::at(TimeMs(9)));
    let write = |cause| Operation::Write { id, zip, revision, digest: DIGEST, body: BODY, cause };
    let erase = |cause| Operation::Erase { id, zip, revision, moved_to: Some(Zip::Unknown), cause };
    let delete = Received { sent: TimeMs(7), message: Message::Delete { sent: TimeMs(7) } };
    // In `sequenced` ordering, the queue's time differs from the message's.
    let sequenced = |received| Some(Received { sent: TimeMs(8), ..received });
    let mut all = admissions();
    all.extend([
        ("write", 1, write(None)),
        ("write-dated", 7, write(Some(UPSERT))),
        ("write-sequenced", 7, write(sequenced(UPSERT))),
        ("erase", 1, erase(None)),
        ("erase-dated", 7, erase(Some(delete))),
        ("erase-sequenced", 7, erase(sequenced(delete))),
        ("settle", 1, Operation::Settle { id, revision }),
        ("sweep", 1, Operation::Sweep { collect_max: 9 }),
        ("sweep-nothing-3", 3, Operation::Sweep { collect_max: 0 }),
        ("migrate-rows", 4, Operation::MigrateRows),
        ("quarantine", 1, Operation::Quarantine { message_id: "m", record: b"r" }),
        ("unquarantine", 1, Operation::Unquarantine { message_id: "m" }),
        ("clear-suspect", 1, Operation::ClearSuspect { id }),
        ("claim", 1, Operation::Claim { group: "g", claim: b"c" }),
        ("acknowledge", 1, Operation::Acknowledge { group: "g", generation: 2, position: b"p" }),
        ("forget-offset", 1, Operation::ForgetOffset { group: "g", generation: 2 }),
    ]);
    all
}

#[test]
fn every_operation_keeps_its_bytes() {
    for (name, level, operation) in operations() {
        let (mut list, level) = (OpList::default(), Level(level));
        operation.encode_into(&mut list, level);
        let bytes = list.bytes();
        assert_eq!(bytes, golden(name), "{name}");
        assert!(Operations::new(bytes, level).eq([Ok(operation)]), "{name}");
        let is_refused = |end| Operation::decode(&bytes[4..end], level).is_err();
        assert!((4..bytes.len()).all(is_refused), "{name}");
    }
}

#[test]
fn the_sketch_of_the_usual_admission_takes_the_place_of_its_queue_time() {
    let now = TimeMs(1_800_000_000_000);
    let received = Received { sent: now, message: Message::Delete { sent: now } };
    let admission = Admission { message: received.message, queued_at: now, ..ADMISSION };
    let dating = Some(Dating { received, purpose: Purpose::Ordinary });
    let dated = Submission { dating, ..Submission::new("a", admission, None) };
    let vetting = Some(Vetting { sketch: Sketch::default(), policy: Policy::Check });
    let checked = Submission { vetting, ..dated };
    assert_eq!(Operation::Admit(checked).encode().len(), Operation::Admit(dated).encode().len());
}

#[test]
fn a_prefix_that_does_not_fit_its_operation_is_malformed() {
    for prefix in
        [&[200, 0, 7][..], &[201], &[202, 0, 0], &[203, 0], &[205, 0, 0, 0, 0, 0, 0, 0, 0]]
    {
        let bytes = [prefix, &SWEEP[4..]].concat();
        let decoded = Operation::decode(&bytes, Level::NEWEST);
        assert!(matches!(decoded, Err(codec::CodecError::Malformed { .. })), "{prefix:?}");
    }
}

#[test]
fn a_batch_keeps_its_bytes_at_every_level() {
    for level in 1..=Level::NEWEST.0 {
        let header =
            Header { level: Level(level), stamp: STAMP, marker_retention_ms: 4, era: Era(5) };
        // Level 2 has no kind of its own.
        let level = Level(if level == 2 { 1 } else { level });
        let bytes = golden(&format!("batch-{level}"));
        assert_eq!(header.encode_batch(&[&SWEEP[..3], &SWEEP[3..]]), bytes, "{level}");
        let stored = Header {
            level,
            marker_retention_ms: if level >= Level(3) { 4 } else { MARKER_RETENTION_MS },
            era: Era(if level >= Level(6) { 5 } else { 0 }),
            ..header
        };
        let batch = Command::Batch(stored, Operations::new(SWEEP, level));
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&batch));
        assert_eq!(batch.encode(), bytes);
        for end in 0..bytes.len() - SWEEP.len() {
            assert_eq!(Command::decode(&bytes[..end]), Err(CommandDecodeError::Truncated(end)));
        }
    }
}

#[test]
fn an_unknown_version_or_kind_of_entry_is_rejected() {
    assert_eq!(Command::decode(&[9, 1]), Err(CommandDecodeError::Version(9)));
    assert_eq!(Command::decode(&[1, 99]), Err(CommandDecodeError::Tag(99)));
}

#[test]
fn every_other_command_keeps_its_bytes() {
    use SystemOperation as System;
    let (zip, revision, now) = (ZIP, Revision(5), TimeMs(1));
    let repairs = vec![
        Repair::Fence { zip, revision },
        Repair::HalfWritten { id: "a".into(), revision },
        Repair::Confirmed { through: 8 },
        Repair::ResetHorizons,
        Repair::LowerTimes { id: "a".into() },
        Repair::FenceListing { zip, id: "a".into(), revision },
    ];
    let slots = SlotRange { first: Slot(3), last: Slot(4) };
    let replicas = vec![(ReplicaId(5), ReplicaId(6))];
    let split = Split { child: ShardId(2), slots, replicas, membership: vec![7] };
    let node = Node { id: NodeId(1), address: "n:1".into(), zone: "z".into() };
    let map = ShardMap { level: Level(7), ..ShardMap::initial(ClusterId(9), vec![node], 1) };
    let change = GroupChange::Leave { member: "m".into() };
    let requester =
        Requester { identity: Some("i".into()), rank: Rank::Operator, wants_ownership: true };
    let request = GroupRequest { requester, action: GroupAction::Change(change.clone()) };
    let next = Some(Checkpoint { version: 9, value: b"{}".to_vec() });
    let checkpoint = CheckpointChange { name: "c".into(), expected: Some(7), next };
    let system = [
        ("form", System::Form { map: map.clone() }),
        ("put-map", System::PutMap { expected_epoch: 2, map }),
        ("put-dictionary", System::PutDictionary { bytes: vec![7] }),
        ("put-setting", System::PutSetting { key: "k".into(), value: vec![7] }),
        ("change-group", System::ChangeGroup { name: "g".into(), now, change }),
        ("request-group", System::RequestGroup { name: "g".into(), now, request }),
        ("declare-rewind", System::DeclareRewind(DeclareRewind { incarnation: 3, epoch: 7 })),
        ("change-checkpoint", System::ChangeCheckpoint(checkpoint)),
    ];
    let system = system.map(|(name, operation)| (name, Command::System(operation)));
    let check = vec![Repair::BeginTimeCheck, Repair::EndTimeCheck { remaining: Some(TimeMs(9)) }];
    let others = [
        ("repairs", Command::Repairs(STAMP, repairs)),
        ("time-check", Command::Repairs(STAMP, check)),
        ("split", Command::Split(split)),
    ];
    for (name, command) in system.into_iter().chain(others) {
        let bytes = golden(name);
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command), "{name}");
        assert_eq!(command.encode(), bytes, "{name}");
        assert_eq!(Command::decode_batch(&bytes), Ok(None), "{name}");
        assert_eq!(Command::is_split(&bytes), name == "split");
    }
}

#[test]
fn a_loss_to_a_future_time_has_bytes_of_its_own() {
    let outcomes = vec![Outcome::LostToFuture { revision: Revision(5) }];
    assert_eq!(codec::encode(&Response::new(outcomes.clone())), golden("lost-to-future"));
    let response: Response = codec::decode(&golden("lost-to-future")).unwrap();
    assert_eq!(response.into_outcomes([]), outcomes);
}

#[test]
fn every_outcome_keeps_its_bytes_and_is_recognised_by_its_operation() {
    let operations: BTreeMap<_, _> =
        operations().into_iter().map(|(name, _, operation)| (name, operation)).collect();
    let revision = Revision(5);
    let suspect = Some(SuspectReason::Outranked);
    let admitted = Admitted { decision: Decision::Busy, label: Label::Suspect, suspect };
    let protected = |is_delivery| Outcome::Protected { revision, is_delivery };
    let delivered = Outcome::Delivered { label: Label::Applied, verdict: Verdict::Busy };
    let (mut lists, mut outcomes) = (Vec::new(), Vec::new());
    for (name, asked, outcome) in [
        ("admitted", "admit", Outcome::Admitted(admitted)),
        ("precondition-failed", "keyed", Outcome::Admitted(Admitted::refused(revision))),
        ("precondition-failed", "if-unchanged", Outcome::Admitted(Admitted::refused(revision))),
        ("protected", "checked", protected(false)),
        ("protected-in-delivery", "dated-checked", protected(true)),
        ("delivered", "deliver", delivered),
        ("body-needed", "dated", Outcome::BodyNeeded),
        ("body-needed", "dated-checked", Outcome::BodyNeeded),
        ("body-needed", "report", Outcome::BodyNeeded),
        ("reported", "report-in-delivery", Outcome::Reported),
        ("written", "write", Outcome::Written(WriteOutcome::Superseded)),
        ("erased", "erase", Outcome::Erased),
        ("settled", "settle", Outcome::Settled(Settled::Done)),
        ("not-current", "settle", Outcome::Settled(Settled::NotCurrent)),
        ("swept", "sweep", Outcome::Swept { collected: 2, more: true }),
        ("migrated", "migrate-rows", Outcome::Migrated { more: true }),
        ("noted", "unquarantine", Outcome::Noted),
        ("quarantine-full", "quarantine", Outcome::QuarantineFull),
        ("offset", "claim", Outcome::Offset(OffsetOutcome::Stale { generation: 2 })),
        ("wrong-shard", "write", Outcome::WrongShard),
    ] {
        let bytes = golden(name);
        assert_eq!(codec::encode(&Response::new(vec![outcome.clone()])), bytes, "{name}");
        lists.push(operations[asked].encode());
        outcomes.push(outcome);
    }
    let response: Response =
        codec::decode(&codec::encode(&Response::new(outcomes.clone()))).unwrap();
    assert_eq!(response.clone().into_outcomes(lists.iter().map(|list| &list[..])), outcomes);
    assert_eq!(response.into_outcomes([&lists.concat()[..]]), outcomes);
}

#[test]
fn the_repairs_that_compare_rows_keep_their_bytes() {
    use crate::agreement::calls::{ComparisonCursor, Realignment};
    let realignment = Realignment {
        id: "a".into(),
        seen: (Revision(5), true),
        rows: vec![(ZIP, crate::row::Row::Marker { revision: Revision(6), laid: TimeMs(7) })],
        body: Some((DIGEST, b"s".to_vec(), b"f".to_vec())),
        is_intact: true,
        deleted_at: Some(TimeMs(8)),
    };
    let next = Some(ComparisonCursor { slot: 3, key: vec![4] });
    let repairs = vec![
        Repair::Realign(Box::new(realignment)),
        Repair::BeginComparison,
        Repair::Compared { begun: TimeMs(2), next },
    ];
    let (command, bytes) = (Command::Repairs(STAMP, repairs), golden("comparison"));
    assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command));
    assert_eq!(command.encode(), bytes);
}

//! Everything that a shard can be asked to do, and what it answers.
//!
//! A log entry holds one [`Command`]. The usual one is a batch of [`Operation`]s, each of which has
//! an [`Outcome`]. Every variant has one meaning, and the types are free to change: the bytes are
//! defined in `command_codec`.
//!
//! # Adding a variant
//!
//! 1. Add its format level to [`Level`], and the variant here.
//! 2. Give it unused bytes in `command_codec`, and a case in that module's tests.
//! 3. Apply it in `engine/src/store/apply`. The compiler lists the other places that must decide.
//!
//! Only a shard of the new level may receive a new operation, and only a new operation or an entry
//! of the new level may have a new outcome.

use bincode::{Decode, Encode};

use crate::agreement::calls::{ComparisonCursor, Realignment};
use crate::checkpoint::CheckpointChange;
pub use crate::command_codec::entry::CommandDecodeError;
pub use crate::command_codec::operation::Operations;
pub use crate::command_codec::outcome::Response;
use crate::conditional::WriteKey;
use crate::coordination::Verdict;
use crate::group::owner::GroupRequest;
use crate::group::{GroupChange, OffsetOutcome};
use crate::history::Era;
use crate::history::calls::DeclareRewind;
use crate::late::{Dating, Received};
use crate::level::Level;
use crate::map::ShardMap;
use crate::op::{Body, Stamp};
use crate::register::{Admission, Admitted, IF_ABSENT, IF_PRESENT, Label, Message, Settled};
use crate::row::WriteOutcome;
use crate::vetting::Vetting;
use crate::{Digest, ReplicaId, Revision, ShardId, Slot, SlotRange, TimeMs, Zip};

/// The content of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// Applies operations in order. They are decoded one at a time, and borrow from the entry.
    Batch(Header, Operations<'a>),
    /// Repairs or protects a data shard.
    Repairs(Stamp, Vec<Repair>),
    /// Moves the shard's upper slots to a new shard.
    Split(Split),
    /// Changes the system shard.
    System(SystemOperation),
}

/// What the leader decides for all operations of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The format level whose rules apply. A new leader may briefly use an earlier one.
    pub level: Level,
    /// The leader's time and settings.
    pub stamp: Stamp,
    /// How long sweeps retain delete markers. Stored from [`Level::MARKER_RETENTION`] on.
    pub marker_retention_ms: u64,
    /// The era to which the batch's changes belong. Stored from [`Level::ERAS`] on.
    pub era: Era,
}

/// One operation on a listing, a quarantined message, a consumer group or the whole data shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Merges a message into its register.
    Admit(Submission<'a>),
    /// Like `Admit`, but also performs the remaining steps if all affected rows are in this shard.
    Deliver(Submission<'a>),
    /// Reports an admitted message if it has been overtaken since, without a new decision.
    Report {
        /// The listing ID.
        id: &'a str,
        /// The message.
        received: Received,
        /// The body of an upsert, which the report may need.
        body: Option<Body<'a>>,
        /// How the operation is encoded.
        carrier: Carrier,
    },
    /// Writes a row.
    Write {
        /// The listing ID.
        id: &'a str,
        /// Its ZIP.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The digest of the upsert.
        digest: Digest,
        /// The row's bytes.
        body: Body<'a>,
        /// The message that causes the change.
        cause: Option<Received>,
    },
    /// Replaces a row with a delete marker.
    Erase {
        /// The listing ID.
        id: &'a str,
        /// The ZIP from which to remove the listing.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The ZIP to which it has moved, or `None` if it was deleted.
        moved_to: Option<Zip>,
        /// The message that causes the change.
        cause: Option<Received>,
    },
    /// Marks a register's decision as complete.
    Settle {
        /// The listing ID.
        id: &'a str,
        /// The revision of the decision.
        revision: Revision,
    },
    /// Advances the horizons, and collects expired delete markers and registers.
    Sweep {
        /// The maximum number of keys to collect. From [`Level::ROW_METADATA`] on, it must not be
        /// zero, because that is the encoding of `MigrateRows`.
        collect_max: u32,
    },
    /// Adds metadata keys to the next rows that lack them.
    MigrateRows,
    /// Stores a message that cannot be applied.
    Quarantine {
        /// The queue's message ID, or an ID derived from the body's hash.
        message_id: &'a str,
        /// An encoded [`QuarantineRecord`](crate::rpc::QuarantineRecord).
        record: &'a [u8],
    },
    /// Removes a message from the quarantine.
    Unquarantine {
        /// The message ID.
        message_id: &'a str,
    },
    /// Removes a listing from the suspects.
    ClearSuspect {
        /// The listing ID.
        id: &'a str,
    },
    /// Claims this shard for a member of a consumer group.
    Claim {
        /// The group.
        group: &'a str,
        /// An encoded [`Claim`](crate::group::Claim).
        claim: &'a [u8],
    },
    /// Acknowledges a consumer group's changes up to a position.
    Acknowledge {
        /// The group.
        group: &'a str,
        /// The generation of the member that received the changes.
        generation: u64,
        /// An encoded [`Position`](crate::token::Position).
        position: &'a [u8],
    },
    /// Removes a deleted group's offset, unless it has been claimed again.
    ForgetOffset {
        /// The group.
        group: &'a str,
        /// The generation that the offset must still have.
        generation: u64,
    },
}

impl Operation<'_> {
    /// Returns the slot that the shard must own, or `None` if the whole shard is meant.
    pub fn slot(&self) -> Option<Slot> {
        match self {
            Operation::Admit(Submission { id, .. })
            | Operation::Deliver(Submission { id, .. })
            | Operation::Report { id, .. }
            | Operation::Settle { id, .. }
            | Operation::ClearSuspect { id } => Some(Slot::of_id(id)),
            Operation::Write { zip, .. } | Operation::Erase { zip, .. } => Some(Slot::of_zip(zip)),
            Operation::Quarantine { message_id, .. } | Operation::Unquarantine { message_id } => {
                Some(Slot::of(message_id.as_bytes()))
            }
            Operation::Sweep { .. }
            | Operation::MigrateRows
            | Operation::Claim { .. }
            | Operation::Acknowledge { .. }
            | Operation::ForgetOffset { .. } => None,
        }
    }
}

/// A message that is offered to its register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Submission<'a> {
    /// The listing ID.
    pub id: &'a str,
    /// The message.
    pub message: Message,
    /// The time at which the queue accepted the message, even in `sequenced` ordering.
    pub queued_at: TimeMs,
    /// The minimum revision: the horizon returned by an expired write, or zero at first.
    pub floor: Revision,
    /// The state that the listing must have.
    pub condition: Option<Condition>,
    /// What a conditional message asks beyond that.
    pub tag: Option<Tag>,
    /// The message as history dates it. A tagged message has none, because its send time does not
    /// order it.
    pub dating: Option<Dating>,
    /// How an upsert is compared with the stored listing.
    pub vetting: Option<Vetting>,
    /// How far the router lets a send time be ahead, if that is further than usual. A sequence
    /// number has no limit.
    pub leeway_ms: Option<u64>,
    /// The body of an upsert, if the shard may need it.
    pub body: Option<Body<'a>>,
    /// Whether the register holds the body until the write is settled.
    pub keep_body: bool,
}

impl<'a> Submission<'a> {
    /// Creates a submission without a tag, a dating or a sketch.
    pub fn new(id: &'a str, admission: Admission, body: Option<Body<'a>>) -> Submission<'a> {
        let Admission { message, queued_at, floor, if_match, keep_body } = admission;
        Submission {
            id,
            message,
            queued_at,
            floor,
            condition: if_match.map(Condition::from_if_match),
            tag: None,
            dating: None,
            vetting: None,
            leeway_ms: None,
            body,
            keep_body,
        }
    }

    /// Reverses [`Submission::new`].
    pub fn admission(&self) -> Admission {
        let Submission { message, queued_at, floor, keep_body, .. } = *self;
        let if_match = self.condition.map(Condition::to_if_match);
        Admission { message, queued_at, floor, if_match, keep_body }
    }
}

/// The state in which a register accepts a new message. It accepts a repetition in any state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The listing exists, at this revision.
    Revision(Revision),
    /// The listing exists.
    Present,
    /// The listing does not exist.
    Absent,
    /// No state will do, so an upsert must repeat the live listing, and needs no body.
    Unchanged,
}

/// No listing has this revision, so only a repetition can satisfy it.
const IF_UNCHANGED: Revision = Revision(0);

impl Condition {
    /// Interprets an [`Admission::if_match`].
    pub fn from_if_match(if_match: Revision) -> Condition {
        match if_match {
            IF_PRESENT => Condition::Present,
            IF_ABSENT => Condition::Absent,
            IF_UNCHANGED => Condition::Unchanged,
            revision => Condition::Revision(revision),
        }
    }

    /// Reverses [`Condition::from_if_match`].
    pub fn to_if_match(self) -> Revision {
        match self {
            Condition::Present => IF_PRESENT,
            Condition::Absent => IF_ABSENT,
            Condition::Unchanged => IF_UNCHANGED,
            Condition::Revision(revision) => revision,
        }
    }
}

/// What a conditional message asks of the register beyond its condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Tag {
    /// The message succeeds again only with the same key.
    Key(WriteKey),
    /// The message counts as sent after all others. Its modification time keeps its effect.
    Reorder,
}

/// The admission that an [`Operation::Report`] is encoded as. It has no effect on the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Carrier {
    /// The admission.
    pub admission: Admission,
    /// Its sketch.
    pub vetting: Option<Vetting>,
    /// Whether it has the form of a `Deliver`.
    pub is_delivery: bool,
}

/// A command that repairs or protects a shard without writing any row. All are idempotent, and
/// result in `Noted` or `WrongShard`.
// The order of its variants is stored.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Repair {
    /// Raises the horizon above `revision`, so that a stalled write must be admitted again.
    Fence {
        /// A ZIP of the shard.
        zip: Zip,
        /// The highest revision that must no longer be written.
        revision: Revision,
    },
    /// Reports a listing as half-written, unless a newer decision has superseded `revision`.
    HalfWritten {
        /// The listing ID.
        id: String,
        /// The decision whose row is missing.
        revision: Revision,
    },
    /// Forgets the unconfirmed decisions of log entries whose rows have been checked.
    Confirmed {
        /// The index of the last such entry.
        through: u64,
    },
    /// Resets horizons that a wrong clock has moved; see [`crate::time::Horizons::reset`].
    ResetHorizons,
    /// Lowers the times in a register that a wrong clock has put in the future, and reports the
    /// listing as a suspect. From level 8 on, it notes those times that
    /// the retention clock keeps it from lowering.
    LowerTimes {
        /// The listing ID.
        id: String,
    },
    /// Like `Fence`, but outlasts `ResetHorizons` for one listing.
    FenceListing {
        /// A ZIP of the shard.
        zip: Zip,
        /// The listing ID.
        id: String,
        /// The highest revision that must no longer be written.
        revision: Revision,
    },
    /// Precedes a scan of all registers for future times.
    BeginTimeCheck,
    /// Follows that scan, and ends the shard's report of the times that it has lowered. It has no
    /// effect if a clock was wrong in between.
    EndTimeCheck {
        /// The greatest future time that the scan has left.
        remaining: Option<TimeMs>,
    },
    /// Changes a register so that it accounts for rows that contradict it. The sweeper then writes
    /// and erases rows as usual.
    Realign(Box<Realignment>),
    /// Orders the leader to compare all the shard's rows and registers with their counterparts, and
    /// makes the writes of earlier decisions expire.
    BeginComparison,
    /// Records the progress of that comparison.
    Compared {
        /// The time of the entry that ordered it.
        begun: TimeMs,
        /// Where it continues, or `None` if it has ended.
        next: Option<ComparisonCursor>,
    },
}

/// The shard that a split creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The new shard.
    pub child: ShardId,
    /// Its slots, which are a suffix of the parent's range.
    pub slots: SlotRange,
    /// Each parent replica, paired with the child replica on the same node.
    pub replicas: Vec<(ReplicaId, ReplicaId)>,
    /// Its Raft membership, which is opaque to the store.
    pub membership: Vec<u8>,
}

/// An operation of the system shard, which occupies a whole log entry. The engine answers it with a
/// `SystemAnswer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemOperation {
    /// Stores the first map. If a map exists, returns it unchanged.
    Form {
        /// The map.
        map: ShardMap,
    },
    /// Replaces the map if it still has the expected epoch.
    PutMap {
        /// The epoch of the map from which the new one was derived.
        expected_epoch: u64,
        /// The new map, with the same cluster ID, a higher epoch and at least the same level.
        map: ShardMap,
    },
    /// Stores a compression dictionary under the next ID, starting at 1.
    PutDictionary {
        /// The trained dictionary.
        bytes: Vec<u8>,
    },
    /// Stores a setting. The [ordering mode](crate::ordering) keeps its first value.
    PutSetting {
        /// Its name.
        key: String,
        /// The value, which is opaque to the store.
        value: Vec<u8>,
    },
    /// Creates, updates or deletes a consumer group, unless it has an owner.
    ChangeGroup {
        /// Its name.
        name: String,
        /// The proposer's clock.
        now: TimeMs,
        /// The change.
        change: GroupChange,
    },
    /// Changes a consumer group on behalf of a requester.
    RequestGroup {
        /// Its name.
        name: String,
        /// The proposer's clock.
        now: TimeMs,
        /// The request.
        request: GroupRequest,
    },
    /// Ends an incarnation, and deletes all consumer groups and checkpoints.
    DeclareRewind(DeclareRewind),
    /// Changes a checkpoint if it has the expected version.
    ChangeCheckpoint(CheckpointChange),
}

/// The result of an [`Operation`] or a [`Repair`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The register has decided on an `Admit`, or on a `Deliver` whose other steps remain.
    Admitted(Admitted),
    /// A `Deliver` has performed all steps.
    Delivered {
        /// The register's label for the message.
        label: Label,
        /// The final verdict.
        verdict: Verdict,
    },
    /// An upsert had no effect, because it would lift an opt-out that it does not mention, or
    /// because the register has no sketch by which to rule that out. If the upsert has a condition,
    /// a remote caller sees a failed precondition instead.
    Protected {
        /// The register's revision.
        revision: Revision,
        /// Whether this ends a `Deliver` that had its body.
        is_delivery: bool,
    },
    /// A message had no effect, because it would lose to a send time in the future. Its listing is
    /// now a suspect. Only an entry of [`Level::FUTURE_TIMES`] has this outcome.
    LostToFuture {
        /// The register's revision.
        revision: Revision,
    },
    /// The operation had no effect, and must be repeated with the body that its report needs.
    BodyNeeded,
    /// A `Report` has published whatever was due.
    Reported,
    /// The result of `Write`.
    Written(WriteOutcome),
    /// The result of `Erase`.
    Erased,
    /// The result of `Settle`.
    Settled(Settled),
    /// The result of `Sweep`.
    Swept {
        /// The number of delete markers and registers collected.
        collected: u32,
        /// Whether another sweep has work to do.
        more: bool,
    },
    /// The result of `MigrateRows`.
    Migrated {
        /// Whether rows remain.
        more: bool,
    },
    /// The result of `Claim` and `Acknowledge`.
    Offset(OffsetOutcome),
    /// The result of `Quarantine`, `Unquarantine`, `ClearSuspect`, `ForgetOffset` and repairs.
    Noted,
    /// A `Quarantine` had no effect, because the shard's quarantine is full.
    QuarantineFull,
    /// The operation had no effect, because its slot belongs to another shard.
    WrongShard,
}

//! Joins effects records with their log entries, which have the bodies and the messages.

use bytes::Bytes;
use platbook_protocol::command::{Command, Operation, Submission};
use platbook_protocol::follow::ChangeKind;
use platbook_protocol::late::{LateReport, Origin, Received, Rule};
use platbook_protocol::op::Body;
use platbook_protocol::{Seq, ShardId, TimeMs};

use super::{CatchUpPlan, Entries, FollowError, Followed, FollowedBody, retained_changes};
use crate::command::CommandError;
use crate::error::StoreError;
use crate::log::Record;
use crate::store::{Change, Effect, EffectsRecord, ShardStore};

/// Maximum number of entries with effects per read.
pub(super) const ENTRIES_MAX: usize = 32;

/// What a sequence number stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A change, and its message if the operation names it.
    Change(Followed, Option<Origin>),
    /// A late report.
    Late(FollowedReport),
}

/// A late report joined with the data from its log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowedReport {
    /// The sequence number.
    pub seq: Seq,
    /// The listing ID.
    pub id: String,
    /// The proposer's clock.
    pub clock: TimeMs,
    /// The entry's settings.
    pub rule: Rule,
    /// The report.
    pub report: LateReport,
    /// The compressed body of the late message, or nothing.
    pub frame: Bytes,
}

/// At least one event, without a gap, or the reason why there is none.
pub type Events = Result<Vec<Event>, CatchUpPlan>;

impl Event {
    /// Returns the sequence number.
    pub fn seq(&self) -> Seq {
        match self {
            Event::Change(followed, _) => followed.change.seq,
            Event::Late(late) => late.seq,
        }
    }

    /// Returns the proposer's clock.
    pub fn clock(&self) -> TimeMs {
        match self {
            Event::Change(followed, _) => followed.clock,
            Event::Late(late) => late.clock,
        }
    }
}

/// Reads the events after `after` from about `bytes_max` bytes of log, or from one larger entry.
/// Blocks on disk I/O.
pub fn read_events(
    store: &ShardStore,
    entries: &impl Entries,
    after: Seq,
    bytes_max: usize,
) -> Result<Events, FollowError> {
    let plan = retained_changes(store, entries)?.plan(after);
    if plan != CatchUpPlan::Log {
        return Ok(Err(plan));
    }
    let events = read_log(store, entries, after, bytes_max)?;
    if events.first().is_some_and(|event| event.seq().0 == after.0 + 1) {
        return Ok(Ok(events));
    }
    // Purged or replaced by a snapshot since the plan was made.
    let earliest = retained_changes(store, entries)?.earliest();
    Ok(Err(CatchUpPlan::Gone { earliest }))
}

/// Reads the events after `after` for which both the effects and the entries are retained.
fn read_log(
    store: &ShardStore,
    entries: &impl Entries,
    after: Seq,
    bytes_max: usize,
) -> Result<Vec<Event>, FollowError> {
    let mut events: Vec<Event> = Vec::new();
    let Some(first) = store.index_of_change(Seq(after.0 + 1))? else { return Ok(events) };
    let Some(last) = store.changing_entries(first, ENTRIES_MAX)?.pop() else { return Ok(events) };
    let records = entries.read(first..last + 1, bytes_max)?;
    // Load effects only for the entries actually read, which may be few if batches are large.
    let Some(last) = records.last().map(|record| record.index) else { return Ok(events) };
    let effects = store.effects_records(first..last + 1, ENTRIES_MAX)?;
    let mut records = records.into_iter();
    for (index, effects) in effects {
        let Some(record) = records.find(|record| record.index >= index) else { break };
        if record.index != index {
            break;
        }
        let joined = join(store.id(), &record, effects)?;
        events.extend(joined.into_iter().filter(|event| event.seq() > after));
    }
    Ok(events)
}

/// Joins an entry's effects with the bodies in its operations.
fn join(shard: ShardId, record: &Record, stored: EffectsRecord) -> Result<Vec<Event>, FollowError> {
    let index = record.index;
    let unreadable = |source| StoreError::Entry { shard, index, source };
    let mismatch = || FollowError::Mismatch { shard, index };
    let batch = Command::decode_batch(&record.payload).map_err(CommandError::Decode);
    let (header, ops) = batch.map_err(unreadable)?.ok_or_else(mismatch)?;
    let (clock, rule) = (stored.clock, Rule::of(&header.stamp));
    let mut ops = ops.zip(0u32..);
    // One operation may have several effects.
    let mut current = None;
    let mut events = Vec::with_capacity(stored.effects.len());
    for effect in stored.effects {
        let op = match current {
            Some((ordinal, op)) if ordinal == effect.ordinal() => op,
            _ => {
                let found = ops.find(|(_, ordinal)| *ordinal == effect.ordinal());
                let (op, ordinal) = found.ok_or_else(mismatch)?;
                op.map_err(|source| unreadable(CommandError::Codec { ordinal, source }))?
            }
        };
        current = Some((effect.ordinal(), op));
        events.push(match effect {
            Effect::Change(change) => {
                let body = body_of(&op, &change).ok_or_else(mismatch)?.map(|body| FollowedBody {
                    summary: record.payload.slice_ref(body.summary),
                    frame: record.payload.slice_ref(body.frame),
                });
                let origin = cause_of(&op).map(|received| Origin::new(received, rule));
                Event::Change(Followed { clock, change, body }, origin)
            }
            Effect::Late { seq, finding, .. } => {
                let (Operation::Admit(Submission { id, body, .. })
                | Operation::Deliver(Submission { id, body, .. })
                | Operation::Report { id, body, .. }) = op
                else {
                    return Err(mismatch());
                };
                let frame = match finding.needs_body {
                    true => record.payload.slice_ref(body.ok_or_else(mismatch)?.frame),
                    false => Bytes::new(),
                };
                let (id, report) = (id.to_string(), finding.report);
                Event::Late(FollowedReport { seq, id, clock, rule, report, frame })
            }
        });
    }
    Ok(events)
}

/// Returns the message on whose behalf `op` has changed a row, if it names one.
fn cause_of(op: &Operation<'_>) -> Option<Received> {
    match op {
        Operation::Write { cause, .. } | Operation::Erase { cause, .. } => *cause,
        Operation::Deliver(one) => one.dating.map(|dating| dating.received),
        _ => None,
    }
}

/// Returns the body that `op` wrote for `change`, `Some(None)` for a removal, or `None` if `op`
/// cannot have caused the change.
fn body_of<'a>(op: &Operation<'a>, change: &Change) -> Option<Option<Body<'a>>> {
    let is_put = match change.kind {
        ChangeKind::Created | ChangeKind::Updated => true,
        ChangeKind::Deleted | ChangeKind::Moved { .. } => false,
    };
    match *op {
        Operation::Write { id, zip, body, .. }
            if is_put && id == change.id && zip == change.zip =>
        {
            Some(Some(body))
        }
        Operation::Erase { id, zip, .. } if !is_put && id == change.id && zip == change.zip => {
            Some(None)
        }
        Operation::Deliver(Submission { id, body, .. }) if id == change.id => {
            match (is_put, body) {
                (true, Some(body)) => Some(Some(body)),
                (true, None) => None,
                (false, _) => Some(None),
            }
        }
        _ => None,
    }
}

//! The rules for updating a row: revisions only increase, and writes below the horizon expire.
//!
//! An erase always leaves a tombstone, even if the row does not exist, so that a delayed write
//! cannot resurrect the listing. Because old writes expire, a tombstone can be collected after an
//! hour at the earliest.

use bincode::{Decode, Encode};

use crate::planted::OrderingBug;
use crate::{Digest, Revision, TimeMs};

/// The state of a row, keyed by ZIP and ID, without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Row {
    /// A listing that readers see.
    Live {
        /// Revision of the write.
        revision: Revision,
        /// The digest of the upsert that wrote the row.
        digest: Digest,
    },
    /// A tombstone for an erased listing.
    Marker {
        /// Revision of the erase.
        revision: Revision,
        /// The proposer's clock when the tombstone was written.
        laid: TimeMs,
    },
}

impl Row {
    /// Returns the row's revision.
    pub fn revision(&self) -> Revision {
        match self {
            Row::Live { revision, .. } | Row::Marker { revision, .. } => *revision,
        }
    }

    /// Returns whether the row is visible to readers.
    pub fn is_live(&self) -> bool {
        matches!(self, Row::Live { .. })
    }
}

/// The result of `Write`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum WriteOutcome {
    /// The row has the requested revision.
    Done,
    /// The row already has a higher revision.
    Superseded,
    /// The revision predates the retained tombstones. Admit the message again above the horizon.
    Expired {
        /// The shard's horizon, or the revision of a newer row below it.
        horizon: Revision,
    },
}

/// The effect of an operation on a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The row to put, if any.
    pub put: Option<Row>,
    /// Whether the operation appears in the change stream.
    pub is_change: bool,
}

const NOTHING: Effect = Effect { put: None, is_change: false };

/// Evaluates a `Write` at `revision` against the current row, from
/// [`Level::FENCED_ROWS`](crate::level::Level::FENCED_ROWS) on.
///
/// No revision below the horizon can appear any more, so raising the horizon fences a stalled
/// writer. `Superseded` in turn proves to a writer that it was not fenced.
pub fn write_fenced(
    row: Option<Row>,
    revision: Revision,
    digest: Digest,
    horizon: Revision,
) -> (WriteOutcome, Effect) {
    if revision < horizon && row.is_none_or(|row| row.revision() != revision) {
        // If a newer decision stands, the message need not be admitted above the horizon. That
        // would renew an acknowledged decision and leave its row behind if the writer died.
        let newer = row.map(|row| row.revision()).filter(|known| *known > revision);
        let horizon = newer.map_or(horizon, |newer| newer.min(horizon));
        return (WriteOutcome::Expired { horizon }, NOTHING);
    }
    let (outcome, effect) = write(row, revision, digest, horizon);
    if OrderingBug::SilentRevision.is_planted_for_test() {
        return (outcome, effect);
    }
    // Even an unchanged body is a change. Consumers compare revisions across ZIPs, and would
    // otherwise take the erase of an intermediate ZIP for the listing's last event.
    (outcome, Effect { is_change: effect.put.is_some(), ..effect })
}

/// Evaluates a `Write` as format levels 1 to 4 do: a live row is exempt from the horizon, and an
/// unchanged body is not reported. Their log entries must keep this meaning.
pub fn write(
    row: Option<Row>,
    revision: Revision,
    digest: Digest,
    horizon: Revision,
) -> (WriteOutcome, Effect) {
    let known = row.map(|row| row.revision());
    if known > Some(revision) {
        return (WriteOutcome::Superseded, NOTHING);
    }
    if known == Some(revision) {
        return (WriteOutcome::Done, NOTHING);
    }
    // A tombstone does not exempt the write, because it may be about to be collected.
    if revision < horizon && !row.is_some_and(|row| row.is_live()) {
        return (WriteOutcome::Expired { horizon }, NOTHING);
    }
    let same = matches!(row, Some(Row::Live { digest: known, .. }) if known == digest);
    let put = Some(Row::Live { revision, digest });
    (WriteOutcome::Done, Effect { put, is_change: !same })
}

/// Evaluates an `Erase` at `revision` and time `clock`. An erase never expires or fails.
pub fn erase(row: Option<Row>, revision: Revision, clock: TimeMs) -> Effect {
    if row.is_some_and(|row| row.revision() >= revision) {
        return NOTHING;
    }
    let was_live = row.is_some_and(|row| row.is_live());
    Effect { put: Some(Row::Marker { revision, laid: clock }), is_change: was_live }
}

/// Minimum time for which a tombstone is retained.
pub const MARKER_RETENTION_MS: u64 = 60 * 60 * 1000;

/// How long markers are retained from format level 3 on, so that a consumer that has fallen behind
/// the log can still catch up. The write horizon keeps using [`MARKER_RETENTION_MS`].
pub const CATCH_UP_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Returns the horizon after a sweep at `clock`. The horizon never decreases.
pub fn horizon_after(horizon: Revision, clock: TimeMs) -> Revision {
    horizon.max(Revision::at(TimeMs(clock.0.saturating_sub(MARKER_RETENTION_MS))))
}

/// Returns whether a sweep at `clock` may collect a tombstone.
pub fn is_collectable(row: Row, horizon: Revision, clock: TimeMs) -> bool {
    match row {
        Row::Live { .. } => false,
        Row::Marker { revision, laid } => {
            revision < horizon && laid.0 < clock.0.saturating_sub(MARKER_RETENTION_MS)
        }
    }
}

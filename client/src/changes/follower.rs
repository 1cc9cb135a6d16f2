//! Tracks a consumer's position and verifies that no change is missing. Performs no I/O.
//!
//! A shard numbers its changes consecutively, and filtered changes are reported as ranges, so every
//! change must directly follow the previous change or a skipped range. Duplicates are dropped.
//! Anything else is a gap, after which the consumer reconnects at the last verified position.
//!
//! Only control lines carry resume tokens. The position is advanced locally between them, so a
//! consumer can stop after any change and resume at exactly the next one.

use std::collections::{BTreeMap, HashMap, HashSet};

use platbook_protocol::history::marks::{Marks, marks_of, with_marks};
use platbook_protocol::token::{Position, Token as Vector};
use platbook_protocol::{ListingId, Revision, Seq, ShardId, Zip};

use super::event::{Change, Event};
use super::wire::{Control, Line};
use crate::limits::STATE_ROWS_SINCE_TOKEN_MAX;
use crate::token::Token;

/// A gap in the change stream: a change that does not follow the one before it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gap in the change stream of shard {shard}: change {found} follows {last}")]
pub struct GapError {
    /// The shard.
    pub shard: ShardId,
    /// The last change that was delivered or skipped.
    pub last: Seq,
    /// The change that arrived next, or would arrive next.
    pub found: Seq,
}

/// The method of gap detection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum GapDetection {
    /// Checks each shard's sequence numbers and skipped ranges.
    Numbered,
    /// Also checks each change's link to the previous change in its ZIP. This requires a stream
    /// that delivers every change in its ZIPs.
    #[default]
    Chained,
}

/// Identifies a delivered snapshot row.
type Row = (Zip, ListingId, Revision);

/// The progress of one shard's snapshot.
#[derive(Debug)]
struct StateProgress {
    /// The last change that the state contains.
    seq: Seq,
    /// The cursor of the last token.
    cursor: Vec<u8>,
    /// Rows delivered after that cursor.
    rows: HashSet<Row>,
}

/// A consumer's position and gap detection state.
#[derive(Debug, Default)]
pub(super) struct Follower {
    proof: GapDetection,
    /// The last token from the store or from the caller.
    given: Option<Token>,
    /// The decoded and advanced form of `given`, or `None` if this build cannot decode it.
    vector: Option<Vector>,
    /// The eras of `given`, by which the store recognises a position that it has lost.
    marks: Marks,
    /// Whether the position has advanced since `given`.
    is_ahead: bool,
    in_state: BTreeMap<ShardId, StateProgress>,
    /// Last delivered change of each shard whose changes are followed.
    delivered: BTreeMap<ShardId, Seq>,
    /// Last delivered change of each ZIP that changed while it was followed.
    chains: HashMap<Zip, Seq>,
    /// Whether a snapshot is in progress that this consumer has received from the start.
    is_whole: bool,
}

impl Follower {
    /// Starts at a stored resume token, if there is one.
    pub(super) fn at(token: Option<Token>, proof: GapDetection) -> Follower {
        let mut follower = Follower { proof, ..Follower::default() };
        if let Some(token) = token {
            follower.on_token(token);
        }
        follower
    }

    /// The position after everything delivered so far; `None` before the first.
    pub(super) fn token(&self) -> Option<Token> {
        let carried = self.vector.as_ref().filter(|_| self.is_ahead);
        let carried = carried.and_then(|vector| vector.encode().ok());
        // The router sends a token before the first change of an era, so its marks still apply.
        let carried = carried.map(|token| Token::from(with_marks(token, &self.marks)));
        carried.or_else(|| self.given.clone())
    }

    /// Restarts at the `resync` token after the position has expired, and returns `StateBegin`.
    /// This also applies during a snapshot, since rows already delivered may have been deleted.
    pub(super) fn on_gone(&mut self, resync: Token) -> Event {
        self.forget();
        self.on_token(resync);
        self.is_whole = true;
        Event::StateBegin
    }

    /// Returns `StateBegin` for the initial snapshot, unless it has already been delivered.
    pub(super) fn on_first_state(&mut self) -> Option<Event> {
        let is_known = self.given.is_some() || std::mem::replace(&mut self.is_whole, true);
        (!is_known).then_some(Event::StateBegin)
    }

    fn forget(&mut self) {
        self.in_state.clear();
        self.delivered.clear();
        self.chains.clear();
    }

    /// Processes a line and returns the event to deliver, if any.
    pub(super) fn on_line(&mut self, line: Line) -> Result<Option<Event>, GapError> {
        match line {
            Line::Change(change) if change.is_state => Ok(self.on_row(*change)),
            Line::Change(change) => self.on_change(*change),
            Line::Late(late) => {
                let is_new = self.last_delivered(late.shard) < Some(late.seq);
                self.on_skip(late.shard, late.seq, late.seq)?;
                Ok(is_new.then_some(Event::Late(late)))
            }
            Line::Control(control) => self.on_control(control),
        }
    }

    fn on_row(&mut self, mut row: Change) -> Option<Event> {
        row.at = row.revision.time();
        if let Some(progress) = self.in_state.get_mut(&row.shard) {
            if progress.rows.len() >= STATE_ROWS_SINCE_TOKEN_MAX {
                // A token is long overdue. Bound the memory, since duplicate rows are harmless.
                progress.rows.clear();
            }
            let is_new = progress.rows.insert((row.zip, row.id.clone(), row.revision));
            return is_new.then(|| Event::Change(Box::new(row)));
        }
        // A shard that is delivering live changes has already delivered its whole snapshot.
        let is_new = !self.delivered.contains_key(&row.shard);
        is_new.then(|| Event::Change(Box::new(row)))
    }

    fn on_change(&mut self, change: Change) -> Result<Option<Event>, GapError> {
        let Change { shard, seq, zip, prev, .. } = change;
        match self.last_delivered(shard) {
            Some(last) if seq <= last => return Ok(None),
            Some(last) if seq.0 != last.0 + 1 => return Err(GapError { shard, last, found: seq }),
            Some(_) | None => {}
        }
        if let (GapDetection::Chained, Some(last)) = (self.proof, self.chains.get(&zip))
            && *last != prev
        {
            return Err(GapError { shard, last: *last, found: seq });
        }
        self.chains.insert(zip, seq);
        self.carry_on(shard, seq);
        Ok(Some(Event::Change(Box::new(change))))
    }

    /// Returns a shard's last delivered change, or the last one included in its snapshot.
    fn last_delivered(&self, shard: ShardId) -> Option<Seq> {
        let progress = self.in_state.get(&shard).map(|progress| progress.seq);
        progress.or_else(|| self.delivered.get(&shard).copied())
    }

    fn on_control(&mut self, control: Control) -> Result<Option<Event>, GapError> {
        match control {
            Control::Skip { shard, first, last } => {
                self.on_skip(shard, first, last)?;
                Ok(None)
            }
            Control::Token { token, at } => {
                self.on_checked_token(token)?;
                Ok(at.map(|at| Event::Resolved { at }))
            }
            Control::StateEnd { token } => {
                self.on_checked_token(token)?;
                let is_whole = std::mem::take(&mut self.is_whole);
                Ok(Some(Event::StateEnd { is_whole }))
            }
            Control::StateBegin { token } => {
                let is_known = std::mem::replace(&mut self.is_whole, true);
                if !is_known {
                    self.forget();
                }
                if let Some(token) = token {
                    self.on_token(token);
                }
                Ok((!is_known).then_some(Event::StateBegin))
            }
            Control::End { token } | Control::Reassigned { token } => {
                self.on_checked_token(token)?;
                Ok(None)
            }
            Control::ShardResolved { shard, at } => Ok(Some(Event::ShardResolved { shard, at })),
            Control::ShardBegin { shard } => Ok(Some(Event::ShardBegin { shard })),
            Control::ShardEnd { shard } => Ok(Some(Event::ShardEnd { shard })),
            Control::CatchUp { shard, first, last } => {
                Ok(Some(Event::CatchUp { shard, first, last }))
            }
            Control::TrimmingSoon { shard } => Ok(Some(Event::TrimmingSoon { shard })),
        }
    }

    fn on_skip(&mut self, shard: ShardId, first: Seq, last: Seq) -> Result<(), GapError> {
        match self.last_delivered(shard) {
            Some(delivered) if last <= delivered => Ok(()),
            Some(delivered) if first.0 > delivered.0 + 1 => {
                Err(GapError { shard, last: delivered, found: first })
            }
            Some(_) | None => {
                self.carry_on(shard, last);
                Ok(())
            }
        }
    }

    fn carry_on(&mut self, shard: ShardId, seq: Seq) {
        // The first change of a shard comes after the last of its rows.
        self.in_state.remove(&shard);
        self.delivered.insert(shard, seq);
        if let Some(vector) = &mut self.vector {
            vector.shards.insert(shard, Position::Follow { seq });
            self.is_ahead = true;
        }
    }

    /// A token ahead of the last delivered change is a gap: the changes between would be lost.
    fn on_checked_token(&mut self, token: Token) -> Result<(), GapError> {
        if let Some(vector) = vector_of(&token) {
            for (shard, position) in &vector.shards {
                let known = match position {
                    Position::Follow { seq } | Position::CatchUp { after: seq, .. } => *seq,
                    Position::State { .. } => continue,
                };
                if let Some(last) = self.last_delivered(*shard).filter(|last| known > *last) {
                    let found = Seq(known.0 + 1);
                    return Err(GapError { shard: *shard, last, found });
                }
            }
        }
        self.on_token(token);
        Ok(())
    }

    fn on_token(&mut self, token: Token) {
        self.vector = vector_of(&token);
        self.marks = marks_of(token.as_str()).unwrap_or_default();
        self.given = Some(token);
        self.is_ahead = false;
        let Some(vector) = &mut self.vector else { return };
        for (shard, position) in &mut vector.shards {
            let delivered = self.delivered.get(shard).copied();
            match position {
                // A token may lag behind; the position never goes back.
                Position::State { .. } if delivered.is_some() => {
                    *position = Position::Follow { seq: self.delivered[shard] };
                    self.is_ahead = true;
                }
                Position::CatchUp { seq, .. }
                    if delivered.is_some_and(|delivered| delivered >= *seq) =>
                {
                    *position = Position::Follow { seq: self.delivered[shard] };
                    self.is_ahead = true;
                }
                Position::State { seq, cursor } | Position::CatchUp { seq, cursor, .. } => {
                    // The changes before this snapshot were skipped, so reset the per-ZIP chains.
                    if delivered.is_some() {
                        self.delivered.remove(shard);
                        self.chains.clear();
                    }
                    let is_same = |progress: &StateProgress| {
                        progress.seq == *seq && progress.cursor == *cursor
                    };
                    // If the cursor has not moved, remember the delivered rows, because some will
                    // be repeated.
                    if !self.in_state.get(shard).is_some_and(is_same) {
                        let (seq, cursor, rows) = (*seq, cursor.clone(), HashSet::new());
                        self.in_state.insert(*shard, StateProgress { seq, cursor, rows });
                    }
                }
                Position::Follow { seq } => {
                    self.in_state.remove(shard);
                    let delivered = self.delivered.entry(*shard).or_insert(*seq);
                    *delivered = (*delivered).max(*seq);
                    if *delivered > *seq {
                        *seq = *delivered;
                        self.is_ahead = true;
                    }
                }
            }
        }
    }
}

/// The decoded token, without the seal of a group's token; `None` if this build cannot decode it.
fn vector_of(token: &Token) -> Option<Vector> {
    let text = token.as_str();
    Vector::decode(text.split_once('.').map_or(text, |(token, _)| token)).ok()
}

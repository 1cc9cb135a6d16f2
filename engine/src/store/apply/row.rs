//! Applies `Write` and `Erase`, which update a row and its ZIP totals and record the change.

use platbook_protocol::command::Outcome;
use platbook_protocol::follow::ChangeKind;
use platbook_protocol::op::Body;
use platbook_protocol::planted::Bug;
use platbook_protocol::row::{self, Effect, Row};
use platbook_protocol::{Digest, Revision, Seq, Zip};

use super::overlay::KnownRow;
use super::{ApplyBatch, Scope};
use crate::error::StoreError;
use crate::store::key::{Due, Key};
use crate::store::ordering_cache::Cause;
use crate::store::value::effects::{self, Change};
use crate::store::value::list::DUE;
use crate::store::value::row::{RowRecord, ZipTotals};

/// The key of a row.
#[derive(Clone, Copy)]
pub(super) struct RowKey<'a> {
    pub(super) zip: Zip,
    pub(super) id: &'a str,
}

/// The new content of a row: a listing body, or a tombstone with an optional destination.
enum Content<'a> {
    Listing(Body<'a>),
    Gone { moved_to: Option<Zip> },
}

impl<'a> ApplyBatch<'a> {
    pub(super) fn write(
        &mut self,
        scope: &mut Scope,
        place: RowKey<'_>,
        revision: Revision,
        digest: Digest,
        body: Body<'a>,
    ) -> Result<Outcome, StoreError> {
        let known = self.overlay.row(place.zip, place.id)?;
        let row = known.as_ref().map(|known| known.row);
        let write = if self.state.is_level_5() { row::write_fenced } else { row::write };
        let horizon = self.horizon_for(place.id, revision, scope.stamp.clock)?;
        let (outcome, effect) = write(row, revision, digest, horizon);
        self.put_row(scope, place, known, effect, Content::Listing(body))?;
        Ok(Outcome::Written(outcome))
    }

    pub(super) fn erase(
        &mut self,
        scope: &mut Scope,
        place: RowKey<'_>,
        revision: Revision,
        moved_to: Option<Zip>,
    ) -> Result<Outcome, StoreError> {
        let known = self.overlay.row(place.zip, place.id)?;
        let row = known.as_ref().map(|known| known.row);
        let effect = row::erase(row, revision, scope.stamp.clock);
        self.put_row(scope, place, known, effect, Content::Gone { moved_to })?;
        Ok(Outcome::Erased)
    }

    fn put_row(
        &mut self,
        scope: &mut Scope,
        place: RowKey<'_>,
        known: Option<KnownRow>,
        effect: Effect,
        content: Content<'a>,
    ) -> Result<(), StoreError> {
        let Some(row) = effect.put else { return Ok(()) };
        let RowKey { zip, id } = place;
        let was = known.as_ref().map(|known| known.row);
        // A new leader may briefly use an earlier level, which must not leave stale metadata.
        let has_metadata = scope.rules.adds_row_metadata
            || self.state.contents.is_some()
            || known.as_ref().is_some_and(|row| row.has_metadata);
        let frame_before = known.as_ref().filter(|k| k.row.is_live()).map(|k| k.frame_bytes);
        let (summary, frame, moved_to) = match content {
            Content::Listing(body) => (body.summary, body.frame, None),
            Content::Gone { moved_to } => (&[][..], &[][..], moved_to),
        };
        let frame_after = row.is_live().then_some(frame.len() as u64);

        let totals = self.totals_of(zip)?;
        let moved = totals.moved(frame_before, frame_after);
        let mut moved = moved.map_err(|source| Key::Zip(zip).corrupt(source))?;
        let mut seq = known.as_ref().map_or(Seq(0), |known| known.seq);
        if effect.is_change {
            seq = self.change(scope, place, totals.seq, row, known, moved_to);
            moved.seq = seq;
        }
        if moved != totals {
            if totals == ZipTotals::default() && !self.witness(zip)? {
                // The new totals must not vouch for a ZIP that lacks its earlier rows.
                moved.count += 1;
            }
            self.put_totals(zip, moved);
        }
        self.index_marker(place, was, row);
        let record = RowRecord { row, seq, moved_to, summary };
        self.overlay.put_row(zip, id, &record, frame);
        if has_metadata {
            let metadata = record.encode_metadata(frame.len() as u64);
            let cause = if was.is_some() { Cause::Update } else { Cause::Other };
            self.overlay.put_for(cause, &Key::RowMetadata(zip, id), &metadata);
        }
        Ok(())
    }

    /// Assigns the next sequence number to a change and records it.
    fn change(
        &mut self,
        scope: &mut Scope,
        place: RowKey<'_>,
        prev: Seq,
        row: Row,
        known: Option<KnownRow>,
        moved_to: Option<Zip>,
    ) -> Seq {
        let skipped = u64::from(Bug::SeqOffByOne.is_planted_for_test() && !row.is_live());
        let seq = Seq(self.state.seq.0 + 1 + skipped);
        self.state.seq = seq;
        let before = known.filter(|known| known.row.is_live()).map(|known| known.summary);
        let kind = match (row, &before, moved_to) {
            (Row::Live { .. }, None, _) => ChangeKind::Created,
            (Row::Live { .. }, Some(_), _) => ChangeKind::Updated,
            (Row::Marker { .. }, _, None) => ChangeKind::Deleted,
            (Row::Marker { .. }, _, Some(to)) => ChangeKind::Moved { to },
        };
        scope.effects.push(effects::Effect::Change(Change {
            ordinal: scope.ordinal,
            seq,
            prev,
            kind,
            zip: place.zip,
            id: place.id.to_string(),
            revision: row.revision(),
            before,
        }));
        seq
    }

    /// Keeps the time index in sync, so that it lists a tombstone exactly as long as it exists.
    fn index_marker(&mut self, place: RowKey<'_>, was: Option<Row>, row: Row) {
        let RowKey { zip, id } = place;
        if let Some(Row::Marker { laid, .. }) = was {
            self.overlay.delete(&Key::Due(self.shard, Due::Marker { laid, zip, id }));
        }
        if let Row::Marker { laid, .. } = row {
            let key = Key::Due(self.shard, Due::Marker { laid, zip, id });
            self.overlay.put(&key, DUE.to_vec());
        }
    }
}

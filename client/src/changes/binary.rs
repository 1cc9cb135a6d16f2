//! Decodes `application/vnd.platbook.changes`, which carries compressed listings and their
//! dictionaries.

use std::sync::Arc;

use bytes::Bytes;
use platbook_protocol::frame::{Decompressor, Dictionary, FrameHead};
use platbook_protocol::late::stream::{LateEvent, Note, split_record};
use platbook_protocol::records::{Record, RecordChange, RecordOp, RecordPassage, RecordReason};
use platbook_protocol::summary::Summary;
use platbook_protocol::{ListingId, Zip};

use super::event::{Change, ChangeOp, FilterTransition, Late, ListingSummary};
use super::wire::{self, Line};
use crate::error::{Source, source};
use crate::listing::LazyListing;

/// Decodes the records of one connection. A record depends only on the dictionaries before it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    decompressor: Arc<Decompressor>,
    has_begun: bool,
    /// Whether listings are left compressed.
    is_lazy: bool,
}

impl Records {
    pub(crate) fn new(is_lazy: bool) -> Arc<Records> {
        Arc::new(Records { is_lazy, ..Records::default() })
    }

    /// Stores a header or dictionary record and returns `None`. For other records, returns the
    /// decoded size in bytes, which can be much larger than the record.
    pub(crate) fn learn(this: &mut Arc<Records>, record: &[u8]) -> Result<Option<usize>, Source> {
        let (inner, note) = split_record(record).map_err(source)?;
        if let Some(Note::Late(late)) = note.filter(|_| this.has_begun) {
            return Ok(Some(record.len() + FrameHead::raw_bytes_of(late.frame)));
        }
        match Record::read(inner).map_err(source)? {
            Some(Record::Head) => Arc::make_mut(this).has_begun = true,
            _ if !this.has_begun => {
                return Err(source("the stream does not begin with its version"));
            }
            Some(Record::Dictionary { id, bytes }) => {
                let dictionary = Dictionary::try_new(id, bytes.to_vec()).map_err(source)?;
                Arc::make_mut(&mut Arc::make_mut(this).decompressor).add(dictionary);
            }
            Some(Record::Change(change)) if !this.is_lazy => {
                return Ok(Some(record.len() + FrameHead::raw_bytes_of(change.frame)));
            }
            Some(Record::Change(_) | Record::Control(_)) | None => return Ok(Some(record.len())),
        }
        Ok(None)
    }

    /// Decodes a record. Returns `None` if it carries neither a listing nor a position.
    pub(super) fn read(&self, record: &Bytes) -> Result<Option<Line>, Source> {
        let (inner, origin) = match split_record(record).map_err(source)? {
            (_, Some(Note::Late(late))) => return self.late(late, record).map(Some),
            (inner, Some(Note::Origin(origin))) => (inner, Some(origin)),
            (inner, None) => (inner, None),
        };
        match Record::read(inner).map_err(source)? {
            Some(Record::Control(json)) => wire::read(json),
            Some(Record::Change(change)) => {
                Ok(Some(Line::Change(Box::new(Change { origin, ..self.change(&change, record)? }))))
            }
            Some(Record::Head | Record::Dictionary { .. }) | None => Ok(None),
        }
    }

    /// Returns the listing whose `frame` is part of `buffer`.
    pub(crate) fn lazy(&self, frame: &[u8], buffer: &Bytes) -> LazyListing {
        LazyListing::new(buffer.slice_ref(frame), self.decompressor.clone())
    }

    fn late(&self, event: LateEvent<'_>, buffer: &Bytes) -> Result<Line, Source> {
        let LateEvent { shard, seq, id, at, rule, report, frame } = event;
        let id = ListingId::try_new(id).map_err(source)?;
        let listing = (!frame.is_empty()).then(|| self.lazy(frame, buffer).try_decode());
        let listing = listing.transpose()?;
        Ok(Line::Late(Box::new(Late { shard, seq, id, at, rule, report, listing })))
    }

    fn change(&self, record: &RecordChange<'_>, buffer: &Bytes) -> Result<Change, Source> {
        let zip = |text: &str| Zip::try_parse(text).ok_or_else(|| source("invalid ZIP"));
        let what = match (record.op, record.moved_to) {
            (RecordOp::Upsert, _) if record.frame.is_empty() => ChangeOp::Upsert(None),
            (RecordOp::Upsert, _) => match self.lazy(record.frame, buffer) {
                listing if self.is_lazy => ChangeOp::LazyUpsert(listing),
                listing => ChangeOp::Upsert(Some(listing.try_decode()?)),
            },
            (RecordOp::Delete, None) => ChangeOp::Delete,
            (RecordOp::Delete, Some(to)) => ChangeOp::MovedTo(zip(to)?),
        };
        let before = record.before.map(Summary::decode).transpose().map_err(source)?;
        let after = record.after.map(Summary::decode).transpose().map_err(source)?;
        let changed = before.zip(after).map(|(was, is)| was.changed(&is)).unwrap_or_default();
        Ok(Change {
            shard: record.shard,
            seq: record.seq,
            what,
            id: ListingId::try_new(record.id).map_err(source)?,
            zip: zip(record.zip)?,
            revision: record.revision,
            at: record.at,
            before: before.map(ListingSummary::from),
            after: after.map(ListingSummary::from),
            changed: changed.into_iter().map(str::to_string).collect(),
            prev: record.prev,
            passage: record.passage.map(|transition| match transition {
                RecordPassage::Enter => FilterTransition::Enter,
                RecordPassage::Update => FilterTransition::Update,
                RecordPassage::Leave => FilterTransition::Leave,
            }),
            is_state: record.reason == RecordReason::State,
            origin: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::frame::Compressor;
    use platbook_protocol::{Revision, Seq, ShardId, TimeMs};

    use super::*;
    use crate::listing::Listing;

    fn pushed(record: &Record<'_>) -> Bytes {
        let mut out = Vec::new();
        record.push(&mut out);
        out.split_off(platbook_protocol::records::LENGTH_BYTES).into()
    }

    /// Returns a decoder that has read the stream header.
    fn begun() -> Arc<Records> {
        let mut records = Arc::default();
        let head = Records::learn(&mut records, &pushed(&Record::Head));
        assert_eq!(head.expect("a head"), None);
        records
    }

    fn upsert<'a>(before: &'a [u8], after: &'a [u8], frame: &'a [u8]) -> Record<'a> {
        Record::Change(RecordChange {
            op: RecordOp::Upsert,
            reason: RecordReason::Feed,
            passage: Some(RecordPassage::Update),
            shard: ShardId(1),
            seq: Seq(2),
            prev: Seq(1),
            revision: Revision(3),
            at: TimeMs(4),
            zip: "98103",
            id: "a",
            moved_to: None,
            before: Some(before),
            after: Some(after),
            frame,
        })
    }

    #[test]
    fn a_listing_is_decoded_with_the_preceding_dictionary() {
        let words = br#"{"ListingKey":"a","PostalCode":"98103","ListPrice":500}"#;
        let dictionary = Dictionary::try_new(7, words.to_vec()).expect("any bytes will do");
        let mut compressor = Compressor::try_new(Some(&dictionary)).expect("starts");
        let frame = compressor.compress(words).expect("is short");
        let summary = |price| Summary { price: Some(price), ..Summary::default() }.encode();
        let (before, after) = (summary(400), summary(500));
        let change = pushed(&upsert(&before, &after, &frame));
        let mut records = Arc::default();
        assert!(Records::learn(&mut records, &change).is_err(), "it has no head");
        let mut records = begun();
        let bytes = Records::learn(&mut records, &change).expect("after a head");
        assert_eq!(bytes, Some(change.len() + words.len()));
        assert!(records.read(&change).is_err(), "the dictionary is missing");
        let dictionary = pushed(&Record::Dictionary { id: 7, bytes: words });
        assert_eq!(Records::learn(&mut records, &dictionary).expect("a dictionary"), None);
        let Ok(Some(Line::Change(read))) = records.read(&change) else { panic!("no change") };
        assert_eq!(read.what, ChangeOp::Upsert(Some(Listing::new(words.to_vec().into()))));
        assert_eq!((read.seq, read.prev, read.is_state), (Seq(2), Seq(1), false));
        assert_eq!(
            (read.changed.as_slice(), read.passage),
            (&["price".into()][..], Some(FilterTransition::Update))
        );
        assert_eq!(read.before.and_then(|facts| facts.price), Some(400));
        assert_eq!(read.after.and_then(|facts| facts.price), Some(500));
    }

    #[test]
    fn corrupt_records_never_cause_a_panic() {
        let frame = Compressor::try_new(None).expect("starts").compress(b"{}").expect("short");
        let summary = Summary::default().encode();
        let whole = pushed(&upsert(&summary, &summary, &frame));
        for bit in 0..whole.len() * 8 {
            let mut records = begun();
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let mut damaged = Bytes::from(damaged);
            // A flipped bit in a number can go undetected, so only check that nothing panics.
            drop(Records::learn(&mut records, &damaged).and_then(|_| records.read(&damaged)));
            // A record truncated just before its frame is a valid change without a listing.
            damaged.truncate(bit / 8);
            let is_whole = damaged.len() == whole.len() - frame.len();
            assert_eq!(records.read(&damaged).is_ok(), is_whole, "cut at {}", bit / 8);
        }
        let control = pushed(&Record::Control(b"{\"control\":"));
        assert!(begun().read(&control).is_err());
    }
}

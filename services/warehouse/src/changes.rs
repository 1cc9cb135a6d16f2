//! The append-only table `listing_changes`, which has one row per change.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::builder::StringBuilder;
use arrow_schema::SchemaRef;
use platbook_client::changes::{Change, ChangeOp, ListingSummary};
use platbook_delta::action::Add;
use platbook_listing::Status;
use platbook_parser::parse_time;
use platbook_protocol::TimeMs;
use platbook_protocol::late::Origin;
use xxhash_rust::xxh3::xxh3_64;

use crate::column::{BatchBuilder, Column, Kind, Value, arrow_schema};
use crate::error::WarehouseError;
use crate::file::{Effort, Encoded, FileWriter};
pub use crate::listing::mapping_of_model;
use crate::listing::{self, Interpreter};
use crate::month::Month;
use crate::origin;

/// The name of the table and of its directory.
pub const TABLE: &str = "listing_changes";
/// The column with the time of the change.
pub(crate) const CHANGED_AT: &str = "changed_at";
/// The column with the row's [`Reason`].
pub(crate) const REASON: &str = "reason";
/// The column with the listing as JSON.
pub(crate) const BODY: &str = "body";
/// The column with the send time of the row's message.
pub(crate) const EFFECTIVE_AT: &str = "effective_at";
/// The column with the encoded [`Origin`].
pub(crate) const ORIGIN: &str = "origin";

/// The column that identifies how the row's body was interpreted.
pub(crate) const MODEL: Column = Column::new("model", Kind::Text);

/// Rows per record batch. A small batch of bodies stays in the CPU cache until it is compressed.
const ROWS: usize = 256;

/// The columns that precede the listing's fields. Existing tables have them, so only append.
const HEAD: [Column; 12] = [
    Column::new("zip", Kind::Text),
    Column::new("id", Kind::Text),
    Column::new("revision", Kind::Long),
    Column::new(CHANGED_AT, Kind::Time),
    Column::new("op", Kind::Text),
    Column::new(REASON, Kind::Text),
    Column::new("moved_to", Kind::Text),
    Column::new("shard", Kind::Long),
    Column::new("seq", Kind::Long),
    Column::new("price_before", Kind::Long),
    Column::new("status_before", Kind::Text),
    Column::new("digest", Kind::Long),
];

/// Returns all columns except the partition column.
pub fn columns() -> impl Iterator<Item = Column> {
    let tail = [
        MODEL,
        Column::new(BODY, Kind::Text),
        Column::new(EFFECTIVE_AT, Kind::Time),
        Column::new(ORIGIN, Kind::Text),
    ];
    HEAD.into_iter().chain(listing::columns()).chain(tail)
}

/// Why a row was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A change from the change stream.
    Feed,
    /// A row of a snapshot or a catch-up.
    State,
    /// A deletion that was inferred because a snapshot lacked the listing.
    Resync,
    /// A `State` with which a replacing cluster contradicts the tables. It can be a step back.
    RestoredState,
    /// A `Resync` of a listing that a restored cluster lacks.
    RestoredResync,
    /// A row of an imported snapshot or archive.
    Import,
    /// A change that the store never made, because its message arrived after a newer one.
    Late,
}

impl Reason {
    /// Returns the value stored in the `reason` column.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Reason::Feed => "feed",
            Reason::State | Reason::RestoredState => "state",
            Reason::Resync | Reason::RestoredResync => "resync",
            Reason::Import => "import",
            Reason::Late => "late",
        }
    }

    /// Parses the `reason` column. A row of another engine is treated like that of a snapshot.
    pub(crate) fn parse(name: &str) -> Reason {
        let known = [Reason::Feed, Reason::Resync, Reason::Import, Reason::Late];
        known.into_iter().find(|reason| reason.name() == name).unwrap_or(Reason::State)
    }
}

/// Hashes a listing body, so that identical versions can be recognized.
pub(crate) fn digest(body: &[u8]) -> i64 {
    xxh3_64(body).cast_signed()
}

/// An operation on a listing in one ZIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op<'a> {
    Upsert(&'a [u8]),
    Delete,
    MovedTo(&'a str),
}

/// A row that has not been encoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) zip: &'a str,
    pub(crate) id: &'a str,
    pub(crate) revision: u64,
    pub(crate) changed_at: TimeMs,
    pub(crate) op: Op<'a>,
    pub(crate) reason: Reason,
    pub(crate) shard: Option<u32>,
    pub(crate) seq: Option<u64>,
    pub(crate) before: Option<&'a ListingSummary>,
    pub(crate) effective_at: Option<TimeMs>,
    pub(crate) origin: Option<Origin>,
}

impl<'a> Row<'a> {
    /// Converts a change. Snapshot rows carry no time, so they use the time of their revision.
    pub(crate) fn of(change: &'a Change) -> Row<'a> {
        let (reason, changed_at) = if change.is_state {
            (Reason::State, change.revision.time())
        } else {
            (Reason::Feed, change.at)
        };
        let op = match &change.what {
            ChangeOp::Upsert(Some(listing)) => Op::Upsert(listing.body()),
            ChangeOp::Upsert(None) => Op::Upsert(b""),
            ChangeOp::MovedTo(zip) => Op::MovedTo(zip.as_str()),
            // Any operation that the client library adds later also removes the listing from the
            // ZIP.
            _ => Op::Delete,
        };
        Row {
            zip: change.zip.as_str(),
            id: change.id.as_str(),
            revision: change.revision.0,
            changed_at,
            op,
            reason,
            shard: Some(change.shard.0),
            seq: Some(change.seq.0),
            before: change.before.as_ref(),
            effective_at: change
                .origin
                .map(|it| origin::effective_at(it.received.sent, changed_at)),
            origin: change.origin,
        }
    }

    /// Returns the partition. Snapshot rows go into the current month, because their own times
    /// would scatter them over years.
    pub(crate) fn month(&self, now: Month) -> Month {
        match self.reason {
            Reason::Feed | Reason::Import | Reason::Late => Month::of(self.changed_at),
            Reason::State | Reason::Resync | Reason::RestoredState | Reason::RestoredResync => now,
        }
    }

    /// Returns the listing's JSON, which is empty unless the row is an upsert.
    pub(crate) fn body(&self) -> &'a [u8] {
        if let Op::Upsert(body) = self.op { body } else { b"" }
    }

    fn head(&self) -> [Value<'a>; HEAD.len()] {
        let (op, moved_to, digest) = match self.op {
            Op::Upsert(body) => ("upsert", Value::Null, Value::Long(digest(body))),
            Op::Delete => ("delete", Value::Null, Value::Null),
            Op::MovedTo(zip) => ("moved", Value::Text(zip), Value::Null),
        };
        [
            Value::Text(self.zip),
            Value::Text(self.id),
            Value::long(Some(self.revision)),
            Value::Time(self.changed_at.0),
            Value::Text(op),
            Value::Text(self.reason.name()),
            moved_to,
            Value::long(self.shard),
            Value::long(self.seq),
            previous_price(self.before.and_then(|before| before.price)),
            previous_status(self.before.and_then(|before| before.status.as_deref())),
            digest,
        ]
    }
}

/// Converts the price of a stored summary, in which earlier releases kept placeholders.
pub(crate) fn previous_price(price: Option<u64>) -> Value<'static> {
    Value::long(price.filter(|price| !matches!(price, 0 | 999_999_999)))
}

/// Converts the status of a stored summary, in which earlier releases kept local names.
pub(crate) fn previous_status(status: Option<&str>) -> Value<'_> {
    Value::text(status.map(|text| Status::parse(text).map_or(text, |status| status.name())))
}

/// Sorts the rows and encodes them as one Parquet file.
pub(crate) fn encode(
    mut rows: Vec<Row<'_>>,
    interpreter: &Interpreter,
) -> Result<Encoded, WarehouseError> {
    rows.sort_unstable_by_key(|row| (row.zip, row.id, row.revision));
    let schema = arrow_schema(columns());
    let mut writer = FileWriter::new(schema.clone(), CHANGED_AT, CHANGED_AT, Effort::Fast)?;
    for rows in rows.chunks(ROWS) {
        writer.write(&batch(&schema, rows, interpreter)?)?;
    }
    writer.finish()
}

/// Returns whether a file can have a row whose `changed_at` is between two times, inclusively.
pub(crate) fn may_span(file: &Add, from: TimeMs, until: TimeMs) -> bool {
    let stats = file.stats.as_deref().and_then(|stats| serde_json::from_str(stats).ok());
    let stats: serde_json::Value = stats.unwrap_or_default();
    let bound = |name: &str| parse_time(stats[name][CHANGED_AT].as_str()?);
    bound("maxValues").is_none_or(|last| last >= from)
        && bound("minValues").is_none_or(|first| first <= until)
}

/// Converts rows to a record batch, in their order.
pub(crate) fn batch(
    schema: &SchemaRef,
    rows: &[Row<'_>],
    interpreter: &Interpreter,
) -> Result<RecordBatch, WarehouseError> {
    let mut builder = BatchBuilder::new(columns().filter(|column| column.name != BODY), rows.len());
    // Allocating the exact size avoids copying the bodies whenever the buffer grows.
    let bytes = rows.iter().map(|row| row.body().len()).sum();
    let mut bodies = StringBuilder::with_capacity(rows.len(), bytes);
    for row in rows {
        // The client library has validated the body as UTF-8.
        let body = std::str::from_utf8(row.body()).ok().filter(|body| !body.is_empty());
        builder.extend(row.head());
        interpreter.append(body, row.effective_at.unwrap_or(row.changed_at), &mut builder);
        builder.push(Value::Text(interpreter.model()));
        builder.push(row.effective_at.map_or(Value::Null, |at| Value::Time(at.0)));
        let is_restored = matches!(row.reason, Reason::RestoredState | Reason::RestoredResync);
        let message = row.origin.map(origin::encode);
        builder.push(Value::text(message.as_deref().or(is_restored.then_some(origin::RESTORED))));
        bodies.append_option(body);
    }
    let mut arrays = builder.finish()?.columns().to_vec();
    arrays.insert(schema.index_of(BODY)?, Arc::new(bodies.finish()));
    Ok(RecordBatch::try_new(schema.clone(), arrays)?)
}

//! Sorts the new rows of a merge by month, slot range, ZIP, ID and revision, and writes them.

use std::sync::Arc;

use anyhow::{Context, ensure};
use arrow_array::StringArray;
use bincode::{BorrowDecode, Encode};
use platbook_delta::action::Add;
use platbook_protocol::{Revision, Slot, SlotRange, codec};
use zstd::zstd_safe::DCtx;

use super::Pace;
use super::place::{NewOp, NewRow};
use super::sort::Sorter;
use super::staged::{Objects, Packed};
use crate::changes::{self, CHANGED_AT, ORIGIN, Op, Reason, Row, digest};
use crate::column::{arrow_schema, with_column};
use crate::file::{Effort, FileWriter};
use crate::listing::Interpreter;
use crate::month::Month;
use crate::origin::encode_sequence;
use crate::ranges::Layout;
use crate::table::Table;

const FILE_BYTES: usize = 128 << 20;
/// A small batch of bodies stays in the CPU cache until it is compressed.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_ROWS: usize = 1_024;

/// A body, and the index of the objects whose dictionary it needs.
#[derive(Clone, Copy, Debug, Default, Encode, BorrowDecode)]
pub(super) struct Body<'a> {
    pub(super) source: u32,
    pub(super) packed: Packed<'a>,
}

#[derive(Encode, BorrowDecode)]
struct Sortable<'a> {
    zip: &'a str,
    id: &'a str,
    revision: u64,
    /// `None` for a deletion or a move.
    digest: Option<i64>,
    moved_to: Option<&'a str>,
    sequence: Option<u64>,
    body: Body<'a>,
}

struct Unpacked {
    zip: String,
    id: String,
    revision: u64,
    moved_to: Option<String>,
    sequence: Option<u64>,
    body: Option<Vec<u8>>,
}

impl Unpacked {
    fn row(&self) -> Row<'_> {
        let at = Revision(self.revision).time();
        Row {
            zip: &self.zip,
            id: &self.id,
            revision: self.revision,
            changed_at: at,
            op: match (&self.body, &self.moved_to) {
                (Some(body), _) => Op::Upsert(body),
                (None, Some(zip)) => Op::MovedTo(zip),
                (None, None) => Op::Delete,
            },
            reason: Reason::Import,
            shard: None,
            seq: None,
            before: None,
            // This tells the row from that of a snapshot.
            effective_at: Some(at),
            origin: None,
        }
    }
}

pub(super) struct Output {
    layout: Layout,
    sorter: Sorter,
}

fn partition(layout: &Layout, zip: &str, revision: u64) -> (Month, SlotRange) {
    (Month::of(Revision(revision).time()), layout.range_of(Slot::of(zip.as_bytes())))
}

impl Output {
    pub(super) fn new(layout: Layout) -> Output {
        Output { layout, sorter: Sorter::default() }
    }

    pub(super) fn push(&mut self, id: &str, row: &NewRow, body: Body<'_>) -> anyhow::Result<()> {
        let NewRow { zip, revision, op, sequence } = row;
        let (month, range) = partition(&self.layout, zip, *revision);
        let key: [&[u8]; 7] = [
            &month.start().0.to_be_bytes(),
            &range.first.0.to_be_bytes(),
            zip.as_bytes(),
            &[0],
            id.as_bytes(),
            &[0],
            &revision.to_be_bytes(),
        ];
        let (digest, moved_to) = match op {
            NewOp::Upsert(digest) => (Some(*digest), None),
            NewOp::Delete => (None, None),
            NewOp::MovedTo(zip) => (None, Some(zip.as_str())),
        };
        let value =
            Sortable { zip, id, revision: *revision, digest, moved_to, sequence: *sequence, body };
        self.sorter.push(&key, |bytes| codec::encode_into(&value, bytes))
    }

    /// Writes the files, which stay invisible until they are committed.
    pub(super) async fn write(self, changes: &Table, all: &[Objects]) -> anyhow::Result<Vec<Add>> {
        let mut rows = self.sorter.finish()?;
        let mut files = Files {
            changes,
            interpreter: Interpreter::of(changes)?,
            partition: None,
            batch: Vec::new(),
            batch_bytes: 0,
            open: None,
            written: Vec::new(),
        };
        let mut context = DCtx::create();
        let mut pace = Pace::new();
        while let Some((_, value)) = rows.try_next()? {
            let row: Sortable<'_> = codec::decode_borrowed(value)?;
            let unpack = |expected: i64| {
                let source = all.get(row.body.source as usize).context("a body has no source")?;
                let body = row.body.packed.unpack(&source.dictionary, &mut context)?;
                ensure!(digest(&body) == expected, "a staged version of {} is damaged", row.id);
                Ok(body)
            };
            let unpacked = Unpacked {
                zip: row.zip.to_string(),
                id: row.id.to_string(),
                revision: row.revision,
                moved_to: row.moved_to.map(str::to_string),
                sequence: row.sequence,
                body: row.digest.map(unpack).transpose()?,
            };
            let partition = partition(&self.layout, row.zip, row.revision);
            files.push(partition, unpacked).await?;
            if pace.step().await {
                tracing::info!(month = %partition.0, "writing the rows");
            }
        }
        files.close().await?;
        Ok(files.written)
    }
}

struct Files<'a> {
    changes: &'a Table,
    interpreter: Interpreter,
    partition: Option<(Month, SlotRange)>,
    batch: Vec<Unpacked>,
    batch_bytes: usize,
    open: Option<FileWriter>,
    written: Vec<Add>,
}

impl Files<'_> {
    async fn push(&mut self, partition: (Month, SlotRange), row: Unpacked) -> anyhow::Result<()> {
        if self.partition != Some(partition) {
            self.close().await?;
            self.partition = Some(partition);
        }
        self.batch_bytes += row.body.as_ref().map_or(0, Vec::len);
        self.batch.push(row);
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_ROWS {
            self.encode()?;
            if self.open.as_ref().is_some_and(|writer| writer.bytes() >= FILE_BYTES) {
                self.close().await?;
            }
        }
        Ok(())
    }

    fn encode(&mut self) -> anyhow::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let schema = arrow_schema(changes::columns());
        let rows: Vec<Row<'_>> = self.batch.iter().map(Unpacked::row).collect();
        let batch = changes::batch(&schema, &rows, &self.interpreter)?;
        let origins = self.batch.iter().map(|row| row.sequence.map(encode_sequence));
        let batch = with_column(&batch, ORIGIN, Arc::new(StringArray::from_iter(origins)))?;
        let writer = match &mut self.open {
            Some(writer) => writer,
            // Compaction recompresses the month when it sorts the files of all passes together.
            none => none.insert(FileWriter::new(schema, CHANGED_AT, CHANGED_AT, Effort::Fast)?),
        };
        writer.write(&batch)?;
        self.batch.clear();
        self.batch_bytes = 0;
        Ok(())
    }

    async fn close(&mut self) -> anyhow::Result<()> {
        self.encode()?;
        if let Some((writer, (month, range))) = self.open.take().zip(self.partition) {
            self.written.push(self.changes.write_in(month, range, false, writer.finish()?).await?);
        }
        Ok(())
    }
}

//! A statement that is ready to run, and the streaming of its rows to the client.

use bytes::{Bytes, BytesMut};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::execution::SendableRecordBatchStream;
use futures_util::{SinkExt, TryStreamExt};
use pgwire::api::Type;
use pgwire::api::results::FieldInfo;
use pgwire::messages::PgWireBackendMessage as Out;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::DataRow;

use super::copy::{Format, Options};
use super::dialect::names;
use super::startup::Socket;
use super::statement::Statement;
use super::{Failure, types};

pub(super) struct Portal {
    pub(super) statement: Statement,
    pub(super) fields: Vec<FieldInfo>,
    pub(super) rows: Rows,
    /// Whether `DECLARE` created this portal, which then stays open after its last row.
    pub(super) is_cursor: bool,
}

/// The rows that have not been sent yet.
#[derive(Default)]
pub(super) struct Rows {
    stream: Option<SendableRecordBatchStream>,
    /// The rest of a batch of which the client asked for only a part.
    rest: Option<RecordBatch>,
}

/// Describes the columns of a result. `promised` are the types that the client already expects.
pub(super) fn fields(schema: &Schema, promised: &[Type], formats: &[i16]) -> Vec<FieldInfo> {
    let fields = schema.fields().iter().enumerate().map(|(at, field)| {
        let kind = promised.get(at).cloned().unwrap_or_else(|| types::of(field.data_type()));
        let name = names::visible(field.name()).replace('\0', " ");
        FieldInfo::new(name, None, None, kind, types::format(formats, at))
    });
    fields.collect()
}

impl Rows {
    pub(super) fn new(stream: SendableRecordBatchStream) -> Rows {
        Rows { stream: Some(stream), rest: None }
    }

    /// Returns whether the query is still running, and so holds memory.
    pub(super) fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    async fn next(&mut self, rows_max: usize) -> Result<Option<RecordBatch>, Failure> {
        let batch = match (self.rest.take(), &mut self.stream) {
            (None, Some(stream)) => stream.try_next().await?,
            (rest, _) => rest,
        };
        let Some(batch) = batch else {
            self.stream = None;
            return Ok(None);
        };
        let count = batch.num_rows().min(rows_max);
        self.rest =
            (count < batch.num_rows()).then(|| batch.slice(count, batch.num_rows() - count));
        Ok(Some(batch.slice(0, count)))
    }

    /// Sends up to `rows_max` rows, or skips them if there are no `fields`. Returns their number.
    pub(super) async fn send(
        &mut self,
        socket: &mut Socket,
        fields: Option<&[FieldInfo]>,
        rows_max: usize,
    ) -> Result<usize, Failure> {
        let mut count = 0;
        while count < rows_max {
            let Some(batch) = self.next(rows_max - count).await? else { break };
            count += batch.num_rows();
            let Some(fields) = fields else { continue };
            for cells in types::encode(&batch, fields)? {
                let mut row = BytesMut::new();
                types::put_cells(&mut row, &cells)?;
                socket.feed(Out::DataRow(DataRow::new(row, cells.len().try_into()?))).await?;
            }
        }
        Ok(count)
    }

    /// Sends all rows with the protocol of `COPY`, and returns their number.
    pub(super) async fn copy(
        &mut self,
        socket: &mut Socket,
        fields: &[FieldInfo],
        options: &Options,
    ) -> Result<usize, Failure> {
        let is_binary = options.format == Format::Binary;
        let formats = vec![is_binary.into(); fields.len()];
        let start = CopyOutResponse::new(is_binary.into(), fields.len().try_into()?, formats);
        socket.feed(Out::CopyOutResponse(start)).await?;
        let mut header = options.header(fields)?;
        if !is_binary && !header.is_empty() {
            socket.feed(Out::CopyData(CopyData::new(std::mem::take(&mut header)))).await?;
        }
        // Readers of the binary format expect its header in the same message as what follows it.
        let mut message = |data: Bytes| {
            let data = [std::mem::take(&mut header), data].concat();
            Out::CopyData(CopyData::new(data.into()))
        };
        let mut count = 0;
        while let Some(batch) = self.next(usize::MAX).await? {
            count += batch.num_rows();
            for cells in types::encode(&batch, fields)? {
                socket.feed(message(options.row(&cells)?)).await?;
            }
        }
        if is_binary {
            socket.feed(message(options.trailer())).await?;
        }
        socket.feed(Out::CopyDone(CopyDone::new())).await?;
        Ok(count)
    }
}

//! In-memory tables for unit tests.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_cast::display::array_value_to_string;
use arrow_schema::DataType;
use object_store::memory::InMemory;
use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_protocol::{Revision, TimeMs};
use platbook_server::Clock;

use crate::changes::{self, Op, Reason, Row, encode};
use crate::listing::Interpreter;
use crate::month::Month;
use crate::stored::visit;
use crate::table::Table;

/// Formats a cell. Null is empty, and a timestamp is in microseconds.
pub(crate) fn cell(column: &ArrayRef, row: usize) -> String {
    if matches!(column.data_type(), DataType::Timestamp(..)) {
        return cell(&arrow_cast::cast(column, &DataType::Int64).expect("a valid fixture"), row);
    }
    array_value_to_string(column, row).expect("a valid fixture")
}

/// Creates an empty `listing_changes` table.
pub(crate) async fn table() -> Table {
    let storage = Arc::new(InMemory::new());
    let table = Table::open_or_create(
        storage,
        changes::TABLE,
        Clock::system(),
        changes::columns(),
        Scope::all(),
    );
    table.await.expect("the table is created")
}

/// Returns an upsert that happened at `ms`.
pub(crate) fn row(id: &str, ms: u64, reason: Reason, shard: Option<u32>) -> Row<'_> {
    Row {
        zip: "98103",
        id,
        revision: Revision::at(TimeMs(ms)).0,
        changed_at: TimeMs(ms),
        op: Op::Upsert(b"{}"),
        reason,
        shard,
        seq: None,
        before: None,
        effective_at: None,
        origin: None,
    }
}

/// Commits the rows as one file.
pub(crate) async fn append(table: &mut Table, rows: Vec<Row<'_>>) {
    let file = encode(rows, &Interpreter::of(table).expect("a valid fixture"))
        .expect("the rows are encoded");
    let file = table.write(Month::of(table.clock().wall()), file).await.expect("a file");
    table.commit("WRITE", &[Action::Add(file)], |_| true).await.expect("the commit succeeds");
}

/// Returns the id and reason of every row, sorted.
pub(crate) async fn rows(table: &Table) -> Vec<String> {
    let mut rows = Vec::new();
    visit(table, |row| rows.push(format!("{} {}", row.id, row.reason))).await.expect("a scan");
    rows.sort();
    rows
}

//! Column types and their Arrow builders.

use std::sync::Arc;

use arrow_array::builder::{
    Date32Builder, Float64Builder, Int64Builder, StringBuilder, TimestampMicrosecondBuilder,
};
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use serde_json::{Value as Json, json};

/// The type of a column. All columns are nullable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A UTF-8 string.
    Text,
    /// A 64-bit signed integer.
    Long,
    /// A 64-bit floating-point number.
    Double,
    /// A date without a time zone.
    Date,
    /// A UTC timestamp with microsecond precision.
    Time,
}

impl Kind {
    /// Returns the Arrow type.
    pub fn arrow(self) -> DataType {
        match self {
            Kind::Text => DataType::Utf8,
            Kind::Long => DataType::Int64,
            Kind::Double => DataType::Float64,
            Kind::Date => DataType::Date32,
            Kind::Time => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        }
    }

    /// Returns the type name used in the Delta log.
    fn delta(self) -> &'static str {
        match self {
            Kind::Text => "string",
            Kind::Long => "long",
            Kind::Double => "double",
            Kind::Date => "date",
            Kind::Time => "timestamp",
        }
    }
}

/// A column of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    /// The column name.
    pub name: &'static str,
    /// The column type.
    pub kind: Kind,
}

impl Column {
    /// Creates a column definition.
    pub const fn new(name: &'static str, kind: Kind) -> Column {
        Column { name, kind }
    }
}

/// Returns the Arrow schema for these columns.
pub(crate) fn arrow_schema(columns: impl IntoIterator<Item = Column>) -> SchemaRef {
    let fields =
        columns.into_iter().map(|column| Field::new(column.name, column.kind.arrow(), true));
    Arc::new(Schema::new(fields.collect::<Vec<Field>>()))
}

/// Replaces the values of one column.
pub(crate) fn with_column(
    rows: &RecordBatch,
    name: &str,
    values: ArrayRef,
) -> Result<RecordBatch, ArrowError> {
    let mut columns = rows.columns().to_vec();
    columns[rows.schema().index_of(name)?] = values;
    RecordBatch::try_new(rows.schema(), columns)
}

/// Returns a column's entry in the Delta schema.
pub(crate) fn delta_field(column: Column) -> Json {
    json!({"name": column.name, "type": column.kind.delta(), "nullable": true, "metadata": {}})
}

/// The value of one cell.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Null,
    Text(&'a str),
    Long(i64),
    Double(f64),
    /// Days since 1970.
    Date(i32),
    /// Milliseconds since 1970.
    Time(u64),
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: Option<&'a str>) -> Value<'a> {
        text.map_or(Value::Null, Value::Text)
    }

    /// Converts an integer, or returns null if it is out of range.
    pub(crate) fn long(number: Option<impl TryInto<i64>>) -> Value<'a> {
        number.and_then(|number| number.try_into().ok()).map_or(Value::Null, Value::Long)
    }

    pub(crate) fn double(number: Option<f64>) -> Value<'a> {
        number.map_or(Value::Null, Value::Double)
    }
}

/// Builds a record batch from values that are appended row by row, in column order.
pub(crate) struct BatchBuilder {
    columns: Vec<(Column, Builder)>,
    next: usize,
}

impl BatchBuilder {
    pub(crate) fn new(columns: impl Iterator<Item = Column>, capacity: usize) -> BatchBuilder {
        let columns = columns.map(|column| (column, Builder::new(column.kind, capacity)));
        BatchBuilder { columns: columns.collect(), next: 0 }
    }

    pub(crate) fn push(&mut self, value: Value<'_>) {
        self.columns[self.next].1.push(value);
        self.next += 1;
        if self.next == self.columns.len() {
            self.next = 0;
        }
    }

    pub(crate) fn extend<'a>(&mut self, values: impl IntoIterator<Item = Value<'a>>) {
        values.into_iter().for_each(|value| self.push(value));
    }

    pub(crate) fn finish(mut self) -> Result<RecordBatch, ArrowError> {
        let schema = arrow_schema(self.columns.iter().map(|(column, _)| *column));
        let arrays = self.columns.iter_mut().map(|(_, builder)| builder.finish());
        RecordBatch::try_new(schema, arrays.collect())
    }
}

/// Builds the array of one column.
pub(crate) enum Builder {
    Text(StringBuilder),
    Long(Int64Builder),
    Double(Float64Builder),
    Date(Date32Builder),
    Time(TimestampMicrosecondBuilder),
}

impl Builder {
    pub(crate) fn new(kind: Kind, rows: usize) -> Builder {
        match kind {
            Kind::Text => Builder::Text(StringBuilder::with_capacity(rows, rows * 8)),
            Kind::Long => Builder::Long(Int64Builder::with_capacity(rows)),
            Kind::Double => Builder::Double(Float64Builder::with_capacity(rows)),
            Kind::Date => Builder::Date(Date32Builder::with_capacity(rows)),
            Kind::Time => {
                let times = TimestampMicrosecondBuilder::with_capacity(rows);
                Builder::Time(times.with_data_type(Kind::Time.arrow()))
            }
        }
    }

    /// Appends a value. A value of the wrong type is stored as null.
    pub(crate) fn push(&mut self, value: Value<'_>) {
        match (self, value) {
            (Builder::Text(cells), Value::Text(text)) => cells.append_value(text),
            (Builder::Long(cells), Value::Long(number)) => cells.append_value(number),
            (Builder::Double(cells), Value::Double(number)) => cells.append_value(number),
            (Builder::Date(cells), Value::Date(day)) => cells.append_value(day),
            (Builder::Time(cells), Value::Time(ms)) => {
                cells.append_option(i64::try_from(ms).ok().and_then(|ms| ms.checked_mul(1_000)));
            }
            (Builder::Text(cells), _) => cells.append_null(),
            (Builder::Long(cells), _) => cells.append_null(),
            (Builder::Double(cells), _) => cells.append_null(),
            (Builder::Date(cells), _) => cells.append_null(),
            (Builder::Time(cells), _) => cells.append_null(),
        }
    }

    pub(crate) fn finish(&mut self) -> ArrayRef {
        match self {
            Builder::Text(cells) => Arc::new(cells.finish()),
            Builder::Long(cells) => Arc::new(cells.finish()),
            Builder::Double(cells) => Arc::new(cells.finish()),
            Builder::Date(cells) => Arc::new(cells.finish()),
            Builder::Time(cells) => Arc::new(cells.finish()),
        }
    }
}

//! Prints query results as a table, JSON or CSV.

use std::io::{self, IsTerminal, Write};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json;
use datafusion::arrow::json::writer::{JsonArray, LineDelimited};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::execution::SendableRecordBatchStream;
use futures_util::TryStreamExt;
use platbook_program::{csv, output};

/// The maximum number of rows in table output.
const TABLE_ROWS: usize = 1_000;
/// The width at which table cells are truncated.
const CELL_WIDTH: usize = 60;
const TIMES: &str = "%Y-%m-%dT%H:%M:%S%.fZ";

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// An aligned table.
    Table,
    /// One JSON object per line.
    Ndjson,
    /// One JSON document.
    Json,
    /// CSV with a header; nulls are empty.
    Csv,
}

impl Format {
    /// Returns the default format for standard output.
    pub(crate) fn detect() -> Format {
        if io::stdout().is_terminal() { Format::Table } else { Format::Ndjson }
    }
}

/// Streams the rows to standard output.
pub(crate) async fn print(
    mut rows: SendableRecordBatchStream,
    format: Format,
) -> anyhow::Result<()> {
    let mut out = io::BufWriter::new(io::stdout());
    // Every object has every column.
    let objects = json::WriterBuilder::new().with_explicit_nulls(true);
    match format {
        Format::Table => print_table(rows).await,
        Format::Ndjson => {
            let mut writer = objects.build::<_, LineDelimited>(out);
            while let Some(batch) = rows.try_next().await? {
                writer.write(&batch).map_err(cause)?;
            }
            writer.finish().map_err(cause)?;
            Ok(writer.into_inner().flush()?)
        }
        Format::Json => {
            let mut writer = objects.build::<_, JsonArray>(out);
            while let Some(batch) = rows.try_next().await? {
                writer.write(&batch).map_err(cause)?;
            }
            writer.finish().map_err(cause)?;
            let mut out = writer.into_inner();
            Ok(out.write_all(b"\n").and_then(|()| out.flush())?)
        }
        Format::Csv => {
            let schema = rows.schema();
            write_record(&mut out, schema.fields().iter().map(|field| csv::text(field.name())))?;
            while let Some(batch) = rows.try_next().await? {
                write_csv(&mut out, &batch)?;
            }
            Ok(out.flush()?)
        }
    }
}

/// Unwraps an I/O error, so that a closed pipe is recognised.
fn cause(error: ArrowError) -> anyhow::Error {
    match error {
        ArrowError::IoError(_, error) => error.into(),
        error => error.into(),
    }
}

/// Writes rows in which no text is a spreadsheet formula. Numbers and times keep their signs.
fn write_csv(out: &mut impl Write, rows: &RecordBatch) -> anyhow::Result<()> {
    let options = FormatOptions::default().with_timestamp_tz_format(Some(TIMES));
    let mut columns = Vec::new();
    for column in rows.columns() {
        let is_text = !column.data_type().is_numeric() && !column.data_type().is_temporal();
        columns.push((ArrayFormatter::try_new(column, &options)?, is_text));
    }
    for row in 0..rows.num_rows() {
        let cells = columns.iter().map(|(column, is_text)| {
            let cell = column.value(row).try_to_string()?;
            Ok(if *is_text { csv::text(&cell) } else { cell })
        });
        write_record(out, cells.collect::<Result<Vec<String>, ArrowError>>()?.into_iter())?;
    }
    Ok(out.flush()?)
}

fn write_record(out: &mut impl Write, cells: impl Iterator<Item = String>) -> io::Result<()> {
    let line = cells.collect::<Vec<String>>().join(",");
    // Readers skip an empty line.
    writeln!(out, "{}", if line.is_empty() { "\"\"" } else { &line })
}

async fn print_table(mut rows: SendableRecordBatchStream) -> anyhow::Result<()> {
    let schema = rows.schema();
    let mut cells = Vec::new();
    let mut more = 0_usize;
    while let Some(batch) = rows.try_next().await? {
        let shown = batch.num_rows().min(TABLE_ROWS - cells.len());
        cells.extend(texts(&batch.slice(0, shown))?);
        more += batch.num_rows() - shown;
    }
    for line in lines(&schema, &cells) {
        output::line(&line)?;
    }
    match more {
        0 => Ok(()),
        more => output::line(&format!("... and {more} more rows; `-o csv` prints them all")),
    }
}

/// Formats the cells. Control characters become spaces, so data cannot inject terminal escapes.
fn texts(rows: &RecordBatch) -> anyhow::Result<Vec<Vec<String>>> {
    let options = FormatOptions::default()
        .with_timestamp_tz_format(Some("%Y-%m-%d %H:%M:%S"))
        .with_timestamp_format(Some("%Y-%m-%d %H:%M:%S"));
    let columns: Result<Vec<ArrayFormatter<'_>>, _> =
        rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options)).collect();
    let columns = columns?;
    let cell = |column: &ArrayFormatter<'_>, row| {
        let text = column.value(row).to_string();
        let blank = |sign: char| if sign.is_control() { ' ' } else { sign };
        let mut text: String = text.chars().map(blank).take(CELL_WIDTH + 1).collect();
        if let Some((end, _)) = text.char_indices().nth(CELL_WIDTH) {
            text.replace_range(end.., "\u{2026}");
        }
        text
    };
    let row = |row| columns.iter().map(|column| cell(column, row)).collect();
    Ok((0..rows.num_rows()).map(row).collect())
}

/// Lays out the header and rows, aligning numbers to the right.
fn lines(schema: &SchemaRef, rows: &[Vec<String>]) -> Vec<String> {
    let titles: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    let all = || std::iter::once(&titles).chain(rows);
    let width = |at: usize| all().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..titles.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(schema.fields()).zip(&widths).map(|((cell, field), width)| {
            let blank = " ".repeat(width - cell.chars().count());
            if field.data_type().is_numeric() { blank + cell } else { cell.clone() + &blank }
        });
        cells.collect::<Vec<String>>().join("  ").trim_end().to_string()
    };
    all().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::arrow::array::{ArrayRef, Int64Array, StringArray};

    use super::*;

    #[test]
    fn csv_escapes_formulas_but_not_negative_numbers() {
        let texts: ArrayRef = Arc::new(StringArray::from(vec![Some("=1+1"), Some("-a,b"), None]));
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(-5), None, Some(7)]));
        let rows = RecordBatch::try_from_iter([("text", texts), ("n", numbers)]).unwrap();
        let mut out = Vec::new();
        write_csv(&mut out, &rows).unwrap();
        write_csv(&mut out, &rows.slice(2, 1).project(&[0]).unwrap()).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "'=1+1,-5\n\"'-a,b\",\n,7\n\"\"\n");
    }

    #[test]
    fn cells_are_aligned_truncated_and_sanitized() {
        let texts: ArrayRef = Arc::new(StringArray::from(vec![Some("a\u{1b}[2Jb"), None]));
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![5, 1_000]));
        let rows = RecordBatch::try_from_iter([("name", texts), ("n", numbers)]).unwrap();
        let shown = lines(&rows.schema(), &super::texts(&rows).unwrap());
        assert_eq!(shown, ["name       n", "a [2Jb     5", "        1000"]);
        let long: ArrayRef = Arc::new(StringArray::from(vec!["é".repeat(61)]));
        let rows = RecordBatch::try_from_iter([("x", long)]).unwrap();
        assert_eq!(super::texts(&rows).unwrap()[0][0], "é".repeat(60) + "\u{2026}");
    }
}

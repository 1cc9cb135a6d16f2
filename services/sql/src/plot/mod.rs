//! Plots a query result as text on a terminal, or otherwise as SVG.
//!
//! The first column is the horizontal axis, and each numeric column is a series. A text column
//! groups the rows, for example into one series per ZIP or listing. Numbers, times and months are
//! drawn as lines, and any other text as bars.

mod bars;
mod svg;
mod terminal;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use anyhow::ensure;
use datafusion::arrow::array::{Array, AsArray, Float64Array, RecordBatch};
use datafusion::arrow::compute::{cast, concat_batches};
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::execution::SendableRecordBatchStream;
use futures_util::TryStreamExt;
use platbook_program::output;
use platbook_warehouse::month::Month;

/// The maximum number of rows in a plot.
const POINTS_MAX: usize = 100_000;
/// The maximum number of series, limited by distinguishable colours.
const LINES_MAX: usize = 8;
const CATEGORIES_MAX: usize = 200;

/// A plot's series, by name.
#[derive(Clone, Debug, Default, PartialEq)]
struct Plot {
    lines: BTreeMap<String, Vec<(f64, f64)>>,
    /// The two ends of the horizontal axis.
    ends: Option<(End, End)>,
    /// If the axis consists of categories, the name of each position.
    categories: Vec<String>,
}

/// A position on the horizontal axis, and its label.
type End = (f64, String);

/// Draws all rows.
pub(crate) async fn print(mut rows: SendableRecordBatchStream) -> anyhow::Result<()> {
    let mut plot = Plot::default();
    let mut points = 0;
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await? {
        points += batch.num_rows();
        ensure!(
            points <= POINTS_MAX,
            "cannot plot more than {POINTS_MAX} rows; aggregate them, for example by week"
        );
        batches.push(batch);
    }
    ensure!(points > 0, "nothing to plot: the query returned no rows");
    // The kind of the axis depends on all its values.
    plot.add(&concat_batches(batches[0].schema_ref(), &batches)?)?;
    let lines = plot.lines.len();
    ensure!(
        lines > 0,
        "nothing to plot: select an axis column, such as a day, followed by numeric columns"
    );
    ensure!(
        lines <= LINES_MAX,
        "cannot plot {lines} series; select at most {LINES_MAX}, or omit --plot"
    );
    output::text(&match (plot.categories.is_empty(), io::stdout().is_terminal()) {
        (true, true) => terminal::draw(&plot),
        (true, false) => svg::draw(&plot),
        (false, true) => bars::text(&plot),
        (false, false) => bars::svg(&plot),
    })
}

impl Plot {
    /// Returns each row's position on the horizontal axis.
    fn places(&mut self, rows: &RecordBatch) -> anyhow::Result<Float64Array> {
        let kind = rows.column(0).data_type();
        if kind.is_numeric() || kind.is_temporal() {
            return numbers(rows, 0);
        }
        let names = cast(rows.column(0), &DataType::Utf8)?;
        let names = names.as_string::<i32>();
        let start = |name: Option<&str>| Some(name?.parse::<Month>().ok()?.start().0 as f64);
        let months: Float64Array = names.iter().map(start).collect();
        if months.null_count() == names.null_count() {
            return Ok(months);
        }
        let mut places = Vec::new();
        for name in names.iter().map(|name| name.unwrap_or("(null)")) {
            let known = self.categories.iter().position(|known| known == name);
            places.push(known.unwrap_or(self.categories.len()) as f64);
            self.categories.extend(known.is_none().then(|| name.to_string()));
            ensure!(
                self.categories.len() <= CATEGORIES_MAX,
                "cannot plot more than {CATEGORIES_MAX} categories; add a LIMIT"
            );
        }
        Ok(places.into())
    }

    fn add(&mut self, rows: &RecordBatch) -> anyhow::Result<()> {
        let schema = rows.schema();
        let options = FormatOptions::default()
            .with_timestamp_tz_format(Some("%Y-%m-%d %H:%M"))
            .with_timestamp_format(Some("%Y-%m-%d %H:%M"));
        let shown = |at: usize| ArrayFormatter::try_new(rows.column(at), &options);
        let places = self.places(rows)?;
        let labels = shown(0)?;
        let is_text = |at: &usize| {
            matches!(schema.field(*at).data_type(), DataType::Utf8 | DataType::Utf8View)
        };
        let parts = (1..rows.num_columns()).find(is_text).map(shown).transpose()?;
        let is_number = |at: &usize| schema.field(*at).data_type().is_numeric();
        let columns: Vec<usize> = (1..rows.num_columns()).filter(is_number).collect();
        for at in &columns {
            let name = schema.field(*at).name();
            let values = numbers(rows, *at)?;
            for row in (0..rows.num_rows()).filter(|row| places.is_valid(*row)) {
                let name = match &parts {
                    Some(parts) if columns.len() == 1 => parts.value(row).to_string(),
                    Some(parts) => format!("{} {name}", parts.value(row)),
                    None => name.clone(),
                };
                let place = places.value(row);
                let end = || (place, labels.value(row).to_string());
                let (least, greatest) = self.ends.get_or_insert_with(|| (end(), end()));
                if place < least.0 {
                    *least = end();
                }
                if place > greatest.0 {
                    *greatest = end();
                }
                if values.is_valid(row) && values.value(row).is_finite() {
                    self.lines.entry(name).or_default().push((place, values.value(row)));
                }
            }
        }
        self.lines.values_mut().for_each(|line| line.sort_by(|a, b| a.0.total_cmp(&b.0)));
        Ok(())
    }

    /// Returns the range of the vertical axis, which is never empty.
    fn heights(&self) -> (f64, f64) {
        let values = || self.lines.values().flatten().map(|(_, value)| *value);
        let least = values().fold(f64::INFINITY, f64::min);
        let greatest = values().fold(f64::NEG_INFINITY, f64::max);
        if least < greatest { (least, greatest) } else { (least - 1.0, greatest + 1.0) }
    }

    /// Returns the series with both axes scaled to the range 0 to 1.
    fn scaled(&self) -> impl Iterator<Item = (&str, Vec<(f64, f64)>)> {
        let (low, high) = self.heights();
        let (left, right) = self.ends.as_ref().map_or((0.0, 1.0), |(a, b)| (a.0, b.0));
        let width = if right > left { right - left } else { 1.0 };
        self.lines.iter().map(move |(name, line)| {
            let place = |(x, y): &(f64, f64)| ((x - left) / width, (y - low) / (high - low));
            (name.as_str(), line.iter().map(place).collect())
        })
    }
}

/// Casts a column to numbers. Non-numeric text becomes null.
fn numbers(rows: &RecordBatch, at: usize) -> anyhow::Result<Float64Array> {
    let column = rows.column(at);
    let whole = match column.data_type() {
        DataType::Date32 | DataType::Date64 => {
            let times = cast(column, &DataType::Timestamp(TimeUnit::Microsecond, None))?;
            cast(&times, &DataType::Int64)?
        }
        DataType::Timestamp(_, zone) => {
            let times = cast(column, &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
            cast(&times, &DataType::Int64)?
        }
        _ => column.clone(),
    };
    let numbers = cast(&whole, &DataType::Float64)?;
    Ok(numbers.as_any().downcast_ref::<Float64Array>().expect("it was cast").clone())
}

/// Formats an axis value compactly.
fn label(value: f64) -> String {
    match value.abs() {
        size if size >= 1e6 => format!("{:.2}M", value / 1e6),
        size if size >= 1e4 => format!("{:.0}k", value / 1e3),
        size if size >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::arrow::array::{ArrayRef, Date32Array, Int64Array, StringArray};

    use super::*;

    #[test]
    fn months_are_times_and_zips_are_categories() {
        let plot = |names: [&str; 2]| {
            let names: ArrayRef = Arc::new(StringArray::from(names.to_vec()));
            let counts: ArrayRef = Arc::new(Int64Array::from(vec![3, -1]));
            let mut plot = Plot::default();
            plot.add(&RecordBatch::try_from_iter([("x", names), ("n", counts)]).unwrap()).unwrap();
            plot
        };
        let months = plot(["2026-02", "2025-12"]);
        assert!(months.categories.is_empty() && months.ends.unwrap().0.1 == "2025-12");
        let block = "\u{2588}".repeat(10);
        let expected = format!("98103 {:10}{} 3\n02134 {block} -1\n", "", block.repeat(3));
        assert_eq!(bars::text(&plot(["98103", "02134"])), expected);
        assert!(bars::svg(&plot(["<a>", "b"])).contains("&lt;a&gt;"));
    }

    #[test]
    fn text_columns_group_series_along_a_date_axis() {
        let days: ArrayRef = Arc::new(Date32Array::from(vec![0, 0, 1, 2]));
        let zips: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "a", "a"]));
        let prices: ArrayRef = Arc::new(Int64Array::from(vec![Some(10), Some(5), None, Some(20)]));
        let rows = RecordBatch::try_from_iter([("day", days), ("zip", zips), ("price", prices)]);
        let mut plot = Plot::default();
        plot.add(&rows.unwrap()).unwrap();
        let ends = plot.ends.clone().unwrap();
        assert_eq!((ends.0.1.as_str(), ends.1.1.as_str()), ("1970-01-01", "1970-01-03"));
        let scaled: Vec<(&str, Vec<(f64, f64)>)> = plot.scaled().collect();
        let a = vec![(0.0, 1.0 / 3.0), (1.0, 1.0)];
        assert_eq!(scaled, [("a", a), ("b", vec![(0.0, 0.0)])]);
        assert!(svg::draw(&plot).contains("</svg>"));
        assert_eq!(terminal::draw(&plot).lines().count(), terminal::ROWS + 3);
    }
}

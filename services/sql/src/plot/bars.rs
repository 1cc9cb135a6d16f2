//! Renders categories as horizontal bars, in the order of the result.

use std::fmt::Write as _;

use platbook_program::svg::{escaped, header};

use super::svg::COLOURS;
use super::terminal::clean;
use super::{Plot, label};

const NAME_CHARS_MAX: usize = 36;
const TEXT_COLUMNS: f64 = 40.0;
const ROW_HEIGHT: usize = 22;
const LEFT: f64 = 270.0;
const WIDTH: f64 = 520.0;

struct Bar {
    name: String,
    series: usize,
    value: f64,
    /// The left end and the length, on a scale from 0 to 1 that includes zero.
    start: f64,
    length: f64,
}

fn bars(plot: &Plot) -> Vec<Bar> {
    let values = || plot.lines.values().flatten().map(|(_, value)| *value);
    let low = values().fold(0.0, f64::min);
    let span = (values().fold(0.0, f64::max) - low).max(f64::MIN_POSITIVE);
    let mut bars = Vec::new();
    for (at, category) in plot.categories.iter().enumerate() {
        for (series, (name, line)) in plot.lines.iter().enumerate() {
            let name = if plot.lines.len() > 1 { &format!("{category}: {name}") } else { category };
            bars.extend(line.iter().filter(|(place, _)| *place as usize == at).map(
                |&(_, value)| Bar {
                    name: clean(name).chars().take(NAME_CHARS_MAX).collect(),
                    series,
                    value,
                    start: (value.min(0.0) - low) / span,
                    length: value.abs() / span,
                },
            ));
        }
    }
    bars
}

pub(super) fn text(plot: &Plot) -> String {
    let bars = bars(plot);
    let width = bars.iter().map(|bar| bar.name.chars().count()).max().unwrap_or(0);
    let cells = |sign: &str, part: f64| sign.repeat((part * TEXT_COLUMNS).round() as usize);
    let line = |Bar { name, value, start, length, .. }| {
        format!(
            "{name:>width$} {}{} {}\n",
            cells(" ", start),
            cells("\u{2588}", length),
            label(value)
        )
    };
    bars.into_iter().map(line).collect()
}

pub(super) fn svg(plot: &Plot) -> String {
    let bars = bars(plot);
    let title = plot.lines.keys().map(|name| escaped(name)).collect::<Vec<_>>().join(", ");
    let mut svg = header(860.0, ((bars.len() + 3) * ROW_HEIGHT) as f64, 12);
    svg += &format!("<text x=\"{LEFT}\" y=\"22\" font-weight=\"bold\">{title}</text>\n");
    for (row, bar) in bars.iter().enumerate() {
        let y = (row + 2) * ROW_HEIGHT;
        let (x, width) = (LEFT + bar.start * WIDTH, bar.length * WIDTH);
        // Writing to a string cannot fail.
        let _ = writeln!(
            svg,
            "<text x=\"{LEFT}\" y=\"{y}\" dx=\"-8\" dy=\"12\" text-anchor=\"end\">{}</text>\n\
             <rect x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"16\" fill=\"{}\"/>\n\
             <text x=\"{:.1}\" y=\"{y}\" dx=\"6\" dy=\"12\">{}</text>",
            escaped(&bar.name),
            COLOURS[bar.series],
            x + width,
            label(bar.value)
        );
    }
    svg + "</svg>\n"
}

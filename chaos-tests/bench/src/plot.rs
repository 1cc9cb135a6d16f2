//! SVG bar charts of medians, with a line from the minimum to the maximum.

use std::fmt::Write as _;

use platbook_program::svg::{escaped, header};

/// One bar.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bar {
    pub(super) label: String,
    /// Minimum, median and maximum.
    pub(super) spread: [f64; 3],
    /// Whether to highlight the bar.
    pub(super) is_ours: bool,
}

const WIDTH: f64 = 860.0;
const LABEL_WIDTH: f64 = 330.0;
const VALUE_WIDTH: f64 = 80.0;
const ROW: f64 = 24.0;
const TOP: f64 = 40.0;

/// Renders a titled bar chart whose axis starts at zero.
pub(super) fn bars(title: &str, bars: &[Bar]) -> String {
    let most = bars.iter().map(|bar| bar.spread[2]).fold(f64::MIN_POSITIVE, f64::max);
    let scale = (WIDTH - LABEL_WIDTH - VALUE_WIDTH) / most;
    let height = TOP + ROW * bars.len() as f64 + 12.0;
    let mut svg = header(WIDTH, height, 13);
    svg += &format!(
        "<text x=\"12\" y=\"24\" font-size=\"15\" font-weight=\"bold\">{}</text>\n",
        escaped(title)
    );
    for (at, bar) in bars.iter().enumerate() {
        let y = TOP + ROW * at as f64;
        let [low, middle, high] = bar.spread.map(|value| value * scale);
        let colour = if bar.is_ours { "#1f6f5c" } else { "#9aa5ad" };
        // Writing to a string cannot fail.
        let _ = write!(
            svg,
            "<text x=\"{label:.0}\" y=\"{text:.0}\" text-anchor=\"end\">{name}</text>\n\
             <rect x=\"{LABEL_WIDTH}\" y=\"{top:.0}\" width=\"{middle:.1}\" height=\"16\" \
             fill=\"{colour}\"/>\n\
             <line x1=\"{low:.1}\" x2=\"{high:.1}\" y1=\"{mid:.0}\" y2=\"{mid:.0}\" \
             stroke=\"#222222\" stroke-width=\"1.5\"/>\n\
             <text x=\"{value:.1}\" y=\"{text:.0}\">{number}</text>\n",
            label = LABEL_WIDTH - 8.0,
            text = y + 15.0,
            name = escaped(&bar.label),
            top = y + 2.0,
            low = LABEL_WIDTH + low,
            high = LABEL_WIDTH + high,
            mid = y + 10.0,
            value = LABEL_WIDTH + high + 6.0,
            number = grouped(bar.spread[1]),
        );
    }
    svg + "</svg>\n"
}

/// Formats a value with about three significant digits.
pub(super) fn shown(value: f64) -> String {
    match value.abs() {
        value if value >= 100.0 => grouped(value),
        value if value >= 10.0 => format!("{value:.1}"),
        value if value >= 0.1 => format!("{value:.2}"),
        0.0 => "0".to_string(),
        value => format!("{value:.4}"),
    }
}

/// Formats a value as an integer with thousands separators.
pub(super) fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_bar_fills_the_width_and_labels_are_escaped() {
        let bar = |label: &str, spread| Bar { label: label.to_string(), spread, is_ours: true };
        let svg = bars("a & b", &[bar("x < y", [1.0, 2.0, 4.0]), bar("z", [1.0, 1.0, 1.0])]);
        assert!(svg.contains("a &amp; b") && svg.contains("x &lt; y"));
        assert!(svg.contains("width=\"225.0\""), "half of 450: {svg}");
        assert!(svg.contains("x2=\"780.0\""), "{svg}");
    }
}

//! Renders a plot as SVG.

use std::fmt::Write as _;

use platbook_program::svg::{Axis, escaped, header, points, ticks};

use super::{Plot, label};

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 360.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 30.0;
/// The number of horizontal grid lines.
const MARKS: u8 = 5;
pub(super) const COLOURS: [&str; 8] =
    ["#1f6f5c", "#c2571a", "#5b4bb5", "#2f7fc1", "#b3273d", "#8a7a12", "#5f6b73", "#111111"];

/// Returns a complete SVG document.
pub(super) fn draw(plot: &Plot) -> String {
    let mut svg = header(WIDTH, HEIGHT, 12);
    let x = |part| Axis::new(LEFT, WIDTH - RIGHT).at(part);
    let y = |part| Axis::new(HEIGHT - BOTTOM, TOP).at(part);
    let (least, greatest) = plot.heights();
    // Writing to a string cannot fail.
    for part in ticks(MARKS - 1) {
        let _ = writeln!(
            svg,
            "<line x1=\"{LEFT}\" x2=\"{:.0}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#dddddd\"/>\n\
             <text x=\"{:.0}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
            x(1.0),
            LEFT - 8.0,
            y(part) + 4.0,
            label(least + part * (greatest - least)),
            y = y(part)
        );
    }
    if let Some((left, right)) = &plot.ends {
        for (end, place, anchor) in [(left, x(0.0), "start"), (right, x(1.0), "end")] {
            let text = escaped(&end.1);
            let below = HEIGHT - 10.0;
            let _ = writeln!(
                svg,
                "<text x=\"{place:.0}\" y=\"{below}\" text-anchor=\"{anchor}\">{text}</text>"
            );
        }
    }
    let mut names = LEFT;
    for ((name, line), colour) in plot.scaled().zip(COLOURS) {
        let _ = match line.as_slice() {
            [(at, value)] => writeln!(
                svg,
                "<circle cx=\"{:.1}\" cy=\"{:.1}\" r=\"3\" fill=\"{colour}\"/>",
                x(*at),
                y(*value)
            ),
            _ => writeln!(
                svg,
                "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>",
                points(line.iter().map(|(at, value)| [x(*at), y(*value)]))
            ),
        };
        let _ = writeln!(
            svg,
            "<text x=\"{names:.0}\" y=\"22\" fill=\"{colour}\" font-weight=\"bold\">{}</text>",
            escaped(name)
        );
        names += 20.0 + 7.5 * name.chars().count() as f64;
    }
    svg + "</svg>\n"
}

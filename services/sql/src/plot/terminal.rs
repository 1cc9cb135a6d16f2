//! Renders a plot with Braille characters, each of which has two by four dots.

use std::fmt::Write as _;

use super::{Plot, label};

pub(super) const ROWS: usize = 16;
const COLUMNS: usize = 72;
/// The bit of each dot, by column and row.
const DOTS: [[u32; 4]; 2] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];
const BLANK: u32 = 0x2800;
/// The ANSI colour codes of the series.
const COLOURS: [u8; 8] = [36, 33, 35, 32, 31, 34, 37, 90];

/// Renders the plot with its axes and legend.
pub(super) fn draw(plot: &Plot) -> String {
    // Where series overlap, the last one determines the colour.
    let mut cells = [[(0_u32, 0_u8); COLUMNS]; ROWS];
    let wide = (COLUMNS * 2 - 1) as f64;
    let high = (ROWS * 4 - 1) as f64;
    for ((_, line), colour) in plot.scaled().zip(COLOURS) {
        let mut dot = |x: f64, y: f64| {
            let x = (x * wide).round() as usize;
            let y = ((1.0 - y) * high).round() as usize;
            let cell = &mut cells[y / 4][x / 2];
            *cell = (cell.0 | DOTS[x % 2][y % 4], colour);
        };
        for points in line.windows(2) {
            let [(x, y), (to_x, to_y)] = [points[0], points[1]];
            let steps = ((to_x - x).abs() * wide).max((to_y - y).abs() * high).ceil().max(1.0);
            for step in 0..=steps as usize {
                let part = step as f64 / steps;
                dot(x + (to_x - x) * part, y + (to_y - y) * part);
            }
        }
        line.iter().for_each(|(x, y)| dot(*x, *y));
    }
    let (least, greatest) = plot.heights();
    let mut text = String::new();
    for (row, cells) in cells.iter().enumerate() {
        let label = match row {
            0 => label(greatest),
            row if row == ROWS - 1 => label(least),
            _ => String::new(),
        };
        // Writing to a string cannot fail.
        let _ = write!(text, "{label:>9} \u{2502}");
        for (dots, colour) in cells {
            let sign = char::from_u32(BLANK + dots).unwrap_or(' ');
            let _ = match dots {
                0 => write!(text, " "),
                _ => write!(text, "\x1b[{colour}m{sign}\x1b[0m"),
            };
        }
        text.push('\n');
    }
    let (left, right) = plot.ends.as_ref().map_or(("", ""), |(a, b)| (&a.1, &b.1));
    let between = COLUMNS.saturating_sub(left.chars().count());
    let _ = writeln!(text, "{:>9} \u{2514}{}", "", "\u{2500}".repeat(COLUMNS));
    let _ = writeln!(text, "{:>9}  {left}{right:>between$}", "");
    let names = plot.lines.keys().zip(COLOURS);
    let names =
        names.map(|(name, colour)| format!("\x1b[{colour}m\u{2501}\x1b[0m {}", clean(name)));
    let _ = writeln!(text, "{:>9}  {}", "", names.collect::<Vec<String>>().join("  "));
    text
}

/// Replaces control characters, so data cannot inject terminal escapes.
pub(super) fn clean(name: &str) -> String {
    name.chars().map(|sign| if sign.is_control() { ' ' } else { sign }).collect()
}

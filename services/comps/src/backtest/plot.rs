//! Draws a backtest as SVG: estimates against prices, and the distribution of errors.
//!
//! The image contains only numbers and dates, and no text from the input.

use platbook_program::svg::{self, Axis};

use super::Outcome;
use super::report::Report;
use crate::valuation::{percent, plain};

const SIDE: f64 = 380.0;
const POINTS_MAX: usize = 4_000;
const ERROR_MAX: f64 = 0.5;
const BLUE: &str = "#0072b2";
const ORANGE: &str = "#d55e00";

/// A position between 0 and 1 and its label.
type Tick = (f64, String);

/// A square plot area whose coordinates run from 0 to 1, from the bottom left.
#[derive(Default)]
struct Panel(String);

impl Panel {
    fn text(&mut self, [x, y]: [f64; 2], attributes: &str, text: &str) {
        let [x, y] = pixels([x, y]);
        self.0 += &format!("<text x='{x:.1}' y='{y:.1}' dy='4' {attributes}>{text}</text>\n");
    }

    fn line(&mut self, points: &[[f64; 2]], style: &str) {
        let points = svg::points(points.iter().copied().map(pixels));
        self.0 += &format!("<polyline fill='none' {style} points='{points}'/>\n");
    }

    fn axes(&mut self, (x_title, x_ticks): (&str, &[Tick]), (y_title, y_ticks): (&str, &[Tick])) {
        for (x, label) in x_ticks {
            self.line(&[[*x, 0.0], [*x, 1.0]], "stroke='#e4e4e4'");
            self.text([*x, -0.04], "text-anchor='middle'", label);
        }
        for (y, label) in y_ticks {
            self.line(&[[0.0, *y], [1.0, *y]], "stroke='#e4e4e4'");
            self.text([-0.02, *y], "text-anchor='end'", label);
        }
        self.line(&[[0.0, 1.0], [0.0, 0.0], [1.0, 0.0]], "stroke='#666'");
        self.text([0.5, -0.1], "text-anchor='middle'", x_title);
        self.text([-0.5, 1.16], "text-anchor='middle' transform='rotate(-90)'", y_title);
    }
}

fn pixels([x, y]: [f64; 2]) -> [f64; 2] {
    [x, 1.0 - y].map(|position| Axis::new(0.0, SIDE).at(position))
}

pub(super) fn render(report: &Report, scored: &[Outcome]) -> String {
    let pairs = |estimate: fn(&Outcome) -> Option<f64>| -> Vec<[f64; 2]> {
        scored.iter().filter_map(|one| Some([one.price(), estimate(one)?])).collect()
    };
    let comps = pairs(|one| Some(one.interval?.estimate));
    let baseline = pairs(|one| one.interval.and(one.baseline));
    let Report { overall, scored_from, scored_to, .. } = report;
    let [own, other] = [overall.comps, overall.baseline]
        .map(|accuracy| plain(accuracy.map(|accuracy| percent(accuracy.median_error))));
    let title = format!("Median error {own}, against {other} for the ZIP price per square foot");
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='980' height='530' viewBox='0 0 980 530' \
         role='img' font-family='sans-serif' font-size='13' fill='#222'>\n<title>{title}</title>\n\
         <rect width='980' height='530' fill='#fff'/>\n\
         <text x='24' y='34' font-size='18' font-weight='bold'>{title}</text>\n\
         <text x='24' y='56'>{} sales from {scored_from} to {scored_to}, each estimated from \
         earlier days. The 80% interval contains {} of the prices.</text>\n\
         <g transform='translate(90 90)'>\n{}</g>\n<g transform='translate(570 90)'>\n{}</g>\n\
         </svg>\n",
        overall.estimated,
        plain(overall.comps.and_then(|accuracy| accuracy.coverage).map(percent)),
        scatter(&comps).0,
        error_curves(&comps, &baseline).0,
    )
}

fn scatter(pairs: &[[f64; 2]]) -> Panel {
    let sample: Vec<_> = pairs.iter().copied().step_by(pairs.len().div_ceil(POINTS_MAX)).collect();
    let prices = sample.iter().flatten().copied();
    let low = prices.clone().fold(f64::MAX, f64::min) / 1.3;
    let high = (prices.fold(0.0, f64::max) * 1.3).max(5.0 * low);
    let position = |price: f64| (price / low).ln() / (high / low).ln();
    let steps: &[f64] = if high / low > 200.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
    let prices = (3..10).flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)));
    let label = |n: f64| if n < 1e6 { format!("${}k", n / 1e3) } else { format!("${}M", n / 1e6) };
    let ticks: Vec<Tick> =
        prices.filter(|n| (low..=high).contains(n)).map(|n| (position(n), label(n))).collect();
    let mut panel = Panel::default();
    panel.axes(("Closing price (log scale)", &ticks), ("Estimate (log scale)", &ticks));
    panel.0 += &format!("<g fill='{BLUE}' fill-opacity='0.3'>\n");
    for [x, y] in sample.iter().map(|pair| pixels(pair.map(position))) {
        panel.0 += &format!("<circle cx='{x:.1}' cy='{y:.1}' r='1.6'/>\n");
    }
    panel.0 += "</g>\n";
    panel.line(&[[0.0, 0.0], [1.0, 1.0]], "stroke='#222'");
    panel.text([0.03, 0.96], "", &format!("{} sales shown; line: estimate = price", sample.len()));
    panel
}

fn error_curves(comps: &[[f64; 2]], baseline: &[[f64; 2]]) -> Panel {
    let ticks = |count: u8, end: f64| -> Vec<Tick> {
        svg::ticks(count).map(|at| (at, format!("{:.0}%", 100.0 * at * end))).collect()
    };
    let mut panel = Panel::default();
    panel.axes(
        ("Absolute error", &ticks(5, ERROR_MAX)),
        ("Sales within this error", &ticks(4, 1.0)),
    );
    for (name, pairs, colour, dashes, y) in [
        ("Comparable sales", comps, BLUE, "none", 0.15),
        ("ZIP price per sq ft", baseline, ORANGE, "6 4", 0.08),
    ] {
        let mut errors: Vec<f64> =
            pairs.iter().map(|[price, found]| (found / price - 1.0).abs()).collect();
        errors.sort_unstable_by(f64::total_cmp);
        let within = |x: f64| errors.partition_point(|error| *error <= x * ERROR_MAX) as f64;
        let steps = svg::ticks(100);
        let curve: Vec<_> = steps.map(|x| [x, within(x) / errors.len() as f64]).collect();
        let style = format!("stroke='{colour}' stroke-width='2.5' stroke-dasharray='{dashes}'");
        panel.line(&curve, &style);
        panel.line(&[[0.52, y], [0.6, y]], &style);
        panel.text([0.62, y], "", name);
    }
    panel
}

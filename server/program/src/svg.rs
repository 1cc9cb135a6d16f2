//! The parts that SVG charts share: the document header, axes, point lists and escaping.

/// Maps positions from 0 to 1 to pixels.
#[derive(Clone, Copy, Debug)]
pub struct Axis {
    start: f64,
    end: f64,
}

impl Axis {
    /// Creates an axis between two pixel coordinates. One that points up starts at the greater.
    pub const fn new(start: f64, end: f64) -> Axis {
        Axis { start, end }
    }

    /// Returns the pixel coordinate of `position`.
    pub fn at(self, position: f64) -> f64 {
        self.start + position * (self.end - self.start)
    }
}

/// Returns the positions, from 0 to 1 inclusive, that divide an axis into equal `intervals`.
pub fn ticks(intervals: u8) -> impl Iterator<Item = f64> {
    (0..=intervals).map(move |tick| f64::from(tick) / f64::from(intervals))
}

/// Starts a scalable document with a white background. The caller appends `</svg>`.
pub fn header(width: f64, height: f64, font_size: u8) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"{font_size}\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n"
    )
}

/// Formats pixel coordinates as the `points` attribute of a polyline.
pub fn points(pixels: impl Iterator<Item = [f64; 2]>) -> String {
    pixels.map(|[x, y]| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ")
}

/// Escapes text and drops control characters, most of which XML forbids.
pub fn escaped(text: &str) -> String {
    let clean: String = text.chars().filter(|sign| !sign.is_control()).collect();
    clean.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_span_an_axis_in_either_direction() {
        let axes = [Axis::new(10.0, 30.0), Axis::new(100.0, 0.0)];
        let diagonal = ticks(2).map(|tick| axes.map(|axis| axis.at(tick)));
        assert_eq!(points(diagonal), "10.0,100.0 20.0,50.0 30.0,0.0");
    }

    #[test]
    fn markup_is_escaped() {
        assert_eq!(escaped("<a href=\"x\">&\u{1}"), "&lt;a href=&quot;x&quot;&gt;&amp;");
    }
}

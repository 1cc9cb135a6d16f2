//! Process metrics: a facade over the `prometheus` crate.
//!
//! Instruments are anonymous fields of the component that updates them. There is no global
//! registry, because one process can run several servers. On each scrape a server names its
//! instruments, and any values that it computes on demand, by adding them to a [`Page`]. The page
//! groups the samples by metric, and the library encodes them in text format 0.0.4.

use std::fmt::{self, Display};
use std::time::Duration;

use http::HeaderValue;
use http::header::CONTENT_TYPE;
use prometheus::core::Metric as _;
use prometheus::proto::{self, LabelPair, MetricFamily, MetricType};
use prometheus::{HistogramOpts, IntCounter, IntGauge, TEXT_FORMAT, TextEncoder};

use crate::status::{FullResponse, text};

/// The library requires a name and a help text for every instrument. This one is never exported.
const UNNAMED: &str = "unnamed";

/// A monotonic counter.
#[derive(Debug)]
pub struct Counter(IntCounter);

impl Default for Counter {
    fn default() -> Counter {
        Counter(IntCounter::new(UNNAMED, UNNAMED).expect("the name is valid"))
    }
}

impl Counter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.inc_by(n);
    }

    /// Returns the current total.
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// A value that can increase and decrease.
#[derive(Debug)]
pub struct Gauge(IntGauge);

impl Default for Gauge {
    fn default() -> Gauge {
        Gauge(IntGauge::new(UNNAMED, UNNAMED).expect("the name is valid"))
    }
}

impl Gauge {
    /// Adds `n`, which may be negative.
    pub fn add(&self, n: i64) {
        self.0.add(n);
    }

    /// Replaces the value.
    pub fn set(&self, n: i64) {
        self.0.set(n);
    }

    /// Returns the current value.
    pub fn get(&self) -> i64 {
        self.0.get()
    }
}

impl Display for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl Display for Gauge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// Upper bounds of the finite histogram buckets, in seconds.
const BUCKETS: [f64; 14] =
    [0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// A latency distribution.
#[derive(Debug)]
pub struct Histogram(prometheus::Histogram);

impl Default for Histogram {
    fn default() -> Histogram {
        let options = HistogramOpts::new(UNNAMED, UNNAMED).buckets(BUCKETS.to_vec());
        Histogram(prometheus::Histogram::with_opts(options).expect("the buckets are ascending"))
    }
}

impl Histogram {
    /// Records one duration.
    pub fn observe(&self, took: Duration) {
        self.0.observe(took.as_secs_f64());
    }
}

/// Label names and values. Each distinct value creates a time series, so keep the set bounded.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// The samples of one scrape.
///
/// Samples can be added in any order; metrics appear in the order of their first use. A sample
/// replaces an earlier one with the same metric name and labels.
#[derive(Debug, Default)]
pub struct Page {
    families: Vec<MetricFamily>,
}

impl Page {
    /// Sets the help text of a metric. A metric without samples is omitted from the page.
    pub fn help(&mut self, metric: &str, help: &str) {
        self.family(metric).set_help(help.to_string());
    }

    /// Adds a sample without labels. See [`Page::put_labelled`].
    pub fn put(&mut self, metric: &str, value: impl Display) {
        self.put_labelled(metric, &[], value);
    }

    /// Adds a sample: a counter if the name ends in `_total`, otherwise a gauge.
    ///
    /// A value that does not display as a number is exported as `NaN`.
    pub fn put_labelled(&mut self, metric: &str, labels: Labels<'_>, value: impl Display) {
        let value = value.to_string().parse().unwrap_or(f64::NAN);
        if metric.ends_with("_total") {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            self.sample(metric, MetricType::COUNTER, labels).set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            self.sample(metric, MetricType::GAUGE, labels).set_gauge(gauge);
        }
    }

    /// Adds a histogram, in seconds.
    pub fn put_histogram(&mut self, metric: &str, labels: Labels<'_>, histogram: &Histogram) {
        self.put_buckets(metric, labels, histogram.0.metric().get_histogram().clone());
    }

    /// Adds a snapshot of a histogram from a component that does not depend on this crate.
    pub fn put_buckets(&mut self, metric: &str, labels: Labels<'_>, snapshot: proto::Histogram) {
        self.sample(metric, MetricType::HISTOGRAM, labels).set_histogram(snapshot);
    }

    /// Encodes the page.
    pub fn into_text(mut self) -> String {
        self.families.retain(|family| !family.name().is_empty() && !family.get_metric().is_empty());
        TextEncoder::new()
            .encode_to_string(&self.families)
            .expect("every family has a name and a sample")
    }

    /// Adds the metric that names the release of this process.
    pub fn put_build_info(&mut self) {
        let labels = [("version", env!("CARGO_PKG_VERSION")), ("build", crate::BUILD)];
        self.help("platbook_build_info", "Always 1; the labels name the release.");
        self.put_labelled("platbook_build_info", &labels, 1);
    }

    /// Returns the response to `GET /metrics`.
    pub fn into_response(self) -> FullResponse {
        let mut response = text(200, self.into_text());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(TEXT_FORMAT));
        response
    }

    /// Finds or creates the family of `metric`.
    fn family(&mut self, metric: &str) -> &mut MetricFamily {
        let found = self.families.iter().rposition(|family| family.name() == metric);
        let index = found.unwrap_or_else(|| {
            let mut family = MetricFamily::default();
            family.set_name(metric.to_string());
            self.families.push(family);
            self.families.len() - 1
        });
        &mut self.families[index]
    }

    /// Finds or creates the sample of `metric` that has these labels.
    fn sample(&mut self, metric: &str, kind: MetricType, labels: Labels<'_>) -> &mut proto::Metric {
        let labels: Vec<LabelPair> = labels.iter().copied().map(label_pair).collect();
        let family = self.family(metric);
        family.set_field_type(kind);
        let samples = family.mut_metric();
        let found = samples.iter().position(|sample| sample.get_label() == labels.as_slice());
        let index = found.unwrap_or_else(|| {
            samples.push(proto::Metric::from_label(labels));
            samples.len() - 1
        });
        &mut samples[index]
    }
}

fn label_pair((name, value): (&str, &str)) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_string());
    pair.set_value(value.to_string());
    pair
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_end_with_infinity() {
        let histogram = Histogram::default();
        for us in [100, 250, 251, 99_000_000] {
            histogram.observe(Duration::from_micros(us));
        }
        let mut page = Page::default();
        page.put_histogram("x", &[], &histogram);
        let text = page.into_text();
        for line in [
            "# TYPE x histogram\nx_bucket{le=\"0.00025\"} 2\n",
            "x_bucket{le=\"0.0005\"} 3\n",
            "x_bucket{le=\"+Inf\"} 4\n",
            "x_count 4\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn the_name_determines_the_type_and_each_metric_is_declared_once() {
        let mut page = Page::default();
        page.help("a_total", "Letters.");
        page.put_labelled("a_total", &[("kind", "x"), ("size", "small")], 1);
        page.put_labelled("a_total", &[("kind", "y"), ("size", "small")], 2);
        page.put("b_seconds", 0.5);
        let expected = "# HELP a_total Letters.\n# TYPE a_total counter\n\
                        a_total{kind=\"x\",size=\"small\"} 1\n\
                        a_total{kind=\"y\",size=\"small\"} 2\n\
                        # TYPE b_seconds gauge\nb_seconds 0.5\n";
        assert_eq!(page.into_text(), expected);
    }

    #[test]
    fn interleaved_and_repeated_samples_yield_a_valid_page() {
        let mut page = Page::default();
        page.put_labelled("a", &[("index", "x")], 1);
        page.put("b", 2);
        page.put_labelled("a", &[("index", "y")], 3);
        page.put("b", 1_u64 << 40);
        page.help("a", "Late.");
        page.help("unused", "No samples.");
        let expected = "# HELP a Late.\n# TYPE a gauge\na{index=\"x\"} 1\na{index=\"y\"} 3\n\
                        # TYPE b gauge\nb 1099511627776\n";
        assert_eq!(page.into_text(), expected);
    }

    #[test]
    fn text_cannot_break_out_of_a_label_a_help_line_or_a_value() {
        let mut page = Page::default();
        page.help("a", "one\ntwo");
        page.put_labelled("a", &[("name", "\"\\\n")], "1\nb 2");
        let expected = [r"# HELP a one\ntwo", "# TYPE a gauge", r#"a{name="\"\\\n"} NaN"#];
        assert_eq!(page.into_text().lines().collect::<Vec<_>>(), expected);
    }
}

//! Reads the Prometheus text of Platbook's processes, and derives rates and quantiles.

use std::collections::BTreeMap;

/// The router routes that read listings. Others include long polls.
pub const READS: [&str; 2] = ["zip", "listing"];
/// The router routes that write listings.
pub const WRITES: [&str; 2] = ["write", "bulk"];

/// Values by series, such as `name{label="value"}`.
#[derive(Debug, Default)]
pub struct Scrape {
    values: BTreeMap<String, f64>,
    /// The errors that the process has attached to its metrics, as their help texts.
    errors: BTreeMap<String, String>,
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = labels.split(['{', ',', '}']);
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

impl Scrape {
    /// Parses a page, ignoring the lines that are not samples of Platbook's metrics.
    pub fn parse(text: &str) -> Scrape {
        let sample = |line: &str| {
            let (series, value) = line.strip_prefix("platbook_")?.rsplit_once(' ')?;
            Some((series.to_string(), value.parse().ok().filter(|value: &f64| value.is_finite())?))
        };
        let error = |line: &str| {
            let help = line.strip_prefix("# HELP platbook_")?;
            let (metric, error) = help.split_once(" Last error: ")?;
            Some((metric.to_string(), error.replace(r"\\", r"\")))
        };
        Scrape {
            values: text.lines().filter_map(sample).collect(),
            errors: text.lines().filter_map(error).collect(),
        }
    }

    pub(crate) fn last_error(&self, metric: &str) -> Option<&str> {
        // An error belongs to the whole metric, whichever series a rule selects.
        self.errors.get(metric.split('{').next()?).map(String::as_str)
    }

    /// Returns the labels and values of a metric, whose name omits the `platbook_` prefix.
    fn series<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        let all = self
            .values
            .iter()
            .filter_map(move |(key, value)| Some((key.strip_prefix(name)?, *value)));
        all.filter(|(labels, _)| labels.is_empty() || labels.starts_with('{'))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns a label of the first series of a metric.
    pub fn label<'a>(&'a self, metric: &'a str, name: &str) -> Option<&'a str> {
        label(self.series(metric).next()?.0, name)
    }

    /// Returns the highest value of a metric, whose name omits the `platbook_` prefix.
    pub fn max(&self, name: &str) -> Option<f64> {
        self.series(name).map(|(_, value)| value).reduce(f64::max)
    }

    /// Adds the per-second rates of a router's request counters, unless they were reset.
    pub fn add_rates(&mut self, before: &Scrape, after: &Scrape, seconds: f64) {
        let counters =
            after.values.iter().filter(|(key, _)| key.starts_with("router_request_duration"));
        let increases =
            counters.map(|(key, now)| (key, now - before.values.get(key).unwrap_or(&0.0)));
        if increases.clone().all(|(_, increase)| increase >= 0.0) {
            for (key, increase) in increases {
                *self.values.entry(key.clone()).or_default() += increase / seconds;
            }
        }
    }

    /// Returns the cumulative latency histogram of `routes`, by ascending upper bound.
    fn buckets(&self, routes: [&str; 2]) -> Vec<(f64, f64)> {
        let mut buckets: BTreeMap<u64, f64> = BTreeMap::new();
        for (labels, count) in self.series("router_request_duration_seconds_bucket") {
            if label(labels, "route").is_some_and(|route| routes.contains(&route))
                && let Some(Ok(bound)) = label(labels, "le").map(str::parse::<f64>)
            {
                // Positive floating-point numbers sort like their bits.
                *buckets.entry(bound.to_bits()).or_default() += count;
            }
        }
        buckets.into_iter().map(|(bound, count)| (f64::from_bits(bound), count)).collect()
    }

    /// Returns the number or rate of the requests for `routes`.
    pub fn requests(&self, routes: [&str; 2]) -> Option<f64> {
        self.buckets(routes).last().map(|(_, count)| *count)
    }

    /// Interpolates within a bucket, as Prometheus does. Returns `None` without requests.
    pub fn p99_ms(&self, routes: [&str; 2]) -> Option<f64> {
        let rank = 0.99 * self.requests(routes).filter(|count| *count > 0.0)?;
        let mut below = (0.0, 0.0);
        for (bound, count) in
            self.buckets(routes).into_iter().filter(|(bound, _)| bound.is_finite())
        {
            if count >= rank {
                return Some(
                    1e3 * (below.0 + (bound - below.0) * (rank - below.1) / (count - below.1)),
                );
            }
            below = (bound, count);
        }
        Some(1e3 * below.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scrape(counts: [u32; 3]) -> Scrape {
        let name = "platbook_router_request_duration_seconds_bucket";
        let line = |(le, count)| format!("# TYPE\n{name}{{route=\"zip\",le=\"{le}\"}} {count}\n");
        Scrape::parse(&["0.1", "0.2", "+Inf"].iter().zip(counts).map(line).collect::<String>())
    }

    #[test]
    fn rates_and_quantiles_cover_one_interval_and_skip_restarts() {
        let mut rates = Scrape::default();
        rates.add_rates(&scrape([5, 5, 50]), &scrape([1, 1, 1]), 2.0);
        assert_eq!(rates.requests(READS), None);
        rates.add_rates(&scrape([5, 5, 50]), &scrape([103, 105, 150]), 2.0);
        assert_eq!(rates.requests(READS), Some(50.0));
        assert_eq!(rates.p99_ms(READS).map(f64::round), Some(150.0));
        assert_eq!(rates.p99_ms(WRITES), None);
    }
}

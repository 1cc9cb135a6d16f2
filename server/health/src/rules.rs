//! The table of health rules, which is described at the top of `rules.toml`.

use std::sync::LazyLock;

use platbook_protocol::TimeMs;
use serde::Deserialize;

use crate::finding::duration;
use crate::{Check, Finding, Process, Severity};

pub(crate) static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    #[derive(Deserialize)]
    struct Table {
        rule: Vec<Rule>,
    }
    let table: Table = toml::from_str(include_str!("rules.toml")).expect("a test reads the table");
    table.rule
});

/// One failure, as both Prometheus and the doctor detect it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    pub(crate) alert: String,
    pub(crate) when: Option<Condition>,
    pub(crate) query: Option<String>,
    #[serde(rename = "for")]
    pub(crate) wait: Option<String>,
    pub(crate) urgency: String,
    pub(crate) summary: String,
    pub(crate) runbook: Option<String>,
    pub(crate) finding: Option<Template>,
    pub(crate) covered_by: Option<Check>,
    #[serde(default)]
    pub(crate) trend: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Condition {
    metric: String,
    per: Option<String>,
    above: Option<f64>,
    below: Option<f64>,
    within: Option<f64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Template {
    pub(crate) check: Check,
    severity: Severity,
    problem: String,
    past: Option<String>,
    remedy: String,
}

impl Condition {
    /// Returns the value that the process has, if the condition holds.
    fn value(&self, process: &Process, now: TimeMs) -> Option<f64> {
        let divisor = self.per.as_ref().map_or(Some(1.0), |metric| process.metric(metric))?;
        let value = process.metric(&self.metric)? / divisor;
        let is_recent = |seconds| value > 0.0 && now.0 as f64 / 1e3 - value < seconds;
        let holds = value.is_finite()
            && self.above.is_none_or(|limit| value > limit)
            && self.below.is_none_or(|limit| value < limit)
            && self.within.is_none_or(is_recent);
        holds.then_some(value)
    }

    pub(crate) fn promql(&self) -> String {
        let divisor = self.per.as_ref().map(|metric| format!(" / platbook_{metric}"));
        let value = format!("platbook_{}{}", self.metric, divisor.unwrap_or_default());
        let comparisons = [
            self.above.map(|limit| format!("{value} > {limit}")),
            self.below.map(|limit| format!("{value} < {limit}")),
            self.within.map(|seconds| format!("time() - {value} < {seconds}")),
        ];
        comparisons.into_iter().flatten().collect::<Vec<_>>().join(" and ")
    }
}

impl Rule {
    /// Returns the finding if the process breaks the rule. Its detail is the error that the process
    /// has attached to the rule's metric.
    pub(crate) fn check(&self, process: &Process, now: TimeMs) -> Option<Finding> {
        let condition = self.when.as_ref()?;
        let template = self.finding.as_ref()?;
        let value = condition.value(process, now)?;
        let problem = template.past.as_ref().filter(|_| value <= 0.0).unwrap_or(&template.problem);
        let problem = problem
            .replace("{duration}", &duration(value as u64))
            .replace("{percent}", &format!("{:.1}%", value * 100.0));
        let finding = template.severity.of(template.check, problem, &template.remedy);
        Some(Finding { detail: process.last_error(&condition.metric), ..finding })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LAG_SECONDS_MAX, Scrape, check_process};

    #[test]
    fn every_rule_has_an_alarm_and_says_how_the_doctor_sees_it() {
        for rule in RULES.iter() {
            let ways = [rule.finding.is_some(), rule.covered_by.is_some(), rule.trend];
            assert_eq!(ways.iter().filter(|way| **way).count(), 1, "{}", rule.alert);
            assert_eq!(rule.finding.is_some(), rule.when.is_some(), "{}", rule.alert);
            assert!(rule.when.is_some() || rule.query.is_some(), "{}", rule.alert);
        }
        let lag = format!("platbook_sink_lag_seconds > {LAG_SECONDS_MAX}");
        assert!(RULES.iter().any(|rule| rule.query.as_ref() == Some(&lag)));
    }

    #[test]
    fn a_withheld_listing_is_reported_for_a_day() {
        for (sent, now, count) in [(0, 9, 0), (5, 86_404, 1), (5, 86_405, 0)] {
            let page = format!("platbook_router_last_withheld_timestamp_seconds {sent}");
            let router = Process::new("router".into(), String::new(), Ok(Scrape::parse(&page)));
            assert_eq!(check_process(&router, TimeMs(now * 1_000), 900).len(), count, "{now}");
        }
    }
}

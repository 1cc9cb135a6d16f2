//! Writes the health rules as Prometheus alarms, and as a table for the manual.

use serde_json::json;

use crate::rules::{Condition, RULES, Rule};

const HEADER: &str = "\
# Prometheus alert rules, generated from server/health/src/rules.toml by `make reference`. `runbook`
# names the section of docs/operating.md with the remedy.
groups:
  - name: platbook
    rules:
";
const TABLE_HEADER: &str = "| Condition | For | Meaning | `doctor` |\n|---|---|---|---|\n";

fn expression(rule: &Rule) -> String {
    let condition = || rule.when.as_ref().map(Condition::promql);
    rule.query.clone().or_else(condition).unwrap_or_default()
}

/// Returns the contents of `alarms.yml`.
pub fn alarms_file() -> String {
    let alarm = |rule: &Rule| {
        let Rule { alert, urgency, summary, .. } = rule;
        let runbook = rule.runbook.as_ref().map(|section| format!(", runbook: {section}"));
        let runbook = runbook.unwrap_or_default();
        let mut lines = vec![format!("alert: {alert}"), format!("expr: {}", expression(rule))];
        lines.extend(rule.wait.as_ref().map(|wait| format!("for: {wait}")));
        lines.push(format!("labels: {{severity: {urgency}}}"));
        lines.push(format!("annotations: {{summary: {}{runbook}}}", json!(summary)));
        format!("      - {}\n", lines.join("\n        "))
    };
    HEADER.to_string() + &RULES.iter().map(alarm).collect::<String>()
}

/// Returns the table of alarms in Markdown.
pub fn alarms_table() -> String {
    let row = |rule: &Rule| {
        let meaning = match &rule.runbook {
            Some(section) => format!("[{}](#{section})", rule.summary),
            None => rule.summary.clone(),
        };
        let check = rule.finding.as_ref().map(|finding| finding.check).or(rule.covered_by);
        let check = check.filter(|_| !rule.trend).map(|check| format!("{check:?}").to_lowercase());
        let check = check.as_deref().unwrap_or("no");
        let wait = rule.wait.as_deref().unwrap_or("0s");
        format!("| `{}` | {wait} | {meaning} | {check} |\n", expression(rule))
    };
    TABLE_HEADER.to_string() + &RULES.iter().map(row).collect::<String>()
}

//! Prints a plan as tables.

use serde_json::Value;

use super::estimate::{Cluster, Plan};
use super::model::UTILIZATION;
use super::quantity::short;
use super::system::{Component, Limit, Server};
use crate::output;
use crate::table::{self, Column};

/// The fields shown in table output, in order.
const ROWS: [&str; 28] = [
    "listings",
    "messages_per_second",
    "changes_per_second",
    "users",
    "requests_per_second",
    "events_per_second",
    "matches_per_second",
    "emails_per_second",
    "listings_shown_per_second",
    "searches_per_zip",
    "smtp_connections",
    "alerts_smtp_connections",
    "alerts_log_text_days",
    "nodes",
    "limited_by",
    "routers",
    "shards",
    "disk_bytes_per_node",
    "log_bytes_per_node",
    "log_window_seconds",
    "memory_bytes_per_node",
    "network_bytes_per_second",
    "cpu_us_per_change",
    "full_load_seconds",
    "backup_bytes_per_month",
    "warehouse_bytes_per_month",
    "derived_bytes",
    "derived_bytes_per_month",
];

/// The same for one server.
const SERVER_ROWS: [&str; 17] = [
    "listings",
    "changes_per_second",
    "users",
    "requests_per_second",
    "emails_per_second",
    "cores",
    "busy_cores",
    "memory_mib",
    "disk_bytes",
    "backup_bytes",
    "backup_bytes_per_month",
    "warehouse_bytes_per_month",
    "derived_bytes",
    "derived_bytes_per_month",
    "days_until_disk_is_full",
    "full_load_cpu_seconds",
    "alerts_smtp_connections",
];

const PEAK_NOTE: &str = "\nthese rates are peaks; the totals of a day are under \"day\" below";

const SOURCE_COLUMNS: [Column; 3] =
    [table::text("assumed", 38), table::text("", 10), table::text("source", 60)];
const COLUMNS: [Column; 2] = [table::text("", 38), table::text("", 24)];
const COMPONENT_COLUMNS: [Column; 6] = [
    table::text("COMPONENT", 12),
    table::number("REPLICAS", 8),
    table::number("BUSY CORES", 10),
    table::number("DISK EACH", 10),
    table::number("MEMORY EACH", 11),
    table::number("SHARDS", 6),
];
const LIMIT_COLUMNS: [Column; 3] =
    [table::text("LIMIT", 20), table::number("LOAD", 7), table::text("REASON", 80)];

const BILL_COLUMNS: [Column; 2] = [table::text("ITEM", 20), table::number("DOLLARS A MONTH", 15)];

fn shown(value: &Value) -> String {
    value.as_f64().map_or_else(|| table::shown(value), short)
}

fn percent(limit: &Limit) -> String {
    format!("{:.0}%", limit.load * 100.0)
}

fn print_components(components: &[Component]) -> anyhow::Result<()> {
    output::line(&format!("\n{}", table::head(&COMPONENT_COLUMNS)))?;
    for one in components {
        let cells = [
            one.name.to_string(),
            shown(&one.replicas.into()),
            shown(&one.cores.into()),
            shown(&one.disk_bytes.into()),
            shown(&one.memory_bytes.into()),
            // A number of shards is copied into a setting, which takes no unit.
            table::shown(&one.shards.into()),
        ];
        output::line(&table::row(&COMPONENT_COLUMNS, cells))?;
    }
    Ok(())
}

/// Prints the limits and whether the workload fits, with a `remedy` if it does not.
fn print_limits<S>(plan: &Plan<S>, remedy: &str) -> anyhow::Result<()> {
    output::line(&format!("\n{}", table::head(&LIMIT_COLUMNS)))?;
    for limit in &plan.limits {
        let cells = [limit.name.to_string(), percent(limit), limit.reason.to_string()];
        output::line(&table::row(&LIMIT_COLUMNS, cells))?;
    }
    let first = &plan.first_bottleneck;
    let (name, load) = (first.name, percent(first));
    output::line(&format!("\nfirst bottleneck: {name}, at {load} of its capacity"))?;
    output::line(&if !plan.fits {
        format!("the workload does not fit {remedy}")
    } else if first.load > UTILIZATION {
        format!(
            "the workload fits, but with less than {:.0}% to spare",
            100.0 - UTILIZATION * 100.0
        )
    } else {
        "the workload fits".to_string()
    })
}

fn print_notes(warnings: &[String]) -> anyhow::Result<()> {
    output::line(PEAK_NOTE)?;
    warnings.iter().try_for_each(|warning| output::line(&format!("warning: {warning}")))
}

fn print_bill(cluster: &Cluster) -> anyhow::Result<()> {
    let line = |name: &str, dollars: f64| {
        output::line(&table::row(&BILL_COLUMNS, [name.to_string(), format!("{dollars:.0}")]))
    };
    output::line(&format!("\n{}", table::head(&BILL_COLUMNS)))?;
    cluster.bill.iter().try_for_each(|item| line(item.name, item.dollars_a_month))?;
    line("total", cluster.total_dollars_a_month)
}

/// Prints a field under its name in the JSON output.
fn print_row(name: &str, value: &Value) -> anyhow::Result<()> {
    output::line(&table::row(&COLUMNS, [name.replace('_', " "), shown(value)]))
}

fn print_inputs(fields: &Value) -> anyhow::Result<()> {
    for group in ["day", "zip_reads", "history", "measured"] {
        if let Some(values) = fields[group].as_object() {
            output::line(&format!("\n{}", group.replace('_', " ")))?;
            values.iter().try_for_each(|(name, value)| print_row(name, value))?;
        }
    }
    output::line(&format!("\n{}", table::head(&SOURCE_COLUMNS)))?;
    for (name, value) in fields["assumed"].as_object().into_iter().flatten() {
        let cells = [name.replace('_', " "), shown(value), shown(&fields["sources"][name])];
        output::line(&table::row(&SOURCE_COLUMNS, cells))?;
    }
    Ok(())
}

/// Prints the estimate for a cluster, followed by its inputs.
pub(super) fn cluster(plan: &Plan<Cluster>) -> anyhow::Result<()> {
    let fields = serde_json::to_value(plan)?;
    ROWS.iter().try_for_each(|name| print_row(name, &fields[name]))?;
    print_row("dollars a month for nodes and routers", &plan.size.dollars_a_month.into())?;
    print_notes(&plan.warnings)?;
    print_components(&plan.size.components)?;
    print_limits(plan, "these machines; see the reason of each limit above 100%")?;
    print_bill(&plan.size)?;
    print_inputs(&fields)
}

/// Prints the estimate for one server, followed by its inputs.
pub(super) fn server(plan: &Plan<Server>) -> anyhow::Result<()> {
    let fields = serde_json::to_value(plan)?;
    for name in SERVER_ROWS {
        // Whole numbers are copied into flags, which take no unit.
        let whole = fields[name].as_u64().map(|number| Value::from(number.to_string()));
        print_row(name, whole.as_ref().unwrap_or(&fields[name]))?;
    }
    print_notes(&plan.warnings)?;
    print_limits(plan, "this server; describe a larger one, or omit --serve to size a cluster")?;
    print_inputs(&fields)
}

//! The metrics of maintenance, and of listing values that could not be interpreted.

use platbook_listing::warnings::{METRIC, counts};
use platbook_runtime::Monitor;
use platbook_runtime::listen::ServiceStatus;
use platbook_server::metrics::{Counter, Gauge, Page};

use crate::survival::Survival;

/// The metrics of this process.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) survival: Survival,
    /// 1 while the tables refuse to follow a new cluster.
    pub(crate) held_back: Gauge,
    /// The files that this member is due to merge, including those it is merging.
    pub(crate) backlog_files: Gauge,
    pub(crate) backlog_bytes: Gauge,
    pub(crate) compacted_files: Counter,
    pub(crate) derived_rows: Counter,
    /// When this member last brought the derived tables up to date, in seconds since 1970.
    pub(crate) derived_at: Gauge,
}

impl ServiceStatus for Metrics {
    fn unready(&self, monitor: &Monitor) -> Option<String> {
        if self.held_back.get() > 0 {
            return Some("held back, because the tables belong to another cluster".to_string());
        }
        monitor.pending_restore().or_else(|| monitor.unready())
    }

    fn write_metrics(&self, page: &mut Page) {
        page.put("platbook_warehouse_held_back", self.held_back.get());
        page.put("platbook_warehouse_compaction_backlog_files", self.backlog_files.get());
        page.put("platbook_warehouse_compaction_backlog_bytes", self.backlog_bytes.get());
        page.put("platbook_warehouse_compacted_files_total", self.compacted_files.get());
        page.put("platbook_warehouse_derived_rows_total", self.derived_rows.get());
        page.put("platbook_warehouse_derived_timestamp_seconds", self.derived_at.get());
        self.survival.restorable().write_metrics(page, "history");
        for (field, count) in counts() {
            page.put_labelled(METRIC, &[("field", field)], count);
        }
    }
}

/// Logs the values that could not be interpreted, for a batch job without a metrics endpoint.
pub(crate) fn log_warnings() {
    for (field, count) in counts().filter(|(_, count)| *count > 0) {
        tracing::warn!(field, count, "some values could not be interpreted");
    }
}

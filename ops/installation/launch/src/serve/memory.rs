//! Divides one memory budget among the processes, and reports when they exceed it.
//!
//! On its own, each program sizes its caches as if it had the machine to itself. Those that can be
//! sized get half of the budget here. The other half is for the services with fixed buffers.

use std::time::Duration;

use platbook_installation::Service;
use toml::Table;

use super::server::Server;
use crate::setup::set;

/// The node gets one of this many parts of the budget.
pub const NODE_DIVISOR: i64 = 4;
/// The same for the router's cache of ZIPs.
pub const CACHE_DIVISOR: i64 = 32;
/// The budget of a server that sets none.
pub const DEFAULT_MIB: u32 = 4_096;
pub(super) const MIB_MIN: u32 = 2_048;
pub(super) const WATCH_INTERVAL: Duration = Duration::from_secs(60);
/// Lets an ingester hold a few batches of the largest messages.
const QUEUE_BYTES_MIN: i64 = 64 << 20;

pub(super) fn configure(server: &Server, tables: &mut Table) {
    let mib = server.settings.memory_mib();
    let bytes = i64::from(mib) << 20;
    set(tables, &["node", "memory_max"], bytes / NODE_DIVISOR);
    set(tables, &["sql", "memory_mib"], mib / 8);
    set(tables, &["router", "limits", "request_bytes_in_flight_max"], bytes / 32);
    set(tables, &["router", "limits", "cache_bytes_max"], bytes / CACHE_DIVISOR);
    let queues = server.processes.iter().filter(|one| one.service == Service::Ingest).count();
    if let Some(share) = (bytes / 16).checked_div(queues as i64) {
        set(tables, &["ingest", "held_bytes_max"], share.max(QUEUE_BYTES_MIN));
    }
}

/// Warns once each time that the processes outgrow the budget.
pub(super) struct Watch {
    budget_mib: u32,
    is_exceeded: bool,
}

impl Watch {
    pub(super) fn new(budget_mib: u32) -> Watch {
        Watch { budget_mib, is_exceeded: false }
    }

    pub(super) fn check<'a>(&mut self, processes: impl Iterator<Item = (&'a str, u32)>) {
        let mib: Vec<_> = processes.filter_map(|(name, id)| Some((name, heap_mib(id)?))).collect();
        let budget_mib = self.budget_mib;
        let is_exceeded = mib.iter().map(|(_, mib)| mib).sum::<u64>() > budget_mib.into();
        if is_exceeded && !self.is_exceeded {
            tracing::warn!(budget_mib, ?mib, "the processes use more memory than --memory-mib");
        }
        self.is_exceeded = is_exceeded;
    }
}

/// Excludes mapped files, such as the search index, whose pages the kernel can take back.
fn heap_mib(id: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? >> 10)
}

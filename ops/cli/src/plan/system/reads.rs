//! The traffic and the CPU time of reading whole ZIPs.

use serde::Serialize;

use super::{cores, needed};
use crate::plan::inputs::Costs;
use crate::plan::model::{COMPRESSED_RATIO, Machine, Workload};

/// The form in which a client receives a ZIP.
#[derive(Clone, Copy, Debug, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ZipFormat {
    /// Compressed as stored, which Platbook's clients request
    Frames,
    /// JSON that the router compresses
    Gzip,
    /// Uncompressed JSON
    Json,
}

/// Reads of whole ZIPs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ZipReads {
    pub(crate) per_second: f64,
    /// The number of listings in a response.
    pub(crate) listings: f64,
    /// The share of the reads that find the ZIP in the router's cache.
    pub(crate) cached: f64,
    pub(crate) format: ZipFormat,
}

impl ZipReads {
    pub(crate) fn response_bytes(&self, workload: &Workload, cost: &Costs) -> f64 {
        let ratio = match self.format {
            ZipFormat::Frames => COMPRESSED_RATIO,
            ZipFormat::Gzip => cost.gzip_bytes_per_raw_byte,
            ZipFormat::Json => 1.0,
        };
        self.listings * workload.bytes * ratio
    }

    /// Returns what the routers send to their clients.
    pub(crate) fn bytes_per_second(&self, workload: &Workload, cost: &Costs) -> f64 {
        self.per_second * self.response_bytes(workload, cost)
    }

    /// Returns what the nodes send to the routers, which is stored frames for every format.
    pub(crate) fn row_bytes_per_second(&self, workload: &Workload) -> f64 {
        self.per_second * (1.0 - self.cached) * self.listings * workload.bytes * COMPRESSED_RATIO
    }

    /// Returns the traffic of all nodes: the log, and the rows of uncached reads.
    pub(crate) fn node_bytes_per_second(&self, workload: &Workload) -> f64 {
        self.row_bytes_per_second(workload) + workload.log_rate()
    }

    /// Returns the number of nodes whose links carry that traffic.
    pub(crate) fn nodes(&self, workload: &Workload, machine: &Machine) -> u64 {
        needed(self.node_bytes_per_second(workload) / machine.network_rate)
    }

    pub(super) fn cores(&self, workload: &Workload, cost: &Costs) -> f64 {
        let (cached_us, uncached_us) = match self.format {
            ZipFormat::Frames => (cost.frames_cached_us_per_kb, cost.frames_uncached_us_per_kb),
            ZipFormat::Gzip => (cost.gzip_cached_us_per_kb, cost.gzip_uncached_us_per_kb),
            ZipFormat::Json => (cost.zip_cached_us_per_kb, cost.zip_uncached_us_per_kb),
        };
        let kb = self.per_second * self.listings * workload.bytes / 1e3;
        cores(kb, self.cached * cached_us + (1.0 - self.cached) * uncached_us)
    }
}

//! Flags that make a small store behave like one of production size.

use serde::Serialize;

use super::NodeSettings;
use super::workload::Traffic;
use crate::store::usual_shards;

/// The memory that the two keys of one generated listing take in a node's ordering cache.
const CACHED_BYTES_PER_LISTING: u64 = 357;

/// The case that the feed is measured in.
#[derive(Clone, Copy, Debug, clap::Args, Serialize)]
pub(super) struct Case {
    /// Shards in the feed. With many, a listing's register and its row are usually in different
    /// shards, so a write takes two steps [default: as a new cluster on this machine]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=400))]
    feed_shards: Option<u32>,
    /// Limit each node's ordering cache to about this percentage of the keys, within the same
    /// memory budget [default: the node's own limit]
    #[arg(long, value_name = "PERCENT")]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
    cached_keys: Option<u8>,
    /// Send nine in ten updates to a tenth of the listings
    #[arg(long)]
    skewed: bool,
}

impl Case {
    pub(super) fn shards(&self) -> u32 {
        self.feed_shards.unwrap_or_else(usual_shards)
    }

    /// Returns the traffic of the updates, which is `uniform` unless they are skewed.
    pub(super) fn updates(&self, uniform: Traffic) -> Traffic {
        if self.skewed { Traffic::SkewedUpdates } else { uniform }
    }

    /// Returns the environment of the nodes. A release without the cache ignores its limit.
    pub(super) fn env(&self, settings: NodeSettings, listings: usize) -> Vec<(&str, String)> {
        let limit = self.cached_keys.map(|percent| {
            let bytes = listings as u64 * CACHED_BYTES_PER_LISTING * u64::from(percent) / 100;
            ("PLATBOOK_ORDERING_CACHE_MAX", bytes.to_string())
        });
        let settings = settings.env().iter().map(|(name, value)| (*name, (*value).to_string()));
        settings.chain(limit).collect()
    }
}

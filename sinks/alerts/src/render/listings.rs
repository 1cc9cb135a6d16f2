//! Reads and values the listings of a batch of emails, which often share them.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use futures_util::future::join_all;
use platbook_client::{Client, Error};
use tokio::sync::OnceCell;

use crate::comps::{Comps, Unavailable, Valuation};

/// The number of listings in one read from the store.
pub(crate) const READ_MAX: usize = 100;
/// The size at which a batch stops keeping listings in memory.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The number of valuations that a batch keeps in memory.
const ESTIMATES_MAX: usize = 1_000;
/// The number of concurrent reads of a prefetch.
const PREFETCH_READS: usize = 4;
/// A shard that is unavailable delays the emails about other shards by no more than this.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// It must be created after the batch's events were read, so that no listing is older than its
/// event.
pub(crate) struct Listings {
    client: Client,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// `None` stands for a deleted listing.
    bodies: HashMap<String, Option<Bytes>>,
    bytes: usize,
    estimates: HashMap<String, Arc<OnceCell<Estimated>>>,
}

type Estimated = Result<Option<Valuation>, Unavailable>;

impl Listings {
    pub(crate) fn new(client: &Client) -> Listings {
        Listings { client: client.clone(), cache: Mutex::default() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Reads listings in few requests, as far as they fit. Each email reads what is then missing,
    /// and meets any error itself.
    pub(crate) async fn prefetch(&self, mut ids: Vec<&str>) {
        let mut seen = HashSet::new();
        ids.retain(|id| seen.insert(*id));
        let read = async {
            for ids in ids.chunks(PREFETCH_READS * READ_MAX) {
                if self.cache().bytes >= CACHE_BYTES_MAX {
                    break;
                }
                join_all(ids.chunks(READ_MAX).map(|ids| self.bodies(ids.to_vec()))).await;
            }
        };
        let _ = tokio::time::timeout(PREFETCH_TIMEOUT, read).await;
    }

    /// Returns the bodies of up to [`READ_MAX`] listings, or `None` for those that do not exist.
    pub(crate) async fn bodies(&self, ids: Vec<&str>) -> Result<Vec<Option<Bytes>>, Error> {
        let mut bodies = vec![None; ids.len()];
        let mut missing = Vec::new();
        for (at, id) in ids.iter().enumerate() {
            match self.cache().bodies.get(*id) {
                Some(body) => bodies[at].clone_from(body),
                None => missing.push(at),
            }
        }
        if missing.is_empty() {
            return Ok(bodies);
        }
        let wanted: Vec<&str> = missing.iter().map(|at| ids[*at]).collect();
        let found = self.client.compare(wanted).await?;
        let mut cache = self.cache();
        for (at, listing) in missing.into_iter().zip(found) {
            bodies[at] = listing.map(|listing| listing.into_body());
            if cache.bytes < CACHE_BYTES_MAX {
                cache.bytes += ids[at].len() + bodies[at].as_ref().map_or(0, Bytes::len);
                cache.bodies.insert(ids[at].to_string(), bodies[at].clone());
            }
        }
        Ok(bodies)
    }

    /// Values a listing, once for the whole batch. Returns `None` if it was deleted or hidden.
    pub(crate) async fn estimate(&self, comps: &Comps, id: &str) -> Estimated {
        let cell = {
            let estimates = &mut self.cache().estimates;
            if estimates.len() == ESTIMATES_MAX {
                estimates.clear();
            }
            estimates.entry(id.to_string()).or_default().clone()
        };
        cell.get_or_init(|| comps.estimate(id)).await.clone()
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

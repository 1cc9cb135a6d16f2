//! Trains compression dictionaries in the background, following the [`Schedule`].
//!
//! Several routers may train concurrently. The system shard keeps the first successor that it
//! receives for the current dictionary, and all routers use that one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::rpc::PutDictionary;
use platbook_protocol::{ShardId, codec};
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::{info, warn};

use super::training::{Samples, Schedule, Trial, trial};
use crate::dictionaries::Dictionaries;
use crate::nodes::Leaders;

/// How long to try to fetch or store a dictionary.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Samples the listings that the router writes.
pub(crate) struct Trainer {
    leaders: Leaders,
    dictionaries: Arc<Dictionaries>,
    schedule: Mutex<Schedule>,
}

impl Trainer {
    /// Creates a trainer that stores its dictionaries in the system shard.
    pub(crate) fn new(leaders: Leaders, dictionaries: Arc<Dictionaries>) -> Arc<Trainer> {
        Arc::new(Trainer { leaders, dictionaries, schedule: Mutex::default() })
    }

    /// Records a minified listing and the size of its frame. Call it within the runtime, because it
    /// may start a task.
    pub(crate) fn offer(self: &Arc<Self>, listing: &[u8], frame_bytes: usize) {
        let current = self.leaders.cluster_view().dictionary();
        let Some(samples) = self.schedule().offer(current, listing, frame_bytes) else { return };
        let this = self.clone();
        tokio::spawn(async move {
            let (id, ratio) = match this.train(current, samples).await {
                Ok((id, ratio)) => (id, Some(ratio)),
                Err(error) => {
                    warn!(%error, "training a dictionary failed; collecting new samples");
                    (current, None)
                }
            };
            this.schedule().on_trained(id, ratio);
        });
    }

    /// Returns the dictionary to use from now on, and its compression ratio.
    async fn train(
        &self,
        latest: u32,
        samples: Samples,
    ) -> Result<(u32, f64), Box<dyn std::error::Error + Send + Sync>> {
        info!(listings = samples.len(), "training a dictionary");
        let current = self.dictionaries.get(latest, Instant::now() + TIMEOUT).await?;
        let Trial { adopted, ratio } =
            blocking(move || trial(&samples, current.as_deref())).await??;
        let Some(bytes) = adopted else { return Ok((latest, ratio)) };
        let request = codec::encode(&PutDictionary { latest, bytes });
        let (deadline, encode) = (Instant::now() + TIMEOUT, || request.clone().into());
        let id =
            self.leaders.once::<u32>(ShardId::SYSTEM, "put-dictionary", deadline, encode).await?;
        info!(id, ratio, "using a new dictionary");
        self.leaders.cluster_view().learn_dictionary(id);
        Ok((id, ratio))
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Checks this router's `--ordering` against the [cluster's mode](platbook_protocol::ordering).
//!
//! A mismatched router keeps running, because it may be embedded in a node. It is not ready, and
//! rejects writes with a service error so that an ingester retries instead of quarantining.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use platbook_protocol::map::ClusterId;
use platbook_protocol::ordering::{CLOCKED, ResolveOrdering, SEQUENCED};
use platbook_protocol::problem::Code;
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;
use tracing::error;

use crate::config::Ordering;
use crate::error::Failure;
use crate::nodes::Leaders;
use crate::problem::ApiError;

/// Timeout of a lookup whose failure is tolerated.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// This router's mode, and the cluster's once it is known.
pub(crate) struct OrderingGuard {
    own: &'static str,
    leaders: Leaders,
    stored: ArcSwapOption<(ClusterId, String)>,
}

impl OrderingGuard {
    pub(crate) fn new(own: Ordering, leaders: Leaders) -> OrderingGuard {
        let own = match own {
            Ordering::Clocked => CLOCKED,
            Ordering::Sequenced => SEQUENCED,
        };
        OrderingGuard { own, leaders, stored: ArcSwapOption::empty() }
    }

    /// Authorizes a write, and records this router's mode if the cluster has none.
    pub(crate) async fn check(&self, deadline: Instant) -> Result<(), Failure> {
        let stored = self.resolve(Some(self.own), deadline).await?;
        match stored.and_then(|stored| self.mismatch(&stored.1)) {
            Some(reason) => {
                Err(Failure::Unavailable { shard: ShardId::SYSTEM, reason: reason.into() })
            }
            None => Ok(()),
        }
    }

    /// Fails if the modes are known to differ. Call this before parsing messages, which the wrong
    /// mode would reject as invalid.
    pub(crate) async fn verify(&self) -> Result<(), ApiError> {
        let mismatch = self.mismatch(&self.mode().await);
        mismatch.map_or(Ok(()), |reason| Err(ApiError::new(Code::NotReady, reason)))
    }

    /// Returns the cluster's mode if it is known, and otherwise this router's.
    pub(crate) async fn mode(&self) -> String {
        match self.resolve(None, Instant::now() + LOOKUP_TIMEOUT).await {
            Ok(Some(stored)) => stored.1.clone(),
            Ok(None) | Err(_) => self.own.to_string(),
        }
    }

    fn mismatch(&self, stored: &str) -> Option<String> {
        let own = self.own;
        (stored != own).then(|| {
            format!(
                "the cluster uses {stored} ordering, but this router uses {own}: restart it with \
                 --ordering {stored}"
            )
        })
    }

    async fn resolve(
        &self,
        proposed: Option<&str>,
        deadline: Instant,
    ) -> Result<Option<Arc<(ClusterId, String)>>, Failure> {
        let shard = ShardId::SYSTEM;
        let Some(map) = self.leaders.cluster_view().map() else {
            let reason = "no storage node has returned a shard map".into();
            return Err(Failure::Unavailable { shard, reason });
        };
        let known = self.stored.load_full().filter(|stored| stored.0 == map.cluster);
        if known.is_some() {
            return Ok(known);
        }
        // A timeout is a definite failure for the caller, whose messages have not been sent.
        let found =
            self.leaders.read::<Option<String>>(shard, "ordering", deadline, |deadline_ms| {
                let proposed = proposed.map(String::from);
                codec::encode(&ResolveOrdering { deadline_ms, proposed }).into()
            });
        let Some(mode) = found.await? else { return Ok(None) };
        if let Some(reason) = self.mismatch(&mode) {
            error!(%reason, "this router refuses writes");
        }
        let stored = Some(Arc::new((map.cluster, mode)));
        self.stored.store(stored.clone());
        Ok(stored)
    }
}

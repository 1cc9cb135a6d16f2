//! Decides whether the tables may follow another cluster.
//!
//! The first snapshot of that cluster records every listing that it lacks as deleted. That is right
//! after a restore or a recovery, but not if a lost server was merely reinstalled. Any other
//! cluster must therefore have most of the tables' listings, or the operator's consent.

use std::sync::Arc;

use anyhow::anyhow;
use platbook_client::Client;
use platbook_client::changes::Filter;
use platbook_delta::scope::Scope;
use platbook_protocol::backup::RestoreState;
use platbook_runtime::verify::{PARTITIONS, Versions, scan_store};
use platbook_runtime::{ClusterIdentity, SinkError};
use tokio::time::Instant;

use crate::metrics::Metrics;
use crate::ranges;
use crate::table::Table;
use crate::verify::{key, scan_table};

/// The share of the listings that may have ended before a fresh copy was loaded.
const MISSING_PERCENT_MAX: u64 = 20;
/// The pause after a comparison, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;

/// The live listings of the tables, and how many of them a cluster lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Loss {
    live: u64,
    missing: u64,
}

impl Loss {
    /// While the loss shrinks, a load is in progress and may still bring the other listings.
    fn is_tolerable(self, previous: Option<Loss>) -> bool {
        let is_settled = previous.is_none_or(|previous| previous.missing <= self.missing);
        self.missing == 0 || (is_settled && self.missing * 100 <= self.live * MISSING_PERCENT_MAX)
    }
}

/// Returns whether one identity was derived from the other by a recovery or a rewind. Both keep the
/// low 64 bits of the cluster ID.
fn is_same_lineage(one: &str, other: &str) -> bool {
    one.get(16..32).is_some_and(|lineage| other.get(16..32) == Some(lineage))
}

/// The comparison that keeps the tables from a cluster.
struct Refusal {
    cluster: ClusterIdentity,
    /// Nothing writes changes meanwhile, so the tables are read only once.
    tables: Versions,
    loss: Loss,
    repeat_at: Instant,
}

/// Judges each cluster in which the tables have no position yet.
pub(crate) struct Succession {
    client: Client,
    /// The cluster ID in `--accept-cluster`.
    accepted: Option<String>,
    metrics: Arc<Metrics>,
    refusal: Option<Refusal>,
}

impl Succession {
    pub(crate) fn new(client: Client, accepted: Option<String>, metrics: Arc<Metrics>) -> Self {
        Succession { client, accepted, metrics, refusal: None }
    }

    /// If `cluster` may succeed the cluster `previous`, returns its state and whether it was
    /// restored or recovered. A refusal is a transient error, because a restore or a load ends it.
    pub(crate) async fn admit(
        &mut self,
        table: &Table,
        previous: &str,
        cluster: ClusterIdentity,
    ) -> Result<(RestoreState, bool), SinkError> {
        let status = self.client.admin().restore_status().await.map_err(SinkError::transient)?;
        let state = status.state;
        let is_restored = status.token.is_some();
        let identity = cluster.to_string();
        let id = identity.split('-').next().unwrap_or_default();
        let is_heir = match state {
            RestoreState::Empty => false,
            // The runtime waits for the end of the restore.
            RestoreState::Restoring => true,
            RestoreState::Serving => is_restored || is_same_lineage(previous, &identity),
        };
        if is_heir || self.accepted.as_deref() == Some(id) {
            return Ok((state, is_heir));
        }
        self.compare(table, cluster).await.map_err(SinkError::Transient)?;
        let Some(Refusal { loss: Loss { live, missing }, .. }) = self.refusal else {
            return Ok((state, false));
        };
        self.metrics.held_back.set(1);
        Err(SinkError::Transient(anyhow!(
            "the tables belong to another cluster, and this one lacks {missing} of their {live} \
             listings; restore the backup, load the listings, choose another --warehouse, or \
             record them as deleted with --accept-cluster {id}"
        )))
    }

    /// Ends the hold, because the tables follow the router's cluster.
    pub(crate) fn release(&mut self) {
        self.refusal = None;
        self.metrics.held_back.set(0);
    }

    /// Renews or removes the refusal, if a comparison is due.
    async fn compare(&mut self, table: &Table, cluster: ClusterIdentity) -> anyhow::Result<()> {
        self.refusal.take_if(|refusal| refusal.cluster != cluster);
        if self.refusal.as_ref().is_some_and(|refusal| Instant::now() < refusal.repeat_at) {
            return Ok(());
        }
        let started = Instant::now();
        let store =
            scan_store(&self.client, Filter::new(), |row| key(row.zip.as_str(), row.id.as_str()));
        let store = store.await?;
        let (tables, previous) = match self.refusal.take() {
            Some(refusal) => (refusal.tables, Some(refusal.loss)),
            None => {
                let whole = table.sibling(table.name(), Scope::all()).await?;
                (scan_table(&whole, &[ranges::ALL]).await?, None)
            }
        };
        let counting = move || count_loss(&store, &tables).map(|loss| (loss, tables));
        let (loss, tables) = tokio::task::spawn_blocking(counting).await??;
        if !loss.is_tolerable(previous) {
            let repeat_at = Instant::now() + started.elapsed() * PAUSE_FACTOR;
            self.refusal = Some(Refusal { cluster, tables, loss, repeat_at });
        }
        Ok(())
    }
}

fn count_loss(store: &Versions, tables: &Versions) -> anyhow::Result<Loss> {
    let mut loss = Loss::default();
    for partition in 0..PARTITIONS {
        let stored = store.partition(partition)?;
        for (key, _) in tables.partition(partition)?.iter().filter(|(_, last)| last.is_live) {
            loss.live += 1;
            loss.missing += u64::from(stored.get(key).is_none_or(|version| !version.is_live));
        }
    }
    Ok(loss)
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;

    use super::*;

    #[test]
    fn a_small_loss_is_tolerated_once_it_has_stopped_shrinking() {
        let loss = |missing| Loss { live: 200, missing };
        for (previous, missing, expected) in [
            (None, 199, false),
            (Some(41), 41, false),
            (None, 40, true),
            (Some(90), 40, false),
            (Some(40), 40, true),
            (Some(90), 0, true),
        ] {
            assert_eq!(loss(missing).is_tolerable(previous.map(loss)), expected, "{missing}");
        }
    }

    #[test]
    fn recoveries_and_rewinds_keep_the_lineage() {
        let lost = ClusterId(7);
        for (next, expected) in
            [(lost, true), (lost.successor(u64::MAX), true), (ClusterId(8), false)]
        {
            assert_eq!(is_same_lineage(&format!("{lost}-1"), &format!("{next}-3")), expected);
        }
    }
}

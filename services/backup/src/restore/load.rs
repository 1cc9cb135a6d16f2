//! Writes the merged records to the cluster in concurrent batches.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use platbook_client::Client;
use platbook_protocol::backup::{Rejection, RestoreBatch};
use platbook_protocol::ordering::CLOCKED;
use platbook_server::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::ProgressLog;
use super::merge::{Merger, OrderingSource};
use super::omissions::Omissions;

/// How long a batch is retried while the cluster is unavailable.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// The time allowed for all routers to learn of the restore and end their change streams, and for
/// a concurrent restore to record its source. Only the one that is recorded last can then write.
const ANNOUNCEMENT: Duration = Duration::from_secs(1);
const BATCH_BYTES: usize = 1 << 20;
const BATCHES_IN_FLIGHT: usize = 8;
/// The restore ends if this many records are rejected before the first listing is accepted.
const REJECTED_AT_START_MAX: u64 = 1_000;

/// The numbers of restored and rejected records.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Totals {
    pub(super) listings: u64,
    pub(super) deletes: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) quarantined: u64,
    /// The listings that were omitted. Their tombstones count as deletes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) forgotten: u64,
    pub(super) refused: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(super) async fn load(
    client: &Client,
    source: &str,
    mut merger: Merger,
    ordering: OrderingSource,
    mut omissions: Omissions,
) -> anyhow::Result<Totals> {
    omissions.refresh().await?;
    let admin = &client.with_deadline(WRITE_TIMEOUT).admin();
    let status = admin.cluster_status().await.context("cannot read the state of the cluster")?;
    // If the cluster's clock is behind, it must refuse right times instead of receiving wrong ones.
    let now = Clock::system().wall().max(status.now.unwrap_or_default());
    merger.now = (status.ordering == CLOCKED).then_some(now);
    let recorded = admin.restore_batch_from(source, &RestoreBatch::default()).await;
    recorded.context("cannot record the backup in the cluster")?;
    tokio::time::sleep(ANNOUNCEMENT).await;
    let (sender, mut batches) = mpsc::channel(1);
    let merging =
        tokio::task::spawn_blocking(move || send_batches(merger, ordering, &omissions, &sender));
    let mut written = stream::poll_fn(|context| batches.poll_recv(context))
        .map(|(batch, percent)| async move {
            (admin.restore_batch_from(source, &batch).await, batch, percent)
        })
        .buffered(BATCHES_IN_FLIGHT);
    let mut totals = Totals::default();
    let mut progress = ProgressLog::start("loading the cluster");
    while let Some((rejected, batch, percent)) = written.next().await {
        totals.add(&batch, &rejected.context("cannot write to the cluster; retry with --resume")?);
        let is_hopeless = totals.listings == 0 && totals.refused >= REJECTED_AT_START_MAX;
        ensure!(!is_hopeless, "the cluster refuses every listing; see the log for the cause");
        progress.report(percent);
    }
    let merged = merging.await.context("the merge task failed")?;
    totals.forgotten = merged.context("cannot merge the sorted records")?;
    Ok(totals)
}

/// Returns the number of listings that were omitted.
fn send_batches(
    merger: Merger,
    source: OrderingSource,
    omissions: &Omissions,
    sender: &mpsc::Sender<(RestoreBatch, u64)>,
) -> anyhow::Result<u64> {
    let mut omitted = 0;
    let mut batch = RestoreBatch::default();
    let mut bytes = 0;
    merger.finish(source, |mut merged| {
        omitted += u64::from(omissions.apply(&mut merged));
        let body = merged.listing.as_ref().and_then(|listing| listing.listing.as_ref());
        bytes += body.map_or(0, |body| body.get().len());
        if let Some(message) = &merged.message {
            bytes += serde_json::to_vec(message)?.len();
        }
        batch.listings.extend(merged.listing);
        batch.quarantine.extend(merged.message);
        if bytes >= BATCH_BYTES || batch.records() >= RestoreBatch::RECORDS_MAX {
            bytes = 0;
            sender.blocking_send((std::mem::take(&mut batch), merged.percent))?;
        }
        Ok(())
    })?;
    sender.blocking_send((batch, 100))?;
    Ok(omitted)
}

impl Totals {
    fn add(&mut self, batch: &RestoreBatch, rejected: &[Rejection]) {
        let listings = batch.listings.iter().map(|one| (&one.id, Some(one.listing.is_some())));
        let messages = batch.quarantine.iter().map(|(id, _)| (id, None));
        for (index, (id, is_live)) in listings.chain(messages).enumerate() {
            match (rejected.iter().find(|rejection| rejection.index == index), is_live) {
                (Some(rejection), _) => {
                    tracing::error!(id, error = rejection.detail, "the cluster rejected a record");
                    self.refused += 1;
                }
                (None, Some(true)) => self.listings += 1,
                (None, Some(false)) => self.deletes += 1,
                (None, None) => self.quarantined += 1,
            }
        }
    }
}

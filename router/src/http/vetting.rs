//! Follows up the sparse upserts that a register refuses, and the opt-outs that lose in it.
//!
//! The register may only lack a sketch of its listing. The router therefore reads the listing and
//! repeats the upsert with that sketch. A second refusal at the same revision is final.
//!
//! An opt-out may have lost to a newer fragment that says nothing about it. The router reads the
//! winner, and in that case repeats the opt-out on the condition that the winner is still current.
//! The opt-out is acknowledged only afterwards, so a redelivery completes an interrupted repeat.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use platbook_protocol::conditional::WriteKey;
use platbook_protocol::coordination::Verdict;
use platbook_protocol::rpc::Consistency;
use platbook_protocol::vetting::Policy;
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::{ListingId, Revision, ShardId};
use tokio::time::Instant;

use super::rendering;
use crate::app::App;
use crate::error::Failure;
use crate::read::by_id;
use crate::write::write_batch::write_all;
use crate::write::{Delivery, Mode, WriteResult};

/// Each read may hold a listing of 1 MiB.
const CONCURRENT_READS: usize = 16;
const CHANGED: &str = "the listing changed while it was read";

/// Writes `deliveries` until `deadline`, and returns their results in the same order.
pub(super) async fn write_vetted(
    app: &Arc<App>,
    deliveries: Vec<Delivery>,
    deadline: Instant,
) -> Vec<WriteResult> {
    let opt_outs = checked(&deliveries, |sketch| sketch.denied != 0);
    let mut results = write_sparse(app, deliveries, deadline).await;
    let mut reads = Vec::new();
    for (index, delivery) in opt_outs {
        if let WriteResult::Verdict(Verdict::Acknowledge { is_own: false, .. }) = results[index] {
            reads.push(async move { (index, overruling(app, delivery, deadline).await) });
        }
    }
    let (mut indices, mut repeated) = (Vec::new(), Vec::new());
    for (index, read) in stream::iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await {
        match read {
            Ok(None) => {}
            Ok(Some(delivery)) => {
                indices.push(index);
                repeated.push(delivery);
            }
            Err(failure) => results[index] = WriteResult::Failed(failure),
        }
    }
    if repeated.is_empty() {
        return results;
    }
    for (index, result) in indices.into_iter().zip(write(app, repeated, deadline).await) {
        results[index] = match result {
            WriteResult::Verdict(Verdict::PreconditionFailed { .. }) => {
                WriteResult::Failed(unavailable(CHANGED))
            }
            result => result,
        };
    }
    results
}

/// Returns the conditional write that puts an opt-out in place of the stored listing, if it must.
async fn overruling(
    app: &Arc<App>,
    opt_out: Delivery,
    deadline: Instant,
) -> Result<Option<Delivery>, Failure> {
    let stored = stored_sketch(app, &opt_out.prepared.id, deadline).await?;
    let sketch = opt_out.vetting.map(|vetting| vetting.sketch);
    let fragment = stored.filter(|(_, stored)| sketch.is_some_and(|own| own.overrules(stored)));
    Ok(fragment.map(|(revision, _)| {
        let mode = Mode::Keyed(WriteKey::from_bits(rand::random()));
        Delivery { if_match: Some(revision), mode, ..opt_out.vetted(sketch, Policy::Replace) }
    }))
}

/// Copies the checked upserts that may have to be repeated, with their positions.
fn checked(deliveries: &[Delivery], is_wanted: fn(&Sketch) -> bool) -> Vec<(usize, Delivery)> {
    (deliveries.iter().enumerate())
        .filter(|(_, delivery)| {
            delivery
                .vetting
                .is_some_and(|one| one.policy == Policy::Check && is_wanted(&one.sketch))
        })
        .map(|(index, delivery)| (index, delivery.clone()))
        .collect()
}

async fn write(app: &Arc<App>, deliveries: Vec<Delivery>, deadline: Instant) -> Vec<WriteResult> {
    let request = app.next_request_number();
    write_all(app.shards.clone(), app.preparer.clone(), request, deliveries, deadline).await
}

/// Like [`write`], but repeats the sparse upserts that are refused.
async fn write_sparse(
    app: &Arc<App>,
    deliveries: Vec<Delivery>,
    deadline: Instant,
) -> Vec<WriteResult> {
    let sparse = checked(&deliveries, Sketch::is_sparse);
    let mut results = write(app, deliveries, deadline).await;
    let mut reads = Vec::new();
    for (index, delivery) in sparse {
        let WriteResult::LiftsOptOut { revision } = results[index] else { continue };
        reads.push(async move {
            let stored = stored_sketch(app, &delivery.prepared.id, deadline).await;
            let sketch = delivery.vetting.map(|vetting| vetting.sketch);
            let policy = stored.map(|stored| {
                // No rule reads this of the older version, and an earlier level cannot store it.
                let stored = Sketch { has_ended: false, ..stored.unwrap_or_default().1 };
                Policy::CheckAgainst(revision, stored)
            });
            (index, policy.map(|policy| delivery.vetted(sketch, policy)))
        });
    }
    if reads.is_empty() {
        return results;
    }
    let (mut indices, mut repeated) = (Vec::new(), Vec::new());
    for (index, read) in stream::iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await {
        match read {
            Ok(delivery) => {
                indices.push(index);
                repeated.push(delivery);
            }
            Err(failure) => results[index] = WriteResult::Failed(failure),
        }
    }
    for (index, result) in indices.into_iter().zip(write(app, repeated, deadline).await) {
        results[index] = match result {
            WriteResult::LiftsOptOut { .. } if result != results[index] => {
                WriteResult::Failed(unavailable(CHANGED))
            }
            result => result,
        };
    }
    results
}

/// Returns the revision and the sketch of a listing, if a version of it has been written.
async fn stored_sketch(
    app: &Arc<App>,
    id: &ListingId,
    deadline: Instant,
) -> Result<Option<(Revision, Sketch)>, Failure> {
    let (shards, request) = (app.shards.clone(), app.next_request_number());
    let read = by_id::read(shards, request, Consistency::Linearizable, id.clone(), deadline);
    let Some(found) = read.await? else { return Ok(None) };
    let body = rendering::listing(app, id, found.frame).await;
    let body = body.map_err(|error| unavailable(error.detail()))?;
    let listing = app.preparer.parser().stored_listing(&body, id).ok();
    // Nothing shows that a listing which cannot be parsed may be published.
    let hidden = Sketch { denied: Sketch::LISTING, ..Sketch::default() };
    Ok(Some((
        found.revision,
        listing.as_ref().and_then(|listing| listing.sketch).unwrap_or(hidden),
    )))
}

fn unavailable(reason: &str) -> Failure {
    Failure::Unavailable { shard: ShardId::SYSTEM, reason: reason.into() }
}

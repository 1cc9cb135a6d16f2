//! Follows up the sparse upserts that a register refuses.
//!
//! The register may only lack a sketch of its listing. The router therefore reads the listing and
//! repeats the upsert with that sketch. A second refusal at the same revision is final.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use platbook_protocol::coordination::Verdict;
use platbook_protocol::internal::{Policy, Sketch, sketch_of};
use platbook_protocol::rpc::Consistency;
use platbook_protocol::{ListingId, Revision, ShardId};
use tokio::time::Instant;

use super::rendering;
use crate::app::App;
use crate::error::Failure;
use crate::read::by_id;
use crate::write::write_batch::write_all;
use crate::write::{Delivery, WriteResult};

/// Each read may hold a listing of 1 MiB.
const CONCURRENT_READS: usize = 16;

/// Writes `deliveries` until `deadline`, and returns their results in the same order.
pub(super) async fn write_vetted(
    app: &Arc<App>,
    deliveries: Vec<Delivery>,
    deadline: Instant,
) -> Vec<WriteResult> {
    let write = |deliveries| {
        let request = app.next_request_number();
        write_all(app.shards.clone(), app.preparer.clone(), request, deliveries, deadline)
    };
    let sparse: Vec<(usize, Delivery)> = (deliveries.iter().enumerate())
        .filter(|(_, delivery)| {
            delivery
                .vetting
                .is_some_and(|one| one.policy == Policy::Check && one.sketch.is_sparse())
        })
        .map(|(index, delivery)| (index, delivery.clone()))
        .collect();
    let mut results = write(deliveries).await;
    let mut reads = Vec::new();
    for (index, delivery) in sparse {
        let Some(revision) = refused_at(&results[index]) else { continue };
        reads.push(async move {
            let stored = stored_sketch(app, &delivery.prepared.id, deadline).await;
            let sketch = delivery.vetting.map(|vetting| vetting.sketch);
            let policy = stored.map(|stored| Policy::CheckAgainst(revision, stored));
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
    for (index, result) in indices.into_iter().zip(write(repeated).await) {
        results[index] = match refused_at(&result) {
            None => result,
            Some(_) if result == results[index] => WriteResult::LiftsOptOut,
            Some(_) => WriteResult::Failed(unavailable("the listing changed while it was read")),
        };
    }
    results
}

fn refused_at(result: &WriteResult) -> Option<Revision> {
    match result {
        WriteResult::Verdict(Verdict::PreconditionFailed { revision }) => Some(*revision),
        _ => None,
    }
}

/// Returns an empty sketch if no version of the listing has been written.
async fn stored_sketch(
    app: &Arc<App>,
    id: &ListingId,
    deadline: Instant,
) -> Result<Sketch, Failure> {
    let (shards, request) = (app.shards.clone(), app.next_request_number());
    let read = by_id::read(shards, request, Consistency::Linearizable, id.clone(), deadline);
    let Some(found) = read.await? else { return Ok(Sketch::default()) };
    let body = rendering::listing(app, id, found.frame).await;
    let body = body.map_err(|error| unavailable(error.detail()))?;
    let listing = app.preparer.parser().stored_listing(&body, id).ok();
    // Nothing shows that a listing which cannot be parsed may be published.
    let hidden = Sketch { denied: Sketch::LISTING, ..Sketch::default() };
    Ok(listing.as_ref().and_then(sketch_of).unwrap_or(hidden))
}

fn unavailable(reason: &str) -> Failure {
    Failure::Unavailable { shard: ShardId::SYSTEM, reason: reason.into() }
}

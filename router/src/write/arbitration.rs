//! Drives the [`Arbitration`] of a conditional write that the register has refused.

use std::time::Duration;

use platbook_protocol::backoff::{Backoff, NO_JITTER};
use platbook_protocol::conditional::{Arbitration, ArbitrationStep, Ruling};
use platbook_protocol::repair::Repair;
use platbook_protocol::rpc::{Consistency, RegisterView};
use platbook_protocol::{ListingId, Revision, ShardId, Slot};
use tokio::time::Instant;

use crate::app::App;
use crate::error::Failure;
use crate::nodes::repair;
use crate::nodes::split::by_slot;
use crate::read::by_id;

/// How long a decision may take to write its row before it is fenced. This exceeds the time after
/// which a leader completes a write whose body it holds.
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Repeats the arbitration until its ruling is not [`Ruling::Wait`]. `holds` evaluates the client's
/// condition for the visible revision.
pub(crate) async fn arbitrate(
    app: &App,
    id: &ListingId,
    holds: impl Fn(Option<Revision>) -> bool,
    deadline: Instant,
) -> Result<Ruling, Failure> {
    let began = Instant::now();
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut to_fence = None;
    loop {
        let pending = match rule(app, id, Arbitration::new(to_fence), &holds, deadline).await? {
            Ruling::Wait { pending } => pending,
            ruling => return Ok(ruling),
        };
        // A fence is safe at any time, so the age of the revision only avoids a needless wait.
        let age = Duration::from_millis(app.clock.estimate().0.saturating_sub(pending.time().0));
        to_fence = (age.max(began.elapsed()) >= PATIENCE).then_some(pending);
        let pause = backoff.next_delay(NO_JITTER);
        if Instant::now() + pause >= deadline {
            return Err(unavailable("an earlier write to the listing is incomplete"));
        }
        tokio::time::sleep(pause).await;
    }
}

async fn rule(
    app: &App,
    id: &ListingId,
    mut arbitration: Arbitration,
    holds: impl Fn(Option<Revision>) -> bool,
    deadline: Instant,
) -> Result<Ruling, Failure> {
    loop {
        match arbitration.next() {
            ArbitrationStep::ReadRegister => {
                arbitration.on_register(by_slot(deadline, || register(app, id, deadline)).await?);
            }
            ArbitrationStep::Fence { zip, revision } => {
                let fence = || async {
                    let shard = shard_of(app, Slot::of_zip(&zip))?;
                    let fence = Repair::FenceListing { zip, id: id.as_str().into(), revision };
                    repair::propose(app.shards.leaders(), shard, fence, deadline).await
                };
                by_slot(deadline, fence).await?;
                arbitration.on_fenced();
            }
            ArbitrationStep::ReadListing => {
                let (shards, request) = (app.shards.clone(), app.next_request_number());
                let read =
                    by_id::read(shards, request, Consistency::Linearizable, id.clone(), deadline);
                let visible = read.await?.map(|found| found.revision);
                return Ok(arbitration.on_listing(visible, holds(visible)));
            }
        }
    }
}

async fn register(
    app: &App,
    id: &ListingId,
    deadline: Instant,
) -> Result<Option<RegisterView>, Failure> {
    let (shard, request) = (shard_of(app, Slot::of_id(id.as_str()))?, app.next_request_number());
    let read =
        app.shards.registers(shard, request, Consistency::Linearizable, vec![id.clone()], deadline);
    read.await.pop().unwrap_or_else(|| Err(unavailable("the batch returned no result")))
}

/// Returns the shard that owns `slot`.
pub(crate) fn shard_of(app: &App, slot: Slot) -> Result<ShardId, Failure> {
    app.cluster_view.shard_of(slot).ok_or_else(|| unavailable("no shard owns the slot"))
}

fn unavailable(reason: &str) -> Failure {
    Failure::Unavailable { shard: ShardId::SYSTEM, reason: reason.into() }
}

//! Finds and lowers the times in registers that a wrong clock has put in the future.
//!
//! No index leads to them, so this reads all registers, in as many requests as it takes.

use std::collections::BTreeMap;

use platbook_protocol::backup::{OrderingCursor, OrderingRecord, SavedRegister};
use platbook_protocol::future::future_time;
use platbook_protocol::repair::{REPAIRS_MAX, Repair};
use platbook_protocol::{ShardId, Slot, TimeMs};
use serde::Serialize;
use tokio::time::Instant;

use super::backup::{is_sequenced, read_page};
use crate::app::App;
use crate::error::Failure;
use crate::nodes::repair::propose_all;
use crate::nodes::split::by_slot;
use crate::write::arbitration::shard_of;

/// A request reads no further page once it has found this many listings.
const LISTINGS_MAX: usize = 1_000;

/// A listing whose latest message has a send time in the future.
#[derive(Debug, Serialize)]
pub(super) struct FutureListing {
    id: String,
    sent: TimeMs,
    deleted: bool,
}

/// The result of reading some of the registers.
#[derive(Debug, Default, Serialize)]
pub(super) struct Found {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) listings: Vec<FutureListing>,
    /// The position of the registers that remain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<OrderingCursor>,
}

/// Reads the registers from `cursor` on, for up to half of the time until `deadline`.
pub(super) async fn find(
    app: &App,
    cursor: Option<OrderingCursor>,
    now: TimeMs,
    deadline: Instant,
) -> Result<Found, Failure> {
    let mut found = Found::default();
    // Sequence numbers occupy the same fields, and have no future.
    if is_sequenced(app).await {
        return Ok(found);
    }
    let future = |SavedRegister { upsert, delete, revision, .. }| {
        future_time((upsert, delete), revision.time(), now)
    };
    let pause_at = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
    let from_slot = |first| OrderingCursor::start(first, u16::MAX);
    found.next = Some(cursor.unwrap_or_else(|| from_slot(0)));
    while let Some(cursor) = found.next.take() {
        let page = read_page(app, &cursor, deadline).await?;
        for record in page.records {
            if let OrderingRecord::Register { id, state: Some(state), .. } = record
                && let Some(sent) = future(state)
            {
                found.listings.push(FutureListing { id, sent, deleted: !state.alive });
            }
        }
        found.next = match page.next.scan {
            Some(_) => Some(page.next),
            None => page.next.last.checked_add(1).map(from_slot),
        };
        if found.listings.len() >= LISTINGS_MAX || Instant::now() >= pause_at {
            break;
        }
    }
    Ok(found)
}

/// Has the shards lower the times of these listings.
pub(super) async fn lower(
    app: &App,
    listings: &[FutureListing],
    deadline: Instant,
) -> Result<(), Failure> {
    // The search assumes this router's own ordering if it cannot read that of the cluster.
    app.ordering.check(deadline).await?;
    by_slot(deadline, || async move {
        let mut by_shard: BTreeMap<ShardId, Vec<Repair>> = BTreeMap::new();
        for FutureListing { id, .. } in listings {
            let repairs = by_shard.entry(shard_of(app, Slot::of_id(id))?).or_default();
            repairs.push(Repair::LowerTimes { id: id.clone() });
        }
        for (shard, repairs) in by_shard {
            for repairs in repairs.chunks(REPAIRS_MAX) {
                propose_all(app.shards.leaders(), shard, repairs, deadline).await?;
            }
        }
        Ok(())
    })
    .await
}

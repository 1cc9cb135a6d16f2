//! Reads listings by their ids, with the protocol's state machine. Where register and row are in
//! one shard, its leader reads both. If the ZIP of a listing is cached and in another shard, the
//! router reads the row together with the register. So most reads take one round trip, and no more
//! than one confirmation by a quorum.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::agreement::calls::Doubted;
use platbook_protocol::read_by_id::{ListingView, ReadById, ReadStep, Reading};
use platbook_protocol::rpc::{Consistency, RegisterView, RowView};
use platbook_protocol::{ListingId, Revision, ShardId, Slot, Zip};
use tokio::time::Instant;

use crate::batch::{RequestNumber, Shards};
use crate::error::Failure;
use crate::nodes::agreement::realign;
use crate::nodes::split::by_slot;

/// Pause before reading the register again, after a row has shown that it is outdated.
const PAUSE_MS: u64 = 2;
/// A row that outdates an unchanged register this often in a row has not come from that register.
const RESTARTS_TO_REPAIR: u32 = 3;
/// A read gives up after this many restarts with an unchanged register.
const RESTARTS_MAX: u32 = 16;

/// A listing as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The ZIP under which the listing is stored.
    pub(crate) zip: Zip,
    /// Its revision.
    pub(crate) revision: Revision,
    /// Compressed listing.
    pub(crate) frame: Vec<u8>,
}

/// Reads one listing. A timeout is reported as unavailability, never as a missing listing.
pub(crate) async fn read(
    shards: Arc<Shards>,
    request: RequestNumber,
    consistency: Consistency,
    id: ListingId,
    deadline: Instant,
) -> Result<Option<Found>, Failure> {
    let asked = Lookup { shards: &shards, request, consistency, id: &id, deadline };
    let found = by_slot(deadline, || asked.read()).await?;
    if let Some(found) = &found {
        shards.zip_hints().record(&id, found.zip);
    }
    Ok(found)
}

struct Lookup<'a> {
    shards: &'a Shards,
    request: RequestNumber,
    consistency: Consistency,
    id: &'a ListingId,
    deadline: Instant,
}

impl Lookup<'_> {
    async fn read(&self) -> Result<Option<Found>, Failure> {
        let mut reading = ReadById::new();
        if let Some(found) = self.begin(&mut reading).await? {
            return Ok(Some(found));
        }
        let mut kept = Vec::new();
        let (mut previous, mut restarts) = (None, 0);
        loop {
            if Instant::now() >= self.deadline {
                return Err(unavailable("the deadline passed"));
            }
            match reading.next() {
                ReadStep::ReadRegister => {
                    tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
                    self.on_restart(restarts).await?;
                    let view = self.register().await?;
                    restarts = if view == previous { restarts + 1 } else { 1 };
                    previous.clone_from(&view);
                    reading.on_register(view);
                }
                ReadStep::ReadRow { zip } => {
                    let view = self.row(zip, self.consistency).await?;
                    if reading.on_row(view.as_ref().map(|view| view.row)) {
                        kept = view.map(|view| view.frame).unwrap_or_default();
                    }
                }
                ReadStep::Finished(Reading::NotFound) => return Ok(None),
                ReadStep::Finished(Reading::Found { zip, revision }) => {
                    return Ok(Some(Found { zip, revision, frame: kept }));
                }
            }
        }
    }

    /// Has the listing repaired, or fails, if the same register has been read `restarts` times.
    async fn on_restart(&self, restarts: u32) -> Result<(), Failure> {
        let leaders = self.shards.leaders();
        if restarts == RESTARTS_TO_REPAIR {
            let doubted = Doubted { id: self.id.to_string(), zip: None, deleted_at: None };
            Box::pin(realign(leaders, &[doubted], self.deadline)).await?;
        } else if restarts >= RESTARTS_MAX {
            let reason = "the listing's row and register differ; write it again to repair it";
            let shard = self.shard_of(Slot::of_id(self.id.as_str()))?;
            return Err(Failure::Unavailable { shard, reason: reason.into() });
        }
        Ok(())
    }

    /// Reads the register, and the row if that takes no second round trip.
    async fn begin(&self, reading: &mut ReadById) -> Result<Option<Found>, Failure> {
        let shard = self.shard_of(Slot::of_id(self.id.as_str()))?;
        let hint = self.shards.zip_hints().get(self.id);
        match hint {
            Some(zip) if self.shard_of(Slot::of_zip(&zip))? != shard => {
                self.begin_in_two_shards(zip, reading).await
            }
            Some(_) | None => self.begin_in_one_shard(shard, reading).await,
        }
    }

    /// Reads the register and, if it is in the same shard, the row in a single call.
    async fn begin_in_one_shard(
        &self,
        shard: ShardId,
        reading: &mut ReadById,
    ) -> Result<Option<Found>, Failure> {
        let (ids, consistency) = (vec![self.id.clone()], self.consistency);
        let views = self.shards.listings(shard, self.request, consistency, ids, self.deadline);
        match only(shard, views.await)? {
            ListingView::Found { zip, revision, frame } => {
                return Ok(Some(Found { zip, revision, frame }));
            }
            ListingView::NotFound => reading.on_register(None),
            ListingView::Elsewhere(view) => reading.on_register(Some(view)),
        }
        Ok(None)
    }

    /// Reads the register and, speculatively, the row in the cached ZIP. The row may be stale, so
    /// it is used only if it matches the register. Otherwise it is reread from the register's ZIP.
    async fn begin_in_two_shards(
        &self,
        zip: Zip,
        reading: &mut ReadById,
    ) -> Result<Option<Found>, Failure> {
        let mut row = pin!(self.row(zip, Consistency::Applied));
        let mut register = pin!(self.register());
        let mut early = None;
        let view = loop {
            tokio::select! {
                biased;
                view = &mut register => break view?,
                view = &mut row, if early.is_none() => early = Some(view),
            }
        };
        reading.on_register(view);
        if reading.next() != (ReadStep::ReadRow { zip }) {
            return Ok(None);
        }
        let view = match early {
            Some(view) => view,
            None => row.await,
        };
        let view = view.ok().flatten().filter(|view| reading.on_guess(zip, Some(view.row)));
        Ok(view.map(|view| Found { zip, revision: view.row.revision(), frame: view.frame }))
    }

    async fn register(&self) -> Result<Option<RegisterView>, Failure> {
        let shard = self.shard_of(Slot::of_id(self.id.as_str()))?;
        let (ids, consistency) = (vec![self.id.clone()], self.consistency);
        let views = self.shards.registers(shard, self.request, consistency, ids, self.deadline);
        only(shard, views.await)
    }

    async fn row(&self, zip: Zip, consistency: Consistency) -> Result<Option<RowView>, Failure> {
        let shard = self.shard_of(Slot::of_zip(&zip))?;
        let rows = vec![(zip, self.id.clone())];
        let views = self.shards.bodies(shard, self.request, consistency, rows, self.deadline);
        only(shard, views.await)
    }

    fn shard_of(&self, slot: Slot) -> Result<ShardId, Failure> {
        let found = self.shards.leaders().cluster_view().shard_of(slot);
        found.ok_or_else(|| unavailable("no shard map received yet"))
    }
}

fn only<T>(shard: ShardId, mut results: Vec<Result<T, Failure>>) -> Result<T, Failure> {
    let none = || Failure::Refused { shard, reason: "the batch returned no result".into() };
    results.pop().unwrap_or_else(|| Err(none()))
}

fn unavailable(reason: &str) -> Failure {
    Failure::Unavailable { shard: ShardId::SYSTEM, reason: reason.into() }
}

//! The background work of one group member.
//!
//! A member compacts, derives and vacuums the ranges that start in its shards. The member with the
//! first slot also divides the ranges and maintains the logs. Safety rests only on conditional
//! commits, so members that disagree about their shares merely waste work.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platbook_program::background;
use platbook_protocol::SlotRange;
use platbook_runtime::{Gap, Monitor};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::compact::{Plan, Selection, merge_next};
use crate::derive::{self, Mode};
use crate::error::WarehouseError;
use crate::first_load::FirstLoad;
use crate::housekeeping::{self, CHECKPOINT_COMMITS};
use crate::late::Ledger;
use crate::metrics::Metrics;
use crate::ranges::{self, Layout};
use crate::source::{Share, Source};
use crate::table::Table;
use crate::{audit, changes, cutover, retention};

/// The number of commit intervals between rounds of a range, and after a failed one.
const ROUND_COMMITS: u32 = 60;
const RETRY_COMMITS: u32 = 5;
/// The maximum time between rounds of a range.
const ROUND_MAX: Duration = Duration::from_secs(60 * 60);
/// The most rounds between vacuums of a table, which is a day by default. Each one lists the table.
const VACUUM_ROUNDS: u32 = 24;
/// The number of vacuums within a table's retention, unless that exceeds one per hour.
const VACUUMS_PER_RETENTION: u32 = 7;
/// The number of commit intervals between checks of the logs.
const LOG_COMMITS: u32 = 5;
/// The maximum time between two checks of which shards this member holds.
const SHARE_MAX: Duration = Duration::from_secs(10);
/// The round of a smaller range is too short to delay other work.
const LARGE_RANGE_LISTINGS: usize = 50_000;

pub(crate) struct Maintenance {
    /// `listing_changes`, without its files.
    pub(crate) changes: Table,
    pub(crate) source: Source,
    pub(crate) monitor: Monitor,
    pub(crate) metrics: Arc<Metrics>,
    /// The commit interval.
    pub(crate) every: Duration,
    /// Tells the writer that a range of this member is in its first load.
    pub(crate) is_loading: Arc<AtomicBool>,
}

/// The slots of the shards that this member holds.
type Slots = watch::Receiver<Vec<SlotRange>>;

/// The state of the loop that derives.
struct Rounds {
    changes: Table,
    state: Option<Table>,
    ledger: Option<Ledger>,
    schedules: HashMap<SlotRange, Schedule>,
    logs_due: Instant,
    /// When each table was last vacuumed.
    vacuumed: HashMap<&'static str, Instant>,
    /// The earliest time of the next vacuum.
    vacuum_due: Instant,
}

/// The timing of one range's rounds.
struct Schedule {
    due: Instant,
    load: FirstLoad,
    /// The listings that the derived tables have in the range.
    listings: usize,
    /// The versions of `listing_changes` and the ledger before the last round, if it succeeded.
    seen: Option<(u64, u64)>,
}

fn vacuum_interval(every: Duration, retention: Duration) -> Duration {
    let longest = (every * ROUND_COMMITS).min(ROUND_MAX) * VACUUM_ROUNDS;
    (retention / VACUUMS_PER_RETENTION).max(ROUND_MAX).min(longest)
}

impl Maintenance {
    /// Runs until the future is dropped. The loops are concurrent, so a rebuild delays no other.
    pub(crate) async fn run(&self) -> Infallible {
        let (sender, slots) = watch::channel(Vec::new());
        tokio::select! {
            never = self.keep_sharing(sender) => never,
            never = self.keep_compacting(slots.clone()) => never,
            never = self.keep_deriving(slots.clone()) => never,
            never = self.keep_confirming(slots.clone()) => never,
            never = self.keep_logs(slots) => never,
            never = self.metrics.survival.run(&self.changes, &self.source, self.every) => never,
        }
    }

    fn report(&self, error: impl Into<anyhow::Error>, what: &'static str) {
        self.monitor.record_error(&error.into().context(what));
    }

    async fn keep_sharing(&self, slots: watch::Sender<Vec<SlotRange>>) -> Infallible {
        let mut changes = self.changes.clone();
        loop {
            let asked_at = changes.clock().wall();
            // The consumer reports an unreachable store.
            let share = self.source.share().await.unwrap_or_else(|error| {
                tracing::debug!(?error, "the members of the group are unknown");
                Share::default()
            });
            self.metrics.survival.observe(&share, asked_at);
            if share.has_peers && ranges::any_contains(&share.slots, ranges::ALL.first) {
                let refined = async {
                    changes.refresh().await?;
                    Layout::refine(&mut changes, &share.shards).await
                };
                if let Err(error) = refined.await {
                    self.report(error, "cannot divide the ranges");
                }
            }
            slots.send_replace(share.slots);
            sleep(self.every.min(SHARE_MAX)).await;
        }
    }

    async fn keep_compacting(&self, slots: Slots) -> Infallible {
        let mut cached = None;
        loop {
            let slots = slots.borrow().clone();
            match self.compact(Plan { slots, ..Plan::whole(Selection::Due) }, &mut cached).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => self.report(error, "compaction failed"),
            }
            sleep(self.every).await;
        }
    }

    /// Performs at most one merge, and returns whether to look for the next one immediately.
    async fn compact(
        &self,
        plan: Plan,
        cached: &mut Option<(Plan, Table)>,
    ) -> Result<bool, WarehouseError> {
        let mut table = match cached.take() {
            Some((before, table)) if before == plan => table,
            _ => self.changes.sibling(changes::TABLE, plan.scope()).await?,
        };
        table.refresh().await?;
        let merged = merge_next(&mut table, &plan, &self.metrics).await?;
        *cached = Some((plan, table));
        Ok(merged.is_some_and(|(inputs, _)| inputs > 0))
    }

    /// Records up to when the writers have caught up, which late reports wait for.
    async fn keep_confirming(&self, mut slots: Slots) -> Infallible {
        let mut changes = self.changes.clone();
        let mut ledger = None;
        let mut confirmed = None;
        loop {
            // The sender outlives this loop.
            let _ = slots.wait_for(|own| ranges::any_contains(own, ranges::ALL.first)).await;
            let confirm = async {
                changes.refresh().await?;
                let version = changes.snapshot().version;
                // Idle tables need only one commit for each round.
                if confirmed.is_none_or(|(seen, due)| seen != version || due <= Instant::now()) {
                    let at = changes.clock().wall();
                    self.source.group().caught_up().await;
                    Ledger::cached(&mut ledger, &changes).await?.set_caught_up(at).await?;
                    confirmed = Some((version, self.after(ROUND_COMMITS)));
                }
                Ok::<(), WarehouseError>(())
            };
            if let Err(error) = confirm.await {
                self.report(error, "cannot record the progress of the writers");
            }
            sleep(self.every).await;
        }
    }

    async fn keep_logs(&self, slots: Slots) -> Infallible {
        let mut changes = self.changes.clone();
        loop {
            sleep(self.every * LOG_COMMITS).await;
            let is_first = ranges::any_contains(&slots.borrow(), ranges::ALL.first);
            if is_first && let Err(error) = self.check_logs(&mut changes).await {
                self.report(error, "cannot maintain the logs");
            }
        }
    }

    async fn check_logs(&self, changes: &mut Table) -> anyhow::Result<()> {
        if let Some(version) = housekeeping::checkpoint(changes, CHECKPOINT_COMMITS).await? {
            tracing::error!("{}", audit::describe(version));
            self.monitor.record_gap(Gap::RolledBack);
            housekeeping::recover(changes, &self.source, version).await?;
        }
        Ok(())
    }

    fn after(&self, commits: u32) -> Instant {
        Instant::now() + (self.every * commits).min(ROUND_MAX)
    }

    async fn keep_deriving(&self, mut slots: Slots) -> Infallible {
        self.source.group().caught_up().await;
        let changes = self.changes.clone();
        let now = Instant::now();
        let mut rounds = Rounds {
            changes,
            state: None,
            ledger: None,
            schedules: HashMap::new(),
            logs_due: now,
            vacuumed: HashMap::new(),
            vacuum_due: now,
        };
        // The watched share can predate this member's first connection.
        let mut own = self.source.share().await.unwrap_or_default().slots;
        loop {
            if let Err(error) = self.derive(&own, &mut rounds).await {
                self.report(error, "housekeeping failed");
                tokio::time::sleep_until(self.after(RETRY_COMMITS)).await;
            }
            // The sender outlives this loop.
            let _ = slots.changed().await;
            own = slots.borrow().clone();
        }
    }

    /// Runs the rounds that are due.
    async fn derive(&self, slots: &[SlotRange], rounds: &mut Rounds) -> Result<(), WarehouseError> {
        let Rounds { changes, state, ledger, schedules, logs_due, .. } = rounds;
        changes.refresh().await?;
        let state = match state {
            Some(state) => state,
            None => state.insert(derive::open_state(changes).await?),
        };
        let own = derive::ranges_in(changes, state, slots).await?;
        let versions =
            (changes.snapshot().version, Ledger::cached(ledger, changes).await?.version());
        schedules.retain(|range, _| own.contains(range));
        for range in own {
            let now = Instant::now();
            let (mut load, listings) = match schedules.get(&range) {
                Some(Schedule { due, load, listings, seen }) => {
                    let has_news = seen.is_some_and(|seen| seen != versions);
                    if *due > now && !(has_news && load.is_running(now)) {
                        continue;
                    }
                    (*load, *listings)
                }
                None => {
                    let listings = derive::listings_in(changes, range).await?;
                    (FirstLoad::new(listings), listings)
                }
            };
            let due = self.after(ROUND_COMMITS);
            let schedule = match self.round(changes, range, listings).await {
                Ok(()) => {
                    let listings = derive::listings_in(changes, range).await?;
                    load.observe(listings, Instant::now());
                    Schedule { due, load, listings, seen: Some(versions) }
                }
                // One failing range must not starve the others.
                Err(error) => {
                    self.report(error, "housekeeping failed");
                    Schedule { due: self.after(RETRY_COMMITS), load, listings, seen: None }
                }
            };
            schedules.insert(range, schedule);
        }
        if !schedules.is_empty() {
            let is_loading = schedules.values().any(|one| one.load.is_running(Instant::now()));
            self.is_loading.store(is_loading, Ordering::Relaxed);
        }
        if ranges::any_contains(slots, ranges::ALL.first) && *logs_due <= Instant::now() {
            *logs_due = self.after(ROUND_COMMITS);
            let deleted = housekeeping::shorten_logs(changes).await?;
            tracing::debug!(deleted, "deleted expired commits and checkpoints");
        }
        self.vacuum(slots, rounds).await
    }

    /// Deletes the expired files of the tables that are due.
    async fn vacuum(&self, slots: &[SlotRange], rounds: &mut Rounds) -> Result<(), WarehouseError> {
        let Rounds { changes, vacuumed, vacuum_due, .. } = rounds;
        let now = Instant::now();
        let mut tables = housekeeping::TABLES.to_vec();
        tables.retain(|name| {
            let interval = vacuum_interval(self.every, retention::of(changes, name));
            vacuumed.get(name).is_none_or(|at| *at + interval <= now)
        });
        if slots.is_empty() || tables.is_empty() || *vacuum_due > now {
            return Ok(());
        }
        // A vacuum that fails is repeated with the next round.
        *vacuum_due = self.after(ROUND_COMMITS);
        let deleted = housekeeping::vacuum(changes, &tables, slots).await?;
        vacuumed.extend(tables.into_iter().map(|name| (name, now)));
        tracing::debug!(deleted, "deleted expired files");
        Ok(())
    }

    async fn round(
        &self,
        changes: &mut Table,
        range: SlotRange,
        listings: usize,
    ) -> anyhow::Result<()> {
        if range.first == ranges::ALL.first {
            cutover::mark_complete(changes).await?;
            cutover::finish(changes).await?;
            crate::seam::review(changes).await?;
        }
        let table = changes.clone();
        let job = async move { derive::derive_range(&table, range, Mode::Incremental).await };
        let is_large = listings >= LARGE_RANGE_LISTINGS;
        let derived = if is_large { background::spawn(job).await? } else { job.await };
        let derive::Derived { rows, months } = derived?;
        self.metrics.derived_rows.add(rows as u64);
        self.metrics.derived_at.set((changes.clock().wall().0 / 1_000) as i64);
        tracing::info!(slots = %range, rows, months, "housekeeping");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_lists_the_warehouse_once_per_day_by_default_and_never_more_rarely() {
        let day = Duration::from_secs(24 * 60 * 60);
        assert_eq!(vacuum_interval(Duration::from_secs(60), retention::WEEK), day);
        assert_eq!(vacuum_interval(day, retention::WEEK), day);
    }

    #[test]
    fn a_table_with_a_short_retention_is_listed_more_often_but_at_most_hourly() {
        let hours = |count: u64| Duration::from_secs(count * 60 * 60);
        assert_eq!(vacuum_interval(Duration::from_secs(60), hours(21)), hours(3));
        assert_eq!(vacuum_interval(Duration::from_secs(60), hours(2)), hours(1));
    }
}

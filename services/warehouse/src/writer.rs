//! Writes the batches of one group member to `listing_changes`, exactly once.
//!
//! | If the process dies after | Then |
//! |---|---|
//! | receiving batches | the store delivers them again |
//! | writing data files | no commit lists them, and vacuum deletes them later |
//! | saving late reports | the store delivers them again, and a repeated report changes nothing |
//! | committing | the commit has both rows and position, and the next connection resumes there |

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use platbook_client::Token;
use platbook_client::changes::Event;
use platbook_client::group::Batch;
use platbook_delta::action::{Action, Add};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::TimeMs;
use platbook_runtime::{Gap, Monitor};
use platbook_storage::Forgotten;
use tokio_util::sync::CancellationToken;

use crate::changes::{Reason, Row};
use crate::connection::Connection;
use crate::error::WarehouseError;
use crate::gaps;
use crate::late::forgotten::is_forgotten;
use crate::late::{Ledger, Report};
use crate::listing::Interpreter;
use crate::pending::Pending;
use crate::position::{TablePosition, decode};
use crate::progress::{self, cluster_number};
use crate::ranges::Layout;
use crate::resync::{Baseline, Deletion, Verdict};
use crate::source::{Source, Topology};
use crate::table::{Committed, Table};

/// The size at which buffered rows are written to files.
const BUFFER_BYTES: usize = 128 << 20;
/// After this many connections that ended directly after a snapshot, the changes that follow it are
/// taken to have left the log.
const STUCK_CONNECTIONS_MAX: u32 = 3;

/// The writer for one session with one cluster.
pub(crate) struct Writer {
    table: Table,
    cluster_number: usize,
    source: Source,
    monitor: Monitor,
    restart: CancellationToken,
    baseline: Baseline,
    forgotten: Forgotten,
    ledger: Option<Ledger>,
    /// `None` until the first batch of a connection arrives.
    connection: Option<Connection>,
    stuck_connections: u32,
    token: Option<Token>,
    pending: Pending,
    /// Files that are written but not committed.
    files: Vec<Add>,
}

impl Writer {
    pub(crate) fn new(
        table: Table,
        source: Source,
        monitor: Monitor,
        restart: CancellationToken,
    ) -> Writer {
        Writer {
            cluster_number: cluster_number(table.snapshot()),
            table,
            source,
            monitor,
            restart,
            baseline: Baseline::default(),
            forgotten: Forgotten::default(),
            ledger: None,
            connection: None,
            stuck_connections: 0,
            token: None,
            pending: Pending::default(),
            files: Vec::new(),
        }
    }

    /// Prepares for a new connection and returns the tokens to resume from.
    pub(crate) async fn begin(&mut self) -> anyhow::Result<Vec<Token>> {
        if self.connection.as_ref().is_some_and(Connection::is_stuck_after_snapshot) {
            self.stuck_connections += 1;
        }
        self.discard();
        if self.stuck_connections >= STUCK_CONNECTIONS_MAX {
            self.stuck_connections = 0;
            tracing::warn!("the changes after the snapshot have expired; taking a new snapshot");
            self.source.restart_snapshot().await?;
        }
        self.refresh().await?;
        self.source.resume_tokens(self.table.snapshot()).await
    }

    /// Drops everything that is not committed. The store delivers it again.
    pub(crate) fn discard(&mut self) {
        self.connection = None;
        self.token = None;
        self.pending = Pending::default();
        self.files.clear();
    }

    /// Reports an error that ends the connection.
    pub(crate) fn fail(&mut self, error: anyhow::Error) {
        self.monitor.record_error(&error.context("nothing is committed"));
        self.discard();
    }

    fn is_full(&self) -> bool {
        self.pending.bytes() >= BUFFER_BYTES
    }

    pub(crate) fn is_resyncing(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.resyncs.is_empty())
    }

    /// Reads other members' commits, and ends the session if they or a rollback invalidate it.
    async fn refresh(&mut self) -> anyhow::Result<()> {
        let result = self.table.advance().await;
        let is_switched = cluster_number(self.table.snapshot()) != self.cluster_number;
        if is_switched || matches!(result, Err(WarehouseError::RolledBack { .. })) {
            self.restart.cancel();
        }
        ensure!(!is_switched, "another member has switched the tables to a different cluster");
        Ok(result?)
    }

    /// Buffers the new rows of a batch. Returns whether to commit immediately.
    pub(crate) async fn receive(&mut self, batch: &Batch) -> anyhow::Result<bool> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.open(batch.opened_at()).await?,
        };
        let interpreter = Interpreter::of(&self.table)?;
        let verdicts = batch.events().iter().map(|event| {
            let verdict = connection.judge(event, &mut self.baseline);
            let Event::Change(change) = event else { return verdict };
            let is_erased = is_forgotten(&self.forgotten, &Row::of(change), &interpreter);
            if is_erased { Verdict::Skip } else { verdict }
        });
        self.pending.add_batch(batch, verdicts.collect());
        // If the log no longer has the changes after a snapshot, the connection ends there. Without
        // an immediate commit, every connection would repeat the snapshot's last rows.
        let snapshots = connection.snapshots();
        connection.advance(decode(batch.token())?);
        let mut is_due = connection.snapshots() < snapshots && connection.resyncs.is_empty();
        self.token = Some(batch.token().clone());
        let ended = connection.without_horizon();
        if !ended.is_empty() {
            let offsets = self.source.offsets().await?;
            for shard in ended {
                let newest = offsets.get(&shard).copied().flatten().map(|offset| offset.newest);
                connection.resyncs.entry(shard).and_modify(|resync| resync.horizon = newest);
            }
        }
        if connection.is_resync_complete() {
            self.add_deletions(&connection).await?;
            connection.resyncs.clear();
            is_due = true;
            self.stuck_connections = 0;
        }
        self.connection = Some(connection);
        Ok(is_due || self.is_full())
    }

    /// Checks that a new connection continues the table, and loads the baseline for its snapshots.
    async fn open(&mut self, start: &Token) -> anyhow::Result<Connection> {
        let start = decode(start)?;
        // The previous owner of a shard may have committed while this connection was opening.
        self.refresh().await?;
        // Only a new connection can deliver a version that the tables have had before.
        self.forgotten.load(&**self.table.storage()).await?;
        let table = TablePosition::of(self.table.snapshot())?;
        let mut topology = Topology::default();
        if start.shards.iter().any(|(id, at)| at.cursor().is_some() || table.is_unknown(id.0)) {
            topology = self.source.topology().await?;
            ensure!(topology.epoch == start.epoch, "the shard map changed while connecting");
        }
        let mut slots = Vec::new();
        for (id, position) in &start.shards {
            if !table.continues_at(id.0, position, topology.split_at(id.0)) {
                self.monitor.record_gap(Gap::RolledBack);
                self.source.rewind(&table).await?;
                bail!("the consumer group was ahead of the tables in shard {id} and was rewound");
            }
            if position.cursor().is_some() {
                let shard = topology.shards.get(&id.0).filter(|shard| !shard.is_splitting);
                slots.push(shard.with_context(|| format!("shard {id} is splitting"))?.slots);
            }
        }
        if slots.is_empty() {
            self.baseline = Baseline::default();
        } else {
            self.baseline.load(&self.table, slots).await?;
        }
        Ok(Connection::open(&start, &table, &topology, &self.baseline.unconfirmed_slots()))
    }

    /// Buffers a deletion for each live listing that the completed snapshots did not contain.
    async fn add_deletions(&mut self, connection: &Connection) -> Result<(), WarehouseError> {
        if self.baseline.unconfirmed_slots().is_empty() {
            return Ok(());
        }
        let replacement = progress::replacements(self.table.snapshot()).pop();
        let is_restored = replacement.is_some_and(|replacement| replacement.is_restored);
        // The baseline keeps only hashes, so the ids are read from the table again.
        for file in self.baseline.files() {
            file.visit(|row| {
                if let Some(position) = connection.resync_of(row.zip)
                    && self.baseline.take_missing(&row)
                {
                    let is_lost = is_restored && connection.replacing.contains(&position.0);
                    let reason = if is_lost { Reason::RestoredResync } else { Reason::Resync };
                    let deletion = Deletion {
                        position: Some(position),
                        zip: row.zip.to_string(),
                        id: row.id.to_string(),
                        revision: row.revision,
                    };
                    self.pending.add_deletion(deletion, reason);
                }
            })
            .await?;
            if self.is_full() {
                self.write_files().await?;
            }
        }
        Ok(())
    }

    /// Commits the received batches. During a resync it only writes files, and returns `false`.
    pub(crate) async fn commit(&mut self) -> Result<bool, WarehouseError> {
        self.write_files().await?;
        if self.is_resyncing() {
            return Ok(false);
        }
        let (Some(connection), Some(token)) = (&mut self.connection, &self.token) else {
            return Ok(true);
        };
        let shards = connection.uncommitted();
        if shards.is_empty() && self.files.is_empty() {
            // An idle writer must notice a rollback too.
            self.table.check_head().await?;
            return Ok(true);
        }
        let now = self.table.clock().wall().0;
        let mut actions: Vec<Action> = self.files.drain(..).map(Action::Add).collect();
        let member = &self.source.member;
        actions.extend(progress::actions(self.table.snapshot(), member, token, &shards, now));
        if gaps::has_undated(self.table.snapshot(), &shards) {
            let caught_up_at = Ledger::cached(&mut self.ledger, &self.table).await?.caught_up_at();
            for (shard, progress) in shards.iter().filter(|(_, it)| !it.gaps.is_empty()) {
                let extent = connection.extents.get(shard).copied().unwrap_or_default();
                let table = self.table.snapshot();
                let missed = &progress.gaps;
                actions.push(gaps::date(table, *shard, missed, extent, caught_up_at, TimeMs(now)));
            }
        }
        let is_owner = |table: &Snapshot| {
            cluster_number(table) == self.cluster_number && connection.may_commit(table)
        };
        if self.table.commit("WRITE", &actions, is_owner).await? == Committed::Outdated {
            return Err(WarehouseError::TakenOver);
        }
        tracing::debug!(version = self.table.snapshot().version, "committed");
        connection.mark_committed();
        if std::mem::take(&mut connection.has_expired) {
            self.monitor.record_gap(Gap::Expired);
        }
        if connection.snapshots() == 0 {
            self.baseline = Baseline::default();
        }
        Ok(true)
    }

    async fn save_reports(
        &mut self,
        reports: Vec<Report>,
        layout: &Layout,
    ) -> Result<(), WarehouseError> {
        if reports.is_empty() {
            return Ok(());
        }
        // Unlike a change, a late message can bring an erased version at any time.
        self.forgotten.load(&**self.table.storage()).await?;
        let (forgotten, interpreter) = (&self.forgotten, &Interpreter::of(&self.table)?);
        let kept =
            reports.into_iter().filter_map(|one| one.without_forgotten(forgotten, interpreter));
        let kept: Vec<Report> = kept.collect();
        let ledger = Ledger::cached(&mut self.ledger, &self.table).await?;
        let files = ledger.write_reports(&kept, layout).await?;
        ledger.replace(&[], files).await.map(drop)
    }

    async fn write_files(&mut self) -> Result<(), WarehouseError> {
        let pending = std::mem::take(&mut self.pending);
        if pending.bytes() == 0 {
            return Ok(());
        }
        let now = self.table.clock().wall();
        let interpreter = Interpreter::of(&self.table)?;
        let layout = Layout::of(&self.table);
        self.save_reports(pending.reports(now), &layout).await?;
        let encode = move || pending.encode(now, &interpreter, &layout);
        let files = tokio::task::spawn_blocking(encode).await??.into_iter();
        let writes =
            files.map(|(month, range, file)| self.table.write_in(month, range, false, file));
        self.files.extend(try_join_all(writes).await?);
        Ok(())
    }
}

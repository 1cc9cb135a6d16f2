//! The sink that writes one series: a snapshot of all listings, followed by every change.
//!
//! Before each file, the writer reads the ordering state up to the present. A file's time therefore
//! holds for the registers and the quarantine as well as for the rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use platbook_client::{Client, Event, Seq, ShardId, Token};
use platbook_protocol::backup::OrderingCursor;
use platbook_protocol::correction::{FUTURE_MS, follow_time, is_correction};
use platbook_protocol::{TimeMs, token};
use platbook_runtime::{
    ClusterIdentity, Ended, Flow, Gap, GapPolicy, Monitor, Progress, Sink, SinkError,
    StreamOptions, consume, decode_token, retry,
};
use platbook_server::Clock;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::archive::{Appended, Archive, Hole, Series, shown};
use crate::chain::Chain;
use crate::erase::Eraser;
use crate::goal::{Newest, Replaced, Until};
use crate::growth::Growth;
use crate::lines::{FileEncoder, OrderingPosition};
use crate::name::{Kind, Name};
use crate::partition::{self, Partition};

/// The uncompressed size at which a file is closed.
const FILE_BYTES: usize = 64 << 20;
/// The uncompressed size at which a partition's file is closed. It is smaller because a process may
/// write many partitions concurrently.
const PARTITION_FILE_BYTES: usize = 16 << 20;
const HEARTBEAT_MAX: Duration = Duration::from_secs(10);
/// The heartbeat and commit interval of a series that is not yet restorable.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot returns to `--every` after this many files, to keep their number low.
const SNAPSHOT_QUICK_FILES: u32 = 30;
/// How often an idle series writes an empty file to extend its restorable range.
const IDLE: Duration = Duration::from_secs(300);
pub(crate) const OTHER_CLUSTER: &str = "the backup belongs to another cluster, or to this one \
    before its disks were restored, and was left unchanged; if this cluster replaces a lost one, \
    first fill it from this backup with `platbook restore`; then back up to a new location with \
    --to";

/// The position up to which a partition's files are complete.
#[derive(Clone, Debug, Default)]
pub(crate) struct Durable {
    pub(crate) token: Option<token::Token>,
    pub(crate) until: TimeMs,
}

impl Durable {
    pub(crate) fn covers(&self, shard: ShardId, seq: Seq) -> bool {
        let position = self.token.as_ref().and_then(|token| token.shards.get(&shard));
        position.is_some_and(|position| position.seq() >= seq)
    }
}

/// The settings and handles for backing up one partition.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) root: Archive,
    pub(crate) partition: Partition,
    pub(crate) client: Client,
    pub(crate) every: Duration,
    /// The time between snapshots.
    pub(crate) base: Duration,
    /// The age at which series expire.
    pub(crate) keep: Option<Duration>,
    pub(crate) monitor: Monitor,
    pub(crate) stop: CancellationToken,
    pub(crate) durable: watch::Sender<Durable>,
    pub(crate) chain: Arc<Chain>,
    pub(crate) clock: Clock,
}

impl Job {
    pub(crate) fn for_partition(&self, partition: Partition) -> Job {
        Job {
            partition,
            monitor: self.monitor.partition(),
            stop: self.stop.child_token(),
            durable: watch::Sender::default(),
            chain: self.chain.sibling(self.root.partition(partition)),
            ..self.clone()
        }
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.wall()
    }

    /// Returns the cluster time or, until the router has learned it, this machine's.
    async fn cluster_time(&self) -> Result<TimeMs, SinkError> {
        Ok(self.client.admin().cluster_status().await?.now.unwrap_or_else(|| self.now()))
    }
}

/// The state shared by all series of a partition.
#[derive(Clone)]
pub(crate) struct Backup {
    job: Job,
    archive: Archive,
    cluster: ClusterIdentity,
    /// Changes only between files, so that it has seen every record of the current one.
    eraser: Eraser,
    /// The number of this process among the writers of the archive.
    writer: u64,
    /// The greatest series number in use.
    newest: Arc<AtomicU32>,
}

impl Backup {
    /// Registers this process as the partition's writer and returns the existing series.
    pub(crate) async fn open(
        job: Job,
        cluster: ClusterIdentity,
    ) -> anyhow::Result<(Backup, BTreeMap<u32, Series>)> {
        let archive = job.root.partition(job.partition);
        let writer = archive.claim(job.now()).await?;
        let found = archive.series().await?;
        let mut eraser = Eraser::open(job.root.clone()).await?;
        eraser.take_over(&archive, &found).await?;
        let newest = found.keys().next_back().copied().unwrap_or_default();
        let newest = Arc::new(AtomicU32::new(newest));
        Ok((Backup { job, archive, cluster, eraser, writer, newest }, found))
    }

    /// Returns the shards of the partition, or an empty list if it covers all shards.
    async fn shards(&self) -> Result<Vec<ShardId>, SinkError> {
        let Job { partition, client, .. } = &self.job;
        if *partition == Partition::ALL {
            return Ok(Vec::new());
        }
        let mut shards = partition::of_shards(client).await?;
        shards.retain(|_, slots| partition.contains(*slots));
        if shards.is_empty() {
            return Err(SinkError::Transient(anyhow!("no shard has the slots {partition} yet")));
        }
        Ok(shards.into_keys().collect())
    }

    fn next_series(&self) -> u32 {
        self.newest.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// Writes one series.
pub(crate) struct Writer {
    backup: Backup,
    until: Until,
    encoder: FileEncoder,
    pub(crate) growth: watch::Sender<Growth>,
    pub(crate) series: u32,
    /// The last file and the resume token at its end.
    last: Option<(Name, Token)>,
    last_written_at: Instant,
    shards: Vec<ShardId>,
    /// The position after the buffered ordering records. `None` before the first export.
    ordering: Option<OrderingPosition>,
    /// The position in the ordering state at the end of the last file.
    written_ordering: Option<OrderingPosition>,
    /// Whether the files contain a complete snapshot.
    is_complete: bool,
    /// Every change acknowledged before this time has been received.
    resolved: TimeMs,
    /// The time of the newest change received.
    newest: TimeMs,
    replaced: Replaced,
    /// The changes that `until` requires, once they are known.
    required: Option<Newest>,
}

impl Writer {
    /// Starts a new series.
    pub(crate) fn begin(backup: &Backup) -> anyhow::Result<Writer> {
        Writer::empty(backup, backup.next_series())
    }

    fn empty(backup: &Backup, series: u32) -> anyhow::Result<Writer> {
        Ok(Writer {
            backup: backup.clone(),
            until: Until::default(),
            encoder: FileEncoder::new()?,
            series,
            growth: watch::Sender::default(),
            last: None,
            last_written_at: Instant::now(),
            shards: Vec::new(),
            ordering: None,
            written_ordering: None,
            is_complete: false,
            resolved: TimeMs(0),
            newest: TimeMs(0),
            replaced: Replaced::Recently,
            required: None,
        })
    }

    /// Continues after the last file of a series.
    pub(crate) async fn resume(backup: &Backup, series: &Series) -> anyhow::Result<Writer> {
        let last = *series.files.last().context("the series has no files")?;
        let trailer = backup.archive.trailer(&last).await?;
        // A snapshot or catch-up may have omitted rows whose changes are still to come.
        let is_open = matches!(last.kind, Kind::State | Kind::Gap);
        Ok(Writer {
            last: Some((last, trailer.token.into())),
            written_ordering: trailer.ordering,
            is_complete: series.from().is_some(),
            newest: last.at,
            growth: watch::Sender::new(series.files.iter().fold(Growth::default(), Growth::with)),
            replaced: if is_open { Replaced::Recently } else { Replaced::No },
            ..Writer::empty(backup, last.series)?
        })
    }

    /// The files contain every change acknowledged before this time.
    pub(crate) fn written(&self) -> TimeMs {
        self.last.as_ref().map_or(TimeMs(0), |(name, _)| name.at)
    }

    /// Consumes changes until shutdown, or until the series is complete and covers `until`.
    pub(crate) async fn follow(&mut self, until: Until) -> anyhow::Result<()> {
        self.until = until;
        let Job { client, every, monitor, stop, .. } = self.backup.job.clone();
        if !self.is_complete {
            tracing::info!(
                series = self.series,
                "writing a snapshot; this series cannot be restored until it is complete"
            );
        }
        let heartbeat = every.min(if self.is_complete { HEARTBEAT_MAX } else { SNAPSHOT_INTERVAL });
        let options =
            StreamOptions { heartbeat, fail_on_refusal: true, ..StreamOptions::default() };
        match consume(self, &client, options, &monitor, &stop).await? {
            Ended::Stopped | Ended::Done => Ok(()),
            Ended::Gap(_) => bail!(OTHER_CLUSTER),
        }
    }

    fn start_new_series(&mut self) -> Result<(), SinkError> {
        let next = Writer::begin(&self.backup).map_err(SinkError::Fatal)?;
        let growth = self.growth.clone();
        growth.send_replace(Growth::default());
        *self = Writer { until: self.until.clone(), growth, shards: self.shards.clone(), ..next };
        tracing::warn!(series = self.series, "starting a new series");
        Ok(())
    }

    /// Leaves a series that has lost a file. The returned error restarts the stream.
    fn abandon_series(&mut self, hole: Hole) -> SinkError {
        self.backup.job.monitor.record_gap(Gap::RolledBack);
        self.start_new_series().err().unwrap_or_else(|| SinkError::Transient(anyhow!(hole)))
    }

    /// Publishes how far the files reach. No change may be buffered.
    fn extend_chain(&self) {
        if let Some((last, _)) = self.last.as_ref().filter(|_| self.is_complete) {
            let until = if self.replaced == Replaced::No { self.resolved } else { last.at };
            self.backup.job.chain.extend(*last, until);
        }
    }

    /// Appends the ordering state up to the present, writing files as they fill up. Returns the
    /// cause if the store did not provide all of it.
    async fn read_ordering(&mut self, token: &Token) -> Result<Option<anyhow::Error>, SinkError> {
        let Job { client, partition, monitor, stop, .. } = self.backup.job.clone();
        let start = vec![OrderingCursor::start(partition.first, partition.last)];
        let mut cursors = self.ordering.as_ref().map_or(start, |known| known.cursors.clone());
        let mut current = 0;
        while let Some(cursor) = cursors.get(current) {
            let export = match client.admin().export_ordering(cursor).await {
                Ok(export) if export.cluster == self.backup.cluster.to_string() => export,
                Ok(_) => return Ok(Some(anyhow!("the cluster has been replaced"))),
                Err(error) => return Ok(Some(error.into())),
            };
            let page = export.page;
            let now = self.backup.job.now();
            if page.is_scan {
                self.replaced = Replaced::Recently;
            }
            for mut record in page.records {
                self.backup.eraser.erase_message(&mut record);
                self.newest = self.newest.max(now);
                self.encoder.push_ordering(record).map_err(SinkError::fatal)?;
            }
            cursors[current] = page.next;
            cursors.extend(page.remainder);
            current += usize::from(!page.has_more);
            self.ordering =
                Some(OrderingPosition { sequenced: export.sequenced, cursors: cursors.clone() });
            if page.has_more && stop.is_cancelled() {
                return Ok(Some(anyhow!("the process is shutting down")));
            }
            if page.has_more && self.is_full() {
                self.write_file(token).await?;
                monitor.record_success(None);
            }
        }
        Ok(None)
    }

    /// Takes the stream's resolved time, which falls if the cluster time is corrected.
    fn resolve(&mut self, resolved: TimeMs) {
        self.resolved = follow_time(self.resolved, resolved);
        self.replaced.resolve(resolved);
        // Otherwise a change with a future time would cause an empty file at every heartbeat.
        self.newest = self.newest.min(TimeMs(resolved.0.saturating_add(FUTURE_MS)));
    }

    /// Reads the cluster time while the series waits for the stream to pass some moment. This
    /// machine's clock may differ from it, and a time that was read earlier may have been wrong.
    async fn limit_waits(&mut self, token: &Token) -> Result<(), SinkError> {
        let is_waiting = self.replaced.is_pending() || self.until.is_awaited(self.resolved);
        let is_following =
            |token: token::Token| token.shards.values().all(|at| at.cursor().is_none());
        if is_waiting && decode_token(token).is_some_and(is_following) {
            let now = self.backup.job.cluster_time().await?;
            self.replaced.limit_to(now);
            self.until.limit_to(now);
        }
        Ok(())
    }

    /// Asks the store what "now" is, once per series.
    async fn find_required(&mut self) -> Result<(), SinkError> {
        if self.until.needs_newest && self.required.is_none() {
            self.until.limit_to(self.backup.job.cluster_time().await?);
            self.required = Some(Newest::fetch(&self.backup.job.client).await?);
        }
        Ok(())
    }

    fn needs_file(&self) -> bool {
        let is_due = self.until.is_reached(self.resolved)
            || self.written() <= self.newest
            || self.last_written_at.elapsed() >= IDLE;
        let is_news = match self.replaced {
            Replaced::No if is_correction(self.written(), self.resolved) => true,
            Replaced::No => self.is_complete && self.resolved > self.written() && is_due,
            Replaced::Recently | Replaced::Before(_) => false,
            Replaced::Passed => true,
        };
        self.encoder.bytes > 0 || is_news
    }

    fn next_name(&self) -> Name {
        let (kind, at) = match (self.is_complete, self.replaced) {
            (false, Replaced::Passed) => (Kind::Whole, self.resolved),
            (false, _) => (Kind::State, TimeMs(0)),
            (true, Replaced::Recently | Replaced::Before(_)) => (Kind::Gap, self.written()),
            (true, Replaced::Passed) => (Kind::Gap, self.resolved),
            (true, Replaced::No) => (Kind::Changes, self.resolved),
        };
        let number = self.last.as_ref().map_or(1, |(name, _)| name.number + 1);
        let writer = self.backup.writer;
        Name { series: self.series, number, writer, at, lines: self.encoder.lines, kind }
    }

    async fn write_file(&mut self, token: &Token) -> Result<(), SinkError> {
        let name = self.next_name();
        let previous = self.last.as_ref().map(|(name, _)| *name);
        let encoder =
            std::mem::replace(&mut self.encoder, FileEncoder::new().map_err(SinkError::fatal)?);
        let has_records = encoder.bytes > 0;
        let content = Bytes::from(
            encoder.finish(token.as_str(), self.ordering.clone()).map_err(SinkError::fatal)?,
        );
        // A failed write may have succeeded, so retries must use the same name and content.
        let Backup { archive, job: Job { monitor, stop, .. }, .. } = &self.backup;
        let append = || async {
            let appended = archive.append(previous, name, content.clone()).await;
            appended.with_context(|| format!("cannot write {name}")).map_err(SinkError::Transient)
        };
        let appended = retry(monitor, stop, append).await.map_err(SinkError::fatal)?;
        if has_records {
            // A listing may have been forgotten while one of its versions was buffered.
            let erase = || async {
                let erased = self.backup.eraser.after_append(archive, name, content.clone()).await;
                erased.map_err(SinkError::Transient)
            };
            self.backup.eraser = retry(monitor, stop, erase).await.map_err(SinkError::fatal)?;
        }
        match appended {
            Appended::Durable => self.backup.job.chain.record_size(name, content.len() as u64),
            Appended::TakenOver => {
                return Err(SinkError::Fatal(anyhow!(
                    "another process has taken over this backup"
                )));
            }
            Appended::PredecessorMissing => {
                let hole = Hole { number: name.number - 1, last: name };
                // An unfinished snapshot is not what a restore would read.
                if self.is_complete {
                    self.backup.job.chain.record_hole(hole);
                }
                return Err(self.abandon_series(hole));
            }
        }
        tracing::debug!(file = %name, bytes = content.len(), "wrote a file");
        if name.kind == Kind::Whole {
            tracing::info!(series = self.series, from = %shown(name.at), "snapshot complete");
            self.is_complete = true;
        }
        if self.replaced == Replaced::Passed {
            self.replaced = Replaced::No;
        }
        self.last = Some((name, token.clone()));
        self.growth.send_modify(|growth| *growth = growth.with(&name));
        self.written_ordering.clone_from(&self.ordering);
        self.last_written_at = Instant::now();
        Ok(())
    }
}

impl Sink for Writer {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.encoder = FileEncoder::new().map_err(SinkError::fatal)?;
        self.resolved = self.written();
        self.ordering.clone_from(&self.written_ordering);
        if self.replaced == Replaced::Passed {
            self.replaced = Replaced::Recently;
        }
        self.shards = self.backup.shards().await?;
        if self.is_complete {
            self.backup.job.monitor.record_resolved(self.resolved);
        }
        self.find_required().await?;
        Ok(self.last.as_ref().map(|(_, token)| token.clone()))
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        for event in events {
            match event {
                Event::Change(mut change) => {
                    if change.is_state {
                        self.replaced = Replaced::Recently;
                        // A row has the time of its revision, which a wrong clock leaves ahead. A
                        // restore would omit it until then, whereas an early time is harmless.
                        let now = self.backup.job.now();
                        if change.at > now {
                            change.at = TimeMs(now.0.saturating_sub(FUTURE_MS));
                        }
                    }
                    self.newest = self.newest.max(change.at);
                    self.backup.eraser.erase_change(&mut change);
                    self.encoder.push(&change).map_err(SinkError::fatal)?;
                }
                // The snapshot omits rows that changed while it was read. Their changes follow.
                Event::StateEnd { .. } => self.replaced = Replaced::Recently,
                _ => {}
            }
        }
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        if ClusterIdentity::of_token(&progress.token) != Some(self.backup.cluster) {
            return Err(SinkError::Fatal(anyhow!(OTHER_CLUSTER)));
        }
        if let Some(hole) = self.backup.job.chain.hole_in(self.series) {
            return Err(self.abandon_series(hole));
        }
        // The store detects a missed split only in a resume token, which a new series lacks.
        if self.last.is_none() && self.shards != self.backup.shards().await? {
            return Err(SinkError::Transient(anyhow!("a shard was split as the snapshot began")));
        }
        let failure = self.read_ordering(&progress.token).await?;
        if let Some(resolved) = progress.resolved.filter(|_| failure.is_none()) {
            self.resolve(resolved);
        }
        // The rows are written even if the ordering state is unavailable: they may be the last.
        if self.needs_file() {
            self.write_file(&progress.token).await?;
        }
        if let Some(error) = failure {
            return Err(SinkError::Transient(error.context("cannot read the ordering state")));
        }
        self.extend_chain();
        self.backup.job.durable.send_modify(|durable| {
            durable.token = decode_token(&progress.token);
            if self.is_complete {
                durable.until = follow_time(durable.until, self.written());
            }
        });
        self.limit_waits(&progress.token).await?;
        self.find_required().await?;
        // The time of the last file may be wrong until this stream has confirmed or corrected it.
        let has_required = self.required.as_ref().is_none_or(|required| {
            progress.resolved.is_some()
                && self.replaced == Replaced::No
                && required.is_covered_by(&progress.token)
        });
        let is_done = self.is_complete && has_required && self.until.is_reached(self.written());
        Ok(if is_done { Flow::Done } else { Flow::Continue })
    }

    async fn on_gap(&mut self, gap: Gap) -> Result<GapPolicy, SinkError> {
        match gap {
            Gap::CatchUp => self.replaced = Replaced::Recently,
            Gap::Expired | Gap::RolledBack => {
                self.backup.job.chain.distrust(self.series);
                self.start_new_series()?;
            }
            // A series of an empty replacement cluster would become the default for a restore.
            Gap::ClusterReplaced => return Ok(GapPolicy::Stop),
        }
        Ok(GapPolicy::Resync)
    }

    fn commit_interval(&self) -> Duration {
        let files = self.last.as_ref().map_or(0, |(name, _)| name.number);
        let every = self.backup.job.every;
        if self.is_complete || files >= SNAPSHOT_QUICK_FILES {
            every
        } else {
            every.min(SNAPSHOT_INTERVAL)
        }
    }

    fn is_full(&self) -> bool {
        self.encoder.bytes >= if self.shards.is_empty() { FILE_BYTES } else { PARTITION_FILE_BYTES }
    }

    fn shards(&self) -> &[ShardId] {
        &self.shards
    }

    fn waits_for_restore(&self) -> bool {
        false
    }
}

//! Applies the change stream to the engine.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use platbook_client::{Event, Token};
use platbook_runtime::{Flow, Gap, GapPolicy, Progress, Sink, SinkError};
use platbook_server::blocking::{CpuPool, blocking};
use tokio::time::Instant;

use crate::database::Position;
use crate::engine::Engine;
use crate::row::Update;

pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often the position is stored while nothing changes.
const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(60);
pub(crate) const BATCH_UPDATES_MAX: usize = 10_000;
const CHUNK_CHANGES: usize = 64;

pub(crate) struct CompsSink {
    engine: Arc<Engine>,
    threads: CpuPool,
    position: Position,
    updates: Vec<Update>,
    stored_at: Option<Instant>,
    has_failed: bool,
}

impl CompsSink {
    pub(crate) fn new(engine: Arc<Engine>) -> CompsSink {
        let position = Position::default();
        CompsSink {
            engine,
            threads: CpuPool::new(),
            position,
            updates: Vec::new(),
            stored_at: None,
            has_failed: false,
        }
    }

    async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Engine) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, SinkError> {
        let engine = self.engine.clone();
        let result = blocking(move || work(&engine)).await.map_err(SinkError::fatal)?;
        self.has_failed = result.is_err();
        result.map_err(|error| SinkError::transient(error.context("cannot update the database")))
    }
}

impl Sink for CompsSink {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.updates.clear();
        self.stored_at = None;
        if self.has_failed {
            // The failed commit may have reached the disk without reaching the state in memory.
            self.engine.suspend();
            self.run(Engine::reopen).await?;
        }
        self.position = self.run(|engine| engine.database.position()).await?;
        let is_remapped = self.position.mapping != platbook_listing::mapping().fingerprint();
        // Listings can be divided only once their blocks are known.
        let is_indivisible = self.position.has_unplaced && self.engine.is_divided();
        if self.position.token.is_none() || is_remapped || is_indivisible {
            self.position.begin_snapshot();
        }
        Ok(self.position.token.clone().map(Token::from))
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        let mut changes = Vec::new();
        for event in events {
            match event {
                Event::Change(change) => changes.push(*change),
                Event::StateEnd { .. } => self.position.is_complete = true,
                _ => {}
            }
        }
        // Every replica reads every listing, which one core could not do at the design peak.
        let changes = Arc::new(changes);
        let chunks = (0..changes.len()).step_by(CHUNK_CHANGES).map(|first| {
            let changes = changes.clone();
            self.threads.run(move || {
                changes[first..].iter().take(CHUNK_CHANGES).map(Update::of).collect::<Vec<_>>()
            })
        });
        let updates = try_join_all(chunks).await.map_err(SinkError::fatal)?;
        self.updates.extend(updates.into_iter().flatten());
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        self.position.token = Some(progress.token.to_string());
        let is_due = self.stored_at.is_none_or(|at| at.elapsed() >= IDLE_COMMIT_INTERVAL);
        if progress.has_changes || is_due {
            let updates = std::mem::take(&mut self.updates);
            let position = self.position.clone();
            self.run(move |engine| engine.commit(updates, position)).await?;
            self.stored_at = Some(Instant::now());
        }
        self.engine.advance(self.position.token.clone(), progress.resolved.map_or(0, |at| at.0));
        Ok(Flow::Continue)
    }

    async fn on_gap(&mut self, gap: Gap) -> Result<GapPolicy, SinkError> {
        // A catch-up includes deletes. A new snapshot does not.
        if gap != Gap::CatchUp {
            self.updates.clear();
            self.position.begin_snapshot();
            self.engine.suspend();
        }
        Ok(GapPolicy::Resync)
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }

    fn is_full(&self) -> bool {
        self.updates.len() >= BATCH_UPDATES_MAX
    }
}

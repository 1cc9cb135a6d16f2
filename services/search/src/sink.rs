//! Applies the change stream to one embedded index.

use std::time::Duration;

use platbook_client::{Event, Token};
use platbook_protocol::TimeMs;
use platbook_protocol::correction::follow_time;
use platbook_runtime::{Flow, Gap, GapPolicy, Progress, Sink, SinkError};
use platbook_server::blocking::blocking;
use tokio::time::Instant;

use crate::catalog::Directory;
use crate::document::Entry;
use crate::engine::Index;
use crate::error::EngineError;
use crate::index::Writer;
use crate::progress::Position;
use crate::schema;
use crate::serving::{Role, Serving, Startup};

/// Minimum time between commits, each of which creates a segment.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the initial snapshot is committed. The sink skips the commits in between instead of
/// lengthening its interval, so that it sees the end of the snapshot promptly.
const SNAPSHOT_COMMIT_INTERVAL: Duration = Duration::from_secs(20);
/// How often the position is stored while nothing changes.
const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(60);

/// The sink of one index. A pending index promotes itself and ends its loop once it has caught up.
pub(crate) struct IndexSink<'a> {
    catalog: &'a Directory,
    serving: &'a Serving,
    name: &'a str,
    role: Role,
    /// An error drops the writer together with its uncommitted changes.
    writer: Option<Writer>,
    position: Position,
    stored_at: Option<Instant>,
}

impl<'a> IndexSink<'a> {
    pub(crate) fn new(
        catalog: &'a Directory,
        serving: &'a Serving,
        name: &'a str,
        role: Role,
    ) -> Self {
        let position = Position::default();
        IndexSink { catalog, serving, name, role, writer: None, position, stored_at: None }
    }

    /// Runs a blocking operation of the writer.
    async fn write(
        &mut self,
        operation: impl FnOnce(&mut Writer) -> tantivy::Result<()> + Send + 'static,
    ) -> Result<(), EngineError> {
        let mut writer =
            self.writer.take().expect("the runtime calls `checkpoint` first and after every error");
        self.writer = Some(blocking(move || operation(&mut writer).map(|()| writer)).await??);
        Ok(())
    }

    /// Returns whether this index can replace the live one without making results older.
    fn has_caught_up(&self, progress: &Progress) -> bool {
        let live = self.serving.get(Role::Live).map_or(0, |live| live.progress().position().at);
        self.position.is_complete && progress.resolved.is_some_and(|resolved| resolved.0 >= live)
    }
}

impl Sink for IndexSink<'_> {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        // The previous writer holds the lock of the index.
        let previous = self.writer.take();
        blocking(move || drop(previous)).await.map_err(SinkError::transient)?;
        let writer = self.catalog.writer(self.name).await?;
        let index = Index::Embedded(writer.index().clone());
        self.position = index.progress().position();
        if self.role == Role::Live && !self.position.is_complete {
            return Err(EngineError::Corrupt("it lacks a complete snapshot".to_string()).into());
        }
        if index.progress().is_outdated() {
            self.serving.set(self.role, Some(index));
            return Err(SinkError::fatal(EngineError::Outdated));
        }
        self.position.mapping = Some(schema::fingerprint());
        // An idle index is complete up to a later time than the one it last stored.
        let served = self.serving.get(self.role).map(|index| index.progress().position());
        if let Some(served) = served.filter(|served| served.token == self.position.token) {
            self.position.at = follow_time(TimeMs(self.position.at), TimeMs(served.at)).0;
            index.progress().resolve(self.position.at);
        }
        if self.role == Role::Live {
            self.serving.note(Startup::Replaying);
        }
        self.serving.set(self.role, Some(index));
        self.writer = Some(writer);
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
        if !changes.is_empty() {
            // While two indexes consume the stream, only the live one counts warnings.
            let counts_warnings = self.role == Role::Live
                || self.serving.get(Role::Live).is_none_or(|live| live.progress().is_outdated());
            let convert = move |change| Entry::of(&change, counts_warnings);
            let entries = blocking(move || changes.into_iter().filter_map(convert).collect());
            let entries: Vec<_> = entries.await.map_err(SinkError::fatal)?;
            self.write(move |writer| writer.apply(&entries).map(drop)).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        let is_done = self.role == Role::Pending && self.has_caught_up(progress);
        let interval = match (progress.has_changes, self.position.is_complete) {
            (_, false) => SNAPSHOT_COMMIT_INTERVAL,
            (true, true) => Duration::ZERO,
            (false, true) => IDLE_COMMIT_INTERVAL,
        };
        let is_due = self.stored_at.is_none_or(|at| at.elapsed() >= interval);
        self.position.token = Some(progress.token.to_string());
        if let Some(resolved) = progress.resolved {
            self.position.at = follow_time(TimeMs(self.position.at), resolved).0;
        }
        if is_due || is_done {
            let position = self.position.clone();
            self.write(move |writer| writer.commit(position)).await?;
            self.stored_at = Some(Instant::now());
        } else if let Some(writer) = &self.writer {
            writer.index().progress.resolve(self.position.at);
        }
        if is_done || (self.role == Role::Live && progress.resolved.is_some()) {
            self.serving.note(Startup::CaughtUp);
        }
        if !is_done {
            return Ok(Flow::Continue);
        }
        self.catalog.promote(self.name).await?;
        Ok(Flow::Done)
    }

    async fn on_gap(&mut self, gap: Gap) -> Result<GapPolicy, SinkError> {
        // A catch-up includes deletes. A new snapshot does not, so it needs an empty index.
        Ok(if gap == Gap::CatchUp { GapPolicy::Resync } else { GapPolicy::Stop })
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }
}

//! Consumes the change stream and turns it into transitions.
//!
//! Each commit stores the relevant changes together with the resume token. The leader divides the
//! stream as soon as it has another `member`.
//!
//! The sink starts at the present. State rows, which replace missing changes, update the profiles
//! but cause no alerts. After any other gap the profiles are stale and are rebuilt.

use std::sync::Arc;
use std::time::Duration;

use platbook_client::Token;
use platbook_client::changes::Event;
use platbook_protocol::TimeMs;
use platbook_runtime::{Flow, Gap, GapPolicy, Progress, Sink, SinkError, StreamOptions, consume};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::profiles::{self, Baseline, Retention};
use crate::database::{self, Position};
use crate::model::profile;
use crate::stream::buffer::Buffer;

pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(500);

/// How long the leader reads alone, so that it meets a gap before the members would.
const DIVIDE_AFTER: Duration = Duration::from_secs(1);

/// Consumes changes until `stop` is cancelled.
///
/// # Errors
///
/// Returns an error if the database fails. Errors of the store are retried.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> anyhow::Result<()> {
    let mut sink = AlertSink {
        app: &app,
        stop: &stop,
        buffer: Buffer::default(),
        committed: Position::default(),
        started: Instant::now(),
    };
    let options = StreamOptions { snapshot: false, ..StreamOptions::default() };
    while !stop.is_cancelled() {
        consume(&mut sink, &app.client, options, &app.monitor, &stop).await?;
        stop.run_until_cancelled(watch_members(&app)).await.transpose()?;
    }
    Ok(())
}

/// Reports the progress of the slowest shard until the members hand the stream back.
async fn watch_members(app: &App) -> database::Result<()> {
    let mut reported = 0;
    loop {
        match app.database.divided_progress().await {
            Ok(None) => return Ok(()),
            Ok(Some(resolved)) if resolved != reported => {
                app.monitor.record_success(Some(TimeMs(resolved)));
                reported = resolved;
            }
            Ok(Some(_)) => {}
            Err(error) => app.back_off(error).await?,
        }
        sleep(COMMIT_INTERVAL).await;
    }
}

struct AlertSink<'a> {
    app: &'a App,
    stop: &'a CancellationToken,
    buffer: Buffer,
    committed: Position,
    started: Instant,
}

impl AlertSink<'_> {
    fn should_divide(&self, token: &Token) -> bool {
        self.app.assignment.borrow().members.len() > 1
            && self.started.elapsed() >= DIVIDE_AFTER
            && platbook_runtime::decode_token(token)
                .is_some_and(|token| token.shards.values().all(|at| at.cursor().is_none()))
    }
}

impl Sink for AlertSink<'_> {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.buffer = Buffer::default();
        self.started = Instant::now();
        let database = &self.app.database;
        // The runtime's growing backoff would delay alerts for long after the database is back.
        self.committed = loop {
            match database.checkpoint().await {
                Err(error) if !self.stop.is_cancelled() => self.app.back_off(error).await?,
                result => break result?,
            }
        };
        let baseline: Baseline = database.metadata(profiles::KEY).await?.unwrap_or_default();
        if baseline.fingerprint != profile::fingerprint() {
            let position = self.committed.clone();
            database
                .add_transitions(
                    Vec::new(),
                    self.app.due(),
                    position,
                    Retention::RefillFromBaseline,
                )
                .await?;
        }
        self.app.has_position.send_replace(self.committed.token.is_some());
        Ok(self.committed.token.clone().map(Token::from))
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        self.buffer.extend(events);
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        let app = self.app;
        let position = Position { token: Some(progress.token.to_string()) };
        if !self.buffer.is_empty() || position != self.committed {
            let changes = self.buffer.take(&self.app.database).await?;
            let due = app.due();
            app.database.add_transitions(changes, due, position.clone(), Retention::Keep).await?;
            self.committed = position;
        }
        app.has_position.send_replace(true);
        let resolved = progress.resolved.map_or(0, |time| time.0);
        if self.should_divide(&progress.token) {
            app.database.divide(&progress.token, resolved).await?;
            return Ok(Flow::Done);
        }
        app.resolved.send_replace(resolved);
        Ok(Flow::Continue)
    }

    async fn on_gap(&mut self, gap: Gap) -> Result<GapPolicy, SinkError> {
        if gap == Gap::CatchUp {
            return Ok(GapPolicy::Resync);
        }
        self.app.has_position.send_replace(false);
        // A restored cluster positions its snapshot at the end of the restore, so reading it on
        // this stream misses no later write. After an expiry, it would only delay the next alerts.
        let is_replaced = gap == Gap::ClusterReplaced;
        if !is_replaced {
            self.committed = Position::default();
        }
        let position = self.committed.clone();
        let changes = self.buffer.take(&self.app.database).await?;
        let due = self.app.due();
        let retention =
            if is_replaced { Retention::RefillFromStream } else { Retention::RefillFromBaseline };
        self.app.database.add_transitions(changes, due, position, retention).await?;
        Ok(if is_replaced { GapPolicy::Resync } else { GapPolicy::Skip })
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }

    fn is_full(&self) -> bool {
        self.buffer.is_full()
    }
}

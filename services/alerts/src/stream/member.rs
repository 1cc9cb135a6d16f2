//! Consumes this replica's share of the change stream.
//!
//! A member only follows the log of fixed shards. At a split, an expired position or a new cluster,
//! it hands the whole stream back to the leader, which deals with it and divides the stream again.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use platbook_client::{Event, ShardId, Token};
use platbook_runtime::{
    Ended, Flow, Gap, GapPolicy, Monitor, Progress, Roster, Sink, SinkError, StreamOptions, consume,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::replicas::Share;
use crate::database::{Result, StateError};
use crate::stream::buffer::Buffer;
use crate::stream::sink::COMMIT_INTERVAL;

/// Runs until `stop` is cancelled.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> anyhow::Result<()> {
    let group = loop {
        match stop.run_until_cancelled(app.database.group_name()).await {
            Some(Ok(Some(name))) => break name,
            Some(Err(error)) => app.back_off(error).await?,
            Some(Ok(None)) | None => return Ok(()),
        }
    };
    let member = format!("replica-{:08x}", rand::random::<u32>());
    let roster = Roster::new(&app.client, &group, &member);
    let attend = async {
        roster.run(&app.assignment, &app.monitor, &stop).await;
        Ok(())
    };
    let work = async {
        while let Some(result) = stop.run_until_cancelled(follow(&app)).await {
            app.shards.set(0);
            if let Err(error) = result {
                app.back_off(error).await?;
            }
        }
        anyhow::Ok(())
    };
    tokio::try_join!(attend, Box::pin(work)).map(drop)
}

/// Consumes the share that this member can take, until it changes.
async fn follow(app: &App) -> Result<()> {
    let assigned = || app.assignment.borrow().shards.clone();
    let rebalanced = async {
        loop {
            sleep(COMMIT_INTERVAL).await;
            if app.database.can_take_more(&assigned()).await? {
                return Ok(());
            }
        }
    };
    let Some(share) = app.database.take_share(&assigned()).await? else { return rebalanced.await };
    tracing::info!(shards = share.shards.len(), "matching a share of the change stream");
    app.shards.set(share.shards.len() as i64);
    let mut sink = ShareSink { app, share, buffer: Buffer::default(), has_started: false };
    // The leader reports the lag of all shards, and the gaps that it is left to handle.
    let monitor = Monitor::new("alerts", app.clock.clone(), COMMIT_INTERVAL);
    let never = CancellationToken::new();
    let consumer = consume(&mut sink, &app.client, StreamOptions::default(), &monitor, &never);
    let ended = tokio::select! {
        ended = consumer => ended,
        result = rebalanced => return result,
    };
    match ended.map_err(anyhow::Error::downcast::<StateError>) {
        Ok(Ended::Done | Ended::Stopped) => Ok(()),
        Err(Ok(database)) => Err(database),
        Ok(Ended::Gap(_)) | Err(Err(_)) => app.database.unite().await,
    }
}

/// Reports every error as fatal, so that [`follow`] decides how to continue.
struct ShareSink<'a> {
    app: &'a App,
    share: Share,
    buffer: Buffer,
    has_started: bool,
}

impl Sink for ShareSink<'_> {
    async fn checkpoint(&mut self) -> std::result::Result<Option<Token>, SinkError> {
        if std::mem::replace(&mut self.has_started, true) {
            return Err(SinkError::fatal(anyhow!("a shard was split or is unavailable")));
        }
        Ok(Some(self.share.start.clone()))
    }

    async fn apply(&mut self, events: Vec<Event>) -> std::result::Result<(), SinkError> {
        self.buffer.extend(events);
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> std::result::Result<Flow, SinkError> {
        let database = &self.app.database;
        let changes = self.buffer.take(database).await.map_err(SinkError::fatal)?;
        let due = self.app.due();
        let resolved = progress.resolved.map_or(0, |time| time.0);
        let result =
            database.commit_share(&mut self.share, changes, due, &progress.token, resolved).await;
        let Some(resolved) = result.map_err(SinkError::fatal)? else { return Ok(Flow::Done) };
        self.app.resolved.send_replace(resolved);
        Ok(Flow::Continue)
    }

    async fn on_gap(&mut self, gap: Gap) -> std::result::Result<GapPolicy, SinkError> {
        if gap != Gap::CatchUp {
            return Ok(GapPolicy::Stop);
        }
        self.app.monitor.record_gap(gap);
        Ok(GapPolicy::Resync)
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }

    fn shards(&self) -> &[ShardId] {
        &self.share.shards
    }

    fn waits_for_restore(&self) -> bool {
        false
    }

    fn is_full(&self) -> bool {
        self.buffer.is_full()
    }
}

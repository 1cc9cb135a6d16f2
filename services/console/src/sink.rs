//! Feeds the live log and the marks of the market pages from the store's change stream.
//!
//! The resume token is kept in memory only. After any gap the console restarts at the current end
//! of the stream, because browsers can reload their listings faster than it could catch up. They
//! are told to reload only once the new position is fixed; otherwise a change between their reload
//! and that position would be lost.

use std::time::Duration;

use platbook_client::changes::ChangeOp;
use platbook_client::{Event, Token};
use platbook_runtime::{
    Ended, Flow, Gap, GapPolicy, Monitor, Progress, Sink, SinkError, StreamOptions, consume,
};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::live::{BATCH_MAX, Changed};

/// Changes within this interval are sent to browsers together.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(50);

/// Consumes the change stream until `stop`.
pub(crate) async fn run(
    app: &App,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let options = StreamOptions { snapshot: false, bodies: false, ..StreamOptions::default() };
    loop {
        let mut sink = LiveSink { app, token: None, pending: Vec::new() };
        if consume(&mut sink, &app.client, options, monitor, stop).await? == Ended::Stopped {
            return Ok(());
        }
    }
}

/// Publishes one uninterrupted run of changes.
struct LiveSink<'a> {
    app: &'a App,
    token: Option<Token>,
    pending: Vec<Changed>,
}

impl Sink for LiveSink<'_> {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.pending.clear();
        Ok(self.token.clone())
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        for event in events {
            let Event::Change(change) = event else { continue };
            self.app.markets.marks.record(&change);
            if !change.is_state {
                self.app.updated.on_change(change.at);
            }
            if let ChangeOp::MovedTo(zip) = change.what {
                self.pending.push(Changed::new(change.id.to_string(), zip));
            }
            self.pending.push(Changed::new(change.id.to_string(), change.zip));
        }
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        self.app.freshness.confirm(progress.resolved);
        if self.token.replace(progress.token.clone()).is_none() {
            self.app.markets.marks.clear();
            self.app.live.invalidate();
        }
        while !self.pending.is_empty() {
            let count = self.pending.len().min(BATCH_MAX);
            self.app.live.publish(self.pending.drain(..count).collect());
        }
        Ok(Flow::Continue)
    }

    async fn on_gap(&mut self, _: Gap) -> Result<GapPolicy, SinkError> {
        Ok(GapPolicy::Stop)
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }

    fn is_full(&self) -> bool {
        self.pending.len() >= BATCH_MAX
    }
}

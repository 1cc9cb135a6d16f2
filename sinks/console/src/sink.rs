//! Feeds the [`Live`] log from the store's change stream.
//!
//! The resume token is kept in memory only. After any gap the console restarts at the current end
//! of the stream, because browsers can reload their listings faster than it could catch up. They
//! are told to reload only once the new position is fixed; otherwise a change between their reload
//! and that position would be lost.

use std::time::Duration;

use platbook_client::changes::ChangeOp;
use platbook_client::{Client, Event, Token};
use platbook_runtime::{
    Ended, Flow, Gap, GapPolicy, Monitor, Progress, Sink, SinkError, StreamOptions, consume,
};
use tokio_util::sync::CancellationToken;

use crate::freshness::Freshness;
use crate::live::{BATCH_MAX, Changed, Live};

/// Changes within this interval are sent to browsers together.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(50);

/// Consumes the change stream until `stop`.
pub(crate) async fn run(
    live: &Live,
    freshness: &Freshness,
    client: &Client,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let options = StreamOptions { snapshot: false, bodies: false, ..StreamOptions::default() };
    loop {
        let mut sink = LiveSink {
            live: live.clone(),
            freshness: freshness.clone(),
            token: None,
            pending: Vec::new(),
        };
        if consume(&mut sink, client, options, monitor, stop).await? == Ended::Stopped {
            return Ok(());
        }
    }
}

/// Publishes one uninterrupted run of changes.
struct LiveSink {
    live: Live,
    freshness: Freshness,
    token: Option<Token>,
    pending: Vec<Changed>,
}

impl Sink for LiveSink {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.pending.clear();
        Ok(self.token.clone())
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        for event in events {
            let Event::Change(change) = event else { continue };
            if let ChangeOp::MovedTo(zip) = change.what {
                self.pending.push(Changed::new(change.id.to_string(), zip));
            }
            self.pending.push(Changed::new(change.id.to_string(), change.zip));
        }
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        self.freshness.confirm(progress.resolved);
        if self.token.replace(progress.token.clone()).is_none() {
            self.live.invalidate();
        }
        while !self.pending.is_empty() {
            let count = self.pending.len().min(BATCH_MAX);
            self.live.publish(self.pending.drain(..count).collect());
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

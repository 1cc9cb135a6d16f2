//! Reads a snapshot of the store to create the profiles of existing listings.
//!
//! This happens at the first start, when the position expires and when the field mapping changes.
//! The snapshot has its own resumable stream, so alerts continue however long it takes.

use std::sync::Arc;
use std::time::Duration;

use platbook_client::Token;
use platbook_client::changes::{ChangeOp, Event};
use platbook_runtime::{
    Flow, Gap, GapPolicy, Monitor, Progress, Sink, SinkError, StreamOptions, consume,
};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::profiles::{self, Baseline};
use crate::homes;
use crate::model::home::HomeListing;
use crate::model::profile::{self, Profile};
use crate::stream::buffer::BUFFER_MAX;
use crate::stream::sink::COMMIT_INTERVAL;

/// Reads a snapshot whenever one is needed, until `stop` is cancelled or the database fails.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> anyhow::Result<()> {
    let monitor = Monitor::new("alerts-baseline", app.clock.clone(), COMMIT_INTERVAL);
    let mut has_position = app.has_position.subscribe();
    while !stop.is_cancelled() {
        let progress: Baseline = match app.database.metadata(profiles::KEY).await {
            Ok(progress) => progress.unwrap_or_default(),
            Err(error) => {
                app.back_off(error).await?;
                continue;
            }
        };
        // The sink discards profiles of another mapping when it starts.
        let is_current = progress.fingerprint == profile::fingerprint();
        app.baseline_complete.set((is_current && progress.is_complete).into());
        // A snapshot that preceded the position would miss the changes between the two.
        if !*has_position.borrow_and_update() || progress.is_complete || !is_current {
            stop.run_until_cancelled(has_position.changed()).await;
            continue;
        }
        let mut sink = BaselineSink {
            app: &app,
            rows: Vec::new(),
            versions: Vec::new(),
            has_ended: false,
            progress,
        };
        consume(&mut sink, &app.client, StreamOptions::default(), &monitor, &stop).await?;
    }
    Ok(())
}

struct BaselineSink<'a> {
    app: &'a App,
    /// Uncommitted profiles with their listing IDs and revisions.
    rows: Vec<(String, u64, Profile)>,
    /// The same listings, of which some may have joined a followed home during a gap.
    versions: Vec<HomeListing>,
    has_ended: bool,
    progress: Baseline,
}

impl Sink for BaselineSink<'_> {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        self.rows.clear();
        self.versions.clear();
        self.has_ended = false;
        // A failed commit has already advanced the token in memory.
        let stored: Option<Baseline> = self.app.database.metadata(profiles::KEY).await?;
        let current = stored.filter(|stored| stored.epoch == self.progress.epoch);
        self.progress.token = current.and_then(|stored| stored.token);
        Ok(self.progress.token.clone().map(Token::from))
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        for event in events {
            self.has_ended |= matches!(event, Event::StateEnd { .. } | Event::Resolved { .. });
            if let Event::Change(change) = event
                && let ChangeOp::Upsert(Some(listing)) = &change.what
                && change.is_state
            {
                let listing = platbook_listing::read(listing.body());
                let id = change.id.to_string();
                self.versions.push(HomeListing::new(&id, change.revision.0, change.zip, &listing));
                self.rows.push((id, change.revision.0, Profile::new(change.zip, &listing)));
            }
        }
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        self.progress.token = Some(progress.token.to_string());
        self.progress.is_complete = self.has_ended;
        homes::observe(&self.app.database, std::mem::take(&mut self.versions)).await?;
        let rows = std::mem::take(&mut self.rows);
        let is_current = self.app.database.fill_profiles(rows, self.progress.clone()).await?;
        Ok(if is_current && !self.has_ended { Flow::Continue } else { Flow::Done })
    }

    async fn on_gap(&mut self, _: Gap) -> Result<GapPolicy, SinkError> {
        Ok(GapPolicy::Resync)
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL
    }

    fn is_full(&self) -> bool {
        self.has_ended || self.rows.len() >= BUFFER_MAX
    }
}

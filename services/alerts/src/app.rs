//! The state shared by the HTTP handlers and the background tasks.

use std::sync::Arc;
use std::time::Duration;

use platbook_client::Client;
use platbook_runtime::{Assignment, Monitor, Restorable};
use platbook_server::last_error::LastError;
use platbook_server::metrics::{Counter, Gauge};
use platbook_server::{Clock, Security};
use tokio::sync::{Semaphore, watch};

use crate::backend::Database;
use crate::backup::schedule::ScheduleArgs;
use crate::backup::withdrawals::Recorder;
use crate::comps::Comps;
use crate::database::transitions::Due;
use crate::database::{Result, StateError};
use crate::deliver::Transport;
use crate::deliver::bounce::Denials;
use crate::deliver::metrics::DeliveryMetrics;
use crate::deliver::pacer::Pacer;
use crate::render::compose::Composer;

/// The pause after a temporary failure of the database.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct App {
    pub(crate) database: Database,
    pub(crate) database_errors: Counter,
    /// 1 while the database is unreachable.
    pub(crate) is_disconnected: Gauge,
    /// 1 while this process runs the tasks that exist once.
    pub(crate) is_leader: Gauge,
    pub(crate) assignment: watch::Sender<Assignment>,
    /// The size of this replica's share while the stream is divided.
    pub(crate) shards: Gauge,
    /// The time up to which the changes of all shards are queued.
    pub(crate) resolved: watch::Sender<u64>,
    /// The transitions that this process has compared with the searches.
    pub(crate) evaluated: Counter,
    pub(crate) log_text_days: u8,
    pub(crate) client: Client,
    pub(crate) clock: Clock,
    pub(crate) composer: Composer,
    pub(crate) transport: Transport,
    pub(crate) pacer: Pacer,
    /// The maximum number of concurrent attempts to deliver an email of the outbox.
    pub(crate) smtp_connections: usize,
    /// The hash of the secret in the URL that accepts bounces without credentials.
    pub(crate) bounce_secret: Option<blake3::Hash>,
    pub(crate) denials: Denials,
    /// How long changes to one listing are coalesced.
    pub(crate) wait_ms: u64,
    /// The same for changes that start with a deletion.
    pub(crate) deletion_wait_ms: u64,
    pub(crate) hold: crate::hold::Progress,
    /// Whether recipients must confirm their address.
    pub(crate) must_confirm: bool,
    pub(crate) monitor: Monitor,
    pub(crate) delivery: DeliveryMetrics,
    /// Whether a resume token has been committed, after which no change is missed.
    pub(crate) has_position: watch::Sender<bool>,
    pub(crate) active_searches: Gauge,
    pub(crate) baseline_complete: Gauge,
    pub(crate) comps: Option<Comps>,
    /// Like `has_position`, for the opportunity feed.
    pub(crate) has_comps_cursor: watch::Sender<bool>,
    /// Separate from the outbox's connections, so that a backlog of alerts delays no sign-in.
    pub(crate) sign_in_connections: Arc<Semaphore>,
    pub(crate) home_lookups: Arc<Semaphore>,
    /// The access file, whose limits also apply to the recipients of emails.
    pub(crate) security: Security,
    pub(crate) backups: ScheduleArgs,
    /// Present with `--backup-dir`.
    pub(crate) withdrawals: Option<Recorder>,
    /// The time of the newest scheduled backup in Unix seconds.
    pub(crate) last_backup: Gauge,
    pub(crate) backup_failures: Counter,
    pub(crate) backup_error: LastError,
    /// The state of the newest copy, while this process leads.
    pub(crate) restorable: watch::Sender<Restorable>,
}

impl App {
    /// Returns the due times of the changes that are queued now.
    pub(crate) fn due(&self) -> Due {
        let now = self.clock.wall().0;
        Due { change: now + self.wait_ms, deletion: now + self.deletion_wait_ms }
    }

    /// Logs and counts a temporary failure of the database, and returns any other.
    pub(crate) fn tolerate(&self, error: StateError) -> Result<()> {
        if !error.is_transient() {
            return Err(error);
        }
        self.database_errors.add(1);
        let error = format!("{:#}", anyhow::Error::new(error));
        tracing::warn!(error, "a database operation failed");
        Ok(())
    }

    /// Like [`App::tolerate`], but also waits until the operation should be retried.
    pub(crate) async fn back_off(&self, error: StateError) -> Result<()> {
        self.tolerate(error)?;
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }

    /// Updates the gauge of active searches. After a failure it keeps its value.
    pub(crate) async fn count_searches(&self) {
        if let Ok(count) = self.database.active_searches().await {
            self.active_searches.set(count.cast_signed());
        }
    }
}

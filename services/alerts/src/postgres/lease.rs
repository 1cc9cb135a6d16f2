//! The lease that elects the replica which consumes the change stream.
//!
//! Safety does not depend on timing. A leader's transaction holds a key-share lock on the row of
//! its term. That lock permits a renewal, which keeps the key, but excludes a takeover, which
//! replaces it. After a takeover the old term has no row, and its transactions fail.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::anyhow;

use super::config::APPLICATION_NAME;
use super::{Postgres, Session, unsigned};
use crate::database::replicas::LeaseStatus;
use crate::database::{Result, StateError};

const LEASE_SECONDS: f64 = 6.0;
const VACANCY_POLL: Duration = Duration::from_millis(250);

/// The server's own timeout does not apply to a client that stops in the middle of a statement.
const TERMINATE_STALLED: &str = "
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE application_name = $1 AND datname = current_database() AND usename = session_user
        AND xact_start IS NOT NULL AND wait_event_type = 'Client'
        AND state_change < now() - interval '6 seconds'";

impl Postgres {
    /// Starts a new term if the lease has expired.
    pub(crate) async fn acquire(&self) -> Result<LeaseStatus> {
        let mut session = self.control_session().await?;
        let term = rand::random::<i64>();
        self.term.store(term, Ordering::SeqCst);
        let sql = "UPDATE lease
            SET term = $1, witness = $1, expires = now() + make_interval(secs => $2)
            WHERE term = (SELECT term FROM lease WHERE expires < now() FOR UPDATE SKIP LOCKED)";
        if session.execute(sql, &[&term, &LEASE_SECONDS]).await? == 1 {
            tracing::info!("this replica is now the leader");
            return Ok(LeaseStatus::Held);
        }
        let row = session.one("SELECT resolved FROM lease", &[]).await?;
        Ok(LeaseStatus::Other { resolved: unsigned(&row, 0) })
    }

    /// Extends the current term, and publishes its progress. Returns `false` after a takeover.
    pub(crate) async fn renew(&self, resolved: u64) -> Result<bool> {
        let sql = "UPDATE lease SET expires = now() + make_interval(secs => $2), resolved = $3
            WHERE term = $1";
        let term = self.term.load(Ordering::SeqCst);
        let mut session = self.control_session().await?;
        Ok(session.execute(sql, &[&term, &LEASE_SECONDS, &resolved.cast_signed()]).await? == 1)
    }

    /// Lets another replica take over immediately.
    pub(crate) async fn release(&self) -> Result<()> {
        let sql = "UPDATE lease SET expires = 'epoch' WHERE term = $1";
        let term = self.term.load(Ordering::SeqCst);
        Session::open(&self.control).await?.execute(sql, &[&term]).await.map(drop)
    }

    /// Returns the lease's connection, after releasing the locks of any stalled replica.
    async fn control_session(&self) -> Result<Session> {
        let mut session = Session::open(&self.control).await?;
        let sessions = session.execute(TERMINATE_STALLED, &[&APPLICATION_NAME]).await?;
        if sessions > 0 {
            tracing::warn!(sessions, "terminated database sessions that stalled in a transaction");
        }
        Ok(session)
    }

    /// Starts a transaction that commits only within this process's term.
    pub(super) async fn begin_as_leader(&self) -> Result<Session> {
        let mut session = self.begin().await?;
        let term = self.term.load(Ordering::SeqCst);
        if session.execute("SELECT FROM lease WHERE term = $1 FOR KEY SHARE", &[&term]).await? == 0
        {
            return Err(StateError::Unavailable(anyhow!("another replica has taken over")));
        }
        Ok(session)
    }
}

/// Waits for the lease of a dead replica to expire, and holds it until the transaction ends.
/// Returns `false` if a replica is running.
pub(super) async fn seize(session: &mut Session) -> Result<bool> {
    let mut previous: Option<String> = None;
    loop {
        let sql = "UPDATE lease SET term = $1, witness = $1 WHERE expires < clock_timestamp()";
        if session.execute(sql, &[&rand::random::<i64>()]).await? == 1 {
            return Ok(true);
        }
        let expires: String = session.one("SELECT expires::text FROM lease", &[]).await?.get(0);
        if previous.is_some_and(|previous| previous != expires) {
            return Ok(false);
        }
        previous = Some(expires);
        tokio::time::sleep(VACANCY_POLL).await;
    }
}

//! `platbook sql serve`: read-only queries over the PostgreSQL wire protocol.
//!
//! `pgwire` encodes the messages. Its connection loop would buffer whole results and accept
//! messages of a gigabyte, so [`startup`] and [`connection`] drive it with Platbook's limits and
//! access rules. The [`dialect`] gives queries PostgreSQL's semantics.

mod absent;
mod catalog;
mod connection;
mod copy;
mod cursor;
mod dialect;
mod keys;
mod portal;
mod startup;
mod statement;
mod system;
mod types;
mod values;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use datafusion::error::DataFusionError;
use pgwire::api::ConnectionManager;
use pgwire::error::ErrorInfo;
use platbook_server::{Admission, Clock, SecurityFlags};
use platbook_storage::{Location, is_outage};
use platbook_warehouse::error::WarehouseError;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, Lifetime};
use crate::remedies;

/// The planner recurses once per operator. Only the pages that it uses take memory.
const STACK_BYTES: usize = 256 << 20;
/// Connections beyond the limit that can log in or cancel a query.
const STARTING_MAX: usize = 256;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const STORAGE_PAUSE: Duration = Duration::from_secs(5);

/// Arguments of `platbook sql serve`.
#[derive(Debug, clap::Args)]
pub(crate) struct ServeArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Address to listen on
    #[arg(
        long,
        value_name = "ADDR",
        env = "PLATBOOK_SQL_LISTEN",
        default_value = "127.0.0.1:5433"
    )]
    listen: SocketAddr,
    /// Directory containing `ca.crt`, and this server's `tls.crt` and `tls.key`
    #[arg(long, value_name = "DIR", env = "PLATBOOK_TLS")]
    tls: Option<platbook_tls::Source>,
    /// Access file with permissions, trusted token issuers and revocations
    #[arg(long, value_name = "FILE", env = "PLATBOOK_ACCESS")]
    access: Option<PathBuf>,
    /// URL of a console with --members, whose SQL keys are accepted as passwords; repeatable
    #[arg(long, value_name = "URL", env = "PLATBOOK_SQL_KEYS", value_delimiter = ',')]
    keys: Vec<String>,
    /// Require credentials from local clients too
    #[arg(long, env = "PLATBOOK_AUTH")]
    auth: bool,
    /// Accept remote clients without TLS
    #[arg(long, env = "PLATBOOK_SQL_INSECURE")]
    insecure: bool,
    /// Maximum number of sessions
    #[arg(long, value_name = "N", default_value_t = 64)]
    connections_max: u32,
    /// Memory limit of all queries together in MiB; larger sorts and joins spill to disk
    #[arg(long, value_name = "MIB", default_value_t = 1_024)]
    memory_mib: usize,
    /// Query timeout in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    seconds: u64,
}

/// What all connections share.
struct Server {
    engine: Engine,
    admission: Admission,
    keys: keys::Keys,
    sessions: Semaphore,
    cancellations: Arc<ConnectionManager>,
    timeout: Duration,
    stop: CancellationToken,
}

pub(crate) fn run(args: ServeArgs) -> anyhow::Result<()> {
    let mut queries = Builder::new_multi_thread();
    // A panic on a thread of this name ends the session instead of the process.
    queries.thread_name("sql-query");
    let queries = queries.enable_all().thread_stack_size(STACK_BYTES).build()?;
    let ended = platbook_program::shutdown::serve(|stop| accept(args, queries.handle(), stop));
    queries.shutdown_background();
    ended
}

/// Waits while the storage is unavailable, and until a new warehouse has created its tables.
async fn await_tables(engine: &Engine) -> anyhow::Result<()> {
    loop {
        match engine.header().await {
            Err(error) if is_outage(&error) || matches!(error, WarehouseError::Missing { .. }) => {
                tracing::warn!(%error, "waiting for the warehouse");
                tokio::time::sleep(STORAGE_PAUSE).await;
            }
            opened => return Ok(opened.map(drop)?),
        }
    }
}

async fn accept(args: ServeArgs, queries: &Handle, stop: CancellationToken) -> anyhow::Result<()> {
    let ServeArgs { listen, tls, access, auth, insecure, .. } = args;
    let keys = keys::Keys::new(&args.keys, tls.as_ref()).context("invalid --keys")?;
    let tls = tls.filter(|source| source.has_certificate());
    let security = SecurityFlags { tls, access, auth, insecure, audit_reads: false };
    let server = Arc::new(Server {
        admission: Admission::new(listen, security.open(Clock::system())?)?,
        keys,
        engine: Engine::new(&args.at, args.memory_mib, Lifetime::Server)?,
        sessions: Semaphore::new(args.connections_max as usize),
        cancellations: Arc::new(ConnectionManager::new()),
        timeout: Duration::from_secs(args.seconds),
        stop,
    });
    let Some(found) = server.stop.run_until_cancelled(await_tables(&server.engine)).await else {
        return Ok(());
    };
    found?;
    // Reading every row of the history once must not occupy the threads that accept connections.
    {
        let _queries = queries.enter();
        server.engine.present.follow();
    }
    let listener =
        TcpListener::bind(listen).await.with_context(|| format!("cannot listen on {listen}"))?;
    tracing::info!(address = %listener.local_addr()?, "serving the PostgreSQL protocol");
    let mut tasks = JoinSet::new();
    loop {
        let has_room = tasks.len() < args.connections_max as usize + STARTING_MAX;
        let accepted = tokio::select! {
            () = server.stop.cancelled() => break,
            Some(_) = tasks.join_next() => continue,
            accepted = listener.accept(), if has_room => accepted,
        };
        match accepted {
            Ok((tcp, from)) => {
                drop(tasks.spawn_on(startup::serve(server.clone(), tcp, from), queries))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    while tasks.join_next().await.is_some() {}
    Ok(())
}

/// The SQLSTATE codes that this server sends.
mod code {
    pub(super) const WARNING: &str = "01000";
    pub(super) const PROTOCOL: &str = "08P01";
    pub(super) const UNSUPPORTED: &str = "0A000";
    pub(super) const DATA: &str = "22000";
    pub(super) const NO_TRANSACTION: &str = "25P01";
    pub(super) const READ_ONLY: &str = "25006";
    pub(super) const CREDENTIALS: &str = "28000";
    pub(super) const NO_CURSOR: &str = "34000";
    pub(super) const INVALID: &str = "42000";
    pub(super) const SYNTAX: &str = "42601";
    pub(super) const DUPLICATE_CURSOR: &str = "42P03";
    pub(super) const MEMORY: &str = "53200";
    pub(super) const CONNECTIONS: &str = "53300";
    pub(super) const LIMIT: &str = "54000";
    pub(super) const CANCELLED: &str = "57014";
    pub(super) const CLOSED: &str = "57P01";
    pub(super) const SYSTEM: &str = "58000";
}

/// An error with its SQLSTATE code.
#[derive(Debug)]
pub(crate) struct Failure(&'static str, String);

impl Failure {
    fn new(code: &'static str, message: impl ToString) -> Failure {
        Failure(code, message.to_string())
    }

    fn info(self, severity: &str) -> ErrorInfo {
        // A zero byte, which a message can quote from the data, would end the field.
        ErrorInfo::new(severity.to_string(), self.0.to_string(), self.1.replace('\0', " "))
    }
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        let error: anyhow::Error = error.into();
        let Some(cause) = error.downcast_ref().map(DataFusionError::find_root) else {
            return Failure::new(code::SYSTEM, error);
        };
        let code = match cause {
            DataFusionError::SQL(..) => code::SYNTAX,
            DataFusionError::Plan(_) | DataFusionError::SchemaError(..) => code::INVALID,
            DataFusionError::NotImplemented(_) => code::UNSUPPORTED,
            DataFusionError::ResourcesExhausted(_) => code::MEMORY,
            DataFusionError::ArrowError(..) | DataFusionError::Execution(_) => code::DATA,
            _ => code::SYSTEM,
        };
        Failure::new(code, remedies::explain(cause).unwrap_or_else(|| cause.message().into()))
    }
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::SessionContext;

    use super::*;

    #[tokio::test]
    async fn an_unsupported_subquery_is_reported_with_a_remedy() {
        let query = "WITH t(n) AS (VALUES (1), (2)) \
                     SELECT (SELECT max(b.n) FROM t b WHERE b.n < a.n) FROM t a";
        let frame = SessionContext::new().sql(query).await.unwrap();
        let Failure(_, message) = frame.collect().await.unwrap_err().into();
        assert!(message.ends_with("rewrite it as a join"), "{message}");
    }
}

//! A PostgreSQL primary and two synchronous standbys on loopback. A commit is acknowledged once the
//! primary and `ANY 1` standby have flushed it.

mod connection;
mod documents;
mod feed;
mod gateway;
mod replica;
mod sink;
mod wire;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, Uid, User};
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, wait};

use connection::Connection;
pub(super) use documents::Documents;
pub(super) use feed::{FEED_ROWS, FeedRow, FeedWriter, Ordering};
pub(super) use gateway::Gateway;
pub(super) use replica::Replica;
pub(super) use sink::{PostgresSink, Writes};

use super::usage::Servers;

const STANDBYS: usize = 2;
const READY_WITHIN: Duration = Duration::from_secs(60);
const ENDED_WITHIN: Duration = Duration::from_secs(30);
const INTERRUPTED_WITHIN: Duration = Duration::from_secs(6);
/// PostgreSQL refuses to run as root, so use the account that its package creates.
const USER: &str = "postgres";

/// The TOAST compression method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    /// `pglz`, the default.
    Default,
    /// `lz4`.
    Lz4,
}

/// The `wal_level` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wal {
    /// Physical replication only, the default.
    Replica,
    /// Also supports logical decoding.
    Logical,
}

/// The running servers; the primary is the first.
pub(super) struct Postgres {
    servers: Vec<Process>,
    data: Vec<PathBuf>,
    addresses: Vec<String>,
}

/// Stops the servers of an interrupted benchmark, since SIGKILL would leak shared memory.
impl Drop for Postgres {
    fn drop(&mut self) {
        let deadline = Instant::now() + INTERRUPTED_WITHIN;
        // The ID of a process that has exited may have been reused.
        self.servers.retain_mut(|server| server.check().is_ok() && quit(server.pid()).is_ok());
        while self.servers.iter_mut().any(|server| server.check().is_ok())
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Requests an immediate shutdown, which skips the checkpoint.
fn quit(pid: u32) -> nix::Result<()> {
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGQUIT)
}

impl Postgres {
    /// Fails unless `bin` contains PostgreSQL's server programs.
    pub(super) fn check(bin: &Path) -> anyhow::Result<()> {
        ensure!(
            bin.join("initdb").exists(),
            "{} has no initdb; pass the directory that `pg_config --bindir` prints",
            bin.display()
        );
        Ok(())
    }

    /// Starts a fresh primary and its standbys from the programs in `bin`, data in `dir`.
    pub(super) async fn start(bin: &Path, dir: &Path, wal: Wal) -> anyhow::Result<Postgres> {
        let running = Postgres::start_servers(bin, dir, wal, 1 + STANDBYS).await?;
        running.replicates().await?;
        Ok(running)
    }

    /// Starts a single server without standbys.
    pub(super) async fn start_alone(bin: &Path, dir: &Path) -> anyhow::Result<Postgres> {
        Postgres::start_servers(bin, dir, Wal::Replica, 1).await
    }

    async fn start_servers(
        bin: &Path,
        dir: &Path,
        wal: Wal,
        servers: usize,
    ) -> anyhow::Result<Postgres> {
        Postgres::check(bin)?;
        let addresses = free_addresses(servers)?;
        let mut running = Postgres { servers: Vec::new(), data: Vec::new(), addresses };
        for at in 0..servers {
            let data = owned_dir(dir, &format!("postgres-{at}"))?;
            let primary = running.addresses[0].clone();
            match at {
                0 => init(bin, &data).await?,
                _ => copy(bin, &data, &primary).await?,
            }
            let server = server(bin, &data, at, wal, &running.addresses)?;
            running.servers.push(Process::start(server)?);
            running.data.push(data);
            running.responses(at).await?;
        }
        Ok(running)
    }

    /// Runs statements on the primary and returns the rows as text.
    pub(super) async fn query(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        Connection::open(&self.addresses[0]).await?.query(sql).await
    }

    /// Recreates the table and opens one connection per client.
    pub(super) async fn sink(
        &self,
        writes: Writes,
        compression: Compression,
        clients: usize,
    ) -> anyhow::Result<PostgresSink> {
        let connection = Connection::open(&self.addresses[0]).await?;
        let with = match compression {
            Compression::Default => "",
            Compression::Lz4 => "COMPRESSION lz4",
        };
        let table = format!(
            "DROP TABLE IF EXISTS listings; CREATE TABLE listings (id text PRIMARY KEY, \
             zip text NOT NULL, price bigint NOT NULL, body text {with} NOT NULL); \
             CREATE INDEX listings_by_zip ON listings (zip, id)"
        );
        connection.query(&table).await?;
        PostgresSink::open(&self.addresses[0], writes, clients).await
    }

    /// Starts retaining the table's changes for [`Postgres::follow`].
    pub(super) async fn publish(&self) -> anyhow::Result<()> {
        replica::publish(&self.addresses[0]).await
    }

    /// Follows the changes since [`Postgres::publish`].
    pub(super) async fn follow(&self) -> anyhow::Result<Replica> {
        Replica::open(&self.addresses[0]).await
    }

    /// Opens additional connections without recreating the table.
    pub(super) async fn connect(&self, clients: usize) -> anyhow::Result<PostgresSink> {
        PostgresSink::open(&self.addresses[0], Writes::Upsert, clients).await
    }

    /// Updates the planner statistics, as autovacuum eventually would.
    pub(super) async fn analyse(&self) -> anyhow::Result<()> {
        Connection::open(&self.addresses[0]).await?.query("ANALYZE listings").await.map(|_| ())
    }

    /// Returns the processes and directories to measure.
    pub(super) fn servers(&self) -> Servers {
        let pids = self.servers.iter().map(Process::pid).collect();
        Servers { pids, data: self.data.clone(), router: None }
    }

    /// Returns the total number of WAL syncs on all servers.
    pub(super) async fn syncs(&self) -> anyhow::Result<f64> {
        let mut sum = 0.0;
        for address in &self.addresses {
            let connection = Connection::open(address).await?;
            let rows = connection.query("SELECT wal_sync FROM pg_stat_wal").await?;
            sum += number(&rows).context("parsing the WAL sync count")?;
        }
        Ok(sum)
    }

    /// Stops the standbys and then the primary gracefully, since SIGKILL would leak shared memory.
    pub(super) async fn stop(mut self) -> anyhow::Result<()> {
        while let Some(mut server) = self.servers.pop() {
            server.interrupt()?;
            server.ended_within(ENDED_WITHIN).await?;
        }
        Ok(())
    }

    /// Waits until a server accepts connections.
    async fn responses(&mut self, at: usize) -> anyhow::Result<()> {
        let (server, address) = (&mut self.servers[at], &self.addresses[at]);
        let what = format!("{} accepts connections", server.name());
        wait::until(&what, READY_WITHIN, async || {
            if let Err(ended) = server.check() {
                return Ok(Err(ended));
            }
            Connection::open(address).await.map(|_| Ok(())).map_err(|error| format!("{error:#}"))
        })
        .await??;
        Ok(())
    }

    /// Waits until every standby takes part in the quorum.
    async fn replicates(&self) -> anyhow::Result<()> {
        let connection = Connection::open(&self.addresses[0]).await?;
        let sql = "SELECT count(*) FROM pg_stat_replication \
                   WHERE state = 'streaming' AND sync_state = 'quorum'";
        wait::until("every standby streams", READY_WITHIN, async || {
            let rows = connection.query(sql).await.map_err(|error| format!("{error:#}"))?;
            let count = number(&rows).unwrap_or_default();
            if count == STANDBYS as f64 {
                Ok(())
            } else {
                Err(format!("{count} standbys streaming"))
            }
        })
        .await?;
        Ok(())
    }
}

fn number(rows: &[Vec<String>]) -> Option<f64> {
    rows.first()?.first()?.parse().ok()
}

/// Returns the command line that runs `name` as an unprivileged user.
fn program(bin: &Path, name: &str) -> (PathBuf, Vec<OsString>) {
    let path = bin.join(name);
    if !Uid::effective().is_root() {
        return (path, Vec::new());
    }
    let as_user = ["--reuid", USER, "--regid", USER, "--clear-groups"].map(OsString::from);
    (PathBuf::from("setpriv"), as_user.into_iter().chain([path.into_os_string()]).collect())
}

/// Creates a directory owned by the user that runs PostgreSQL.
fn owned_dir(dir: &Path, name: &str) -> anyhow::Result<PathBuf> {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
    let path = dir.join(name);
    std::fs::DirBuilder::new().mode(0o700).create(&path).context("creating a data directory")?;
    if Uid::effective().is_root() {
        let user = User::from_name(USER)?.context("user `postgres` does not exist")?;
        chown(&path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
        // Temporary directories are private by default, but this user must traverse `dir`.
        std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o711))?;
    }
    Ok(path)
}

async fn run(bin: &Path, name: &str, args: &[&std::ffi::OsStr]) -> anyhow::Result<()> {
    let (binary, before) = program(bin, name);
    let mut command = tokio::process::Command::new(binary);
    command.args(before).args(args).current_dir("/").stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.with_context(|| format!("running {name}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name} failed with {}: {}", output.status, said.trim());
    Ok(())
}

async fn init(bin: &Path, data: &Path) -> anyhow::Result<()> {
    let fixed = ["--auth=trust", "--encoding=UTF8", "--locale=C", "--username", USER, "--pgdata"];
    let args: Vec<_> = fixed.iter().map(std::ffi::OsStr::new).chain([data.as_os_str()]).collect();
    run(bin, "initdb", &args).await
}

/// Initialises a standby from a base backup of the primary.
async fn copy(bin: &Path, data: &Path, primary: &str) -> anyhow::Result<()> {
    let from = connection_string(primary);
    let fixed = ["--checkpoint=fast", "--wal-method=stream", "--dbname", &from, "--pgdata"];
    let args: Vec<_> = fixed.iter().map(std::ffi::OsStr::new).chain([data.as_os_str()]).collect();
    run(bin, "pg_basebackup", &args).await?;
    std::fs::write(data.join("standby.signal"), "").context("marking a standby")
}

fn connection_string(address: &str) -> String {
    let (host, port) = address.split_once(':').unwrap_or((address, "5432"));
    format!("host={host} port={port} user={USER}")
}

/// Configures replication, durability, and enough memory and WAL space that checkpoints do not
/// affect the results. All other settings keep their defaults.
fn server(
    bin: &Path,
    data: &Path,
    at: usize,
    wal: Wal,
    addresses: &[String],
) -> anyhow::Result<Program> {
    let (binary, mut args) = program(bin, "postgres");
    let (host, port) = addresses[at].split_once(':').context("address must be host:port")?;
    let upstream = format!("{} application_name=s{at}", connection_string(&addresses[0]));
    let is_followed = at == 0 && addresses.len() > 1;
    let settings = [
        ("listen_addresses", host),
        ("port", port),
        ("unix_socket_directories", ""),
        ("max_connections", "400"),
        ("shared_buffers", "512MB"),
        ("max_wal_size", "4GB"),
        ("wal_level", if wal == Wal::Logical { "logical" } else { "replica" }),
        ("fsync", "on"),
        ("full_page_writes", "on"),
        ("synchronous_commit", "on"),
        ("synchronous_standby_names", if is_followed { "ANY 1 (s1, s2)" } else { "" }),
        ("primary_conninfo", if at == 0 { "" } else { &upstream }),
    ];
    args.extend(["-D".into(), data.as_os_str().to_owned()]);
    for (name, value) in settings {
        args.extend(["-c".into(), format!("{name}={value}").into()]);
    }
    Ok(Program {
        name: format!("postgres-{at}"),
        binary,
        args,
        env: Vec::new(),
        logs: data.with_file_name("logs"),
    })
}

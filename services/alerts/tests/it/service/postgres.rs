//! Runs a private PostgreSQL server, which `ops/setup/postgresql.sh` installs.

use std::ffi::OsString;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::package_file;
use platbook_chaos_tests::{Process, Program, wait};
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};

use super::{TIMEOUT, free_address};

pub(crate) const PASSWORD: &str = "hunter2/@";
/// The service's role owns its database, but is not a superuser.
const SETUP: [&str; 2] =
    ["CREATE ROLE alerts LOGIN PASSWORD 'hunter2/@'", "CREATE DATABASE alerts OWNER alerts"];

pub(crate) struct Postgres {
    process: Process,
    pub(crate) address: String,
    bin: String,
    dir: TempDir,
}

fn output(command: &mut Command) -> String {
    let output = command.current_dir("/").output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn is_root() -> bool {
    std::fs::metadata("/proc/self").unwrap().uid() == 0
}

/// Returns a prefix for commands that refuse to run as root.
fn unprivileged() -> &'static str {
    if is_root() { "setpriv --reuid postgres --regid postgres --clear-groups" } else { "" }
}

fn hand_over(dir: &Path) {
    if is_root() {
        output(Command::new("chown").args(["-R", "postgres:"]).arg(dir));
    }
}

fn spawn(name: &str, mut args: Vec<OsString>, dir: &Path) -> Process {
    let (name, binary) = (name.to_string(), args.remove(0).into());
    Process::start(Program { name, binary, args, env: Vec::new(), logs: dir.join("logs") }).unwrap()
}

/// Returns the command line of a PostgreSQL program.
fn command_line(bin: &str, name: &str, dir: &Path) -> Vec<OsString> {
    let user = unprivileged();
    let program = [format!("{bin}/{name}").into(), "-D".into(), dir.join("data").into()];
    user.split_whitespace().map(OsString::from).chain(program).collect()
}

fn run(bin: &str, name: &str, dir: &Path, args: &str) {
    let line = command_line(bin, name, dir);
    output(Command::new(&line[0]).args(&line[1..]).args(args.split(' ')));
}

/// Creates the data directory in `dir`. Copying an earlier one takes a tenth of the time of initdb.
fn initialise(bin: &str, dir: &Path) {
    let version = output(Command::new(format!("{bin}/initdb")).arg("--version"));
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let template =
        cache.join(format!("{bin}{version}").replace(|c: char| !c.is_alphanumeric(), "-"));
    let copy = |from: &Path, to: &Path| output(Command::new("cp").arg("-Rp").arg(from).arg(to));
    if template.exists() {
        copy(&template, &dir.join("data"));
        return hand_over(dir);
    }
    hand_over(dir);
    run(bin, "initdb", dir, "--no-sync --encoding=UTF8 --locale=C --username=postgres");
    std::fs::create_dir_all(cache).unwrap();
    let staging = tempfile::tempdir_in(cache).unwrap();
    copy(&dir.join("data"), staging.path());
    // Another test may have been faster, and its copy is as good.
    let renamed = std::fs::rename(staging.path().join("data"), &template);
    assert!(renamed.is_ok() || template.exists(), "{renamed:?}");
}

impl Postgres {
    pub(crate) async fn start() -> Postgres {
        Postgres::with(&["fsync=off", "shared_buffers=16MB"], &[]).await
    }

    /// Starts a server with `settings`. `files` are copied to the parent of its data directory.
    pub(crate) async fn with(settings: &[&str], files: &[&Path]) -> Postgres {
        let script = &package_file("../../ops/setup/postgresql.sh");
        let bin = output(&mut Command::new(script)).trim().to_string();
        let dir = tempfile::tempdir().unwrap();
        for file in files {
            let copy = dir.path().join(file.file_name().unwrap());
            std::fs::copy(file, &copy).unwrap();
            std::fs::set_permissions(copy, PermissionsExt::from_mode(0o600)).unwrap();
        }
        initialise(&bin, dir.path());
        let rules = "host all,replication postgres 127.0.0.1/32 trust
            host all all 127.0.0.1/32 scram-sha-256";
        std::fs::write(dir.path().join("data/pg_hba.conf"), rules).unwrap();
        let server = Postgres::launch(bin, dir, settings);
        server.administer(&SETUP).await;
        server
    }

    /// Starts a streaming replica.
    pub(crate) async fn standby(&self) -> Postgres {
        let dir = tempfile::tempdir().unwrap();
        hand_over(dir.path());
        let source = format!("postgres://postgres@{}?sslmode=disable", self.address);
        run(&self.bin, "pg_basebackup", dir.path(), &format!("-R -N -c fast -d {source}"));
        let server = Postgres::launch(self.bin.clone(), dir, &["fsync=off"]);
        server.connect("postgres").await;
        server
    }

    /// Starts PgBouncer, and returns the service's URL through it.
    pub(crate) async fn pooler(&self, mode: &str) -> (Process, String) {
        let address = free_address();
        let [port, target] = [&address, &self.address].map(|it| it.rsplit(':').next().unwrap());
        let settings = format!(
            "[databases]\nalerts = host=127.0.0.1 port={target} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = {mode}\n"
        );
        let file = self.dir.path().join(mode);
        std::fs::write(&file, settings).unwrap();
        let words = unprivileged().split_whitespace().chain(["pgbouncer", file.to_str().unwrap()]);
        let process = spawn(mode, words.map(OsString::from).collect(), self.dir.path());
        let connect = async || tokio::net::TcpStream::connect(&address).await;
        wait::until("PgBouncer is installed and listens", TIMEOUT, connect).await.unwrap();
        (process, self.url().replace(&self.address, &address))
    }

    /// Sends a signal to the server and then to its children, which may be exiting.
    pub(crate) fn signal_all(&self, signal: &str) {
        let script = "kill -$0 $1 && kill -$0 $(grep -ls \"^PPid:.$1$\" /proc/[0-9]*/status \
            | cut -d/ -f3)";
        Command::new("sh").args(["-c", script, signal, &self.pid().to_string()]).output().unwrap();
    }

    fn launch(bin: String, dir: TempDir, settings: &[&str]) -> Postgres {
        let address = free_address();
        let port = format!("port={}", address.rsplit(':').next().unwrap());
        let mut args = command_line(&bin, "postgres", dir.path());
        let fixed = [port.as_str(), "listen_addresses=127.0.0.1", "unix_socket_directories="];
        args.extend(fixed.iter().chain(settings).map(|setting| format!("--{setting}").into()));
        Postgres { process: spawn("postgres", args, dir.path()), address, bin, dir }
    }

    pub(crate) async fn execute(&self, sql: &str) {
        self.connect("alerts").await.batch_execute(sql).await.expect(sql);
    }

    /// Waits until a query returns `expected`.
    pub(crate) async fn reaches(&self, sql: &str, expected: i64) {
        let session = self.connect("alerts").await;
        let check = async || {
            let found: i64 = session.query_one(sql, &[]).await.expect(sql).get(0);
            (found == expected).then_some(()).ok_or(found)
        };
        wait::until(sql, TIMEOUT, check).await.unwrap();
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://alerts:{PASSWORD}@{}/alerts", self.address)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Connects as the superuser, and waits for the server if necessary.
    pub(crate) async fn connect(&self, database: &str) -> Client {
        let url = format!("postgres://postgres@{}/{database}", self.address);
        let connect = async || tokio_postgres::connect(&url, NoTls).await;
        let connected = wait::until("PostgreSQL accepts connections", TIMEOUT, connect).await;
        let log = || std::fs::read_to_string(self.process.log()).unwrap();
        let (client, connection) = connected.unwrap_or_else(|error| panic!("{error}\n{}", log()));
        tokio::spawn(connection);
        client.batch_execute("SET search_path = platbook_alerts").await.unwrap();
        client
    }

    /// Runs statements outside the service's database.
    pub(crate) async fn administer(&self, statements: &[&str]) {
        let client = self.connect("postgres").await;
        for sql in statements {
            client.batch_execute(sql).await.expect(sql);
        }
    }

    /// Returns the result of a query for one `bigint`.
    pub(crate) async fn number(&self, sql: &str) -> i64 {
        self.connect("alerts").await.query_one(sql, &[]).await.expect(sql).get(0)
    }

    /// Runs a client program such as `pg_dump` on the service's database.
    pub(crate) fn tool(&self, name: &str, args: &[&str]) -> String {
        let url = format!("--dbname=postgres://postgres@{}/alerts", self.address);
        output(Command::new(format!("{}/{name}", self.bin)).arg(url).args(args))
    }

    /// Stops the server without a checkpoint, so that the next start runs crash recovery.
    pub(crate) fn crash(&mut self) {
        run(&self.bin, "pg_ctl", self.dir.path(), "stop --mode=immediate");
        self.process.kill().unwrap();
    }

    pub(crate) async fn start_again(&mut self) {
        self.process.start_again().unwrap();
        self.connect("postgres").await;
    }
}

impl Drop for Postgres {
    /// Lets the server remove its shared memory, which it would leave behind if it were killed.
    fn drop(&mut self) {
        if !self.process.is_killed() {
            self.signal_all("CONT");
        }
        let line = command_line(&self.bin, "pg_ctl", self.dir.path());
        let _ = Command::new(&line[0]).args(&line[1..]).args(["stop", "-m", "immediate"]).output();
    }
}

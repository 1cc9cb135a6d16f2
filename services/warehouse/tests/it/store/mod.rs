//! Test helpers that run a store and a warehouse.
#![allow(dead_code, reason = "each test uses its own part")]

pub(crate) mod s3;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::beside;
pub(crate) use platbook_chaos_tests::beside::program;
use platbook_client::Client;
use platbook_protocol::TimeMs;
use platbook_server::Clock;
use serde_json::{Value, json};

const COUNTER: &str = include_str!("../../python/count_rows.py");
const OTHER_WRITER: &str = include_str!("../../python/other_writer.py");
const READER: &str = include_str!("../../python/read_tables.py");
pub(crate) const ZIPS: [&str; 3] = ["98103", "98004", "98178"];

/// Starts a three-node cluster.
pub(crate) async fn cluster(dir: &Path) -> Cluster {
    beside::store(dir, 3).await.expect("an installation starts")
}

/// Returns a client whose deadline outlasts the injected faults.
pub(crate) fn client(cluster: &Cluster) -> Client {
    let url = format!("http://{}", cluster.router_address);
    Client::builder(url).deadline(Duration::from_secs(60)).build().expect("a valid url")
}

/// Puts one listing at a price.
pub(crate) async fn put(client: &Client, number: usize, price: usize) {
    let listing = json!({
        "PostalCode": ZIPS[number % ZIPS.len()],
        "ListPrice": price,
        "StandardStatus": "Active",
        "City": "Seattle \"NW\"",
        "PublicRemarks": "Quiet street, friendly neighbours, storage everywhere.",
    });
    client.put(id(number), listing.to_string()).await.expect("is written");
}

pub(crate) fn id(number: usize) -> String {
    format!("L{number:05}")
}

/// Returns a time strictly between the previous write and the next one.
pub(crate) async fn quiet_moment() -> u64 {
    let clock = Clock::system();
    let next = async |after: TimeMs| loop {
        match clock.wall() {
            now if now > after => return now,
            _ => tokio::task::yield_now().await,
        }
    };
    let moment = next(next(clock.wall()).await).await;
    next(moment).await;
    moment.0
}

/// The tables of a store.
pub(crate) struct Warehouse {
    /// A directory or a bucket URL.
    pub(crate) dir: PathBuf,
    pub(crate) router: String,
    /// The environment for child processes.
    pub(crate) env: Vec<(&'static str, String)>,
}

impl Warehouse {
    pub(crate) fn of(cluster: &Cluster, dir: &Path) -> Warehouse {
        let router = format!("http://{}", cluster.router_address);
        Warehouse { dir: dir.join("warehouse"), router, env: Vec::new() }
    }

    /// Creates a warehouse for commands that do not contact a store.
    pub(crate) fn offline(dir: &Path) -> Warehouse {
        Warehouse { dir: dir.join("warehouse"), router: String::new(), env: Vec::new() }
    }

    /// Applies an operation of `other_writer.py`.
    pub(crate) fn modify(&self, operation: &str) {
        let output = python().args(["-c", OTHER_WRITER]).arg(&self.dir).arg(operation).output();
        succeeded(&output.expect("Python runs"));
    }

    /// Divides the tables into equal slot ranges, as the members of a group would.
    pub(crate) fn divide(&self, ranges: usize) {
        let boundary = |at: usize| {
            let domain = format!("platbook.range-{}", (at << 16) / ranges);
            json!({"domainMetadata": {"domain": domain, "configuration": "{}", "removed": false}})
                .to_string()
                + "\n"
        };
        self.write_commit(self.version() + 1, &(1..ranges).map(boundary).collect::<String>());
    }

    pub(crate) fn version(&self) -> u64 {
        self.run("status")["version"].as_u64().expect("a number")
    }

    /// Creates or overwrites a commit of `listing_changes`.
    pub(crate) fn write_commit(&self, version: u64, actions: &str) {
        let path = self.dir.join(format!("listing_changes/_delta_log/{version:020}.json"));
        let info =
            json!({"commitInfo": {"timestamp": Clock::system().wall().0, "operation": "TEST"}});
        std::fs::write(path, format!("{info}\n{actions}")).expect("the commit is written");
    }

    /// Creates a warehouse in a bucket.
    pub(crate) fn in_bucket(
        cluster: &Cluster,
        address: &str,
        env: &[(&'static str, String)],
    ) -> Warehouse {
        let warehouse = Warehouse::of(cluster, Path::new(""));
        Warehouse { dir: address.into(), env: env.to_vec(), ..warehouse }
    }

    pub(crate) fn command(&self, flags: &[&str]) -> Command {
        let mut command = Command::new(program("platbook-warehouse"));
        command.args(["--router", &self.router, "--warehouse"]).arg(&self.dir).args(flags);
        command.envs(self.env.iter().cloned());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts a writer that commits every second.
    pub(crate) fn follow(&self) -> Child {
        let mut command = self.command(&["--every", "1"]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts")
    }

    /// Runs the writer until it has caught up.
    pub(crate) fn catch_up(&self) {
        succeeded(&self.command(&["--until-now"]).output().expect("the program runs"));
    }

    /// Runs a subcommand with `-o json`.
    pub(crate) fn run(&self, name: &str) -> Value {
        self.act(&[name, "-o", "json"])
    }

    /// Runs a subcommand and parses its output.
    pub(crate) fn act(&self, words: &[&str]) -> Value {
        let mut command = Command::new(program("platbook-warehouse"));
        let command =
            command.args(words).arg("--warehouse").arg(&self.dir).envs(self.env.iter().cloned());
        let output = command.output().expect("the program runs");
        succeeded(&output);
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// `platbook warehouse verify`.
    pub(crate) fn verify(&self) -> Value {
        self.act(&["verify", "--router", &self.router])
    }

    /// Checks that independent readers agree on each table's row count, and returns the counts.
    pub(crate) fn count_rows(&self) -> Value {
        let mut command = python();
        command.args(["-c", COUNTER]).arg(&self.dir).envs(self.env.iter().cloned());
        let output = command.output().expect("a Python");
        succeeded(&output);
        let counts: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        for (table, counts) in counts.as_object().into_iter().flatten() {
            let counts = counts.as_array().expect("a list");
            let is_same = counts.iter().all(|count| *count == counts[0]);
            assert!(counts.len() > 1 && is_same && counts[0] != json!(0), "{table}: {counts:?}");
        }
        counts
    }

    /// Deletes the commits before the last checkpoints, forcing readers to use those.
    pub(crate) fn leave_only_checkpoints(&self) {
        for table in ["listing_changes", "listing_history", "zip_days"] {
            let log = self.dir.join(table).join("_delta_log");
            let last = std::fs::read(log.join("_last_checkpoint")).expect("a checkpoint");
            let last: Value = serde_json::from_slice(&last).expect("JSON");
            for version in 0..last["version"].as_u64().expect("a number") {
                std::fs::remove_file(log.join(format!("{version:020}.json"))).expect("is there");
            }
        }
    }

    /// Runs a query in DuckDB.
    pub(crate) fn query(&self, query: &str) -> Value {
        let output = python().args(["-c", READER]).arg(&self.dir).arg(query).output();
        let output = output.expect("a Python");
        succeeded(&output);
        serde_json::from_slice(&output.stdout).expect("JSON")
    }
}

/// Returns the Python interpreter that has the test dependencies.
pub(crate) fn python() -> Command {
    Command::new(std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string()))
}

pub(crate) fn succeeded(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

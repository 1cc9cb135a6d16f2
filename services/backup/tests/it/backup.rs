//! Test fixtures for backing up a cluster and restoring it into another.
#![allow(dead_code, reason = "each test uses its own part")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Layout, wait};
use platbook_client::Client;
use platbook_client::changes::{ChangeOp, Event};
use serde_json::Value;

use crate::store::{program, succeeded};

/// Prices by id.
pub(crate) type Listings = BTreeMap<String, u64>;

/// The backup of a store.
#[derive(Clone, Debug)]
pub(crate) struct Backup {
    /// A directory, or the address of a bucket.
    pub(crate) place: PathBuf,
    router: String,
    /// The environment variables for the backup and restore processes.
    env: Vec<(&'static str, String)>,
}

impl Backup {
    pub(crate) fn of(cluster: &Cluster, place: &Path, env: &[(&'static str, String)]) -> Backup {
        let router = format!("http://{}", cluster.router_address);
        Backup { place: place.to_owned(), router, env: env.to_vec() }
    }

    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(program(name));
        command.envs(self.env.iter().cloned()).stdin(Stdio::null());
        command
    }

    /// Starts a continuous backup that writes a file every second.
    pub(crate) fn follow(&self) -> Child {
        let mut command = self.command("platbook-backup");
        command.args(["--every", "1", "--router", &self.router, "--to"]).arg(&self.place);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts")
    }

    /// Runs the backup until it has caught up.
    pub(crate) fn catch_up(&self) {
        let mut command = self.command("platbook-backup");
        command.args(["--until-now", "--router", &self.router, "--to"]).arg(&self.place);
        succeeded(&command.output().expect("the program runs"));
    }

    /// Waits until the given time is restorable.
    pub(crate) async fn reaches(&self, moment: u64) {
        let moment = i64::try_from(moment).expect("a time");
        wait::until("the time is restorable", TIMEOUT, async || {
            let (output, rows) = self.verify();
            let until = rows.last().and_then(|row| row["until"].as_str()?.parse().ok());
            let until = until.map_or(0, |until: jiff::Timestamp| until.as_millisecond());
            match output.status.success() && until >= moment {
                true => Ok(()),
                false => Err(format!("{rows:?}")),
            }
        })
        .await
        .expect("it does");
    }

    /// Runs `platbook backup verify` and parses its output.
    pub(crate) fn verify(&self) -> (Output, Vec<Value>) {
        let mut command = self.command("platbook-backup");
        let output = command.args(["verify", "--from"]).arg(&self.place).output();
        let output = output.expect("it runs");
        let text = String::from_utf8(output.stdout.clone()).expect("UTF-8");
        (output, text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect())
    }

    /// `platbook restore` into a cluster.
    pub(crate) fn restore(&self, cluster: &Cluster, flags: &[&str]) -> Output {
        let mut command = self.command("platbook-restore");
        let router = format!("http://{}", cluster.router_address);
        command.args(["--router", &router, "--from"]).arg(&self.place).args(flags);
        command.output().expect("it runs")
    }
}

/// Parses the summary printed by a restore.
pub(crate) fn report(output: &Output) -> Value {
    succeeded(output);
    serde_json::from_slice(&output.stdout).expect("JSON")
}

pub(crate) async fn empty_cluster(dir: &Path, nodes: usize, node_flags: &[&str]) -> Cluster {
    let layout = Layout::new(program("platbook"), dir, nodes, 2);
    Cluster::start_with(&layout, node_flags).await.expect("an installation starts")
}

/// Formats a time in the syntax of `--at`.
pub(crate) fn time(moment: u64) -> String {
    let moment = i64::try_from(moment).expect("a time");
    jiff::Timestamp::from_millisecond(moment).expect("a time").to_string()
}

/// Every listing of a store.
pub(crate) async fn listings(client: &Client) -> Listings {
    let mut changes = client.changes().until_now().follow().expect("is valid");
    let mut found = Listings::new();
    while let Some(event) = changes.try_next().await.expect("the store answers") {
        let Event::Change(change) = event else { continue };
        if let ChangeOp::Upsert(Some(listing)) = change.what {
            let listing: Value = listing.json().expect("JSON");
            found.insert(change.id.to_string(), listing["ListPrice"].as_u64().expect("a price"));
        }
    }
    found
}

//! A one-node store whose log can be trimmed, and which can be replaced at the same address.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use platbook_chaos_tests::cluster::free_addresses;
pub(crate) use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, beside, http, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const SMALL_LOG: &str =
    "--log-segment-bytes=8388608 --log-bytes-max=8388608 --memory-max=134217728";
/// Incompressible writes that exceed two log segments.
const BALLAST_WRITES: usize = 40;
const BALLAST_BYTES: usize = 600_000;

pub(crate) struct Store {
    dir: PathBuf,
    /// Names the data directory. A new generation is a new cluster.
    generation: usize,
    node: String,
    pub(crate) router: String,
    /// The environment that shifts the wall clock; empty for the real time.
    pub(crate) clock: Vec<(String, String)>,
    processes: Vec<Process>,
}

impl Store {
    /// Starts a store with one shard. If `is_in_the_past`, its clock is ten days behind until the
    /// log is trimmed, which is longer than delete markers are retained.
    pub(crate) async fn start(dir: &Path, is_in_the_past: bool) -> Result<Store> {
        let mut addresses = free_addresses(2)?;
        let mut store = Store {
            dir: dir.to_owned(),
            generation: 1,
            node: addresses.remove(0),
            router: addresses.remove(0),
            clock: if is_in_the_past { ten_days_ago()? } else { Vec::new() },
            processes: Vec::new(),
        };
        store.restart().await?;
        Ok(store)
    }

    async fn restart(&mut self) -> Result<()> {
        while let Some(mut process) = self.processes.pop() {
            process.terminate(TIMEOUT).await?;
        }
        let Store { node, router, .. } = &*self;
        let flags =
            format!("--id=1 --listen={node} --peers=1={node} --shards=1 {SMALL_LOG} --data");
        let mut node_program = self.program("node", &flags);
        node_program.args.push(self.dir.join(format!("node-{}", self.generation)).into());
        let router_program = self.program("router", &format!("--listen={router} --nodes={node}"));
        self.processes = vec![Process::start(node_program)?, Process::start(router_program)?];
        wait::until("every shard is available", TIMEOUT, async || self.position().await).await?;
        Ok(())
    }

    fn program(&self, command: &str, flags: &str) -> Program {
        Program {
            name: command.to_string(),
            binary: beside::program("platbook"),
            args: std::iter::once(command).chain(flags.split(' ')).map(Into::into).collect(),
            env: self.clock.clone(),
            logs: self.dir.join("logs"),
        }
    }

    /// Replaces the cluster with an empty one.
    pub(crate) async fn replace(&mut self) -> Result<()> {
        self.processes.clear();
        self.generation += 1;
        self.restart().await
    }

    /// Posts messages without a send time, so that the store's clock orders them.
    pub(crate) async fn write(&self, messages: &[Value]) -> Result<()> {
        let body: String = messages.iter().map(|message| format!("{message}\n")).collect();
        wait::until("the messages are applied", TIMEOUT, async || {
            let response = http::post(&self.router, "/v1/listings", &[], body.clone()).await?;
            ensure!(response.status == 200, "{}", response.text());
            Ok(())
        })
        .await?;
        Ok(())
    }

    /// Splits the first shard and waits until the split is complete.
    pub(crate) async fn split(&self) -> Result<()> {
        let flags = format!("split 1 --router=http://{} --deadline-ms=60000", self.router);
        let mut command = Process::start(self.program("cluster", &flags))?;
        ensure!(command.ended_within(TIMEOUT).await?.success(), "the split failed");
        Ok(())
    }

    /// Returns a resume token for the current position.
    pub(crate) async fn position(&self) -> Result<String> {
        let response = http::get(&self.router, "/v1/changes?live=false", &[]).await?.text();
        let last: Value = serde_json::from_str(response.lines().last().unwrap_or_default())?;
        last["token"].as_str().map(String::from).context(response)
    }

    /// Overflows the log and waits until the changes after `token` are gone. A store in the past
    /// returns to the real time, which expires its delete markers too.
    pub(crate) async fn trim(&mut self, token: &str) -> Result<()> {
        let mut noise = vec![0_u8; BALLAST_BYTES];
        StdRng::seed_from_u64(1).fill(&mut noise[..]);
        let noise = base64::engine::general_purpose::STANDARD.encode(noise);
        let mut ballast = [json!({"ListingKey": "ballast", "PostalCode": "10001", "Noise": noise})];
        for price in 1..=BALLAST_WRITES {
            ballast[0]["ListPrice"] = price.into();
            self.write(&ballast).await?;
        }
        self.write(&[json!({"op": "delete", "id": "ballast"})]).await?;
        let sign = if self.clock.is_empty() { "catch-up" } else { "token_too_old" };
        self.clock.clear();
        // A clean shutdown flushes the memtables, which releases the log segments.
        self.restart().await?;
        if sign == "token_too_old" {
            self.confirm_clock().await?;
        }
        let path = format!("/v1/changes?live=false&body=false&limit=1&from={token}");
        wait::until("the log is trimmed", TIMEOUT, async || {
            let response = http::get(&self.router, &path, &[]).await?.text();
            ensure!(response.contains(sign), "expected {sign}, received {response}");
            Ok(())
        })
        .await?;
        Ok(())
    }

    /// Confirms a jump of the clock. Until then, the store expires nothing by it.
    async fn confirm_clock(&self) -> Result<()> {
        wait::until("the clock is confirmed", TIMEOUT, async || {
            let path = "/v1/cluster/repair-clock";
            let response = http::post(&self.router, path, &[], String::new()).await?;
            ensure!(response.status == 200, "{}", response.text());
            Ok(())
        })
        .await?;
        Ok(())
    }
}

fn ten_days_ago() -> Result<Vec<(String, String)>> {
    let library = std::fs::read_dir("/usr/lib")?
        .filter_map(|entry| Some(entry.ok()?.path().join("faketime/libfaketimeMT.so.1")))
        .find(|path| path.exists())
        .context("libfaketime is not installed; run `make setup`")?;
    let library = library.display().to_string();
    let variables = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "-10d"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    Ok(variables.map(|(name, value)| (name.to_string(), value.to_string())).to_vec())
}

//! Runs the sink conformance suite, reading the tables with delta-rs.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use crate::store;
use crate::store::{Warehouse, s3};
use anyhow::{Context, Result, ensure};
use platbook_conformance::{
    Expected, Fault, Kind, Launch, Proxy, ProxyMode, Scenario, Setup, Subject, replace_dir,
};
use serde_json::json;

const READER: &str = include_str!("../python/serve_rows.py");

platbook_conformance::suite!(Tables);

struct Tables {
    setup: Setup,
    warehouse: Warehouse,
    reader: Child,
    /// The bucket and the writer's connection to it, in the scenario that injects storage faults.
    bucket: Option<(s3::Server, Proxy)>,
}

impl Drop for Tables {
    fn drop(&mut self) {
        // The reader may have exited already.
        let _ = self.reader.kill();
        let _ = self.reader.wait();
    }
}

impl Subject for Tables {
    const KIND: Kind = Kind::Copy;

    async fn create(setup: &Setup) -> Result<Tables> {
        let router = setup.router.clone();
        let mut warehouse = Warehouse { dir: setup.dir.join("tables"), router, env: Vec::new() };
        let mut bucket = None;
        if setup.scenario == Scenario::FaultyDestination {
            let (server, env) = s3::start("lake").await;
            let [(_, endpoint), ..] = &env;
            bucket = Some((server, Proxy::start(endpoint.trim_start_matches("http://")).await?));
            warehouse.dir = "s3://lake/tables".into();
            warehouse.env = env.to_vec();
        }
        let mut python = store::python();
        python.args(["-c", READER]).arg(&warehouse.dir);
        python.envs(warehouse.env.clone()).env("AWS_ALLOW_HTTP", "true");
        let reader = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Tables { setup: setup.clone(), warehouse, reader, bucket })
    }

    fn launch(&self) -> Launch {
        let mut env = BTreeMap::from_iter(self.warehouse.env.clone());
        if let Some((_, proxy)) = &self.bucket {
            env.insert("AWS_ENDPOINT_URL", format!("http://{}", proxy.address()));
        }
        Launch {
            binary: env!("CARGO_BIN_EXE_platbook-warehouse").into(),
            args: vec![
                format!("--warehouse={}", self.warehouse.dir.display()),
                "--every=1".to_string(),
            ],
            env: env.into_iter().map(|(name, value)| (name.to_string(), value)).collect(),
        }
    }

    async fn check(&mut self, expected: &Expected) -> Result<()> {
        writeln!(self.reader.stdin.as_mut().context("stdin is piped")?)?;
        let mut line = String::new();
        BufReader::new(self.reader.stdout.as_mut().context("stdout is piped")?)
            .read_line(&mut line)?;
        let mut rows: Vec<(&str, &str, u64, &str, Option<u64>)> = serde_json::from_str(&line)?;
        rows.sort_unstable();
        let mut prices = BTreeMap::new();
        for versions in rows.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            ensure!(versions.is_sorted_by(|a, b| a.2 < b.2), "duplicate rows: {versions:?}");
            if let Some(&(_, id, _, "upsert", Some(price))) = versions.last() {
                ensure!(prices.insert(id.to_string(), price).is_none(), "{id} is in two ZIPs");
            }
        }
        expected.ensure_prices(&prices)
    }

    async fn verify(&mut self, expected: &Expected) -> Result<()> {
        ensure!(self.warehouse.verify()["listings"] == expected.listings.len());
        let status = self.warehouse.run("status");
        let mut shards = status["shards"].as_array().into_iter().flatten();
        let has_gaps = shards.any(|shard| shard["gaps"] != json!([]));
        let loses_changes = matches!(
            self.setup.scenario,
            Scenario::TrimmedLog
                | Scenario::SplitAndTrimmedLog
                | Scenario::SplitAndExpiredMarkers
                | Scenario::ReplacedCluster
        );
        ensure!(has_gaps == loses_changes, "wrong gaps in {status}");
        if loses_changes {
            self.warehouse.run("compact");
            let query = "SELECT id, list_price FROM listing_history WHERE valid_to > now()";
            let open: Vec<(String, u64)> = serde_json::from_value(self.warehouse.query(query))?;
            ensure!(open.len() == expected.listings.len(), "wrong open intervals: {open:?}");
            expected.ensure_prices(&open.into_iter().collect())?;
        }
        Ok(())
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        let (_, proxy) = self.bucket.as_ref().context("this scenario has no bucket")?;
        proxy.set_mode(ProxyMode::for_http(fault));
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        replace_dir(&self.warehouse.dir, &self.setup.dir.join("copy"))
    }

    async fn roll_back(&mut self) -> Result<()> {
        replace_dir(&self.setup.dir.join("copy"), &self.warehouse.dir)
    }
}

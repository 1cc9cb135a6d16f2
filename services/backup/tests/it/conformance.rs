//! The sink conformance suite for backups. The files are decoded independently of the program,
//! and restored into a new cluster at the end of each scenario.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::backup;
use crate::store;
use crate::store::s3;
use anyhow::{Context, Result, ensure};
use platbook_conformance::{
    Expected, Fault, Kind, Launch, Proxy, ProxyMode, Scenario, Setup, Subject, replace_dir,
};
use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-backup");
const DOWNLOAD: &str = "
import boto3, pathlib, sys
for item in boto3.resource('s3').Bucket('vault').objects.all():
    path = pathlib.Path(sys.argv[1], item.key)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(item.get()['Body'].read())
";

struct BackupSink {
    dir: PathBuf,
    /// The backup, or a download of the bucket.
    files: PathBuf,
    bucket: Option<(s3::Server, s3::Env, Proxy)>,
}

platbook_conformance::suite!(BackupSink);

impl Subject for BackupSink {
    const KIND: Kind = Kind::CopyOfOneCluster;

    async fn create(setup: &Setup) -> Result<Self> {
        let mut bucket = None;
        if setup.scenario == Scenario::FaultyDestination {
            let (server, env) = s3::start("vault").await;
            let proxy = Proxy::start(env[0].1.trim_start_matches("http://")).await?;
            bucket = Some((server, env, proxy));
        }
        Ok(BackupSink { dir: setup.dir.clone(), files: setup.dir.join("backup"), bucket })
    }

    fn launch(&self) -> Launch {
        let mut location = self.files.display().to_string();
        let mut env = Vec::new();
        if let Some((_, direct, proxy)) = &self.bucket {
            location = "s3://vault/backup".to_string();
            env.extend(direct.clone().map(|(name, value)| (name.to_string(), value)));
            env[0].1 = format!("http://{}", proxy.address());
        }
        let args = ["--every=1", "--base-days=3650", "--to", &location].map(String::from);
        Launch { binary: BINARY.into(), args: args.into(), env }
    }

    async fn check(&mut self, expected: &Expected) -> Result<()> {
        if let Some((_, env, _)) = &self.bucket {
            run(store::python().args(["-c", DOWNLOAD]).arg(&self.dir).envs(env.clone()))?;
        }
        let report = run(Command::new(BINARY).args(["verify", "--from"]).arg(&self.files))?;
        let newest: Value = serde_json::from_str(report.lines().last().context("no series")?)?;
        ensure!(!newest["from"].is_null(), "the newest series is incomplete");
        let series = newest["series"].as_u64().context("no series number")?;
        expected.ensure_prices(&prices(&self.files.join(format!("{series:08}")))?)
    }

    async fn verify(&mut self, expected: &Expected) -> Result<()> {
        let cluster = backup::empty_cluster(&self.dir.join("restored"), 1, &[]).await;
        backup::report(&backup::Backup::of(&cluster, &self.files, &[]).restore(&cluster, &[]));
        expected.ensure_prices(&backup::listings(&store::client(&cluster)).await)
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        self.bucket.as_ref().context("no bucket")?.2.set_mode(ProxyMode::for_http(fault));
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        replace_dir(&self.files, &self.dir.join("saved"))
    }

    async fn roll_back(&mut self) -> Result<()> {
        replace_dir(&self.dir.join("saved"), &self.files)
    }
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the price of the newest version of each live listing in a series.
fn prices(series: &Path) -> Result<BTreeMap<String, u64>> {
    let mut newest = BTreeMap::<String, (u64, Option<u64>)>::new();
    for entry in series.read_dir()? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "zst") {
            continue;
        }
        for line in String::from_utf8(zstd::decode_all(std::fs::File::open(path)?)?)?.lines() {
            let line: Value = serde_json::from_str(line)?;
            if let Some((id, revision)) = line["id"].as_str().zip(line["revision"].as_str()) {
                let known = newest.entry(id.to_string()).or_default();
                *known = (revision.parse()?, line["listing"]["ListPrice"].as_u64()).max(*known);
            }
        }
    }
    Ok(newest.into_iter().filter_map(|(id, (_, price))| Some((id, price?))).collect())
}

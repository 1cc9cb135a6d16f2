//! `platbook bench paired`: the CPU time of one build of Platbook relative to another.
//!
//! A shared machine changes its speed from one run to the next, but programs that run at the same
//! time see the same changes. Each build therefore gets a cluster and a queue of its own, a
//! [`side`], and both go through the [`phases`] together while their [`counters`] are read.
//!
//! Every round starts new clusters. A cluster keeps its luck, such as the placement of its leaders,
//! so repeated phases on one cluster would understate the error in the [`report`].

mod counters;
mod phases;
mod report;
mod side;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use serde_json::{Value, json};

use self::phases::{LISTING_BYTES, Scenario, WARM_UP_LISTINGS};
use self::report::Sample;
use self::side::Side;
use super::NodeSettings;
use super::case::Case;
use super::workload::Workload;
use crate::store::{Store, platbook};

const SIDES: [&str; 2] = ["baseline", "candidate"];

/// Arguments of `platbook bench paired`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PairedArgs {
    /// The `platbook` program to compare against, built with the same profile as the candidate
    #[arg(long, value_name = "FILE")]
    baseline: PathBuf,
    /// The `platbook` program under test [default: this installation's]
    #[arg(long, value_name = "FILE")]
    candidate: Option<PathBuf>,
    /// Measure only these parts, separated by commas
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Repetitions, each on new clusters. Four times as many halve the error
    #[arg(long, value_name = "N", default_value_t = 8)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Messages in each phase of the feed
    #[arg(long, value_name = "N", default_value_t = 50_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(100..=100_000_000))]
    listings: u32,
    /// Memory budget and compaction strategy of the nodes in the feed. Other parts use the defaults
    #[arg(long, value_enum, value_name = "SETTINGS", default_value_t = NodeSettings::EqualMemory)]
    node_settings: NodeSettings,
    #[command(flatten)]
    case: Case,
    /// Duration of an idle phase and of the trickle, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Shard counts of the idle stores, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "64,256")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=400))]
    idle_shards: Vec<u32>,
    /// Shards in the trickle
    #[arg(long, value_name = "N", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=400))]
    shards: u32,
    /// Run one build at a time, if the machine is too small for both. The errors are larger
    #[arg(long)]
    take_turns: bool,
    /// Directory that keeps the data and logs of every round [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// A load, updates and a reload from the queue
    Feed,
    /// An empty store without clients
    Idle,
    /// 20 changes per second, which ten consumer groups follow
    Trickle,
}

impl PairedArgs {
    fn scenarios(&self) -> Vec<Scenario> {
        let idle = self.idle_shards.iter().map(|shards| (Part::Idle, Scenario::Idle(*shards)));
        let all = [(Part::Feed, Scenario::Feed)].into_iter().chain(idle);
        all.chain([(Part::Trickle, Scenario::Trickle)])
            .filter(|(part, _)| self.only.is_empty() || self.only.contains(part))
            .map(|(_, scenario)| scenario)
            .collect()
    }
}

pub(crate) async fn run(args: PairedArgs) -> anyhow::Result<()> {
    let candidate = args.candidate.clone().map_or_else(platbook, Ok)?;
    // A bare file name would be looked up in `PATH`, where it may be another build.
    let builds = [std::path::absolute(&args.baseline)?, std::path::absolute(candidate)?];
    let mut report = json!({
        "baseline": describe(&builds[0]).context("--baseline")?,
        "candidate": describe(&builds[1]).context("--candidate")?,
        "rounds": args.rounds, "listings": args.listings, "seconds": args.seconds,
        "shards": args.shards, "node_settings": args.node_settings, "take_turns": args.take_turns,
        "case": args.case,
    });
    let templates = Workload::try_new(1, WARM_UP_LISTINGS + args.listings as usize, LISTING_BYTES)?;
    let mut run = Run { args: &args, builds, templates, samples: Default::default() };
    // A failure must not discard the results of the rounds before it.
    let outcome = run.all_rounds().await;
    let phases = report::summarise(&run.samples);
    report["phases"] = json!(phases);
    report["complete"] = json!(outcome.is_ok());
    output::line(&match args.output.format() {
        Format::Json => serde_json::to_string_pretty(&report)?,
        Format::Ndjson => report.to_string(),
        Format::Table => report::table(&phases),
    })?;
    outcome
}

/// Returns the path and the version of a build.
fn describe(binary: &Path) -> anyhow::Result<Value> {
    let path = binary.display().to_string();
    let output = Command::new(binary).args(["version", "-o", "json"]).output();
    let output = output.with_context(|| format!("cannot run {path}"))?;
    let version: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    ensure!(version["version"].is_string(), "{path} does not report a version of Platbook");
    Ok(json!({"path": path, "version": version["version"], "commit": version["commit"]}))
}

/// A comparison in progress. Its arrays have the order of [`SIDES`].
struct Run<'a> {
    args: &'a PairedArgs,
    builds: [PathBuf; 2],
    templates: Workload,
    samples: [Vec<Sample>; 2],
}

impl Run<'_> {
    async fn all_rounds(&mut self) -> anyhow::Result<()> {
        for scenario in self.args.scenarios() {
            for round in 1..=self.args.rounds {
                tracing::info!(part = %scenario, round, "measuring");
                // Alternating cancels any advantage of starting first.
                let order = if round % 2 == 1 { [0, 1] } else { [1, 0] };
                for together in order.chunks(if self.args.take_turns { 1 } else { 2 }) {
                    let measured = self.round(scenario, round, together).await;
                    measured.with_context(|| format!("round {round} of {scenario}"))?;
                }
            }
        }
        Ok(())
    }

    async fn round(
        &mut self,
        scenario: Scenario,
        round: u32,
        together: &[usize],
    ) -> anyhow::Result<()> {
        let args = self.args;
        let (shards, env, listings) = match scenario {
            Scenario::Feed => {
                let listings = args.listings as usize;
                let env = args.case.env(args.node_settings, WARM_UP_LISTINGS + listings);
                (args.case.shards(), env, listings)
            }
            Scenario::Idle(shards) => (shards, Vec::new(), 0),
            Scenario::Trickle => (args.shards, Vec::new(), 0),
        };
        let start = async |at: usize| {
            let name = SIDES[at];
            let wanted =
                args.data.as_ref().map(|dir| dir.join(format!("{scenario}-{round}-{name}")));
            let dir = Scratch::make("platbook-bench-", wanted.as_deref())?;
            let store = Store::start_build(&self.builds[at], dir.path(), shards, &env);
            let store = store.await.with_context(|| format!("starting the {name}"))?;
            let workload = self.templates.restarted(round.into(), WARM_UP_LISTINGS + listings);
            Side::start(name, store, workload, dir).await
        };
        let mut sides = try_join_all(together.iter().map(|at| start(*at))).await?;
        scenario.run(args, &mut sides).await?;
        for (at, side) in together.iter().zip(&mut sides) {
            self.samples[*at].append(&mut side.samples);
        }
        Ok(())
    }
}

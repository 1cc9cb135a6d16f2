//! Defines the subcommands and dispatches each to its module.

use clap::{Parser, Subcommand};
use platbook_bulk::{export, load, reconcile};
use platbook_launch::{certs, serve, setup, siblings};
use platbook_program::settings::{self, Invocation};
use platbook_program::shutdown::interruptible;

use crate::help::{self, examples};
use crate::{
    changes, cluster, debug, dev, doctor, explain, groups, listings, lists, logging, plan, program,
    servers, shutdown, traces, version, zip,
};

/// A replicated store for real-estate listings.
#[derive(Debug, Parser)]
#[command(name = "platbook", version, about, max_term_width = 100)]
#[command(disable_help_subcommand = true)]
#[command(help_template = help::template(&Command::augment_subcommands(clap::Command::default())))]
#[command(after_help = examples(&["demo", "load listings.csv", "zip 98103 --max-price 900000"]))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) settings: settings::SettingsArgs,
    #[command(flatten)]
    pub(crate) logging: logging::LoggingArgs,
    #[command(flatten)]
    traces: traces::TraceArgs,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The subcommands. Each must also be assigned to a group in [`help`].
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local development cluster and its services
    #[command(after_help = examples(&["dev", "dev --nodes 1 --without alerts"]))]
    Dev(dev::DevArgs),
    /// Run the store and its services on one production server
    #[command(after_help = examples(&[
        "serve",
        "serve --domain homes.example.com --members @example.com --backup s3://BUCKET",
    ]))]
    Serve(Box<serve::ServeArgs>),
    /// Run a storage node; the first start with --peers forms the cluster
    #[command(after_help = examples(&[
        "node --id 1 --data data --listen 127.0.0.1:7001 --peers 1=127.0.0.1:7001",
    ]))]
    Node(Box<servers::NodeArgs>),
    /// Serve the HTTP API
    #[command(after_help = examples(&["router --nodes 127.0.0.1:7001"]))]
    Router(Box<platbook_router::Config>),
    /// Ingest listing changes from an SQS queue
    #[command(after_help = examples(&[
        "ingest --queue-url http://127.0.0.1:9324/000000000000/listings",
    ]))]
    Ingest(Box<servers::IngestArgs>),
    /// Run a local SQS-compatible queue, send messages, or accept a changed feed
    #[command(after_help = examples(&[
        "feed serve --data queue",
        "feed send --queue-url $QUEUE_URL changes.ndjson",
        "feed accept pull-actris",
    ]))]
    Feed(servers::FeedArgs),
    /// Load listings from files, resuming after an interruption
    #[command(after_help = examples(&[
        "load --dry-run listings.xlsx",
        "load listings.csv --rejects rejects.ndjson",
    ]))]
    Load(load::LoadArgs),
    /// Export a snapshot of all listings as NDJSON
    #[command(after_help = examples(&["export --to listings.ndjson.zst"]))]
    Export(export::ExportArgs),
    /// Back up listings and changes to a directory or an S3 bucket
    Backup(program::ProgramArgs),
    /// Restore a backup into a new cluster, as of a time that it covers
    Restore(program::ProgramArgs),
    /// Compare the store with a full copy, and optionally repair it
    #[command(after_help = examples(&[
        "reconcile copy.ndjson",
        "reconcile copy.ndjson --apply --as-of 2026-12-01T02:00:00Z",
    ]))]
    Reconcile(reconcile::ReconcileArgs),
    /// List the listings in a ZIP code
    #[command(after_help = examples(&[
        "zip 98103 --min-beds 3 --max-price 900000",
        "zip 98103 -o csv",
    ]))]
    Zip(zip::ZipArgs),
    /// Print a listing
    #[command(after_help = examples(&["get A1"]))]
    Get(listings::GetArgs),
    /// Compare listings side by side
    #[command(after_help = examples(&["compare A1 A2"]))]
    Compare(listings::CompareArgs),
    /// Create or replace a listing
    #[command(after_help = examples(&["put listing.json"]))]
    Put(listings::PutArgs),
    /// Delete a listing
    #[command(after_help = examples(&["delete A1"]))]
    Delete(listings::DeleteArgs),
    /// Stream changes, starting now or from an earlier position
    #[command(after_help = examples(&[
        "changes --zip 98103",
        "changes --from beginning --position token",
    ]))]
    Changes(changes::ChangesArgs),
    /// Manage and join consumer groups
    #[command(after_help = examples(&["group create pricing", "group follow pricing --member a"]))]
    Group(groups::GroupArgs),
    /// Inspect and manage nodes, shards and replicas
    #[command(after_help = examples(&["cluster status", "cluster drain 3"]))]
    Cluster(cluster::ClusterArgs),
    /// Show the health of the cluster, like `cluster status`
    #[command(after_help = examples(&["status", "status --check"]))]
    Status(cluster::StatusArgs),
    /// Size the store and its services for a workload
    #[command(after_help = examples(&[
        "plan --serve --listings 500k --users 1000",
        "plan --listings 200M --rate 16667/s --users 100M --emails auto",
    ]))]
    Plan(plan::PlanArgs),
    /// Inspect, retry or drop messages that could not be applied
    #[command(after_help = examples(&[
        "quarantine list",
        "quarantine retry ID --body fixed.json",
        "quarantine retry --all",
        "quarantine drop --code bad_json --yes",
    ]))]
    Quarantine(lists::QuarantineArgs),
    /// List or clear listings with conflicting timestamps, partial records or key conflicts
    #[command(after_help = examples(&["suspects list", "suspects clear --all --yes"]))]
    Suspects(lists::SuspectsArgs),
    /// Inject faults into a cluster and check its guarantees
    Chaos(program::ProgramArgs),
    /// Prepare the certificates, configuration and systemd units of an installation
    #[command(after_help = examples(&["setup site.toml --out site"]))]
    Setup(setup::SetupArgs),
    /// Create a CA, and issue certificates and bearer tokens
    #[command(after_help = examples(&[
        "certs init ca",
        "certs issue client app --allow read,follow --ca ca --out app",
    ]))]
    Certs(certs::CertsArgs),
    /// Check the whole installation, and name each problem with its remedy
    #[command(after_help = examples(&[
        "doctor --config /etc/platbook/platbook.toml",
        "doctor --monitor ingest=http://127.0.0.1:8081 --monitor backup=http://127.0.0.1:8085",
    ]))]
    Doctor(doctor::DoctorArgs),
    /// Explain what happened to a listing, in the store and in each service
    #[command(after_help = examples(&[
        "explain 7129300520",
        "explain 7129300520 --monitor search=http://127.0.0.1:8081",
    ]))]
    Explain(explain::ExplainArgs),
    /// Collect a support bundle, or inspect the data directory of a stopped node
    #[command(after_help = examples(&["debug bundle", "debug log --data data --last 20"]))]
    Debug(debug::DebugArgs),
    /// Print the program, protocol and storage format versions
    Version(version::VersionArgs),
    /// List all commands, or describe one
    #[command(after_help = examples(&["help", "help cluster drain"]))]
    Help(help::HelpArgs),
    /// Print a shell's completion script
    #[command(after_help = examples(&["completions bash"]))]
    Completions(help::CompletionsArgs),
    /// Write the history of all listings to Delta Lake tables
    Warehouse(program::ProgramArgs),
    /// Query the warehouse with SQL
    Sql(program::ProgramArgs),
    /// Search listings by text, or run the search service
    Search(program::ProgramArgs),
    /// Value listings from comparable sales and find underpriced homes
    Comps(program::ProgramArgs),
    /// Send email alerts for saved searches
    Alerts(program::ProgramArgs),
    /// Serve the web application
    Console(program::ProgramArgs),
    /// Publish listing changes to a Kafka topic
    Kafka(program::ProgramArgs),
    /// Replicate the listings of a provider's RESO Web API
    Pull(program::ProgramArgs),
    /// Measure throughput, latency and resource use
    Bench(program::ProgramArgs),
    /// Replay real home sales through a local cluster and start the services
    #[command(after_help = examples(&["demo", "demo --once --limit 2000"]))]
    Demo(platbook_demo::DemoArgs),
}

impl Command {
    /// Returns whether the command is a client that should find a local installation.
    fn is_client(&self) -> bool {
        match self {
            Command::Sql(args) => !args.contains("serve"),
            // Without a subcommand, these programs are servers.
            Command::Search(args)
            | Command::Comps(args)
            | Command::Alerts(args)
            | Command::Console(args)
            | Command::Warehouse(args)
            | Command::Backup(args) => args.has_subcommand(),
            Command::Feed(args) => args.is_client(),
            Command::Debug(args) => args.is_client(),
            Command::Load(_)
            | Command::Export(_)
            | Command::Reconcile(_)
            | Command::Zip(_)
            | Command::Get(_)
            | Command::Compare(_)
            | Command::Put(_)
            | Command::Delete(_)
            | Command::Changes(_)
            | Command::Group(_)
            | Command::Cluster(_)
            | Command::Status(_)
            | Command::Quarantine(_)
            | Command::Suspects(_)
            | Command::Doctor(_)
            | Command::Explain(_) => true,
            _ => false,
        }
    }
}

/// Runs the selected subcommand.
pub(crate) fn run(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Invocation { cli, file } = invocation;
    let Some(command) = cli.command else { help::introduce() };
    if command.is_client() {
        let changes_files = matches!(command, Command::Warehouse(_) | Command::Backup(_));
        serve::discovery::connect(changes_files)?;
    }
    logging::start(&cli.logging)?;
    platbook_listing::configure(|name| file.table(name))?;
    let server = match &command {
        Command::Dev(_) => Some("dev"),
        Command::Node(_) => Some("node"),
        Command::Router(_) => Some("router"),
        Command::Ingest(_) => Some("ingest"),
        _ => None,
    };
    let _tracing = server.map(|server| traces::start(cli.traces, server)).transpose()?;
    match command {
        Command::Dev(args) => shutdown::serve(|stop| dev::run(args, cli.settings.config, stop)),
        Command::Serve(args) => {
            serve::run(&args, cli.settings.config.as_deref(), &version::release())
        }
        Command::Node(args) => servers::run_node(*args, &file),
        Command::Router(config) => servers::run_router(*config, &file),
        Command::Ingest(config) => servers::run_ingest(*config, &file),
        Command::Feed(args) => servers::run_feed(args),
        Command::Load(args) => shutdown::serve(|stop| load::run(args, stop)),
        Command::Export(args) => once(export::run(args)),
        Command::Backup(args) => program::run(siblings::BACKUP, args),
        Command::Restore(args) => program::run(siblings::RESTORE, args),
        Command::Reconcile(args) => once(reconcile::run(args)),
        Command::Zip(args) => once(zip::run(args)),
        Command::Get(args) => once(listings::run_get(args)),
        Command::Compare(args) => once(listings::run_compare(args)),
        Command::Put(args) => once(listings::run_put(args)),
        Command::Delete(args) => once(listings::run_delete(args)),
        Command::Changes(args) => shutdown::serve(|stop| changes::run(args, stop)),
        Command::Group(args) => shutdown::serve(|stop| groups::run(args, stop)),
        Command::Cluster(args) => once(cluster::run(args)),
        Command::Status(args) => once(cluster::status(args)),
        Command::Plan(args) => plan::run(&args),
        Command::Quarantine(args) => once(lists::run_quarantine(args)),
        Command::Suspects(args) => once(lists::run_suspects(args)),
        Command::Setup(args) => setup::run(&args),
        Command::Certs(args) => certs::run(args),
        Command::Debug(args) => debug::run(args, cli.settings.config.as_deref()),
        Command::Doctor(args) => once(doctor::run(args)),
        Command::Explain(args) => once(explain::run(args)),
        Command::Version(args) => version::run(&args),
        Command::Help(args) => help::run(&args),
        Command::Completions(args) => help::print_completions(&args),
        Command::Warehouse(args) => program::run(siblings::WAREHOUSE, args),
        Command::Sql(args) => program::run(siblings::SQL, args),
        Command::Search(args) => program::run(siblings::SEARCH, args),
        Command::Comps(args) => program::run(siblings::COMPS, args),
        Command::Alerts(args) => program::run(siblings::ALERTS, args),
        Command::Console(args) => program::run(siblings::CONSOLE, args),
        Command::Kafka(args) => program::run(siblings::KAFKA, args),
        Command::Pull(args) => program::run(siblings::PULL, args),
        Command::Bench(args) => program::run(siblings::BENCH, args),
        Command::Chaos(args) => program::run(siblings::CHAOS, args),
        Command::Demo(args) => interruptible(platbook_demo::run(args), false),
    }
}

/// Runs a one-shot command, which needs no graceful shutdown.
fn once(task: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    shutdown::runtime()?.block_on(task)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Cli;

    #[test]
    fn the_commands_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_flag_follows_the_flag_conventions() {
        assert_eq!(platbook_program::flags::findings(&Cli::command()), [] as [String; 0]);
    }
}

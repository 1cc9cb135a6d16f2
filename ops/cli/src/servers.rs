//! Configures the `node`, `router`, `ingest` and `feed` servers and runs them until shutdown.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use clap::error::ErrorKind;
use platbook_http::SecretUrl;
use platbook_ingest::send::{send, terminal_progress};
use platbook_ingest::{IngestConfig, Ingester, SendConfig};
use platbook_listing::mapping;
use platbook_node::{Compaction, Environment, NodeConfig, NodeError, Tuning};
use platbook_parser::Zone;
use platbook_queue::{Action, Policy, ServeConfig};
use platbook_router::config::{Audit, Ordering};
use platbook_router::{Config as RouterConfig, LocalNode, RouterError, Server};
use platbook_server::Clock;
use platbook_source::SourceMapping;
use platbook_watch::Awaited;
use tokio_util::sync::CancellationToken;

use crate::settings::File;
use crate::{feed_accept, feed_gaps, output, shutdown};

/// Arguments of `platbook feed`.
#[derive(Debug, clap::Args)]
pub(crate) struct FeedArgs {
    #[command(subcommand)]
    action: FeedAction,
}

impl FeedArgs {
    /// Returns whether the subcommand calls a running installation.
    pub(crate) fn is_client(&self) -> bool {
        match &self.action {
            FeedAction::Serve(_) => false,
            FeedAction::Send(config) => config.queue.queue_url.is_empty(),
            FeedAction::Accept(_) | FeedAction::Dismiss(_) => true,
        }
    }
}

/// Subcommands of `platbook feed`.
#[derive(Debug, clap::Subcommand)]
enum FeedAction {
    /// Run an SQS-compatible queue, with optional fault injection
    Serve(Box<QueueArgs>),
    /// Send NDJSON files to a queue, one message per line
    #[command(mut_arg("queue_url", optional_queue))]
    Send(SendConfig),
    /// Accept the new shape of a queue or pulled source, which ends the findings of the feed watch
    Accept(Box<feed_accept::AcceptArgs>),
    /// Dismiss the finding that messages of a queue may have expired unread
    Dismiss(Box<feed_gaps::DismissArgs>),
}

/// Lets `feed send` be parsed before a local installation has been looked for.
fn optional_queue(flag: clap::Arg) -> clap::Arg {
    let help = "URL of the queue; defaults to that of a running `platbook dev` or demo";
    flag.required(false).default_value("").hide_default_value(true).help(help)
}

/// Arguments of `feed serve`.
#[derive(Debug, clap::Args)]
struct QueueArgs {
    #[command(flatten)]
    config: ServeConfig,
    /// Serve only requests that are signed for this AWS region
    #[arg(long, env = "PLATBOOK_FEED_REGION")]
    region: Option<String>,
    /// Refuse these actions, as a queue's policy would
    #[arg(long, env = "PLATBOOK_FEED_DENY", value_name = "ACTION", value_delimiter = ',')]
    deny: Vec<Action>,
}

/// Runs `platbook feed`.
pub(crate) fn run_feed(args: FeedArgs) -> anyhow::Result<()> {
    match args.action {
        FeedAction::Serve(args) => shutdown::serve(|stop| async {
            let QueueArgs { config, region, deny } = *args;
            let policy = Policy::new(region);
            policy.deny(&deny);
            Ok(platbook_queue::Server::bind(config).await?.with_policy(policy).run(stop).await?)
        }),
        FeedAction::Dismiss(args) => shutdown::runtime()?.block_on(feed_gaps::dismiss(*args)),
        FeedAction::Accept(args) => shutdown::runtime()?.block_on(feed_accept::run(*args)),
        FeedAction::Send(config) if config.queue.queue_url.is_empty() => {
            let message = "--queue-url is required, because no local queue was found\n";
            clap::Error::raw(ErrorKind::MissingRequiredArgument, message).exit()
        }
        FeedAction::Send(config) => shutdown::serve(|stop| async {
            let sent = send(config, stop, terminal_progress()).await?;
            let cut = if sent.is_cut_short { ", then stopped" } else { "" };
            output::line(&format!("{} messages sent{cut}", sent.messages))
        }),
    }
}

/// Runs `platbook router`.
pub(crate) fn run_router(mut config: RouterConfig, file: &File) -> anyhow::Result<()> {
    config.limits = file.table("router.limits")?;
    shutdown::serve(|stop| async { serve_router(config, stop).await.context("router") })
}

/// Runs a router with the configured field mapping until `stop`.
pub(crate) async fn serve_router(
    config: RouterConfig,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    bind_router(None, config).await?.serve(stop).await;
    Ok(())
}

async fn bind_router(
    neighbour: Option<LocalNode>,
    mut config: RouterConfig,
) -> Result<Server, RouterError> {
    config.fields = mapping().keys().clone();
    Server::bind(config, mapping().clone(), neighbour, Clock::system()).await
}

/// The configuration of a node and its optional embedded router.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    node: NodeConfig,
    /// Compaction strategy; it can be changed at any restart
    #[arg(long, env = "PLATBOOK_COMPACTION", value_enum, default_value_t = Strategy::Leveled)]
    compaction: Strategy,
    /// Seconds between background comparisons of a shard's replicas, which use at most 0.5% of one
    /// core; 0 disables them for every shard on this node
    #[arg(long, env = "PLATBOOK_COMPARE_SECONDS", value_name = "SECONDS")]
    #[arg(default_value_t = Tuning::default().comparison_interval.as_secs() as u32)]
    compare_seconds: u32,
    /// Combined rate at which this node sends snapshots to replicas that are new or far behind; at
    /// least 1048576
    #[arg(long, env = "PLATBOOK_SNAPSHOT_BYTES_PER_SECOND", value_name = "BYTES")]
    #[arg(default_value_t = Tuning::default().snapshot_bytes_per_second)]
    #[arg(value_parser = clap::value_parser!(u64).range(1 << 20..))]
    snapshot_bytes_per_second: u64,
    /// Most memory for the ordering state of recently written listings, in bytes. It is taken from
    /// the block cache, so a value above 35% of --memory-max acts as 35%; 0 disables the cache
    /// [default: a fifth of --memory-max]
    #[arg(long, env = "PLATBOOK_ORDERING_CACHE_MAX", value_name = "BYTES")]
    ordering_cache_max: Option<u64>,
    /// Accept an address other than the registered one, if this is the only node of its cluster
    #[arg(long, env = "PLATBOOK_READDRESS")]
    readdress: bool,
    /// Also run a router in this process, at this address; it calls the local node directly, which
    /// lowers latency for the shards that the node leads
    #[arg(long, env = "PLATBOOK_NODE_ROUTER", value_name = "ADDR")]
    router: Option<SocketAddr>,
    /// With `--router`: how to order the messages for a listing
    #[arg(long, env = "PLATBOOK_ORDERING", value_enum, default_value_t = Ordering::Clocked)]
    ordering: Ordering,
    /// With `--router`: time zone for timestamps without an offset
    #[arg(long, env = "PLATBOOK_TIME_ZONE", value_name = "NAME")]
    time_zone: Option<Zone>,
    /// With `--router`: requests to record in the audit log, in addition to denied ones
    #[arg(long, env = "PLATBOOK_AUDIT", value_enum, default_value_t = Audit::Changes)]
    audit: Audit,
}

/// The values of `--compaction`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Strategy {
    /// Needs the least disk space
    Leveled,
    /// Writes less than half as much on a large node, but needs three times the data size on disk
    Universal,
}

/// Runs `platbook node`.
pub(crate) fn run_node(args: NodeArgs, file: &File) -> anyhow::Result<()> {
    let NodeArgs { node, compaction, compare_seconds, router, ordering, time_zone, audit, .. } =
        args;
    let mut tuning = Tuning::default();
    tuning.comparison_interval = Duration::from_secs(compare_seconds.into());
    tuning.snapshot_bytes_per_second = args.snapshot_bytes_per_second;
    tuning.ordering_cache_max = args.ordering_cache_max;
    tuning.may_readdress = args.readdress;
    tuning.compaction = match compaction {
        Strategy::Leveled => Compaction::Leveled,
        Strategy::Universal => Compaction::Universal,
    };
    let stop_wait = node.stop_wait();
    let Some(listen) = router else {
        return shutdown::serve_on(stop_wait, |stop| async {
            platbook_node::run(Environment::default(), node, tuning, stop).await.context("node")
        });
    };
    let others = node.peers.iter().filter(|peer| peer.id != node.node());
    let config = RouterConfig {
        listen,
        nodes: [node.advertised()].into_iter().chain(others.map(|p| p.address.clone())).collect(),
        ordering,
        time_zone,
        tls: node.tls.clone(),
        access: node.access.clone(),
        auth: node.auth,
        insecure: node.insecure,
        audit,
        fields: mapping().keys().clone(),
        limits: file.table("router.limits")?,
    };
    shutdown::serve_on(stop_wait, |stop| node_with_router(node, tuning, config, stop))
}

/// Runs a node and a router until `stop` is cancelled or either exits. The router drains first,
/// because its in-flight requests need the node.
async fn node_with_router(
    node: NodeConfig,
    tuning: Tuning,
    config: RouterConfig,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    node.check().map_err(NodeError::Config)?;
    let environment = Environment::default();
    let calls = environment.local_calls.clone();
    let neighbour = LocalNode { address: node.advertised(), calls };
    let router = bind_router(Some(neighbour), config).await;
    let mut router = router.context("router")?.serve(stop.child_token());
    let node_stop = CancellationToken::new();
    let mut node = platbook_node::run(environment, node, tuning, node_stop.clone());
    let ended = tokio::select! {
        ended = &mut node => {
            stop.cancel();
            router.await;
            ended
        }
        () = &mut router => {
            node_stop.cancel();
            node.await
        }
    };
    ended.context("node")
}

/// Arguments of `platbook ingest`.
#[derive(Debug, clap::Args)]
pub(crate) struct IngestArgs {
    #[command(flatten)]
    config: IngestConfig,
    /// Mapping that describes the queue's fields and values; `platbook load FILE --suggest-mapping`
    /// writes one from a file of messages
    #[arg(long, value_name = "FILE", env = "PLATBOOK_INGEST_MAPPING")]
    mapping: Option<std::path::PathBuf>,
    /// Keep the price cuts and returns to the market that messages reveal, in the field
    /// `@platbook.history` of each listing that does not state them; needs the `read` permission
    #[arg(long, env = "PLATBOOK_INGEST_TRACK_HISTORY")]
    track_history: bool,
    /// If the cluster is empty, start only once the backup and the warehouse at these URLs are
    /// ready, which they are not while they hold the data of a lost cluster
    #[arg(long, value_name = "URL,URL", env = "PLATBOOK_WAIT_FOR", value_delimiter = ',')]
    #[arg(hide_env_values = true, hide_default_value = true)]
    wait_for: Vec<SecretUrl>,
}

/// Runs `platbook ingest`.
pub(crate) fn run_ingest(args: IngestArgs, file: &File) -> anyhow::Result<()> {
    let mut config = args.config;
    let source = args.mapping.as_deref().map(SourceMapping::open).transpose()?;
    let overrides: BTreeMap<String, String> = file.table("ingest.fields")?;
    config.fields = mapping().clone().with(overrides)?.keys().clone();
    shutdown::serve(|stop| async {
        let awaited = Awaited::new(&args.wait_for, config.tls.as_ref())?;
        let ingester = Ingester::bind(config, source).await.context("ingest")?;
        let ingester = ingester.tracking_history(args.track_history);
        ingester.waiting_for(awaited).run(stop).await.context("ingest")
    })
}

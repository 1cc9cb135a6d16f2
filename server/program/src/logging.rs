//! Structured logging to stderr. Stdout is reserved for data.

use std::io::IsTerminal;

use anyhow::Context;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{FilterExt, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt};

/// The node logs an unreachable peer once; openraft would log it for every shard and attempt.
const DEFAULT_FILTER: &str = "info,openraft=error";

/// The target of audit records, which are always logged as JSON regardless of format and filter.
const AUDIT: &str = "audit";

/// The logging flags.
#[derive(Clone, Debug, clap::Args)]
pub struct LoggingArgs {
    /// Log format
    #[arg(long, global = true, value_name = "FORMAT", env = "PLATBOOK_LOG_FORMAT")]
    #[arg(help_heading = "Global options")]
    #[arg(default_value = "text")]
    pub log_format: Format,
    /// Log level, or per-module levels such as `warn,platbook_node=debug`
    #[arg(long, global = true, value_name = "FILTER", env = "PLATBOOK_LOG")]
    #[arg(help_heading = "Global options")]
    #[arg(default_value = DEFAULT_FILTER)]
    pub log: String,
}

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Installs the global log subscriber.
pub fn start(args: &LoggingArgs) -> anyhow::Result<()> {
    let filter = EnvFilter::builder().parse(&args.log).with_context(|| {
        format!("invalid --log filter {:?}; use a level such as `info`", args.log)
    })?;
    let is_audit = |metadata: &Metadata<'_>| metadata.target() == AUDIT;
    let is_shown = move |line: &Metadata<'_>| {
        !is_audit(line) && !may_contain_credentials(line) && !is_call_to_stopped_raft(line)
    };
    let logs = fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    let logs = match args.log_format {
        Format::Text => logs.boxed(),
        Format::Json => logs.json().flatten_event(true).boxed(),
    };
    let audit = fmt::layer().with_writer(std::io::stderr).json().flatten_event(true);
    // Unless every filter states its highest level, libraries that use the `log` crate see tracing
    // as enabled. They then do extra work, and DataFusion prints to standard output.
    let is_shown = filter_fn(is_shown).with_max_level_hint(Level::TRACE);
    let is_audit = filter_fn(is_audit).with_max_level_hint(Level::INFO);
    tracing_subscriber::registry()
        .with(logs.with_filter(filter.and(is_shown)))
        .with(audit.with_filter(is_audit))
        .init();
    Ok(())
}

/// The AWS SDK's debug and trace events include canonical requests and raw responses, both of which
/// can contain a session token.
fn may_contain_credentials(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("aws_") && *metadata.level() > Level::INFO
}

/// openraft logs an error for every message that reaches a stopped group, which is normal during
/// shutdown. If the group stopped because of a fault, the node logs that fault once.
fn is_call_to_stopped_raft(metadata: &Metadata<'_>) -> bool {
    *metadata.level() == Level::ERROR
        && matches!(
            metadata.target(),
            "openraft::raft::raft_inner" | "openraft::raft::stream_append"
        )
}

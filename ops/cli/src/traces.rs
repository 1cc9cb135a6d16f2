//! Configures the export of OpenTelemetry traces.

use platbook_server::trace::{self, Collector, CollectorError, Tracing};

/// Options for request tracing.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TraceArgs {
    /// Export server traces to this OTLP/HTTP collector, such as `http://127.0.0.1:4318`
    #[arg(long, global = true, value_name = "URL", env = "PLATBOOK_OTLP")]
    #[arg(help_heading = "Global options")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    otlp: Option<String>,
    /// Fraction of requests and messages to trace when the caller makes no sampling decision
    #[arg(long, global = true, value_name = "SHARE", env = "PLATBOOK_TRACE_SHARE")]
    #[arg(help_heading = "Global options")]
    #[arg(default_value_t = 0.01, value_parser = share)]
    trace_share: f64,
}

fn share(text: &str) -> Result<f64, String> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or_else(|| "expected a number from 0 to 1".to_string())
}

/// Starts exporting traces, which continues until the returned guard is dropped.
pub(crate) fn start(args: TraceArgs, server: &str) -> Result<Option<Tracing>, CollectorError> {
    let Some(url) = args.otlp else { return Ok(None) };
    let service = format!("platbook-{server}");
    trace::start(Collector { url, share: args.trace_share, service }).map(Some)
}

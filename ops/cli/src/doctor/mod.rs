//! `platbook doctor`: checks a whole installation, and names each problem with its remedy.
//!
//! [`survey`] gathers the evidence, using [`probe`] for each process. The rules are in
//! [`platbook_health`], which the console shares. [`report`] adds what could not be checked, and
//! [`bundle`] saves the evidence for support.

pub(crate) mod bundle;
mod feed;
mod redaction;
mod report;
mod survey;

use anyhow::ensure;
use platbook_client::ClientFlags;
use platbook_health::LAG_SECONDS_MAX;
use platbook_http::SecretUrl;

use self::report::Report;
use self::survey::Survey;
use crate::output::{self, Format, OutputArgs};
use crate::screen::counted;

/// Arguments of `platbook doctor`.
#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    installation: InstallationArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Describes the installation to examine.
#[derive(Debug, clap::Args)]
struct InstallationArgs {
    /// A router, ingester or service to check; repeatable. NAME is its command, such as `ingest`,
    /// optionally followed by `-SUFFIX`. Nodes are found through the router. The URL of
    /// `sql` is `postgresql://HOST:PORT`
    #[arg(long, value_name = "NAME=URL", env = "PLATBOOK_MONITOR", value_delimiter = ',')]
    #[arg(hide_env_values = true, hide_default_value = true)]
    monitor: Vec<SecretUrl>,
    /// Report a backup, service or consumer group that is further behind the store
    #[arg(long, value_name = "SECONDS", default_value_t = LAG_SECONDS_MAX)]
    lag_seconds_max: u64,
    /// Expect the feed and the services to be stopped, because the store is being restored
    #[arg(long)]
    restoring: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `platbook doctor`, which fails unless the installation is healthy.
pub(crate) async fn run(args: DoctorArgs) -> anyhow::Result<()> {
    let survey = Survey::take(&args.installation).await?;
    let report = Report::new(&survey, args.installation.lag_seconds_max);
    let printed = match args.output.format() {
        Format::Table => output::text(&report.table()),
        Format::Ndjson | Format::Json => output::line(&serde_json::to_string(&report)?),
    };
    // A closed pipe must not turn a failed check into a success.
    let failures = report.failures();
    ensure!(failures == 0, "found {}", counted(failures, "problem", "problems"));
    printed
}

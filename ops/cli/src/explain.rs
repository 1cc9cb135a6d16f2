//! `platbook explain`: says what happened to a listing, in the store and in each service.

use anyhow::Context;
use futures_util::future::join_all;
use platbook_client::status::Explanation;
use platbook_client::{ClientFlags, ListingId};
use platbook_health::{CopyQuery, Explained, ServiceCopy};
use platbook_http::SecretUrl;
use platbook_launch::probe::{Prober, Target};

use crate::output::{self, Format};

/// Arguments of `platbook explain`.
#[derive(Debug, clap::Args)]
pub(crate) struct ExplainArgs {
    /// Listing ID
    id: ListingId,
    /// A service whose copy to check; repeatable. NAME is its command, such as `search`,
    /// optionally followed by `-SUFFIX`
    #[arg(long, value_name = "NAME=URL", env = "PLATBOOK_MONITOR", value_delimiter = ',')]
    #[arg(hide_env_values = true, hide_default_value = true)]
    monitor: Vec<SecretUrl>,
    #[command(flatten)]
    client: ClientFlags,
    /// Output format; `table` prints sentences
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

/// Runs `platbook explain`, which succeeds whatever the state of the listing is.
pub(crate) async fn run(args: ExplainArgs) -> anyhow::Result<()> {
    let targets = args.monitor.iter().map(|pair| Target::parse(pair.expose()));
    let targets = targets.collect::<anyhow::Result<Vec<_>>>().context("invalid --monitor")?;
    let prober = Prober::new(&args.client)?;
    let store = args.client.connect()?.admin().explain(&args.id).await?;
    let copies = join_all(targets.iter().map(|target| ask(&prober, target, &store))).await;
    let explained = Explained { store, services: copies.into_iter().flatten().collect() };
    match args.output {
        Format::Table => output::text(&text(&explained)),
        Format::Ndjson | Format::Json => output::line(&serde_json::to_string(&explained)?),
    }
}

async fn ask(prober: &Prober, target: &Target, store: &Explanation) -> Option<ServiceCopy> {
    let query = CopyQuery::new(&target.name, store)?;
    let response = prober.get(target, query.path()).await;
    Some(query.judge(response.map(|response| (response.status().as_u16(), response.into_body()))))
}

fn text(explained: &Explained) -> String {
    let mut lines: Vec<&str> = explained.store.sentences.iter().map(String::as_str).collect();
    lines.extend(explained.services.iter().map(|copy| copy.sentence.as_str()));
    if explained.services.is_empty() {
        lines.push("No service was checked; name each one with --monitor NAME=URL.");
    }
    // Sentences quote rejected messages, which may contain terminal escape sequences.
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

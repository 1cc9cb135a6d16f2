//! `platbook feed dismiss`: ends the finding that a queue's messages may have expired.

use anyhow::Context;
use platbook_client::ClientFlags;
use platbook_ingest::dismiss_gap;

use crate::output;

/// Arguments of `feed dismiss`.
#[derive(Debug, clap::Args)]
pub(crate) struct DismissArgs {
    /// Source as the finding names it, such as `queue-listings-5f0c11aa`
    #[arg(value_name = "SOURCE")]
    name: String,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) async fn dismiss(args: DismissArgs) -> anyhow::Result<()> {
    let source = &args.name;
    let gap = dismiss_gap(&args.client.connect()?, source).await;
    match gap.with_context(|| format!("cannot dismiss the finding of {source}"))? {
        Some(gap) => output::line(&format!("dismissed: {gap}")),
        None => output::line(&format!("{source} has no expired messages to dismiss")),
    }
}

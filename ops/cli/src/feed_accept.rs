//! `platbook feed accept`: ends the findings of the feed watch for one source.

use anyhow::Context;
use platbook_client::ClientFlags;
use platbook_watch::accept;

use crate::output;

/// Arguments of `feed accept`.
#[derive(Debug, clap::Args)]
pub(crate) struct AcceptArgs {
    /// Source as the finding names it, such as `pull-actris`
    #[arg(value_name = "SOURCE")]
    name: String,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) async fn run(args: AcceptArgs) -> anyhow::Result<()> {
    let source = &args.name;
    let findings = accept(&args.client.connect()?, source).await;
    let findings = findings.with_context(|| format!("cannot accept the shape of {source}"))?;
    if findings.is_empty() {
        return output::line(&format!("{source} has no findings"));
    }
    for finding in findings {
        // A finding quotes an ID from the feed.
        output::line(&format!("accepted: {}", finding.replace(char::is_control, " ")))?;
    }
    Ok(())
}

//! `platbook backup forget`: keeps later restores from loading a listing.

use anyhow::Context;
use platbook_program::output;
use platbook_protocol::ListingId;
use platbook_server::Clock;
use platbook_storage::{Erasure, Location, check_backup};
use serde_json::json;

use crate::archive::Archive;
use crate::partition;

/// The flags of `platbook backup forget`.
#[derive(Debug, clap::Args)]
pub(crate) struct ForgetArgs {
    /// ID of the listing. Delete it from the store first; a restore omits every version until now
    id: String,
    /// Location of the backup
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    from: Location,
}

/// Records the listing as forgotten. The backup's files are not changed.
pub(crate) async fn run(args: ForgetArgs) -> anyhow::Result<()> {
    let id = ListingId::try_new(&args.id).context("invalid listing ID")?;
    let storage = args.from.open()?;
    check_backup(&*storage).await.with_context(|| format!("cannot use {}", args.from))?;
    // If this host's clock is behind, the record must still cover all that is backed up.
    let catalog = partition::catalog(&Archive::new(storage.clone())).await?;
    let series = catalog.values().flat_map(|series| series.values());
    let newest = series.filter_map(|series| series.until()).max().unwrap_or_default();
    let until = Clock::system().wall().max(newest);
    let record = Erasure::new(id.as_str(), until.0).save(&*storage).await?;
    tracing::warn!(
        "restores now omit the listing, but the backup's files contain it until their series \
         expire (--keep-days). No other copy was changed; see `platbook warehouse forget`"
    );
    output::line(&json!({"id": args.id, "record": record}).to_string())
}

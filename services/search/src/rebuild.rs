//! `platbook search rebuild`: requests a new index from the running service.

use platbook_program::output;

use crate::flags::CatalogArgs;

/// Arguments of `platbook search rebuild`.
#[derive(Debug, clap::Args)]
pub struct RebuildArgs {
    #[command(flatten)]
    catalog: CatalogArgs,
}

/// Stores a rebuild request. The service switches to the new index once it has caught up.
pub async fn run(args: RebuildArgs) -> anyhow::Result<()> {
    args.catalog.open_shared()?.request_rebuild().await?;
    output::line("rebuild requested; the current index serves searches until the new one is ready")
}

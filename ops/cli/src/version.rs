//! `platbook version`.

use platbook_protocol::codec::PROTOCOL_VERSION;
use platbook_protocol::level::Levels;
use platbook_server::BUILD;

use crate::output::{self, Format};

/// The commit that was built, followed by `.dirty` if files had been changed. It is separate from
/// [`BUILD`], so that a commit recompiles only this crate.
const COMMIT: Option<&str> = option_env!("PLATBOOK_COMMIT");

/// Arguments of `platbook version`.
#[derive(Debug, clap::Args)]
pub(crate) struct VersionArgs {
    #[command(flatten)]
    output: output::OutputArgs,
}

/// Names this release, in a form that can be part of a file name.
pub(crate) fn release() -> String {
    let commit = COMMIT.filter(|commit| !commit.is_empty()).unwrap_or("unknown");
    format!("{}+{commit}", env!("CARGO_PKG_VERSION"))
}

/// Prints the versions.
pub(crate) fn run(args: &VersionArgs) -> anyhow::Result<()> {
    let Levels { oldest, newest } = Levels::READ;
    let version = env!("CARGO_PKG_VERSION");
    let commit = COMMIT.filter(|commit| !commit.is_empty());
    match args.output.format() {
        Format::Table => {
            output::line(&format!("platbook  {version} ({BUILD})"))?;
            output::line(&format!("commit    {}", commit.unwrap_or("unknown")))?;
            output::line(&format!("protocol  {PROTOCOL_VERSION}"))?;
            output::line(&format!("format    {newest} (reads {})", Levels::READ))
        }
        Format::Ndjson | Format::Json => output::line(
            &serde_json::json!({
                "version": version,
                "build": BUILD,
                "commit": commit,
                "protocol": PROTOCOL_VERSION,
                "format": newest.0,
                "oldest_format": oldest.0,
            })
            .to_string(),
        ),
    }
}

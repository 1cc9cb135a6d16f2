//! `platbook console invite`. The link is a credential, so the console does not log it itself.

use anyhow::{Context, anyhow};
use platbook_client::ClientFlags;
use platbook_http::SecretUrl;
use platbook_program::output;
use platbook_server::Clock;

use super::new_secret;
use super::roster::Roster;
use super::store::Store;
use crate::{auth, serve};

/// The flags of `platbook console invite`.
#[derive(Debug, clap::Args)]
pub(crate) struct InviteArgs {
    /// Print nothing if there is an administrator already
    #[arg(long)]
    first: bool,
    /// An administrator whom the console's settings name, for --first; repeatable
    #[arg(long, value_name = "EMAIL", env = "PLATBOOK_CONSOLE_ADMINISTRATOR")]
    #[arg(value_delimiter = ',')]
    administrator: Vec<String>,
    /// URL of the alerts service
    #[arg(long, value_name = "URL", env = "PLATBOOK_ALERTS", hide_env_values = true)]
    #[arg(default_value = "http://127.0.0.1:8082", hide_default_value = true)]
    alerts: SecretUrl,
    /// URL at which browsers reach the console
    #[arg(long, value_name = "URL", env = "PLATBOOK_CONSOLE_PUBLIC_URL")]
    #[arg(default_value = "http://127.0.0.1:8083")]
    public_url: String,
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints a link that makes its holder an administrator, and ends the previous such link.
///
/// # Errors
///
/// Fails if the alerts service is unavailable, or if the credentials lack `users`.
pub(crate) async fn invite(args: InviteArgs) -> anyhow::Result<()> {
    let origin = auth::origin(&args.public_url).context("invalid --public-url")?;
    let alerts = serve::service("alerts", args.alerts.expose(), &args.client);
    let mut alerts = alerts.context("invalid --alerts")?;
    alerts.bearer_file = args.client.bearer_file.clone();
    let token = new_secret("setup-");
    let offer = |roster: &mut Roster| {
        let is_first = args.administrator.is_empty() && roster.administrators().next().is_none();
        let is_wanted = is_first || !args.first;
        if is_wanted {
            roster.offer_setup(&token, Clock::system().wall().0);
        }
        Ok(is_wanted)
    };
    if Store::new(alerts).update(offer).await.map_err(|error| anyhow!("{}", error.detail()))? {
        output::line(&format!("{origin}/sign-in#{token}"))?;
    }
    Ok(())
}

//! Shows the one-time link with which the first administrator signs in.

use std::time::Duration;

use anyhow::{Result, ensure};
use platbook_program::output;
use tokio::time::{sleep, timeout};

use super::server::Server;

const ATTEMPT_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Prints a new link, unless the installation has an administrator.
pub(super) async fn print(server: &Server) {
    while let Err(error) = try_print(server).await {
        tracing::warn!(error = format!("{error:#}"), "cannot invite the first administrator yet");
        sleep(RETRY_INTERVAL).await;
    }
}

async fn try_print(server: &Server) -> Result<()> {
    let mut command = server.command(&["console", "invite", "--first"]);
    // The console's own configuration also names the administrators of `--administrator`.
    command.env("PLATBOOK_CONFIG", server.installation.path("run/console/platbook.toml"));
    let ended = timeout(ATTEMPT_MAX, command.output()).await??;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr).trim());
    match String::from_utf8_lossy(&ended.stdout).trim() {
        "" => Ok(()),
        link => output::line(&format!("To become the administrator, open this link once: {link}")),
    }
}

//! Tries what the server needs from outside, and tells the administrator what it lacks.
//!
//! Only a new backup location that can never work prevents a start. Anything else may recover, and
//! an installation that has run before must come back after a reboot.

use std::time::Duration;

use anyhow::{Result, anyhow};
use platbook_program::output;
use platbook_program::run::EXIT_USAGE;
use tokio::time::{sleep, timeout};
use toml::Table;

use super::server::Server;
use super::settings::{self, InvalidSettings};
use crate::probe::{Prober, Target};

/// Each probe has a shorter limit of its own.
const PROBE_MAX: Duration = Duration::from_secs(60);
const CERTIFICATE_METRIC: &str = "platbook_console_certificate_failing";
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(2);

struct Lack {
    reason: String,
    is_permanent: bool,
}

/// Runs the `probe` subcommand of a service with that service's configuration.
async fn probe(server: &Server, service: &str, flags: &[&str]) -> Option<Lack> {
    let mut command = server.command(&[service, "probe"]);
    command
        .env("PLATBOOK_CONFIG", server.installation.path(&format!("run/{service}/platbook.toml")));
    command.args(flags).env("PLATBOOK_LOG", "error");
    let ended = timeout(PROBE_MAX, command.output()).await;
    match ended.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(ended) if ended.status.success() => None,
        Ok(ended) => {
            let text = String::from_utf8_lossy(&ended.stderr);
            let reason = text.trim().trim_start_matches("platbook: ").to_string();
            Some(Lack { reason, is_permanent: ended.status.code() == Some(EXIT_USAGE.into()) })
        }
        Err(error) => Some(Lack { reason: error.to_string(), is_permanent: false }),
    }
}

/// Tries a new backup location.
pub(super) async fn backup(server: &Server, location: &str) -> Result<()> {
    match probe(server, "backup", &["--to", location]).await {
        Some(Lack { reason, is_permanent: true }) => {
            Err(anyhow!("--backup: {reason}").context(InvalidSettings))
        }
        Some(lack) => output::line(&format!("The backup location has a problem: {}", lack.reason)),
        None => Ok(()),
    }
}

/// Checks what only the console can judge, such as the certificate files and the members. A start
/// finds the same faults by running it.
pub(super) async fn console(server: &Server) -> Result<()> {
    let refusal = |lack: Lack| Err(anyhow!(lack.reason).context(InvalidSettings));
    probe(server, "console", &[]).await.map_or(Ok(()), refusal)
}

/// Tries the relay, unless the last start had the same one. It must run before the settings are
/// saved.
pub(super) async fn relay(server: &Server) -> Result<()> {
    let saved =
        std::fs::read_to_string(server.installation.path(settings::FILE)).unwrap_or_default();
    let saved: Table = saved.parse().unwrap_or_default();
    let is_new = |key: &str| {
        ["serve", "alerts"].into_iter().any(|table| {
            let earlier = saved.get(table).and_then(|table| table.get(key));
            server.is_new || server.key(table, key) != earlier
        })
    };
    let settings = &server.settings;
    if (settings.smtp.is_some() || server.key("alerts", "smtp").is_some())
        && ["smtp", "from", "domain"].into_iter().any(is_new)
        && let Some(Lack { reason, is_permanent }) = probe(server, "alerts", &[]).await
    {
        // This is a malformed URL or sender, never a reply of the relay.
        if is_permanent {
            return Err(anyhow!(reason).context(InvalidSettings));
        }
        output::line(&format!("Email does not work yet: {reason}"))?;
    }
    Ok(())
}

/// Reports on the certificate until it is in order. Without one, nobody could open the page that
/// has the other findings.
pub(super) async fn report_certificate(server: &Server) {
    if server.settings.domain.is_none() || server.settings.behind_proxy {
        return;
    }
    let mut reported = None;
    loop {
        // The console may be restarting, and the terminal may be gone.
        match certificate_error(server).await {
            Ok(None) => return drop(output::line("HTTPS is ready.")),
            Ok(Some(error)) if reported.as_ref() != Some(&error) => {
                let _ = output::line(&format!("HTTPS is waiting for a certificate: {error}"));
                reported = Some(error);
            }
            Ok(Some(_)) | Err(_) => {}
        }
        sleep(CERTIFICATE_INTERVAL).await;
    }
}

async fn certificate_error(server: &Server) -> Result<Option<String>> {
    let target = Target::parse(&format!("console={}", server.installation.url("console")))?;
    let response = Prober::new(&server.client()?)?.get(&target, "/metrics").await;
    let page = response.map_err(|_| anyhow!("no response"))?.into_body();
    let page = String::from_utf8_lossy(&page);
    if page.contains(&format!("\n{CERTIFICATE_METRIC} 0\n")) {
        return Ok(None);
    }
    let help = format!("# HELP {CERTIFICATE_METRIC} Last error: ");
    let error = page.lines().find_map(|line| line.strip_prefix(&help));
    Ok(Some(error.unwrap_or("the console does not report its state").to_string()))
}

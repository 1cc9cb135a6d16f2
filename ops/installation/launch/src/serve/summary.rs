//! Tells the administrator where the server is, and what is not yet protected.

use super::installation::Installation;
use super::{backup, settings};

pub(super) fn prepared(installation: &Installation) -> String {
    let file = installation.path(settings::FILE);
    format!("{}The server is prepared. Its settings are in {file}", warnings(installation))
}

pub(super) fn serving(installation: &Installation) -> String {
    format!(
        "{}Data, settings and logs are in {}\nPlatbook is serving at {}",
        warnings(installation),
        installation.dir.display(),
        installation.settings.public_url()
    )
}

fn warnings(installation: &Installation) -> String {
    let settings = &installation.settings;
    let mailbox = installation.path("alerts/mailbox/new");
    let unsent = format!("--smtp     emails, including warnings, are only written to {mailbox}");
    let gaps = [
        (settings.domain.is_none(), "--domain   there is no HTTPS, so only this machine is served"),
        (settings.backup.is_none(), "--backup   a lost disk destroys listings, notes and history"),
        (settings.smtp.is_none() && installation.key("alerts", "smtp").is_none(), &unsent),
    ];
    let lines = gaps.iter().filter(|(applies, _)| *applies);
    let lines: String = lines.map(|(_, text)| format!("  without {text}\n")).collect();
    let lines = lines + backup::gaps(installation).as_str();
    if lines.is_empty() { lines } else { format!("Not yet protected:\n{lines}") }
}

//! Tells the administrator where the server is, and what is not yet protected.

use super::server::Server;
use super::{backup, settings};

pub(super) fn prepared(server: &Server) -> String {
    let file = server.installation.path(settings::FILE);
    format!("{}The server is prepared. Its settings are in {file}", warnings(server))
}

pub(super) fn serving(server: &Server) -> String {
    format!(
        "{}Data, settings and logs are in {}\nPlatbook is serving at {}",
        warnings(server),
        server.installation.dir.display(),
        server.settings.public_url()
    )
}

fn warnings(server: &Server) -> String {
    let settings = &server.settings;
    let mailbox = server.installation.path("alerts/mailbox/new");
    let unsent = format!("--smtp     emails, including warnings, are only written to {mailbox}");
    let gaps = [
        (settings.domain.is_none(), "--domain   there is no HTTPS, so only this machine is served"),
        (settings.backup.is_none(), "--backup   a lost disk destroys listings, notes and history"),
        (settings.smtp.is_none() && server.key("alerts", "smtp").is_none(), &unsent),
    ];
    let lines = gaps.iter().filter(|(applies, _)| *applies);
    let lines: String = lines.map(|(_, text)| format!("  without {text}\n")).collect();
    let lines = lines + backup::gaps(server).as_str();
    if lines.is_empty() { lines } else { format!("Not yet protected:\n{lines}") }
}

//! Reports the identities that can act for all users although nothing grants them `users`.

use std::collections::BTreeSet;

use crate::{Check, Finding, Process, Severity};

const CERTIFICATE_REMEDY: &str = "If `platbook setup` or the chart created it, run the current \
    one again. Otherwise give it an entry with `ingest` instead of `write` in the access file, or \
    add `users` if it needs that. A certificate whose entry is missing or misspelt has `write`. \
    See \"Replacing write\" in docs/security.md.";
const TOKEN_REMEDY: &str = "Grant `ingest` instead of `write`, in its tokens and in the access \
    file, or add `users` if it needs that. See \"Replacing write\" in docs/security.md.";

/// Returns one warning for each identity that any of the processes reports.
pub fn check_identities<'a>(processes: impl Iterator<Item = &'a Process>) -> Vec<Finding> {
    // An ingester has no access file, so it takes everyone who reads its metrics for a writer.
    let servers = processes.filter(|process| process.command() != "ingest");
    let pages = servers.filter_map(|process| process.metrics.as_ref().ok());
    let identities: BTreeSet<&str> =
        pages.flat_map(|page| page.labels("access_implied_users", "identity")).collect();
    let warn = |identity: &str| {
        let cause = format!("{identity} can act for every user, because `write` implies `users`");
        let remedy = if identity.starts_with("cert:") { CERTIFICATE_REMEDY } else { TOKEN_REMEDY };
        Severity::Warning.of(Check::Certificates, cause, remedy)
    };
    identities.into_iter().map(warn).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scrape;

    #[test]
    fn each_identity_is_reported_once_and_fails_no_check() {
        let process = |identities: &[&str]| {
            let line = |one| format!("platbook_access_implied_users{{identity=\"{one}\"}} 1\n");
            let page: String = identities.iter().map(line).collect();
            Process::new("x".into(), String::new(), Ok(Scrape::parse(&page)))
        };
        let ingester = Process { name: "ingest-1".into(), ..process(&["cert:prometheus"]) };
        let processes = [process(&["cert:a", "token:i#b"]), process(&["cert:a"]), ingester];
        let found = check_identities(processes.iter());
        let named: Vec<_> = found.iter().filter_map(|one| one.cause.split(' ').next()).collect();
        assert_eq!(named, ["cert:a", "token:i#b"]);
        assert!(!found.iter().any(Finding::is_failure));
    }
}

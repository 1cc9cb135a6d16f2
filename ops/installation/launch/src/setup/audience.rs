//! Decides whether a site with sign-in is open to everyone.
//!
//! A site is closed unless its description has `public_site = true`. Before that key existed, a
//! site without `members` was public, and such a site stays public until its description chooses.

use std::path::Path;

use anyhow::Result;
use platbook_installation::Service;
use toml::Table;

use super::site::Site;
use super::state::{self, Record};
use crate::certs::files;

/// Closes the site unless it is public. Returns whether it is public only because it was before.
pub(super) fn decide(site: &mut Site, previous: Option<&Record>, out: &Path) -> Result<bool> {
    if !site.has_sign_in() || site.has_members() || site.is_public == Some(true) {
        return Ok(false);
    }
    let inherits = match (site.is_public, previous) {
        (None, Some(Record { inherits_public_site: Some(inherits), .. })) => *inherits,
        (None, Some(_)) => has_public_console(out)?,
        (Some(_), _) | (None, None) => false,
    };
    if !inherits {
        site.admit_only_invited();
    }
    Ok(inherits)
}

/// Returns whether the last run generated a console with sign-in and without members.
fn has_public_console(out: &Path) -> Result<bool> {
    let name = Service::Console.name();
    for host in state::entries(&out.join("hosts"))? {
        let path = out.join("hosts").join(host).join(name).join("platbook.toml");
        if path.is_file() {
            // The parser's message would quote a line, which may contain a secret.
            let file: Table = files::read(&path)?.parse().unwrap_or_default();
            let has = |key| file.get(name).and_then(|console| console.get(key)).is_some();
            return Ok(has("session_key") && !has("members"));
        }
    }
    Ok(false)
}

//! Selects the files of the configuration, and puts them back on a new server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use toml::{Table, Value};

use crate::certs::files;
use crate::serve::{directory, settings, upgrade};
use crate::setup::edit_strings;

const OWN: [&str; 5] = [settings::FILE, upgrade::FILE, "ca/ca.crt", "ca/ca.key", "ca/session.key"];
/// The console writes this file with the first upload.
pub(super) const SAVED_MAPPINGS: &str = "uploads/mappings.json";
/// Admits mappings, tokens and certificates. The copy is read back three times a minute.
const FILE_BYTES_MAX: u64 = 256 << 10;

/// The decrypted configuration.
#[derive(Deserialize)]
pub(super) struct Bundle {
    /// The data directory of the lost server.
    dir: PathBuf,
    /// The contents in Base64, by the names that [`select`] returned.
    files: BTreeMap<String, String>,
}

/// Returns the server's own files, and those that any value of its settings names.
pub(super) fn select(dir: &Path, settings: &Table) -> BTreeSet<String> {
    let mut names = BTreeSet::from(OWN.map(String::from));
    edit_strings(&mut settings.clone().into(), &mut |name| match dir
        .join(&name)
        .metadata()
        .ok()
        .filter(|found| found.is_file())
    {
        Some(file) if file.len() > FILE_BYTES_MAX => {
            tracing::warn!(file = %name, "this file is too large for the backup; keep a copy");
        }
        Some(_) => names.extend([name.clone()]),
        None => {}
    });
    names
}

/// Writes the files, all within `dir`, and changes the settings where a path has changed.
pub(super) fn unpack(mut bundle: Bundle, dir: &Path) -> Result<()> {
    let text = bundle.files.remove(settings::FILE).context("the backup has no settings")?;
    let text = String::from_utf8(STANDARD.decode(text)?)?;
    let mut moved = BTreeMap::new();
    for (number, (name, contents)) in bundle.files.into_iter().enumerate() {
        let contents = STANDARD.decode(contents)?;
        let old = bundle.dir.join(&name);
        let base = old.file_name().unwrap_or_default().to_string_lossy();
        let inner = old.strip_prefix(&bundle.dir).ok().filter(|it| it.iter().all(|it| it != ".."));
        let path = if let Some(inner) = inner {
            dir.join(inner)
        } else if let Ok(present) = std::fs::read(dir.join(&name)) {
            // Another tool may maintain this file, as with a certificate.
            if present != contents {
                tracing::warn!(file = name, "this file differs from its backup, and is kept");
            }
            continue;
        } else {
            let path = dir.join(format!("files/{number}/{base}"));
            tracing::info!(file = name, to = %path.display(), "restored to another path");
            moved.insert(name, path.clone());
            path
        };
        let parent = path.parent().unwrap_or(dir);
        files::replace(parent, &[(&base, &contents, 0o600)])?;
        std::fs::File::open(parent)?.sync_all()?;
    }
    directory::write(dir, settings::FILE, &text)?;
    // The copy may have been taken during an edit. Reading the settings then reports the line.
    let Ok(table) = text.parse::<Table>() else { return Ok(()) };
    let mut table = Value::Table(table);
    edit_strings(&mut table, &mut |value| {
        let inner = Path::new(value).strip_prefix(&bundle.dir).map(|inner| dir.join(inner));
        if let Some(path) = moved.get(value).cloned().or(inner.ok()) {
            *value = path.display().to_string();
        }
    });
    settings::save(dir, &table.try_into()?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_named_file_is_found_again_and_none_is_written_outside_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("new");
        let lost = root.path().join("lost/token").display().to_string();
        let names = ["a.toml", "/old/b/c.toml", "../d", &lost];
        let mut files = BTreeMap::from(names.map(|name| (name.to_string(), STANDARD.encode(name))));
        files.insert(settings::FILE.into(), STANDARD.encode(format!("[pull]\nall = {names:?}")));
        unpack(Bundle { dir: "/old".into(), files }, &dir).unwrap();
        let table: Table = fs::read_to_string(dir.join(settings::FILE)).unwrap().parse().unwrap();
        for (at, name) in names.into_iter().enumerate() {
            let path = table["pull"]["all"][at].as_str().unwrap();
            assert_eq!(fs::read_to_string(dir.join(path)).unwrap(), name);
            assert!(select(&dir, &table).contains(path));
        }
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}

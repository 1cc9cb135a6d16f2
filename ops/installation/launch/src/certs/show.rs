//! `platbook certs show`.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use platbook_program::output::{self, Format};
use platbook_program::table::{self, Column, number, text};
use platbook_server::access::RevocationId;
use platbook_tls::{Certificate, Role};
use serde_json::{Value, json};

use super::files;
use super::scope::{self, Scope};

const SECONDS_PER_DAY: i64 = 24 * 3_600;
const COLUMNS: [Column; 7] = [
    text("FILE", 32),
    text("ID", 40),
    text("HOSTS", 40),
    text("PERMISSIONS", 32),
    number("DAYS", 6),
    text("PRINT", 16),
    text("REVOCATION", 18),
];

/// Prints each certificate with its remaining validity at `now` (Unix seconds).
pub(super) fn run(paths: &[PathBuf], format: Format, now: u64) -> anyhow::Result<()> {
    let mut found = Vec::new();
    for path in paths {
        for file in files_of(path) {
            let content = files::read(&file)?;
            if let Some(row) = token_row(&file, content.trim(), now) {
                found.push(row);
                continue;
            }
            let read = Certificate::read_all(content.as_bytes());
            let read = read.map_err(anyhow::Error::msg);
            let read = read
                .with_context(|| format!("cannot parse the certificates in {}", file.display()))?;
            ensure!(!read.is_empty(), "{} contains no PEM certificate or token", file.display());
            found.extend(read.iter().map(|certificate| row(&file, certificate, now)));
        }
    }
    match format {
        Format::Json => output::line(&Value::Array(found).to_string()),
        Format::Ndjson => found.iter().try_for_each(|row| output::line(&row.to_string())),
        Format::Table => {
            output::line(&table::head(&COLUMNS))?;
            found.iter().try_for_each(|row| {
                let cells = [
                    "file",
                    "id",
                    "hosts",
                    "permissions",
                    "days_left",
                    "fingerprint",
                    "revocation_id",
                ];
                let cells = cells.map(|name| match &row[name] {
                    Value::Array(many) => {
                        many.iter().map(table::shown).collect::<Vec<_>>().join(" ")
                    }
                    one => table::shown(one),
                });
                output::line(&table::row(&COLUMNS, cells))
            })
        }
    }
}

/// Returns the certificate files in a directory, or `path` itself if it is a file.
fn files_of(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let all = ["tls.crt", "ca.crt"].map(|name| path.join(name));
    let found: Vec<PathBuf> = all.iter().filter(|file| file.exists()).cloned().collect();
    if found.is_empty() { all[1..].to_vec() } else { found }
}

fn row(file: &Path, certificate: &Certificate, now: u64) -> Value {
    let Certificate { fingerprint, ids, hosts, begins, ends, .. } = certificate;
    let scope = Scope::of_client(certificate);
    // The access file can replace these.
    let permissions = match ids.first().and_then(|id| Role::of_id(id)) {
        Some(Role::Client) => scope::names(scope.as_str()),
        Some(Role::Operator) => vec!["all"],
        Some(Role::Node | Role::Router) | None => Vec::new(),
    };
    json!({
        "file": file.display().to_string(),
        "id": ids.first(),
        "hosts": hosts,
        "permissions": permissions,
        "begins": begins,
        "ends": ends,
        "days_left": (ends.cast_signed() - now.cast_signed()).div_euclid(SECONDS_PER_DAY),
        "fingerprint": fingerprint,
        "revocation_id": RevocationId::of_certificate(certificate).to_string(),
    })
}

#[derive(serde::Deserialize)]
struct Claims {
    sub: Option<String>,
    exp: f64,
    /// Other issuers may use a list.
    #[serde(default)]
    scope: Value,
}

/// Describes a JWT without verifying it. Returns `None` for any other text.
fn token_row(file: &Path, token: &str, now: u64) -> Option<Value> {
    let parts: Vec<&str> = token.split('.').collect();
    let [head, claims, _] = parts[..] else { return None };
    // Text before the token, such as `Bearer`, would yield an ID that revokes nothing.
    URL_SAFE_NO_PAD.decode(head).ok()?;
    let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    let ends = claims.exp as i64;
    Some(json!({
        "file": file.display().to_string(),
        "id": claims.sub,
        "permissions": claims.scope.as_str().map(scope::names),
        "ends": ends,
        "days_left": ends.saturating_sub(now.cast_signed()).div_euclid(SECONDS_PER_DAY),
        "revocation_id": RevocationId::of_token(token).to_string(),
    }))
}

//! Keys and certificates on disk.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use anyhow::{Context, bail};
use platbook_server::durable;
use platbook_tls::Pem;

/// Writes the key, certificate and CA bundle of one process.
pub(super) fn save(dir: &Path, pem: &Pem) -> anyhow::Result<()> {
    let Pem { certificate, key, authorities } = pem;
    replace(
        dir,
        &[("tls.key", key, 0o600), ("tls.crt", certificate, 0o644), ("ca.crt", authorities, 0o644)],
    )
}

/// Replaces each file atomically, one at a time. A process that reloads them in between keeps its
/// old credentials until the key and certificate match.
pub(crate) fn replace(dir: &Path, files: &[(&str, &[u8], u32)]) -> anyhow::Result<()> {
    let draft = |name: &str| dir.join(format!(".{name}.new"));
    let failed = |name: &str| format!("writing {}", dir.join(name).display());
    create_dirs(dir)?;
    for (name, bytes, mode) in files {
        durable::write_draft(&draft(name), bytes, *mode).with_context(|| failed(name))?;
    }
    for (name, ..) in files {
        durable::publish(&draft(name), &dir.join(name)).with_context(|| failed(name))?;
    }
    Ok(())
}

fn create_dirs(dir: &Path) -> anyhow::Result<()> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(dir);
    made.with_context(|| format!("creating {}", dir.display()))
}

/// Creates a file and any missing parent directories. Fails if the file exists.
pub(crate) fn create(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    path.parent().map_or(Ok(()), create_dirs)?;
    let file = File::options().write(true).create_new(true).mode(mode).open(path);
    match file {
        Ok(mut file) => file.write_all(bytes).and_then(|()| file.sync_all()),
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            bail!("{} exists; choose another directory", path.display())
        }
        Err(error) => Err(error),
    }
    .with_context(|| format!("writing {}", path.display()))
}

/// Reads a UTF-8 file.
pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads a passphrase from the first line of a file, which must not be empty.
pub(super) fn first_line(path: &Path) -> anyhow::Result<String> {
    match read(path)?.lines().next() {
        Some(line) if !line.is_empty() => Ok(line.to_string()),
        Some(_) | None => bail!("{} has no passphrase in its first line", path.display()),
    }
}

//! Carries the contents of an output directory over to a new certificate.

use std::path::Path;

use anyhow::Context;
use platbook_tls::Certificate;

use super::files;

/// Returns the certificate in `dir` if it belongs to the same holder, whose SPIFFE ID ends
/// with `id_suffix`. The trust domain may change with the CA.
pub(super) fn previous(dir: &Path, id_suffix: &str) -> anyhow::Result<Option<Certificate>> {
    let (_, chain) = read(&dir.join("tls.crt"))?;
    let leaf = chain.into_iter().next();
    Ok(leaf.filter(|leaf| leaf.ids.iter().any(|id| id.ends_with(id_suffix))))
}

/// Decides whether to keep the CA bundle in `dir`. It is kept if it trusts the `issuer` (a
/// fingerprint) and also a CA that `offered` lacks, as during a rotation. A bundle that does not
/// trust the issuer belongs to another installation, whose CA must not remain trusted.
pub(super) fn bundle(dir: &Path, issuer: &str, offered: &[u8]) -> anyhow::Result<Bundle> {
    let (text, trusted) = read(&dir.join("ca.crt"))?;
    let offered = Certificate::read_all(offered).map_err(anyhow::Error::msg)?;
    Ok(if trusted.iter().all(|ca| offered.contains(ca)) {
        Bundle::Covered
    } else if trusted.iter().any(|ca| ca.fingerprint == issuer) {
        Bundle::Kept(text)
    } else {
        Bundle::Replaced
    })
}

/// The treatment of an existing `ca.crt`.
pub(super) enum Bundle {
    /// The issuer's bundle contains all of its CAs.
    Covered,
    /// It stays unchanged, with this content.
    Kept(String),
    /// It is replaced, and some of its CAs are no longer trusted.
    Replaced,
}

/// Reads a PEM file, which is empty if it does not exist.
fn read(path: &Path) -> anyhow::Result<(String, Vec<Certificate>)> {
    let text = if path.exists() { files::read(path)? } else { String::new() };
    let certificates = Certificate::read_all(text.as_bytes())
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("cannot parse {}; repair or delete it", path.display()))?;
    Ok((text, certificates))
}

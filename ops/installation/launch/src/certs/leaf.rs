//! Leaf certificates for processes and users.

use std::time::Duration;

use anyhow::ensure;
use platbook_tls::{Pem, Role};
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, SanType,
    date_time_ymd,
};

use super::authority::Authority;
use super::scope::Scope;

/// Certificates are backdated by this much to tolerate clock skew.
const SKEW_SECONDS: u64 = 5 * 60;
/// Host names included in every certificate.
pub(super) const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Whom a certificate identifies.
pub(crate) struct Holder<'a> {
    pub(super) role: Role,
    pub(super) name: &'a str,
    /// Present exactly for a client, because the other roles have fixed permissions.
    pub(super) scope: Option<Scope>,
}

impl<'a> Holder<'a> {
    /// Returns a holder with no more than the permissions of its role, which for a client are none.
    pub(crate) fn of_role(role: Role, name: &'a str) -> Holder<'a> {
        Holder { role, name, scope: (role == Role::Client).then(|| Scope::of_names([])) }
    }

    pub(crate) fn client(name: &'a str, scope: Scope) -> Holder<'a> {
        Holder { role: Role::Client, name, scope: Some(scope) }
    }
}

/// Generates a key and a certificate that is valid for `days` from `now` (Unix seconds).
pub(super) fn issue(
    authority: &Authority,
    holder: &Holder<'_>,
    hosts: &[String],
    (now, days): (u64, u32),
) -> anyhow::Result<Pem> {
    let Holder { role, name, ref scope } = *holder;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    ensure!(
        !name.is_empty() && name.chars().all(is_plain),
        "invalid certificate name {name:?}: use only letters, digits, `-`, `.` and `_`"
    );
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let hosts = hosts.iter().map(String::as_str).filter(|host| !LOOPBACK_HOSTS.contains(host));
    let hosts = LOOPBACK_HOSTS.into_iter().chain(hosts);
    let mut params = CertificateParams::new(hosts.map(str::to_string).collect::<Vec<_>>())?;
    params.subject_alt_names.push(SanType::URI(authority.id_of(role, name).try_into()?));
    params.distinguished_name.push(DnType::CommonName, format!("{role} {name}"));
    if let Some(scope) = scope {
        params.distinguished_name.push(DnType::OrganizationalUnitName, scope.as_str());
    }
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    set_validity(&mut params, now, days);
    let certificate = params.signed_by(&key, &authority.issuer)?;
    Ok(Pem {
        certificate: certificate.pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
        authorities: authority.bundle.clone().into_bytes(),
    })
}

/// Makes a certificate valid for `days` from `now` on.
pub(super) fn set_validity(params: &mut CertificateParams, now: u64, days: u32) {
    let start = date_time_ymd(1970, 1, 1);
    params.not_before = start + Duration::from_secs(now.saturating_sub(SKEW_SECONDS));
    params.not_after = start + Duration::from_secs(now + u64::from(days) * 24 * 3_600);
}

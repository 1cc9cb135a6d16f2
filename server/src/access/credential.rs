//! What a verified token or certificate proves, and what a version of the rules grants to it.

use std::sync::Arc;

use platbook_tls::{PeerCertificate, Role, SCOPE_PREFIX};

use super::permission::Permissions;
use super::refusal::Reason;
use super::revocation::RevocationId;
use super::rules::{Entry, Issuer, Rules};
use super::token::Verified;

/// The facts in a verified token or certificate, which no access file changes.
#[derive(Clone, Debug)]
pub(crate) struct Credential {
    /// The subject of a token, or the SPIFFE ID of a certificate.
    pub(crate) name: Arc<str>,
    /// The issuer of a token, or `None` for a certificate.
    pub(crate) issuer: Option<Arc<str>>,
    pub(crate) revocation_id: Option<RevocationId>,
    /// The expiry time, in Unix seconds.
    pub(crate) ends: u64,
    /// The permissions that it states. A certificate may state none.
    scope: Option<Permissions>,
    role: Option<Role>,
}

impl Credential {
    pub(crate) fn of_token(token: &Verified) -> Credential {
        Credential {
            name: token.subject.as_str().into(),
            issuer: Some(token.issuer.as_str().into()),
            revocation_id: Some(token.id),
            ends: token.ends,
            scope: Some(token.scope),
            role: None,
        }
    }

    pub(crate) fn of_certificate(shown: &PeerCertificate, key: Option<RevocationId>) -> Credential {
        Credential {
            name: shown.id.clone(),
            issuer: None,
            revocation_id: key,
            ends: shown.ends,
            scope: shown.scope.as_deref().map(|scope| Permissions::of_scope([scope], SCOPE_PREFIX)),
            role: shown.role,
        }
    }

    /// Returns the permissions and limits under `rules`, or the reason why they grant nothing.
    pub(crate) fn entry(&self, rules: &Rules) -> Result<Entry, Reason> {
        if rules.revoked.contains(&self.name, self.revocation_id) {
            return Err(Reason::Revoked);
        }
        let Some(issuer) = &self.issuer else {
            let listed = rules.certificates.get(&*self.name).cloned();
            let mut entry = listed.unwrap_or(Entry { role: self.role, ..Entry::default() });
            entry.allow.get_or_insert(Permissions::of_certificate(entry.role, self.scope));
            return Ok(entry);
        };
        let issuer = rules.issuers.get(&**issuer).ok_or(Reason::Issuer)?;
        let entry = issuer.subjects.get(&*self.name).cloned().unwrap_or_default();
        let allow = entry.permissions().union(self.scope.unwrap_or_default());
        Ok(Entry { allow: Some(allow), ..entry })
    }

    /// Returns whether the rules `now` still grant everything that the rules `before` did.
    pub(crate) fn keeps_access(&self, before: &Rules, now: &Rules) -> bool {
        let (Ok(had), Ok(has)) = (self.entry(before), self.entry(now)) else { return false };
        let is_trusted = |issuer: &str| trusts(&now.issuers[issuer], &before.issuers[issuer]);
        // A token has an entry only under rules that have its issuer.
        covers(&has, &had) && self.issuer.as_deref().is_none_or(is_trusted)
    }
}

/// Returns whether `now` allows everything that `before` does. A rate limit applies only to new
/// requests, so it does not count.
fn covers(now: &Entry, before: &Entry) -> bool {
    let has_zips = match (&now.zips, &before.zips) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(now), Some(before)) => {
            before.iter().all(|old| now.iter().any(|new| old.starts_with(new.as_str())))
        }
    };
    let has_role = before.role.is_none() || now.role == before.role;
    has_zips && has_role && now.permissions().covers(before.permissions())
}

/// Returns whether `now` accepts every token that `before` does.
fn trusts(now: &Issuer, before: &Issuer) -> bool {
    // A reload keeps the cache of keys unless their location has changed.
    now.keys.as_ref().map(Arc::as_ptr) == before.keys.as_ref().map(Arc::as_ptr)
        && now.provider == before.provider
        && before.audiences.iter().all(|audience| now.audiences.contains(audience))
}

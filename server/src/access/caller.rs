//! The identity and permissions of an authenticated caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::credential::Credential;
use super::credentials::Access;
use super::permission::{Grant, Permission, RequiredAccess};
use super::refusal::Reason;
use super::rules::{Entry, Rules};
use super::token::has_expired;

/// The interval between checks of the clock and the access file while a response is streamed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// An authenticated caller, available as an extension of each of its requests.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The subject of its token, or the SPIFFE id of its certificate.
    pub name: Arc<str>,
    pub(crate) credential: Credential,
    /// What `rules` grant to the credential.
    pub(crate) entry: Entry,
    /// The rules at the time of the request.
    rules: Arc<Rules>,
    /// Whether the request's handler awaits [`Caller::ended`].
    is_watched: Arc<AtomicBool>,
    access: Arc<Access>,
}

impl Caller {
    /// Applies `rules` to a verified credential.
    pub(crate) fn new(
        credential: Credential,
        rules: Arc<Rules>,
        access: Arc<Access>,
    ) -> Result<Caller, Reason> {
        let entry = credential.entry(&rules)?;
        let name = credential.name.clone();
        Ok(Caller { name, credential, entry, rules, is_watched: Arc::default(), access })
    }

    /// Returns `cert:ID` or `token:ISSUER#SUBJECT`, or `None` for a token without a subject.
    ///
    /// Unlike [`Caller::name`], this distinguishes kinds of credentials and issuers. It does not
    /// change when a credential is renewed, and it needs no quoting in a shell.
    pub fn identity(&self) -> Option<String> {
        identity(self.credential.issuer.as_deref(), &self.name)
    }

    /// Returns whether the caller is restricted to certain ZIPs.
    pub fn is_limited(&self) -> bool {
        self.entry.zips.is_some()
    }

    /// Returns whether the caller may read `zip`.
    pub fn may_read(&self, zip: &str) -> bool {
        self.zip_prefixes().is_none_or(|zips| zips.iter().any(|start| zip.starts_with(start)))
    }

    /// Returns the ZIP prefixes that the caller is limited to, or `None` if it has no limit.
    pub fn zip_prefixes(&self) -> Option<&[String]> {
        self.entry.zips.as_deref()
    }

    /// Returns whether the caller has a permission.
    pub fn has(&self, grant: impl Into<Grant>) -> bool {
        self.entry.permissions().has(grant)
    }

    /// Returns whether the caller has `permission`, or a grant that includes it.
    pub fn admits(&self, permission: Permission) -> bool {
        self.entry.permissions().admits(permission)
    }

    /// Returns whether the caller has `users`, and no ZIP limit.
    pub fn may_act_for_all(&self) -> bool {
        self.has(Grant::Users) && !self.is_limited()
    }

    /// Returns whether the caller may read and change the saved searches and emails of `user`.
    pub fn may_act_for(&self, user: &str) -> bool {
        // A token without a `sub` claim has an empty name and identifies no user.
        let is_owner = !user.is_empty() && *self.name == *user;
        self.may_act_for_all() || (is_owner && self.has(Grant::Account))
    }

    /// Completes when the credential expires or is revoked, or when the access file takes a
    /// permission or a ZIP away from it. A handler that awaits this must then end its stream; the
    /// server aborts the responses of other handlers.
    pub async fn ended(&self) {
        self.is_watched.store(true, Ordering::Relaxed);
        loop {
            // Subscribing before the check ensures that no reload falls between the two.
            let reloaded = self.access.reloaded();
            if has_expired(self.credential.ends, self.access.now()) || self.has_lost_access() {
                return;
            }
            // Without requests, only this timer makes the server read the file.
            let _ = tokio::time::timeout(CHECK_INTERVAL, reloaded).await;
        }
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Returns whether the current rules allow less than those that admitted the request.
    pub(crate) fn has_lost_access(&self) -> bool {
        let now = self.access.rules();
        !Arc::ptr_eq(&now, &self.rules) && !self.credential.keeps_access(&self.rules, &now)
    }

    pub(crate) fn check(&self, need: RequiredAccess) -> Result<(), Reason> {
        let is_allowed = match need {
            RequiredAccess::Nothing | RequiredAccess::Identity => true,
            RequiredAccess::Permission(permission) => self.admits(permission),
            RequiredAccess::Role(roles) => {
                self.entry.role.is_some_and(|role| roles.contains(&role))
            }
        };
        if !is_allowed {
            return Err(Reason::Forbidden);
        }
        let has_capacity = self.entry.rate.as_ref().is_none_or(|rate| rate.take());
        if has_capacity { Ok(()) } else { Err(Reason::Rate) }
    }
}

fn identity(issuer: Option<&str>, name: &str) -> Option<String> {
    let name = Some(escape(name)).filter(|name| !name.is_empty())?;
    Some(match issuer {
        Some(issuer) => format!("token:{}#{name}", escape(issuer)),
        None => format!("cert:{name}"),
    })
}

/// Every byte that could be mistaken for the separator or for shell syntax. Consumer groups store
/// the identities of their owners, so this set cannot change.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-').remove(b':').remove(b'/').remove(b'@');

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_of_different_kinds_or_issuers_are_different_identities() {
        for (issuer, name, expected) in [
            (None, "spiffe://a/b", Some("cert:spiffe://a/b")),
            (Some("platbook"), "spiffe://a/b", Some("token:platbook#spiffe://a/b")),
            (Some("https://id"), "a#b", Some("token:https://id#a%23b")),
            (Some("https://id#a"), "b", Some("token:https://id%23a#b")),
            (Some("https://id"), "auth0|7 %", Some("token:https://id#auth0%7C7%20%25")),
            (Some("https://id"), "", None),
        ] {
            assert_eq!(identity(issuer, name).as_deref(), expected);
        }
    }
}

//! Permissions and the access requirements of routes.

use std::str::FromStr;

use platbook_tls::Role;
use serde::Deserialize;

/// A permission for a class of HTTP API routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Read and search listings in the public view. A route that requires only this permission
    /// must show no more than the request's [`View`](crate::View).
    Browse,
    /// Read and search whole listings.
    Read,
    /// Create, replace and delete listings.
    Write,
    /// Consume changes, individually or in a consumer group, and export listings.
    Follow,
    /// Administer the cluster, the quarantine, suspects and other consumers' groups.
    Operate,
}

impl Permission {
    /// Every permission.
    pub const ALL: [Permission; 5] = [
        Permission::Browse,
        Permission::Read,
        Permission::Write,
        Permission::Follow,
        Permission::Operate,
    ];

    /// Returns the name used in tokens and in the access file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Permission::Browse => "browse",
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::Follow => "follow",
            Permission::Operate => "operate",
        }
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Permission, String> {
        let found = Permission::ALL.into_iter().find(|one| one.as_str() == text);
        found.ok_or_else(|| {
            format!("unknown permission `{text}`: use browse, read, write, follow or operate")
        })
    }
}

/// A permission that a token's scope or the access file can grant.
///
/// A [`Permission`] is checked from the method and path alone, before a request reaches the
/// service. `account` also depends on whose data is requested, so the service checks it with
/// [`Caller::may_act_for`](crate::Caller::may_act_for).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub enum Grant {
    /// Access to a class of routes.
    Route(Permission),
    /// Access to the subject's own saved searches and emails.
    Account,
    /// Access to the accounts, saved searches and emails of all users.
    Users,
    /// Access to the routes of [`Permission::Write`], which may also adopt a consumer group.
    Ingest,
    /// Access to private fields and hidden listings everywhere, including in SQL.
    Private,
}

impl Grant {
    /// Returns the name used in tokens and in the access file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Grant::Route(permission) => permission.as_str(),
            Grant::Account => "account",
            Grant::Users => "users",
            Grant::Ingest => "ingest",
            Grant::Private => "private",
        }
    }

    const fn bit(self) -> u16 {
        match self {
            Grant::Route(permission) => 1 << permission as u8,
            Grant::Account => 1 << Permission::ALL.len(),
            Grant::Users => 2 << Permission::ALL.len(),
            Grant::Ingest => 4 << Permission::ALL.len(),
            Grant::Private => 8 << Permission::ALL.len(),
        }
    }
}

impl From<Permission> for Grant {
    fn from(permission: Permission) -> Grant {
        Grant::Route(permission)
    }
}

impl FromStr for Grant {
    type Err = String;

    fn from_str(text: &str) -> Result<Grant, String> {
        let others = [Grant::Account, Grant::Users, Grant::Ingest, Grant::Private];
        if let Some(grant) = others.into_iter().find(|grant| grant.as_str() == text) {
            return Ok(grant);
        }
        text.parse().map(Grant::Route).map_err(|_| {
            let known = "browse, read, private, ingest, write, follow, operate, account or users";
            format!("unknown permission `{text}`: use {known}")
        })
    }
}

impl TryFrom<String> for Grant {
    type Error = String;

    fn try_from(text: String) -> Result<Grant, String> {
        text.parse()
    }
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Permissions(u16);

impl Permissions {
    /// Parses the words of a scope that begin with `prefix`, and ignores unknown ones.
    pub(crate) fn of_scope<'a>(
        lists: impl IntoIterator<Item = &'a str>,
        prefix: &str,
    ) -> Permissions {
        let words = lists.into_iter().flat_map(|list| list.split(' '));
        words.filter_map(|word| word.strip_prefix(prefix)?.parse::<Grant>().ok()).collect()
    }

    /// Returns the permissions of a certificate that the access file does not override. `scope` is
    /// what the certificate itself states, which those of other CAs and earlier releases do not.
    pub(crate) fn of_certificate(role: Option<Role>, scope: Option<Permissions>) -> Permissions {
        match role {
            Some(Role::Operator) => {
                let routes = Permission::ALL.into_iter().map(Grant::Route);
                routes.chain([Grant::Users, Grant::Private]).collect()
            }
            Some(Role::Client) => scope.unwrap_or_else(|| {
                [Permission::Read, Permission::Write, Permission::Follow].into_iter().collect()
            }),
            Some(Role::Node | Role::Router) | None => Permissions::default(),
        }
    }

    /// Returns whether the set contains `grant`.
    pub(crate) fn has(self, grant: impl Into<Grant>) -> bool {
        self.0 & grant.into().bit() != 0
    }

    /// Returns whether the set admits to the routes that require `permission`.
    pub(crate) fn admits(self, permission: Permission) -> bool {
        match permission {
            Permission::Browse => self.has(permission) || self.admits(Permission::Read),
            Permission::Read => self.has(permission) || self.has(Grant::Private),
            Permission::Write => self.has(permission) || self.has(Grant::Ingest),
            Permission::Follow | Permission::Operate => self.has(permission),
        }
    }

    /// Returns whether the set allows everything that `other` does.
    pub(crate) fn covers(self, other: Permissions) -> bool {
        let mut allowed = self.0;
        if self.has(Permission::Write) {
            allowed |= Grant::Ingest.bit();
        }
        for lesser in [Permission::Browse, Permission::Read] {
            if self.admits(lesser) {
                allowed |= Grant::Route(lesser).bit();
            }
        }
        other.0 & !allowed == 0
    }

    pub(crate) fn union(self, other: Permissions) -> Permissions {
        Permissions(self.0 | other.0)
    }
}

impl<G: Into<Grant>> FromIterator<G> for Permissions {
    fn from_iter<I: IntoIterator<Item = G>>(grants: I) -> Permissions {
        Permissions(grants.into_iter().fold(0, |set, grant| set | grant.into().bit()))
    }
}

/// The access that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAccess {
    /// No credentials are required, as for health probes.
    Nothing,
    /// Any authenticated caller is allowed.
    Identity,
    /// The caller must have this permission.
    Permission(Permission),
    /// The caller must present a certificate with one of these roles.
    Role(&'static [Role]),
}

//! The permissions that a token or a `client` certificate states.

use platbook_server::{Grant, Permission};
use platbook_tls::{Certificate, SCOPE_PREFIX};

/// What servers allow a `client` certificate that states nothing, such as one from another CA.
const UNSTATED: [Permission; 3] = [Permission::Read, Permission::Write, Permission::Follow];

/// A list of permissions, such as `platbook:read platbook:follow`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scope(String);

impl Scope {
    pub(crate) fn of_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Scope {
        let words = Vec::from_iter(names.into_iter().map(|name| format!("{SCOPE_PREFIX}{name}")));
        // An empty attribute would count as an absent one, which allows more.
        Scope(if words.is_empty() { SCOPE_PREFIX.to_string() } else { words.join(" ") })
    }

    pub(super) fn of_grants<G: Into<Grant> + Copy>(grants: &[G]) -> Scope {
        Scope::of_names(grants.iter().map(|grant| Grant::as_str((*grant).into())))
    }

    /// Returns what a `client` certificate allows without an entry in the access file.
    pub(super) fn of_client(certificate: &Certificate) -> Scope {
        certificate.scope.clone().map_or_else(|| Scope::of_grants(&UNSTATED), Scope)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns the names of the permissions in the text of a scope.
pub(super) fn names(scope: &str) -> Vec<&str> {
    let names = scope.split(' ').filter_map(|word| word.strip_prefix(SCOPE_PREFIX));
    names.filter(|name| !name.is_empty()).collect()
}

//! Peer identities and roles.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;

use crate::certificate::Certificate;

/// The role of a process or person in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// A storage node.
    Node,
    /// A router.
    Router,
    /// An ingester, sink or service that reads, writes or streams listings.
    Client,
    /// An administrator with access to the entire HTTP API.
    Operator,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 4] = [Role::Node, Role::Router, Role::Client, Role::Operator];

    /// Returns the name used in SPIFFE IDs and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Node => "node",
            Role::Router => "router",
            Role::Client => "client",
            Role::Operator => "operator",
        }
    }

    /// The role in `spiffe://DOMAIN/platbook/ROLE/NAME`; `None` for ids of any other form.
    pub fn of_id(id: &str) -> Option<Role> {
        let mut parts = id.strip_prefix("spiffe://")?.split('/');
        let (domain, system) = (parts.next()?, parts.next()?);
        let (role, name) = (parts.next()?, parts.next()?);
        let is_whole = parts.next().is_none() && !domain.is_empty() && !name.is_empty();
        (is_whole && system == "platbook").then(|| role.parse().ok()).flatten()
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Role, String> {
        let found = Role::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| {
            format!("invalid role `{text}`: expected node, router, client or operator")
        })
    }
}

/// The roles of SPIFFE IDs that do not contain one. The map can be replaced at any time.
pub(crate) type Roles = Arc<ArcSwap<HashMap<String, Role>>>;

/// A peer's certificate whose signatures and validity period have been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// Its SPIFFE id; empty if it has none.
    pub id: Arc<str>,
    /// The role in that id.
    pub role: Option<Role>,
    /// See [`Certificate::scope`].
    pub scope: Option<String>,
    /// The expiry time, in seconds since the Unix epoch.
    pub ends: u64,
}

impl PeerCertificate {
    /// Extracts the identity from a verified certificate. Returns `None` if it is malformed.
    pub(crate) fn read(checked: &CertificateDer<'_>) -> Option<PeerCertificate> {
        let Certificate { ids, scope, ends, .. } =
            Certificate::read(checked.clone().into_owned()).ok()?;
        let id: Arc<str> = ids.into_iter().next().unwrap_or_default().into();
        Some(PeerCertificate { role: Role::of_id(&id), id, scope, ends })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_parsed_only_from_platbook_spiffe_ids() {
        for role in Role::ALL {
            assert_eq!(Role::of_id(&format!("spiffe://prod/platbook/{role}/a")), Some(role));
        }
        for other in [
            "",
            "spiffe://prod/platbook/node",
            "spiffe://prod/platbook/node/",
            "spiffe://prod/platbook/node/a/b",
            "spiffe:///platbook/node/a",
            "spiffe://prod/other/node/a",
            "spiffe://prod/platbook/king/a",
            "https://prod/platbook/node/a",
            "spiffe://prod/ns/db/sa/ingest",
        ] {
            assert_eq!(Role::of_id(other), None, "{other}");
        }
    }
}

//! The access rules of the HTTP servers, for a listener that speaks another protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use platbook_tls::Identity;

use super::caller::Caller;
use super::gate::{Gate, needs_of_status};
use super::permission::{Permission, RequiredAccess};
use super::refusal::Reason;
use super::revocation::RevocationId;
use crate::connection::Peer;
use crate::error::ListenError;
use crate::security::Security;

/// Decides which clients a listener serves.
pub struct Admission(Gate);

/// The reason why a client is not served.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Denial {
    /// The connection must be encrypted.
    Unencrypted,
    /// The client has presented no credentials.
    Anonymous,
    /// The credentials lack the permission.
    Forbidden,
    /// The credentials are invalid or over their rate limit, for the given reason.
    Rejected(String),
}

impl Admission {
    /// Creates the rules for `address`. A non-loopback one requires a certificate or `insecure`.
    pub fn new(address: SocketAddr, security: Security) -> Result<Admission, ListenError> {
        security.check_address(address)?;
        let on_refused = Arc::new(|_, _: &str| {});
        Ok(Admission(Gate { security, address, needs: needs_of_status, on_refused }))
    }

    /// Returns the listener's certificate, if it has one.
    pub fn identity(&self) -> Option<&Identity> {
        self.0.security.identity.as_deref()
    }

    /// Checks one request. Returns `None` for an anonymous client that has full access.
    /// `key` identifies the peer's certificate, and the caller needs one of `permissions`.
    pub async fn admit_any(
        &self,
        peer: &Peer,
        key: Option<RevocationId>,
        token: Option<&str>,
        permissions: &[Permission],
    ) -> Result<Option<Caller>, Denial> {
        let found = self.0.authorize(Ok(token), peer, key, RequiredAccess::Identity).await;
        let caller = found.map_err(|refusal| match refusal.reason {
            Reason::TlsRequired => Denial::Unencrypted,
            Reason::Missing => Denial::Anonymous,
            Reason::Forbidden => Denial::Forbidden,
            _ => Denial::Rejected(refusal.detail().to_string()),
        })?;
        let is_admitted = |caller: &Caller| permissions.iter().any(|one| caller.admits(*one));
        if caller.as_ref().is_none_or(is_admitted) { Ok(caller) } else { Err(Denial::Forbidden) }
    }
}

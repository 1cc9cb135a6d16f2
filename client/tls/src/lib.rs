//! TLS connections and peer authentication.
//!
//! A process has an [`Identity`], which consists of its certificate, its key and the CAs that it
//! trusts. These are loaded from a directory and reloaded when another program renews them. A
//! [`Certificate`] carries its owner's [`Role`] in a SPIFFE ID of the form
//! `spiffe://DOMAIN/platbook/ROLE/NAME`.
//!
//! - A server passes a connection to [`Identity::accept`] if its [`DetectedProtocol`] is a TLS
//!   handshake.
//! - Nodes and routers connect to nodes with a [`Dialer`]. It verifies the peer's role instead of
//!   its host name, because node addresses come from the cluster map.
//! - Clients use [`Identity::client_config`], which verifies the router's host name.
//!
//! Internally, `source` reads the files, `identity` reloads them, `keys` builds the rustls
//! configurations and `verify` implements the certificate checks.

mod certificate;
mod dial;
mod error;
mod identity;
mod keys;
mod opening;
mod role;
mod source;
mod stream;
mod verify;

pub use certificate::{Certificate, SCOPE_PREFIX};
pub use dial::{Dialer, connect_by_name, system_client_config};
pub use error::TlsError;
pub use identity::Identity;
pub use opening::DetectedProtocol;
pub use role::{PeerCertificate, Role};
pub use source::{IdentityUsage, Pem, Source};
pub use stream::Stream;

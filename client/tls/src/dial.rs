//! Outbound connections to storage nodes and other servers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tracing::debug;

use crate::identity::{Identity, no_certificate};
use crate::keys::provider;
use crate::stream::Stream;

/// How often to check for renewed keys.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The period over which reconnects are spread after a renewal.
const SPREAD: Duration = Duration::from_secs(60);

/// Opens connections to nodes, using TLS if it has an identity.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    identity: Option<Arc<Identity>>,
    may_be_plain: bool,
}

impl Dialer {
    /// Creates a dialer that uses TLS if `identity` is set. With `may_be_plain`, it falls back to
    /// plaintext for nodes without TLS, which lets a cluster migrate to or from TLS.
    pub fn new(identity: Option<Arc<Identity>>, may_be_plain: bool) -> Dialer {
        Dialer { identity, may_be_plain }
    }

    /// Waits until the keys are renewed, plus a random delay so that connections are not all
    /// reopened simultaneously.
    pub async fn renewed(&self) {
        let Some(identity) = &self.identity else { return std::future::pending().await };
        let known = identity.renewals();
        while identity.renewals() == known {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let spread = SPREAD.mul_f64(rand::rng().random_range(0.0..1.0));
        tokio::time::sleep(spread).await;
    }

    /// Connects over the stream that `connect` opens. A plaintext fallback calls it a second time.
    pub async fn dial<S, F>(&self, connect: impl Fn() -> F) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = io::Result<S>>,
    {
        let stream = connect().await?;
        let Some(identity) = &self.identity else { return Ok(Stream::Plain(stream)) };
        let keys = identity.keys();
        let own = keys.own.as_ref().ok_or_else(no_certificate)?;
        // This name is neither sent nor verified. The verifier checks for the node role instead.
        let name = ServerName::try_from("node").expect("a host name");
        match TlsConnector::from(own.to_nodes.clone()).connect(name, stream).await {
            Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()))),
            Err(error) if self.may_be_plain && lacks_tls_support(&error) => {
                debug!(%error, "the node does not support TLS; falling back to plaintext");
                connect().await.map(Stream::Plain)
            }
            Err(error) => Err(error),
        }
    }
}

/// Performs a client handshake with an external server and verifies its host name. Trusts the
/// system's CAs and those of `identity`.
pub async fn connect_by_name<S>(
    host: &str,
    stream: S,
    identity: Option<&Identity>,
) -> io::Result<Stream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
    let config = Arc::new(system_client_config(identity));
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    Ok(Stream::Tls(Box::new(stream.into())))
}

/// Returns a client configuration that trusts the system's CAs and the current CAs of `identity`.
/// It verifies the server's name and presents no client certificate.
pub fn system_client_config(identity: Option<&Identity>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if let Some(identity) = identity {
        roots.extend(identity.keys().roots.roots.iter().cloned());
    }
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// Returns whether the peer responded to the handshake with non-TLS data or by disconnecting.
fn lacks_tls_support(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidMessage(_)) => true,
        Some(_) => false,
        None => {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
        }
    }
}

//! Connection pools. HTTP/2 is the default, with or without TLS, and HTTP/1.1 is optional.

use std::fmt;

use bytes::Bytes;
use http_body_util::Full;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::timed::Timed;
use crate::error::ArgumentError;
use crate::limits;

#[cfg(feature = "tls")]
type Connector = hyper_rustls::HttpsConnector<HttpConnector>;
#[cfg(not(feature = "tls"))]
type Connector = HttpConnector;

/// A pool of connections.
pub(crate) type HttpClient = Client<Timed<Connector>, Full<Bytes>>;

/// Starts a request. Inside an `async fn`, this call would compile hyper's client again in every
/// crate that awaits it.
#[inline(never)]
pub(crate) fn start(pool: &HttpClient, request: http::Request<Full<Bytes>>) -> ResponseFuture {
    pool.request(request)
}

/// The version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// The trusted CAs and the client certificate, in PEM format.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// Trusted CA certificates. If empty, the system's are used.
    pub(crate) roots: Vec<Vec<u8>>,
    /// Certificate chain and key of this client.
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
    /// A directory that overrides both `roots` and `identity`.
    #[cfg(feature = "tls")]
    pub(crate) files: Option<platbook_tls::Source>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Private keys are never printed.
        let (roots, identity) = (self.roots.len(), self.identity.is_some());
        f.debug_struct("Tls").field("roots", &roots).field("identity", &identity).finish()
    }
}

/// Creates connection pools.
#[derive(Clone, Debug)]
pub(crate) struct Connections {
    connector: Connector,
    protocol: Protocol,
}

impl Connections {
    pub(crate) fn try_new(
        protocol: Protocol,
        tls: &Tls,
        has_https: bool,
    ) -> Result<Connections, ArgumentError> {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(limits::CONNECT_TIMEOUT));
        Ok(Connections { connector: connector(tcp, protocol, tls, has_https)?, protocol })
    }

    /// Creates an empty connection pool, which connects on the first call.
    pub(crate) fn pool(&self) -> HttpClient {
        pool(self.protocol, self.connector.clone())
    }
}

fn pool(protocol: Protocol, connector: Connector) -> HttpClient {
    Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_only(protocol == Protocol::Http2)
        .http2_initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .http2_initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .http2_max_frame_size(limits::FRAME_BYTES_MAX)
        .http2_keep_alive_interval(limits::PING_INTERVAL)
        .http2_keep_alive_timeout(limits::PING_TIMEOUT)
        .build(Timed(connector))
}

#[cfg(not(feature = "tls"))]
fn connector(
    tcp: HttpConnector,
    _: Protocol,
    _: &Tls,
    _: bool,
) -> Result<Connector, ArgumentError> {
    Ok(tcp)
}

#[cfg(feature = "tls")]
fn connector(
    mut tcp: HttpConnector,
    protocol: Protocol,
    tls: &Tls,
    has_https: bool,
) -> Result<Connector, ArgumentError> {
    tcp.enforce_http(false);
    let builder = hyper_rustls::HttpsConnectorBuilder::new()
        .with_tls_config(tls::config(tls, has_https)?)
        .https_or_http();
    Ok(match protocol {
        Protocol::Http1 => builder.enable_http1().wrap_connector(tcp),
        Protocol::Http2 => builder.enable_http2().wrap_connector(tcp),
    })
}

#[cfg(feature = "tls")]
mod tls {
    use std::sync::Arc;

    use platbook_tls::{Identity, IdentityUsage};
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::{ClientConfig, RootCertStore};

    use super::Tls;
    use crate::error::{ArgumentError, source};

    pub(super) fn config(tls: &Tls, has_https: bool) -> Result<ClientConfig, ArgumentError> {
        if let Some(source) = &tls.files {
            let identity =
                Identity::open(source.clone(), IdentityUsage::Client).map_err(bad("files"))?;
            return identity.client_config().map_err(bad("versions"));
        }
        #[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(bad("versions"))?
            .with_root_certificates(roots(tls, has_https)?);
        let Some((chain, key)) = &tls.identity else { return Ok(builder.with_no_client_auth()) };
        let chain = certificates(chain, "client certificate")?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(bad("client key"))?;
        builder.with_client_auth_cert(chain, key).map_err(bad("client certificate"))
    }

    fn roots(tls: &Tls, has_https: bool) -> Result<RootCertStore, ArgumentError> {
        let mut roots = RootCertStore::empty();
        for pem in &tls.roots {
            for certificate in certificates(pem, "authority")? {
                roots.add(certificate).map_err(bad("authority"))?;
            }
        }
        // Parsing the system's CAs would be the largest cost of a short command.
        if tls.roots.is_empty() && has_https {
            // If the system has no CAs, HTTP still works and HTTPS fails with a clear error.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Ok(roots)
    }

    fn certificates(
        pem: &[u8],
        what: &'static str,
    ) -> Result<Vec<CertificateDer<'static>>, ArgumentError> {
        let found: Vec<_> =
            CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(bad(what))?;
        match found.is_empty() {
            false => Ok(found),
            true => Err(bad(what)("no certificate in the PEM")),
        }
    }

    fn bad<E>(what: &'static str) -> impl Fn(E) -> ArgumentError
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        move |error| ArgumentError::Tls { what, source: source(error) }
    }
}

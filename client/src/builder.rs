//! Client construction.

use std::path::PathBuf;
use std::time::Duration;

#[cfg(feature = "tls")]
pub use platbook_tls::Source as TlsSource;

use crate::client::Client;
use crate::error::ArgumentError;
use crate::limits;
use crate::transport::{Credentials, Endpoints, Protocol, Tls, Transport};

/// A builder for a [`Client`]. No connection is opened until the first call.
///
/// ```no_run
/// # fn f() -> Result<(), platbook_client::ArgumentError> {
/// use std::time::Duration;
/// use platbook_client::Client;
///
/// let client = Client::builder("https://router-a.example:8443")
///     .endpoint("https://router-b.example:8443")
///     .bearer_token_file("/var/run/secrets/platbook/token")
///     .deadline(Duration::from_secs(5))
///     .build()?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "a builder does nothing before `build`"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    deadline: Duration,
    protocol: Protocol,
    credentials: Result<Credentials, ArgumentError>,
    tls: Tls,
}

impl ClientBuilder {
    pub(crate) fn new(url: String) -> ClientBuilder {
        ClientBuilder {
            endpoints: vec![url],
            deadline: limits::DEADLINE,
            protocol: Protocol::Http2,
            credentials: Ok(Credentials::None),
            tls: Tls::default(),
        }
    }

    /// Returns a builder for a comma-separated list of router URLs, as in `PLATBOOK_ROUTER`.
    pub fn from_list(urls: &str) -> ClientBuilder {
        let mut urls = urls.split(',').map(str::trim);
        let first = ClientBuilder::new(urls.next().unwrap_or_default().to_string());
        urls.fold(first, ClientBuilder::endpoint)
    }

    /// Adds another router. The client uses one router at a time and fails over to the next.
    pub fn endpoint(mut self, url: impl Into<String>) -> ClientBuilder {
        self.endpoints.push(url.into());
        self
    }

    /// How long a call may take, with all its retries. 10 s by default; see also
    /// [`Client::with_deadline`].
    pub fn deadline(self, deadline: Duration) -> ClientBuilder {
        ClientBuilder { deadline, ..self }
    }

    /// Uses HTTP/1.1, for proxies that do not support HTTP/2.
    pub fn http1(self) -> ClientBuilder {
        ClientBuilder { protocol: Protocol::Http1, ..self }
    }

    /// Sends this bearer token, such as a JWT, with every call. TLS is required unless the router
    /// has a loopback address.
    pub fn bearer_token(self, token: &str) -> ClientBuilder {
        ClientBuilder { credentials: Credentials::fixed(token), ..self }
    }

    /// Reads the bearer token from a file that another program renews. The file is reloaded every
    /// 30 seconds and whenever the router rejects the token.
    pub fn bearer_token_file(self, path: impl Into<PathBuf>) -> ClientBuilder {
        ClientBuilder { credentials: Ok(Credentials::file(path.into())), ..self }
    }

    /// Trusts these PEM-encoded CA certificates instead of the system's.
    #[cfg(feature = "tls")]
    pub fn trust(mut self, authorities_pem: impl Into<Vec<u8>>) -> ClientBuilder {
        self.tls.roots.push(authorities_pem.into());
        self
    }

    /// Enables mutual TLS with this PEM-encoded certificate chain and private key.
    #[cfg(feature = "tls")]
    pub fn identity(
        mut self,
        chain_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> ClientBuilder {
        self.tls.identity = Some((chain_pem.into(), key_pem.into()));
        self
    }

    /// Trusts the CAs in the directory's `ca.crt`, and authenticates with `tls.crt` and `tls.key`
    /// if they exist. New connections pick up renewed files.
    #[cfg(feature = "tls")]
    pub fn tls_files(mut self, directory: impl Into<TlsSource>) -> ClientBuilder {
        self.tls.files = Some(directory.into());
        self
    }

    /// Builds the client without contacting a router.
    ///
    /// # Errors
    ///
    /// Fails if a URL, the bearer token or the TLS settings are invalid, or if a bearer token would
    /// be sent unencrypted to a remote host.
    pub fn build(self) -> Result<Client, ArgumentError> {
        let ClientBuilder { endpoints, deadline, protocol, credentials, tls } = self;
        let (endpoints, credentials) = (Endpoints::try_new(&endpoints)?, credentials?);
        if let (false, Some(url)) = (credentials.is_none(), endpoints.in_the_clear()) {
            return Err(ArgumentError::TokenInTheClear { url: url.to_string() });
        }
        let transport = Transport::try_new(endpoints, protocol, &tls, credentials, deadline)?;
        Ok(Client { transport, preference: None })
    }
}

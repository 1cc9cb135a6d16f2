//! Authenticates requests to the engine, and the engine's certificate.

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use http::{HeaderValue, Request, header};
use platbook_aws::{Identity, Scope};
use platbook_http::Client;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// The signing name of Amazon OpenSearch Service domains.
const AWS_SERVICE: &str = "es";

/// An API key that is never printed. Parsing cannot fail, because clap quotes rejected values.
#[derive(Clone)]
pub(crate) struct ApiKey(String);

impl FromStr for ApiKey {
    type Err = Infallible;

    fn from_str(key: &str) -> Result<ApiKey, Infallible> {
        // A key that comes from a file often ends with a newline.
        Ok(ApiKey(key.trim().to_string()))
    }
}

impl fmt::Debug for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The source of the `Authorization` header.
pub(crate) enum Auth {
    /// The user name and password in the URL, if there are any.
    Url,
    ApiKey(HeaderValue),
    Aws {
        identity: Box<Identity>,
        region: String,
    },
}

impl Auth {
    pub(crate) fn api_key(ApiKey(key): &ApiKey) -> anyhow::Result<Auth> {
        ensure!(
            !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_graphic()),
            "invalid --engine-api-key: pass the encoded key, without spaces or a prefix"
        );
        let mut value = HeaderValue::try_from(format!("ApiKey {key}"))?;
        value.set_sensitive(true);
        Ok(Auth::ApiKey(value))
    }

    pub(crate) fn aws(region: &str) -> anyhow::Result<Auth> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        ensure!(
            !region.is_empty() && region.chars().all(is_allowed),
            "invalid --engine-aws-region `{region}`: expected a name such as us-west-2"
        );
        let identity = Box::new(Identity::from_environment());
        Ok(Auth::Aws { identity, region: region.to_string() })
    }

    /// Adds credentials to a request that will be sent with `body`.
    pub(super) async fn apply(
        &self,
        request: &mut Request<()>,
        body: &[u8],
    ) -> Result<(), platbook_aws::Error> {
        match self {
            Auth::Url => {}
            Auth::ApiKey(value) => {
                request.headers_mut().insert(header::AUTHORIZATION, value.clone());
            }
            Auth::Aws { identity, region } => {
                let scope = Scope { service: AWS_SERVICE, region };
                Box::pin(identity.sign(scope, request, body)).await?;
            }
        }
        Ok(())
    }
}

/// Returns a client that trusts only the CA certificates in a PEM file.
pub(crate) fn trusting(file: &Path) -> anyhow::Result<Client> {
    let pem = std::fs::read(file)?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate.context("the file is not valid PEM")?)?;
    }
    ensure!(!roots.is_empty(), "the file contains no PEM certificate");
    #[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Client::with_tls(config))
}

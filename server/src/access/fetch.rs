//! Downloads an issuer's discovery document or key set.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use platbook_http::{Client, Limits};
use platbook_protocol::loopback::is_loopback;
use platbook_tls::Identity;

use crate::connection::BoxError;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 256 << 10 };

/// Returns the document at `url`, which must use HTTPS unless the host is a loopback address.
/// Redirects are not followed.
pub(crate) async fn fetch(url: &str, identity: Option<&Identity>) -> Result<Bytes, BoxError> {
    let url: Uri = url.parse()?;
    let host = url.host().ok_or("the URL has no host")?;
    if url.scheme_str() != Some("https") && !is_loopback(host) {
        return Err("keys are only fetched over https".into());
    }
    // Downloads are rare, and a new client picks up renewed CA certificates.
    let client = Client::with_tls_and_system_proxy(platbook_tls::system_client_config(identity));
    let request = Request::get(url).header(header::ACCEPT, "application/json");
    let response = client.send(request, Bytes::new(), LIMITS).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("status {status}").into()),
    }
}

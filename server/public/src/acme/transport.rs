//! Sends requests to the authority, with deadlines, a size limit and the system's proxy.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{DATE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use platbook_http::Client;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Returns a client that trusts the CAs in the file `authorities`, or else those of the system.
pub(super) fn client(authorities: Option<&Path>) -> Result<Client> {
    let Some(file) = authorities else { return Ok(Client::with_system_proxy()) };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(file)? {
        roots.add(certificate?)?;
    }
    ensure!(!roots.is_empty(), "{} has no PEM certificate", file.display());
    let config = ClientConfig::builder_with_provider(Arc::new(crate::certificates::provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Client::with_tls_and_system_proxy(config))
}

/// Carries the requests of one attempt. It notes `Retry-After`, which the library's errors omit.
#[derive(Clone)]
pub(super) struct Transport {
    client: Client,
    pause: Arc<Mutex<Option<Duration>>>,
}

impl Transport {
    pub(super) fn new(client: &Client) -> Transport {
        Transport { client: client.clone(), pause: Arc::default() }
    }

    /// Returns the longest pause that a response has asked for.
    pub(super) fn pause(&self) -> Option<Duration> {
        *self.pause.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a JSON document that needs no account.
    pub(super) async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T> {
        let agent = concat!("platbook/", env!("CARGO_PKG_VERSION"));
        let request = Request::get(url).header(USER_AGENT, agent).body(BodyWrapper::default())?;
        let response = self.send(request).await?;
        ensure!(response.status().is_success(), "{url} responds with {}", response.status());
        Ok(serde_json::from_slice(response.body())?)
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, Error> {
        let response = self.client.stream(request, REQUEST_TIMEOUT, REQUEST_TIMEOUT).await;
        let (parts, body) = response.map_err(|error| Error::Other(error.into()))?.into_parts();
        self.note(retry_after(&parts.headers, super::now()));
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        Ok(Response::from_parts(parts, body.map_err(Error::Other)?.to_bytes()))
    }

    fn note(&self, asked: Option<Duration>) {
        let mut pause = self.pause.lock().unwrap_or_else(PoisonError::into_inner);
        *pause = asked.max(*pause);
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (parts, body) = transport.send(request).await?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Parses `Retry-After`, which has seconds or a date. `now` is in Unix seconds.
fn retry_after(headers: &HeaderMap, now: u64) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok()?.duration_since(UNIX_EPOCH).ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    // The date is by the authority's clock, which may differ from this one.
    Some(date(RETRY_AFTER)?.saturating_sub(date(DATE).unwrap_or(Duration::from_secs(now))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_given_in_seconds_or_as_a_date_by_the_clock_of_the_authority() {
        let [early, late] = ["Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:10:00 GMT"];
        for (asked, date, expected) in [
            ("720", "", Some(720)),
            (late, early, Some(540)),
            (late, "", Some(500)),
            (early, late, Some(0)),
            ("-1", "", None),
            ("soon", early, None),
        ] {
            let headers = [(RETRY_AFTER, asked), (DATE, date)];
            let headers = headers.map(|(name, text)| (name, text.parse().unwrap()));
            let pause = retry_after(&HeaderMap::from_iter(headers), 100);
            assert_eq!(pause, expected.map(Duration::from_secs), "{asked}");
        }
    }
}

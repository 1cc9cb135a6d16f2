//! Sends `object_store`'s requests through the shared HTTP client, to the bucket's own region.
//!
//! S3 rejects a request that was sent to, or signed for, another region, and names the correct one
//! in a response header. `object_store` treats that as a permanent error, so the transport records
//! the region, and redirects and re-signs this request and all later ones.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::{HeaderMap, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use platbook_http::{Client, ErrorKind};

/// Time allowed for the response headers, in addition to the upload time, and for each read of the
/// response body.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest supported upload rate.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 500_000;
const BUCKET_REGION: &str = "x-amz-bucket-region";
const CONTENT_SHA256: &str = "x-amz-content-sha256";
const REASON_BYTES_MAX: usize = 4_096;

/// The response of a store that lacks a feature of S3.
#[derive(Debug, thiserror::Error)]
#[error("the bucket does not implement this request (501): {0}")]
struct NotImplemented(String);

/// Returns whether the bucket answered with 501.
pub(crate) fn is_not_implemented(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.any(|cause| cause.is::<NotImplemented>())
}

/// The transport of one bucket. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client,
    /// The region for which `object_store` builds and signs requests.
    configured_region: String,
    /// The region that S3 reported, if it differs.
    actual_region: Arc<OnceLock<String>>,
    credentials: Arc<OnceLock<AwsCredentialProvider>>,
}

impl Transport {
    pub(crate) fn new(configured_region: String) -> Transport {
        Transport {
            client: Client::with_system_proxy(),
            configured_region,
            actual_region: Arc::default(),
            credentials: Arc::default(),
        }
    }

    /// Sets the credentials with which redirected requests are signed.
    pub(crate) fn sign_with(&self, credentials: AwsCredentialProvider) {
        self.credentials.get_or_init(|| credentials);
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let length = request.headers().get(CONTENT_LENGTH);
        let bytes = length.and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0_u64);
        let timeout = TIMEOUT + Duration::from_secs(bytes / UPLOAD_BYTES_PER_SECOND_MIN);
        let response = self.client.stream(request, timeout, TIMEOUT).await.map_err(classify)?;
        // `object_store` would retry this status like any other error of the server.
        if response.status() == StatusCode::NOT_IMPLEMENTED {
            let body = Limited::new(response.into_body(), REASON_BYTES_MAX).collect().await;
            let body = body.map(|body| body.to_bytes()).unwrap_or_default();
            let reason = NotImplemented(String::from_utf8_lossy(&body).into_owned());
            return Err(HttpError::new(HttpErrorKind::Unknown, reason));
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
    }

    async fn send_to(
        &self,
        region: &str,
        mut request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        *request.uri_mut() = in_region(request.uri(), &self.configured_region, region);
        if let Some(provider) = self.credentials.get() {
            request.headers_mut().remove(AUTHORIZATION);
            let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
            let credentials = provider.get_credential().await.map_err(failed)?;
            let digest = payload_digest(request.headers());
            AwsAuthorizer::new(&credentials, "s3", region)
                .with_sign_payload(digest.is_some())
                .try_authorize(&mut request, digest.as_deref())
                .map_err(failed)?;
        }
        self.send(request).await
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `object_store`'s own credential providers share the transport. Their requests have no
        // payload hash.
        if !request.headers().contains_key(CONTENT_SHA256) {
            return self.send(request).await;
        }
        if let Some(region) = self.actual_region.get() {
            return self.send_to(region, request).await;
        }
        let response = self.send(request.clone()).await?;
        match reported_region(&response).filter(|region| *region != self.configured_region) {
            Some(region) => {
                let region = self.actual_region.get_or_init(|| region.to_string());
                self.send_to(region, request).await
            }
            None => Ok(response),
        }
    }
}

/// Returns the region named by a redirect or a rejected signature. The name becomes part of a host
/// name, so only letters, digits and hyphens are accepted.
fn reported_region(response: &HttpResponse) -> Option<&str> {
    let is_misdirected =
        response.status().is_redirection() || response.status() == StatusCode::BAD_REQUEST;
    let region = response.headers().get(BUCKET_REGION)?.to_str().ok()?;
    let is_name = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    (is_misdirected && is_name && !region.is_empty()).then_some(region)
}

/// Replaces the region in the host name of an AWS endpoint. Other endpoints are unchanged.
fn in_region(uri: &Uri, from: &str, to: &str) -> Uri {
    let suffix = format!(".{from}.amazonaws.com");
    let Some(prefix) = uri.host().and_then(|host| host.strip_suffix(&suffix)) else {
        return uri.clone();
    };
    let mut parts = uri.clone().into_parts();
    parts.authority = format!("{prefix}.{to}.amazonaws.com").parse().ok();
    Uri::from_parts(parts).unwrap_or_else(|_| uri.clone())
}

/// Returns the payload hash of a signed request, or `None` if the payload is unsigned.
fn payload_digest(headers: &HeaderMap) -> Option<Vec<u8>> {
    hex::decode(headers.get(CONTENT_SHA256)?).ok()
}

/// Converts an error to the kind from which `object_store` decides whether to retry.
fn classify(error: platbook_http::Error) -> HttpError {
    let kind = match error.kind() {
        ErrorKind::Connect => HttpErrorKind::Connect,
        ErrorKind::Request => HttpErrorKind::Request,
        ErrorKind::Body => HttpErrorKind::Interrupted,
        ErrorKind::Timeout => HttpErrorKind::Timeout,
        _ => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aws_hosts_change_region() {
        for (from, to) in [
            ("https://s3.us-east-1.amazonaws.com/b/k?x=1", "s3.eu-west-1.amazonaws.com"),
            ("https://b.s3.us-east-1.amazonaws.com/k", "b.s3.eu-west-1.amazonaws.com"),
            ("http://127.0.0.1:9000/b/k", "127.0.0.1:9000"),
        ] {
            let from: Uri = from.parse().unwrap();
            let moved = in_region(&from, "us-east-1", "eu-west-1");
            assert_eq!(moved.authority().unwrap(), to);
            assert_eq!(moved.path_and_query(), from.path_and_query());
        }
    }
}

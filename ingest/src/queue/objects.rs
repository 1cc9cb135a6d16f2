//! Fetches message bodies from S3. `GetObject` is signed and sent directly, which avoids depending
//! on the very large S3 SDK for a single call.
//!
//! Objects are only read. Unlike the SQS extended client, the ingester never deletes them.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use aws_config::SdkConfig;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use platbook_aws::Identity;
use platbook_client::error::chain;
use platbook_http::{Client, ErrorKind, Limits, encode};
use platbook_parser::MESSAGE_BYTES_MAX;
use platbook_server::Clock;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::error::NO_CREDENTIALS;
use super::redact::redact;
use super::s3_response::{self, Refusal, aws_endpoint};
use super::sdk::{self, Service};

/// Timeout for fetching one object.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How much of an error response is parsed.
const ERROR_BYTES_MAX: usize = 64 << 10;
/// The region used if none is configured.
const DEFAULT_REGION: &str = "us-east-1";
/// Maximum number of cached bucket regions. A bound is needed because messages choose the buckets.
const BUCKETS_MAX: usize = 1_000;

/// Fetches the bodies that messages point to.
pub trait Bodies: fmt::Debug + Send + Sync {
    /// The object `key` of `bucket`, at most [`MESSAGE_BYTES_MAX`] bytes.
    fn fetch<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>>;
}

/// An error fetching an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// There is no such object.
    #[error("object does not exist; upload it again, or drop the message")]
    Missing,
    /// S3 rejected the request. Without `s3:ListBucket`, this also covers missing objects.
    #[error("S3 returned {status}: {reason}; {}", advice(*status))]
    Refused {
        /// HTTP status.
        status: u16,
        /// The error text from S3.
        reason: String,
    },
    /// The object exceeds the maximum message size.
    #[error("object is larger than {MESSAGE_BYTES_MAX} bytes")]
    TooLarge,
    /// S3 or the credential provider is unavailable.
    #[error("S3 is unavailable: {reason}")]
    Unavailable {
        /// A description of the failure.
        reason: String,
    },
}

impl FetchError {
    /// Returns whether the failure is unrelated to the object, so that a retry may succeed.
    pub fn retryable(&self) -> bool {
        match self {
            FetchError::Unavailable { .. } => true,
            FetchError::Missing | FetchError::Refused { .. } | FetchError::TooLarge => false,
        }
    }

    /// Returns whether a bucket's policy, key or region can cause this refusal for all its objects.
    pub(crate) fn may_affect_bucket(&self) -> bool {
        match self {
            // Apart from a disabled key, a 400 means that the pointer has an invalid name.
            FetchError::Refused { status: 400, reason } => reason.contains("KMS"),
            FetchError::Refused { .. } => true,
            FetchError::Missing | FetchError::TooLarge | FetchError::Unavailable { .. } => false,
        }
    }

    /// Returns whether the object may not exist. S3 reports a missing object as 403 to callers that
    /// cannot list the bucket.
    pub fn may_be_missing(&self) -> bool {
        matches!(self, FetchError::Missing | FetchError::Refused { status: 403, .. })
    }
}

/// Returns the remedy for an error status.
fn advice(status: u16) -> &'static str {
    match status {
        403 => {
            "grant s3:GetObject, kms:Decrypt if the bucket has its own key, and s3:ListBucket, \
             without which S3 also returns 403 for missing objects"
        }
        300..=399 => "check --s3-endpoint-url, the region and the name of the bucket",
        _ => "check the names of bucket and object in the message",
    }
}

/// Sends a signed `GET` request. Tests replace it to imitate the regional endpoints.
trait Transport: fmt::Debug + Send + Sync {
    fn get(&self, signed: Request<()>) -> BoxFuture<'_, Result<Response<Bytes>, FetchError>>;
}

impl Transport for Client {
    fn get(&self, signed: Request<()>) -> BoxFuture<'_, Result<Response<Bytes>, FetchError>> {
        let mut request = Request::get(signed.uri());
        for (name, value) in signed.headers() {
            request = request.header(name, value);
        }
        let limits = Limits { timeout: FETCH_TIMEOUT, response_bytes: MESSAGE_BYTES_MAX };
        Box::pin(async move {
            self.send(request, Bytes::new(), limits).await.map_err(|error| match error.kind() {
                ErrorKind::TooLarge => FetchError::TooLarge,
                _ => unavailable(error.to_string()),
            })
        })
    }
}

/// A minimal S3 client.
pub(crate) struct S3 {
    /// The configured endpoint.
    endpoint: Option<String>,
    queue_region: Option<String>,
    no_sign_request: bool,
    /// Resolved on first use, because most feeds never point to objects.
    access: OnceCell<Access>,
    /// The regions of buckets outside the default region in [`Access`].
    regions: Mutex<HashMap<String, String>>,
    clock: Clock,
}

/// The S3 endpoint, region, credentials and connections.
#[derive(Debug)]
struct Access {
    /// The scheme and authority for path-style requests. Defaults to the regional AWS endpoint.
    endpoint: Option<String>,
    region: String,
    identity: Option<Identity>,
    http: Box<dyn Transport>,
}

impl From<&SdkConfig> for Access {
    fn from(shared: &SdkConfig) -> Access {
        Access {
            endpoint: shared.endpoint_url().map(|url| url.trim_end_matches('/').to_string()),
            region: shared.region().map_or(DEFAULT_REGION, |region| region.as_ref()).to_string(),
            identity: shared.credentials_provider().map(Identity::with_provider),
            http: Box::new(Client::with_system_proxy()),
        }
    }
}

/// A response from S3.
enum ObjectResponse {
    Body(Vec<u8>),
    /// The bucket is in this region.
    Elsewhere(String),
}

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("access", &self.access).finish_non_exhaustive()
    }
}

impl Bodies for S3 {
    fn fetch<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        Box::pin(async move {
            match timeout(FETCH_TIMEOUT, self.get(bucket, key)).await {
                Ok(fetched) => fetched,
                Err(_) => Err(unavailable(format!("timed out after {FETCH_TIMEOUT:?}"))),
            }
        })
    }
}

impl S3 {
    /// Creates a client for `endpoint`, or for the endpoint in the AWS configuration.
    pub(crate) fn new(endpoint: Option<&str>, no_sign_request: bool, clock: Clock) -> S3 {
        let endpoint = endpoint.map(ToString::to_string);
        let (access, regions) = (OnceCell::new(), Mutex::default());
        S3 { endpoint, queue_region: None, no_sign_request, access, regions, clock }
    }

    /// Sets the region to ask first if the AWS configuration has none.
    pub(super) fn near(self, queue_region: Option<String>) -> S3 {
        S3 { queue_region, ..self }
    }

    async fn get(&self, bucket: &str, key: &str) -> Result<Vec<u8>, FetchError> {
        let find = async || {
            let endpoint = self.endpoint.clone();
            let region = self.queue_region.clone();
            Access::from(&sdk::load(Service::S3, endpoint, region, self.no_sign_request).await)
        };
        let access = self.access.get_or_init(find).await;
        let known = lock(&self.regions).get(bucket).cloned();
        let region = known.unwrap_or_else(|| access.region.clone());
        let there = match self.ask(access, &region, bucket, key).await? {
            ObjectResponse::Body(body) => return Ok(body),
            ObjectResponse::Elsewhere(there) => there,
        };
        self.remember(bucket, &there);
        match self.ask(access, &there, bucket, key).await? {
            ObjectResponse::Body(body) => Ok(body),
            ObjectResponse::Elsewhere(third) => {
                let reason =
                    format!("bucket was redirected from {region} to {there}, then to {third}");
                Err(FetchError::Refused { status: 301, reason })
            }
        }
    }

    fn remember(&self, bucket: &str, region: &str) {
        let mut regions = lock(&self.regions);
        if regions.len() == BUCKETS_MAX {
            // Rediscovering a region costs only one request.
            regions.clear();
        }
        regions.insert(bucket.to_string(), region.to_string());
    }

    async fn ask(
        &self,
        access: &Access,
        region: &str,
        bucket: &str,
        key: &str,
    ) -> Result<ObjectResponse, FetchError> {
        let identity =
            access.identity.as_ref().ok_or_else(|| unavailable(NO_CREDENTIALS.into()))?;
        let endpoint = access.endpoint.clone().unwrap_or_else(|| aws_endpoint(region));
        let request = self.signed(&object_url(&endpoint, bucket, key), region, identity).await?;
        let (head, body) = access.http.get(request).await?.into_parts();
        let status = head.status.as_u16();
        if status == 200 {
            return Ok(ObjectResponse::Body(body.to_vec()));
        }
        let bucket_region = head.headers.get("x-amz-bucket-region").and_then(|v| v.to_str().ok());
        let body = &body[..body.len().min(ERROR_BYTES_MAX)];
        match s3_response::read(status, bucket_region, body, region) {
            Refusal::Elsewhere(region) => Ok(ObjectResponse::Elsewhere(region)),
            Refusal::Keys(error) => {
                identity.invalidate().await;
                Err(error)
            }
            Refusal::Final(error) => Err(error),
        }
    }

    async fn signed(
        &self,
        uri: &str,
        region: &str,
        identity: &Identity,
    ) -> Result<Request<()>, FetchError> {
        let request = Request::get(uri).body(());
        let mut request = request.map_err(|error| unavailable(format!("invalid URL: {error}")))?;
        // S3 rejects a signature whose timestamp is skewed by 15 minutes.
        let now = UNIX_EPOCH + Duration::from_millis(self.clock.wall().0);
        match identity.sign_s3(region, &mut request, now).await {
            Ok(()) => Ok(request),
            Err(platbook_aws::Error::Credentials(cause)) => {
                Err(unavailable(format!("{NO_CREDENTIALS}: {}", chain(&*cause))))
            }
            Err(error) => Err(unavailable(chain(&error))),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code under the lock can panic halfway through a change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unavailable(reason: String) -> FetchError {
    FetchError::Unavailable { reason: redact(&reason) }
}

/// Returns the path-style URL of an object, escaped as S3 signs it.
fn object_url(endpoint: &str, bucket: &str, key: &str) -> String {
    let segments: Vec<String> = key.split('/').map(encode).collect();
    format!("{endpoint}/{}/{}", encode(bucket), segments.join("/"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use aws_credential_types::Credentials;
    use aws_credential_types::credential_fn::provide_credentials_fn;
    use aws_credential_types::provider::SharedCredentialsProvider;
    use platbook_protocol::TimeMs;

    use super::*;

    /// 2013-05-24.
    const START: u64 = 1_369_353_600_000;

    /// A mock connector that responds based on host and region without opening a socket.
    #[derive(Clone)]
    struct Wire {
        script: fn(&str, &str) -> (u16, &'static str, &'static str),
        /// URI, region of the signature, and its date.
        calls: Arc<Mutex<Vec<[String; 3]>>>,
    }

    impl fmt::Debug for Wire {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("Wire")
        }
    }

    impl Transport for Wire {
        fn get(&self, request: Request<()>) -> BoxFuture<'_, Result<Response<Bytes>, FetchError>> {
            let header = |name: &str| request.headers()[name].to_str().unwrap().to_string();
            let region = header("authorization").split('/').nth(2).unwrap_or_default().to_string();
            let uri = request.uri().to_string();
            let host = uri.split('/').nth(2).unwrap_or_default().to_string();
            lock(&self.calls).push([uri, region.clone(), header("x-amz-date")]);
            let (status, bucket_region, body) = (self.script)(&host, &region);
            let response = Response::builder()
                .status(status)
                .header("x-amz-bucket-region", bucket_region)
                .header("location", "https://evil.example.com/bucket/key")
                .body(Bytes::from(body))
                .expect("a valid answer");
            Box::pin(std::future::ready(Ok(response)))
        }
    }

    fn s3(
        endpoint: Option<&str>,
        clock: Clock,
        script: fn(&str, &str) -> (u16, &'static str, &'static str),
    ) -> (S3, Wire) {
        let wire = Wire { script, calls: Arc::default() };
        let access = Access {
            endpoint: endpoint.map(ToString::to_string),
            region: "us-east-1".to_string(),
            identity: Some(Identity::with_key("AKIDEXAMPLE", "secret")),
            http: Box::new(wire.clone()),
        };
        let s3 = S3 { access: OnceCell::new_with(Some(access)), ..S3::new(endpoint, false, clock) };
        (s3, wire)
    }

    fn still() -> Clock {
        Clock::from_fn(|| TimeMs(START))
    }

    #[tokio::test]
    async fn a_signed_request_names_its_scope_and_headers() {
        let (s3, _) = s3(None, still(), |_, _| (200, "", ""));
        let identity = Identity::with_key("AKIDEXAMPLE", "secret");
        let uri = "http://127.0.0.1:9/bucket/a%20b/%C3%A9";
        let request = s3.signed(uri, "us-east-1", &identity).await.expect("signs");
        let header = |name: &str| request.headers()[name].to_str().unwrap().to_string();
        let scope = "Credential=AKIDEXAMPLE/20130524/us-east-1/s3/aws4_request";
        assert!(header("authorization").contains(scope), "{}", header("authorization"));
        assert_eq!(header("x-amz-date"), "20130524T000000Z");
        let of_nothing = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(header("x-amz-content-sha256"), of_nothing);
        assert_eq!(request.uri(), uri);
    }

    #[test]
    fn escaping_preserves_slashes_only_in_keys() {
        assert_eq!(object_url("", "a/b", "a//b c+é"), "/a%2Fb/a//b%20c%2B%C3%A9");
    }

    #[tokio::test]
    async fn credentials_are_cached_until_s3_rejects_them() {
        let (mut s3, _) = s3(None, still(), |_, region| match region {
            "us-east-1" => (200, "", "body"),
            _ => (400, "", "<Error><Code>ExpiredToken</Code></Error>"),
        });
        let loads = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&loads);
        let provider = SharedCredentialsProvider::new(provide_credentials_fn(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok(Credentials::new("AKIDEXAMPLE", "secret", None, None, "test")))
        }));
        s3.access.get_mut().unwrap().identity = Some(Identity::with_provider(provider));
        s3.remember("rejecting", "eu-west-1");
        for (bucket, expected) in [("b", 1), ("b", 1), ("rejecting", 1), ("b", 2)] {
            assert_eq!(s3.fetch(bucket, "k").await.is_ok(), bucket == "b");
            assert_eq!(loads.load(Ordering::Relaxed), expected);
        }
    }

    /// Hosts named in the response are ignored, so requests are signed only for AWS endpoints.
    #[tokio::test]
    async fn a_region_redirect_uses_the_aws_endpoint_and_is_cached() {
        let (s3, wire) = s3(None, still(), |host, region| match (host, region) {
            ("s3.eu-west-1.amazonaws.com", "eu-west-1") => (200, "eu-west-1", "body"),
            _ => (301, "eu-west-1", "<Error><Endpoint>evil.example.com</Endpoint></Error>"),
        });
        for _ in 0..2 {
            assert_eq!(s3.fetch("b", "k").await.expect("is followed"), b"body");
        }
        let uris: Vec<String> = lock(&wire.calls).iter().map(|call| call[0].clone()).collect();
        let there = "https://s3.eu-west-1.amazonaws.com/b/k";
        assert_eq!(uris, ["https://s3.us-east-1.amazonaws.com/b/k", there, there]);
    }

    #[tokio::test]
    async fn a_custom_endpoint_stays_and_only_the_region_of_the_signature_changes() {
        let endpoint = Some("http://127.0.0.1:9");
        let (s3, wire) = s3(endpoint, still(), |_, region| match region {
            "eu-west-1" => (200, "", "body"),
            _ => {
                let body = "<Error><Code>AuthorizationHeaderMalformed</Code>\
                            <Region>eu-west-1</Region></Error>";
                (400, "", body)
            }
        });
        assert_eq!(s3.fetch("b", "k").await.expect("is followed"), b"body");
        let calls = lock(&wire.calls).clone();
        assert!(calls.iter().all(|call| call[0] == "http://127.0.0.1:9/b/k"), "{calls:?}");
        assert_eq!([&calls[0][1], &calls[1][1]], ["us-east-1", "eu-west-1"]);
    }

    #[tokio::test]
    async fn only_one_region_redirect_is_followed() {
        let (s3, wire) = s3(None, still(), |_, region| match region {
            "eu-west-1" => (301, "eu-west-2", ""),
            _ => (301, "eu-west-1", ""),
        });
        let error = s3.fetch("b", "k").await.expect_err("a redirect loop");
        assert!(matches!(error, FetchError::Refused { status: 301, .. }), "{error}");
        assert_eq!(lock(&wire.calls).len(), 2);
    }

    /// Regression test: after a suspend, requests were signed with a stale time until restart.
    #[tokio::test]
    async fn every_request_is_signed_with_the_present_time() {
        let now = Arc::new(AtomicU64::new(START));
        let read = Arc::clone(&now);
        let clock = Clock::from_fn(move || TimeMs(read.load(Ordering::Relaxed)));
        let (s3, wire) = s3(None, clock, |_, _| (200, "", "body"));
        s3.fetch("b", "k").await.expect("is there");
        now.store(START + 3_600_000, Ordering::Relaxed);
        s3.fetch("b", "k").await.expect("is there");
        let dates: Vec<String> = lock(&wire.calls).iter().map(|call| call[2].clone()).collect();
        assert_eq!(dates, ["20130524T000000Z", "20130524T010000Z"]);
    }
}

//! Connects to S3-compatible buckets and checks that they support conditional writes.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum, S3ConditionalPut,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{CredentialProvider, Error, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use platbook_aws::{Identity, Settings};

use crate::transport::{Transport, is_not_implemented};

/// The object that [`creates_once`] writes.
const PROBE: &str = "_platbook_creates_once";
/// The region that `object_store` assumes if none is configured.
const DEFAULT_REGION: &str = "us-east-1";
/// Settings that select one of `object_store`'s own credential sources.
const OWN_CREDENTIALS: [AmazonS3ConfigKey; 3] = [
    AmazonS3ConfigKey::AccessKeyId,
    AmazonS3ConfigKey::SecretAccessKey,
    AmazonS3ConfigKey::MetadataEndpoint,
];

/// Opens `prefix` in a bucket. The `AWS_*` environment variables take precedence. Without an access
/// key among them, the AWS SDK supplies the credentials and any missing region or endpoint.
pub(crate) fn open(bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, Error> {
    let calculation = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION").unwrap_or_default();
    let mut builder = with_checksums(AmazonS3Builder::from_env(), &calculation);
    let mut region = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let mut endpoint = builder
        .get_config_value(&AmazonS3ConfigKey::S3Endpoint)
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    if OWN_CREDENTIALS.iter().all(|key| builder.get_config_value(key).is_none()) {
        let settings = Settings::load().map_err(generic)?;
        region = region.or(settings.region);
        endpoint = endpoint.or(settings.endpoint);
        builder = builder.with_credentials(Arc::new(SdkCredentials(Identity::from_environment())));
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(endpoint);
    }
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_string());
    Ok(Arc::new(PrefixStore::new(build(builder, bucket, region)?, prefix)))
}

fn build(builder: AmazonS3Builder, bucket: &str, region: String) -> Result<AmazonS3, Error> {
    let transport = Transport::new(region.clone());
    let storage = builder
        .with_region(region)
        .with_bucket_name(bucket)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        // Even one key would otherwise be deleted with `POST ?delete`, which some stores refuse.
        .with_disable_bulk_delete(true)
        .with_http_connector(transport.clone())
        .build()?;
    transport.sign_with(storage.credentials().clone());
    Ok(storage)
}

/// Adds a checksum to uploads, which buckets with Object Lock require. Signing computes SHA-256
/// anyway. As in the AWS SDKs, `when_required` omits it for stores that reject the header.
fn with_checksums(builder: AmazonS3Builder, calculation: &str) -> AmazonS3Builder {
    let is_configured = builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_some();
    if is_configured || calculation.eq_ignore_ascii_case("when_required") {
        return builder;
    }
    builder.with_checksum_algorithm(Checksum::SHA256)
}

/// Returns whether the bucket refuses to create an object that already exists. Without that
/// guarantee, concurrent writers would overwrite each other's commits.
pub(crate) async fn creates_once(storage: &dyn ObjectStore) -> Result<bool, Error> {
    let path = Path::from(PROBE);
    for _ in 0..2 {
        let payload = PutPayload::from_static(b"This bucket was asked to create a file twice.\n");
        match storage.put_opts(&path, payload.clone(), PutMode::Create.into()).await {
            Ok(_) => {}
            Err(Error::AlreadyExists { .. }) => return Ok(true),
            Err(error) if is_not_implemented(&error) => {
                // The condition is to blame only if the same write succeeds without it.
                storage.put(&path, payload).await?;
                break;
            }
            Err(error) => return Err(error),
        }
    }
    // A file that stays behind matters less than the result.
    let _ = storage.delete(&path).await;
    Ok(false)
}

/// Supplies `object_store` with credentials from the AWS SDK's provider chain.
#[derive(Debug)]
struct SdkCredentials(Identity);

#[async_trait]
impl CredentialProvider for SdkCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>, Error> {
        let credentials = self.0.credentials().await.map_err(generic)?;
        Ok(Arc::new(AwsCredential {
            key_id: credentials.access_key_id().to_string(),
            secret_key: credentials.secret_access_key().to_string(),
            token: credentials.session_token().map(str::to_string),
        }))
    }
}

fn generic(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Generic { store: "S3", source: Box::new(error) }
}

#[cfg(test)]
mod tests {
    use object_store::RetryConfig;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::transport::TIMEOUT;

    async fn local_bucket() -> (TcpListener, impl ObjectStore) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
            .with_allow_http(true)
            .with_access_key_id("test")
            .with_secret_access_key("test")
            .with_bucket_name("bucket")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Transport::new(DEFAULT_REGION.to_string()));
        (listener, bucket.build().unwrap())
    }

    async fn accept_request(listener: &TcpListener) -> TcpStream {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream
    }

    /// Opens a bucket that chooses its status from the text of each request.
    async fn scripted(status: fn(&str) -> u16) -> AmazonS3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let builder = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
            .with_allow_http(true)
            .with_access_key_id("test")
            .with_secret_access_key("test");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                let headers = "etag: 1\r\ncontent-length: 0\r\nconnection: close";
                let response = format!("HTTP/1.1 {} X\r\n{headers}\r\n\r\n", status(&head));
                stream.write_all(response.as_bytes()).await.unwrap();
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        build(builder, "bucket", DEFAULT_REGION.to_string()).unwrap()
    }

    #[tokio::test]
    async fn a_501_means_no_conditional_writes_only_if_plain_ones_succeed() {
        let bucket = scripted(|head| if head.contains("if-none-match") { 501 } else { 200 }).await;
        assert!(!creates_once(&bucket).await.unwrap());
        assert!(is_not_implemented(&creates_once(&scripted(|_| 501).await).await.unwrap_err()));
    }

    #[tokio::test]
    async fn a_refused_clean_up_does_not_hide_an_ignored_condition() {
        let bucket = scripted(|head| if head.starts_with("PUT") { 200 } else { 403 }).await;
        assert!(!creates_once(&bucket).await.unwrap());
    }

    #[tokio::test]
    async fn a_file_is_deleted_with_a_plain_request() {
        let bucket = scripted(|head| if head.starts_with("DELETE /bucket/a ") { 204 } else { 400 });
        bucket.await.delete(&"a".into()).await.unwrap();
    }

    #[test]
    fn uploads_have_a_checksum_unless_configured_otherwise() {
        let key = AmazonS3ConfigKey::Checksum;
        let chosen = |builder, mode| with_checksums(builder, mode).get_config_value(&key);
        assert_eq!(chosen(AmazonS3Builder::new(), "").as_deref(), Some("sha256"));
        assert_eq!(chosen(AmazonS3Builder::new(), "WHEN_REQUIRED"), None);
        let configured = AmazonS3Builder::new().with_config(key, "crc64nvme");
        assert_eq!(chosen(configured, "").as_deref(), Some("crc64nvme"));
    }

    #[tokio::test]
    async fn an_upload_without_a_response_times_out() {
        let (listener, bucket) = local_bucket().await;
        let upload = tokio::spawn(async move { bucket.put(&"a".into(), "a".into()).await });
        let _stalled = accept_request(&listener).await;
        tokio::time::pause();
        let error = tokio::time::timeout(TIMEOUT * 2, upload).await.unwrap().unwrap().unwrap_err();
        assert!(error.to_string().contains("timed out after 60s"), "{error}");
    }

    #[tokio::test]
    async fn a_download_that_stalls_times_out() {
        let (listener, bucket) = local_bucket().await;
        let download = tokio::spawn(async move { bucket.get(&"a".into()).await });
        let mut stalled = accept_request(&listener).await;
        stalled.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na").await.unwrap();
        let body = download.await.unwrap().unwrap().bytes();
        tokio::time::pause();
        let error = tokio::time::timeout(TIMEOUT * 2, body).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("timed out after 60s"), "{error}");
    }
}

//! Distinguishes storage that is unavailable from storage that is misconfigured.

use std::error::Error;
use std::io::{self, ErrorKind};

use object_store::client::HttpError;

use crate::transport::is_not_implemented;

/// The error of a failed disk or network file system, for which `ErrorKind` has no name.
const EIO: i32 = 5;
/// `object_store` reveals the status of a response only in its message.
const BUSY_STATUSES: [&str; 2] = ["status code: 5", "status code: 429"];

/// Returns whether a storage error among the causes of `error` may end without a change of
/// configuration.
pub fn is_outage(error: &(dyn Error + 'static)) -> bool {
    if is_not_implemented(error) {
        return false;
    }
    std::iter::successors(Some(error), |&error| error.source()).any(|cause| {
        let is_busy = |error: &object_store::Error| {
            BUSY_STATUSES.iter().any(|status| error.to_string().contains(status))
        };
        cause.is::<HttpError>()
            // The provider of a role's credentials is a service too.
            || matches!(cause.downcast_ref(), Some(platbook_aws::Error::Credentials(_)))
            || cause.downcast_ref().is_some_and(is_busy)
            || cause.downcast_ref().is_some_and(is_device_fault)
    })
}

fn is_device_fault(error: &io::Error) -> bool {
    use ErrorKind::{HostUnreachable, NotConnected, StaleNetworkFileHandle, StorageFull, TimedOut};
    error.raw_os_error() == Some(EIO)
        || matches!(
            error.kind(),
            HostUnreachable | NotConnected | StaleNetworkFileHandle | StorageFull | TimedOut
        )
}

#[cfg(test)]
mod tests {
    use object_store::aws::AmazonS3Builder;
    use object_store::{ObjectStoreExt, RetryConfig};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::LocationError;
    use crate::transport::Transport;

    /// Returns the error of a request to a bucket that responds with `status`, or hangs up.
    async fn failure(status: Option<u16>) -> LocationError {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
            .with_allow_http(true)
            .with_access_key_id("test")
            .with_secret_access_key("test")
            .with_bucket_name("bucket")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Transport::new("us-east-1".to_string()));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 4_096]).await.unwrap(), 0);
            if let Some(status) = status {
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        bucket.build().unwrap().get(&"a".into()).await.unwrap_err().into()
    }

    #[tokio::test]
    async fn only_what_can_end_by_itself_is_an_outage() {
        for status in [None, Some(429), Some(500), Some(503)] {
            assert!(is_outage(&failure(status).await), "{status:?}");
        }
        for status in [400, 403, 404, 501] {
            assert!(!is_outage(&failure(Some(status)).await), "{status}");
        }
        let directory = |source| LocationError::Directory { path: "a".into(), source };
        assert!(is_outage(&directory(io::Error::from_raw_os_error(EIO))));
        assert!(!is_outage(&directory(ErrorKind::PermissionDenied.into())));
    }
}

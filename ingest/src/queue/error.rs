//! Errors from queue calls.

use aws_credential_types::provider::error::CredentialsError;
use aws_sdk_sqs::config::http::HttpResponse;
use aws_sdk_sqs::error::{ProvideErrorMetadata, SdkError};
use platbook_client::error::chain;

use super::redact::redact;

/// A failed queue call. Any call is safe to retry, because delivery is at least once anyway.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The call failed.
    #[error("{action} failed ({code}): {reason}{}", advice(action, code))]
    Call {
        /// The action.
        action: &'static str,
        /// The queue's error code, `timeout` or `connection` if there was no response, or
        /// `credentials` if none were found.
        code: String,
        /// The error message with all its causes.
        reason: String,
        /// Whether repeating it may help.
        is_transient: bool,
    },
    /// The response is invalid.
    #[error("invalid response to {action}: {reason}")]
    BadAnswer {
        /// The action.
        action: &'static str,
        /// A description of the problem.
        reason: String,
    },
}

/// The remedy suggested when no credentials are found.
pub(super) const NO_CREDENTIALS: &str = "no AWS credentials: set AWS_ACCESS_KEY_ID and \
    AWS_SECRET_ACCESS_KEY, select a profile with AWS_PROFILE (after `aws sso login`, if it uses \
    SSO), or attach an IAM role; for a queue without authentication, use --no-sign-request";

/// Returns the remedy for an error code, prefixed with a colon, or an empty string.
fn advice(action: &str, code: &str) -> String {
    let advice = match code {
        "AWS.SimpleQueueService.NonExistentQueue" | "QueueDoesNotExist" => {
            "check --queue-url and, unless that names the queue's region, AWS_REGION"
        }
        // A batch needs the permission of the single action.
        _ if DENIAL_CODES.contains(&code) => {
            return format!(": allow sqs:{} on the queue", action.trim_end_matches("Batch"));
        }
        "KMS.AccessDeniedException" | "KmsAccessDenied" => {
            "allow kms:Decrypt on the queue's key, and kms:GenerateDataKey to send"
        }
        "InvalidClientTokenId"
        | "UnrecognizedClientException"
        | "SignatureDoesNotMatch"
        | "InvalidSignatureException"
        | "ExpiredToken"
        | "ExpiredTokenException" => {
            "renew or correct the AWS credentials, and check this machine's clock"
        }
        "credentials" => NO_CREDENTIALS,
        "connection" | "timeout" => "check --queue-url, --endpoint-url and the network",
        _ => return String::new(),
    };
    format!(": {advice}")
}

fn lacks_credentials(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut sources = std::iter::successors(Some(error), |error| error.source());
    sources.any(|source| source.is::<CredentialsError>())
}

/// Error codes that indicate a missing permission.
const DENIAL_CODES: [&str; 2] = ["AccessDenied", "AccessDeniedException"];

/// Error codes that indicate a transient failure.
const TRANSIENT_CODES: [&str; 5] = [
    "RequestThrottled",
    "ThrottlingException",
    "AWS.SimpleQueueService.OverLimit",
    "OverLimit",
    "RequestTimeTooSkewed",
];

impl QueueError {
    /// Whether repeating the call may help.
    pub fn retryable(&self) -> bool {
        match self {
            QueueError::Call { is_transient, .. } => *is_transient,
            QueueError::BadAnswer { .. } => true,
        }
    }

    /// Whether a policy has denied the action.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, QueueError::Call { code, .. } if DENIAL_CODES.contains(&code.as_str()))
    }

    pub(super) fn call<E>(action: &'static str, error: &SdkError<E, HttpResponse>) -> QueueError
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
    {
        let (code, is_transient) = match error {
            SdkError::ServiceError(reply) => {
                let code = error.code().unwrap_or("no code");
                let is_server_side = reply.raw().status().is_server_error();
                (code.to_string(), is_server_side || TRANSIENT_CODES.contains(&code))
            }
            SdkError::TimeoutError(_) => ("timeout".to_string(), true),
            // Without credentials no request is ever made.
            SdkError::DispatchFailure(_) if lacks_credentials(error) => {
                ("credentials".to_string(), false)
            }
            SdkError::DispatchFailure(failure) => ("connection".to_string(), !failure.is_user()),
            SdkError::ResponseError(_) => ("invalid response".to_string(), true),
            SdkError::ConstructionFailure(_) => ("bad request".to_string(), false),
            // Treat variants added by future SDK versions as retryable.
            _ => ("unknown".to_string(), true),
        };
        // The SDK's own error report includes the raw response, which can echo the signed request.
        let mut reason = redact(&error.message().map_or_else(|| chain(error), str::to_string));
        if let Some(response) = error.raw_response() {
            reason = format!("HTTP {}: {reason}", response.status().as_u16());
        }
        QueueError::Call { action, code, reason, is_transient }
    }

    pub(super) fn entry(error: &aws_sdk_sqs::error::BuildError) -> QueueError {
        let reason = error.to_string();
        let code = "bad entry".to_string();
        QueueError::Call { action: "a batch", code, reason, is_transient: false }
    }

    pub(super) fn bad_response(action: &'static str, reason: &str) -> QueueError {
        QueueError::BadAnswer { action, reason: reason.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use aws_credential_types::provider::{ProvideCredentials, future};
    use aws_sdk_sqs::config::{BehaviorVersion, Region};

    use super::*;

    #[derive(Debug)]
    struct NoKeys;

    impl ProvideCredentials for NoKeys {
        fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
        where
            Self: 'a,
        {
            future::ProvideCredentials::ready(Err(CredentialsError::not_loaded("none here")))
        }
    }

    #[tokio::test]
    async fn missing_credentials_are_not_reported_as_a_connection_error() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
        let address = listener.local_addr().expect("is bound");
        let config = aws_sdk_sqs::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .http_client(aws_smithy_http_client::Builder::new().build_http())
            .endpoint_url(format!("http://{address}"))
            .region(Region::new("us-east-1"))
            .credentials_provider(NoKeys)
            .build();
        let client = aws_sdk_sqs::Client::from_conf(config);
        let error = client.list_queues().send().await.expect_err("there are no credentials");
        let error = QueueError::call("ListQueues", &error);
        assert!(!error.retryable(), "{error}");
        let text = error.to_string();
        assert!(text.starts_with("ListQueues failed (credentials)"), "{text}");
        assert!(text.contains("none here") && text.contains("AWS_PROFILE"), "{text}");
    }

    #[test]
    fn an_error_suggests_a_remedy() {
        let text = |code: &str| {
            let (code, reason) = (code.to_string(), "r".to_string());
            QueueError::Call { action: "A", code, reason, is_transient: false }.to_string()
        };
        assert!(text("AWS.SimpleQueueService.NonExistentQueue").contains("AWS_REGION"));
        assert!(text("AccessDenied").ends_with("allow sqs:A on the queue"));
        assert!(text("KMS.AccessDeniedException").contains("kms:Decrypt"));
        assert_eq!(text("Unheard"), "A failed (Unheard): r");
    }
}

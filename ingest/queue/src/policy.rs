//! The region and the permissions of the local queue, which let tests meet the refusals of SQS.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::service_error::{Code, ServiceError};

/// The region in the ARN of a queue that accepts every region.
const DEFAULT_REGION: &str = "us-east-1";

/// An action that a policy can deny, by its name in IAM. It includes its batch form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
#[allow(missing_docs, reason = "the names are those of SQS")]
pub enum Action {
    SendMessage,
    ReceiveMessage,
    DeleteMessage,
    ChangeMessageVisibility,
    GetQueueAttributes,
}

/// What the server refuses. Clones share the denied actions.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    region: Option<String>,
    denied: Arc<Mutex<Vec<Action>>>,
}

impl Policy {
    /// Creates a policy that allows every action, in one region or in all.
    pub fn new(region: Option<String>) -> Policy {
        Policy { region, denied: Arc::default() }
    }

    /// Replaces the denied actions, also on a running server.
    pub fn deny(&self, actions: &[Action]) {
        *self.denied() = actions.to_vec();
    }

    pub(super) fn region(&self) -> &str {
        self.region.as_deref().unwrap_or(DEFAULT_REGION)
    }

    /// Checks a request by its `x-amz-target` and `authorization` headers. The signature itself is
    /// not verified.
    pub(super) fn check(&self, target: &str, authorization: &str) -> Result<(), ServiceError> {
        // The scope is KEY/DATE/REGION/sqs/aws4_request.
        let signed_for = authorization.split('/').nth(2);
        if self.region.is_some() && signed_for != self.region.as_deref() {
            // Such a request reaches another region's endpoint, which does not know the queue.
            let message = "The specified queue does not exist.";
            return Err(ServiceError::new(Code::QueueDoesNotExist, message));
        }
        let name = target.trim_start_matches("AmazonSQS.").trim_end_matches("Batch");
        if self.denied().iter().any(|action| format!("{action:?}") == name) {
            let message = format!("User is not authorized to perform: sqs:{}", name.to_lowercase());
            return Err(ServiceError::new(Code::AccessDenied, message));
        }
        Ok(())
    }

    fn denied(&self) -> MutexGuard<'_, Vec<Action>> {
        self.denied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

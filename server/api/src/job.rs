//! Background jobs that one request starts and later requests poll.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platbook_server::Clock;
use platbook_server::panics::contained;
use serde::Serialize;

/// Tracks the most recent run of a background job. Clones share the state.
#[derive(Clone, Debug)]
pub struct Job<T>(Arc<Mutex<Option<Run<T>>>>);

/// One run of a job. It is in progress while both `found` and `error` are `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Run<T> {
    /// The start time in milliseconds since the Unix epoch.
    pub began: u64,
    /// The result, if the run succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<T>,
    /// The error message, if the run failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl<T> Default for Job<T> {
    fn default() -> Job<T> {
        Job(Arc::default())
    }
}

impl<T: Clone + Send + 'static> Job<T> {
    /// Returns the current or most recent run.
    pub fn last(&self) -> Option<Run<T>> {
        self.lock().clone()
    }

    /// Starts a run unless one is in progress. Shutdown does not wait for it.
    pub fn start(
        &self,
        clock: &Clock,
        work: impl Future<Output = Result<T, String>> + Send + 'static,
    ) {
        let mut last = self.lock();
        if last.as_ref().is_some_and(|run| run.found.is_none() && run.error.is_none()) {
            return;
        }
        let began = clock.wall().0;
        *last = Some(Run { began, found: None, error: None });
        let job = self.clone();
        tokio::spawn(async move {
            // A separate task turns a panic into an ordinary error.
            let ended = tokio::spawn(contained(work)).await;
            let (found, error) = match ended.unwrap_or_else(|lost| Err(lost.to_string())) {
                Ok(found) => (Some(found), None),
                Err(error) => (None, Some(error)),
            };
            *job.lock() = Some(Run { began, found, error });
        });
    }

    fn lock(&self) -> MutexGuard<'_, Option<Run<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    async fn ended(job: &Job<u8>) -> (Option<u8>, Option<String>) {
        loop {
            match job.last() {
                Some(Run { found: None, error: None, .. }) => tokio::task::yield_now().await,
                last => return last.map(|run| (run.found, run.error)).expect("it was started"),
            }
        }
    }

    #[tokio::test]
    async fn runs_do_not_overlap_and_end_with_a_result_or_an_error() {
        let (job, clock) = (Job::default(), Clock::system());
        assert_eq!(job.last(), None);
        let (done, wait) = oneshot::channel();
        job.start(&clock, async { wait.await.map_err(|_| "nobody answers".to_string()) });
        job.start(&clock, async { Ok(2) });
        done.send(1).expect("it waits");
        assert_eq!(ended(&job).await, (Some(1), None));
        job.start(&clock, async { panic!("a defect") });
        let (found, error) = ended(&job).await;
        assert!(found.is_none() && error.is_some_and(|error| error.contains("panic")));
        job.start(&clock, async { Ok(3) });
        assert_eq!(ended(&job).await, (Some(3), None));
    }
}

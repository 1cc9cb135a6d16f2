//! Remembers what the queue and the buckets have refused, so that `doctor` can name the action.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;
use tokio::time::Instant;

use super::retries::BACK_SECONDS_MAX;

/// How long a refusal is reported if the action is not tried again, as when another ingester has
/// taken the message. It exceeds the time for which a returned message stays hidden.
const REMEMBERED: Duration = Duration::from_secs(BACK_SECONDS_MAX as u64 + 60);
/// Maximum number of buckets with a last success. Messages choose the buckets.
const BUCKETS_MAX: usize = 1_000;

/// The latest refusal of one action, unless the action has since succeeded for the same subject.
#[derive(Debug, Default)]
pub(super) struct Refusal(Mutex<Option<Refused>>);

#[derive(Debug)]
struct Refused {
    at: Instant,
    subject: String,
    error: String,
}

impl Refusal {
    pub(super) fn set(&self, error: &dyn Display) {
        self.set_for("", error);
    }

    pub(super) fn clear(&self) {
        self.clear_for("");
    }

    fn set_for(&self, subject: &str, error: &dyn Display) {
        let subject = subject.to_string();
        *lock(&self.0) = Some(Refused { at: Instant::now(), subject, error: error.to_string() });
    }

    fn clear_for(&self, subject: &str) {
        lock(&self.0).take_if(|refused| refused.subject == subject);
    }

    /// Adds a gauge that is 1 during a refusal, with the error as its help text.
    pub(super) fn write(&self, page: &mut Page, metric: &str) {
        let shown = LastError::default();
        if let Some(refused) = lock(&self.0).as_ref().filter(|one| one.at.elapsed() < REMEMBERED) {
            shown.set(&refused.error);
        }
        shown.write(page, metric);
    }
}

/// Tells a bucket that refuses everything from one that refuses a single object.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    served: Mutex<HashMap<String, Instant>>,
    pub(super) outage: Refusal,
}

impl Buckets {
    /// Records that the bucket has returned an object.
    pub(super) fn on_served(&self, bucket: &str) {
        self.outage.clear_for(bucket);
        let mut served = lock(&self.served);
        if served.len() == BUCKETS_MAX && !served.contains_key(bucket) {
            // Forgetting a success only delays a quarantine.
            served.clear();
        }
        served.insert(bucket.to_string(), Instant::now());
    }

    /// Records a refusal of an object that was `first` refused at that time. Returns whether the
    /// bucket has served nothing since then, which makes it an outage.
    pub(super) fn on_refused(&self, bucket: &str, first: Instant, error: &dyn Display) -> bool {
        let is_outage = lock(&self.served).get(bucket).is_none_or(|served| *served < first);
        if is_outage {
            self.outage.set_for(bucket, &format_args!("GetObject in bucket {bucket}: {error}"));
        }
        is_outage
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code under the lock can panic halfway through a change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn is_reported(buckets: &Buckets) -> bool {
        let mut page = Page::default();
        buckets.outage.write(&mut page, "platbook_x");
        page.into_text().ends_with("platbook_x 1\n")
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_later_success_in_the_same_bucket_ends_its_outage() {
        let buckets = Buckets::default();
        buckets.on_served("a");
        advance(Duration::from_secs(1)).await;
        let first = Instant::now();
        assert!(buckets.on_refused("a", first, &"403"));
        buckets.on_served("b");
        assert!(is_reported(&buckets) && buckets.on_refused("a", first, &"403"));
        buckets.on_served("a");
        assert!(!buckets.on_refused("a", first, &"403") && !is_reported(&buckets));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_that_does_not_recur_is_forgotten() {
        let buckets = Buckets::default();
        buckets.on_refused("a", Instant::now(), &"403");
        advance(REMEMBERED).await;
        assert!(!is_reported(&buckets));
    }
}

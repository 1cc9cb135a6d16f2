//! The watch of one source in a running process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_client::Client;
use platbook_client::error::chain;
use platbook_server::Clock;
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

use crate::allowance::Allowance;
use crate::check::Topic;
use crate::replica::Replica;
use crate::sample::{Effect, Sample};
use crate::shape::Finding;
use crate::stored::{self, WatchError};

const METRICS: [(Topic, &str); 4] = [
    (Topic::Prices, "platbook_watch_price_findings"),
    (Topic::Statuses, "platbook_watch_status_findings"),
    (Topic::Positions, "platbook_watch_position_findings"),
    (Topic::DisplayFlags, "platbook_watch_display_findings"),
];
const TICK: Duration = Duration::from_secs(1);
/// The pause between saves doubles up to this, because the first samples teach the most.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause while there is a finding, which an operator may accept at any time.
const FINDING_PAUSE: Duration = Duration::from_secs(5);
/// The longest delay of a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1_500);
const QUEUE_NAME_CHARS_MAX: usize = 32;

/// Returns the name of the source that a queue is. Queues in two accounts may have the same name.
pub fn queue_source(url: &str) -> String {
    let url = url.trim_end_matches('/');
    let name = url.rsplit('/').next().unwrap_or_default().chars();
    let name = name.take_while(|c| c.is_ascii_alphanumeric() || "-_".contains(*c));
    let name: String = name.take(QUEUE_NAME_CHARS_MAX).collect();
    format!("queue-{name}-{:08x}", xxh3_64(url.as_bytes()) as u32)
}

/// Watches the listings of one source; cheap to clone.
#[derive(Clone)]
pub struct Watch(Arc<Shared>);

struct Shared {
    source: String,
    client: Client,
    clock: Clock,
    allowance: Mutex<Allowance>,
    replica: Mutex<Replica>,
    store_error: LastError,
}

impl Watch {
    /// Creates a watch that knows nothing until [`Watch::run`] has read the stored shape.
    pub fn new(source: &str, client: Client) -> Watch {
        Watch(Arc::new(Shared {
            source: source.to_string(),
            client,
            clock: Clock::system(),
            allowance: Mutex::default(),
            replica: Mutex::default(),
            store_error: LastError::default(),
        }))
    }

    /// Returns whether a listing of this size should be [observed](Watch::observe).
    pub fn admits(&self, bytes: usize) -> bool {
        let mut allowance = self.0.allowance.lock().unwrap_or_else(PoisonError::into_inner);
        allowance.admits(bytes, self.0.clock.steady())
    }

    /// Examines a listing that the store has acknowledged, in its stored form.
    pub fn observe(&self, id: &str, body: &[u8], effect: Effect) {
        if let Some(sample) = Sample::read(id, body, effect, self.0.clock.wall()) {
            self.replica().add(sample);
        }
    }

    /// Adds the metrics. The first finding of each topic becomes the help text of its metric.
    pub fn write_metrics(&self, page: &mut Page) {
        let source = self.0.source.as_str();
        let labels = [("source", source)];
        let findings = self.findings();
        for (topic, metric) in METRICS {
            let mut own = findings.iter().filter(|finding| finding.check.topic() == topic);
            page.put_labelled(metric, &labels, own.clone().count());
            if let Some(first) = own.next() {
                let text = LastError::default();
                text.set(&format_args!("in source {source}, {first}"));
                text.explain(page, metric);
            }
        }
        page.put_labelled("platbook_watch_listings_sampled_total", &labels, self.replica().added);
        self.0.store_error.write(page, "platbook_watch_store_unavailable");
    }

    /// Logs the findings and keeps the stored shape current, until the future is dropped.
    pub async fn run(self) {
        let mut logged = Vec::new();
        let mut pause = TICK;
        self.synchronize().await;
        let mut synchronized = Instant::now();
        loop {
            sleep(TICK).await;
            let is_news = self.log_changes(&mut logged);
            let is_due = if logged.is_empty() {
                let has_work = self.replica().has_unsaved() || self.0.store_error.is_set();
                has_work && synchronized.elapsed() >= pause
            } else {
                synchronized.elapsed() >= FINDING_PAUSE
            };
            if is_news || is_due {
                self.synchronize().await;
                synchronized = Instant::now();
                pause = PAUSE_MAX.min(2 * pause);
            }
        }
    }

    /// Saves the latest samples and logs the findings. Call it after [`Watch::run`] has stopped.
    pub async fn flush(&self) {
        let has_unsaved = self.replica().has_unsaved();
        if has_unsaved && timeout(FLUSH_TIMEOUT, self.synchronize()).await.is_err() {
            info!("the feed watch could not save its latest samples in time");
        }
        self.log_changes(&mut Vec::new());
    }

    /// Returns whether the findings differ from those that were `logged`.
    fn log_changes(&self, logged: &mut Vec<Finding>) -> bool {
        let source = &self.0.source;
        let findings = self.findings();
        let mut is_news = false;
        for finding in findings.iter().filter(|one| !logged.iter().any(|old| old.is_same(one))) {
            warn!(source, finding = finding.to_string(), "the feed has changed its shape");
            is_news = true;
        }
        for ended in logged.iter().filter(|old| !findings.iter().any(|one| one.is_same(old))) {
            info!(source, check = ?ended.check, "a finding of the feed watch has ended");
            is_news = true;
        }
        *logged = findings;
        is_news
    }

    async fn synchronize(&self) {
        let Err(error) = self.try_synchronize().await else {
            return self.0.store_error.clear();
        };
        let error = chain(&error);
        if !self.0.store_error.is_set() {
            info!(error, "the feed watch keeps its state in memory until it can use the store");
        }
        self.0.store_error.set(&error);
    }

    async fn try_synchronize(&self) -> Result<(), WatchError> {
        let Shared { client, source, .. } = &*self.0;
        for _ in 0..stored::ATTEMPTS_MAX {
            let (shape, version) = stored::load(client, source).await?.unzip();
            let Some(draft) = self.replica().rebase(shape) else { return Ok(()) };
            // If the outcome is unknown, the samples may count twice, which changes no share.
            if stored::save(client, source, &draft.shape, version).await? {
                self.replica().on_saved(draft);
                return Ok(());
            }
        }
        Err(WatchError::Contended)
    }

    fn findings(&self) -> Vec<Finding> {
        self.replica().shape.findings()
    }

    fn replica(&self) -> MutexGuard<'_, Replica> {
        self.0.replica.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

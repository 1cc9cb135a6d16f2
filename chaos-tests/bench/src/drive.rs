//! A closed-loop write driver. Each client keeps one request in flight until all are sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use platbook_chaos_tests::quantiles::quantile;
use tokio::task::JoinSet;

/// A system that acknowledges listings once they are durable.
pub(super) trait Sink: Clone + Send + Sync + 'static {
    /// One request, ready to be sent.
    type Request: Clone + Send + Sync + 'static;

    /// Encodes listings as one request. Encoding is excluded from the measured time.
    fn request(&self, listings: &[Listing]) -> Self::Request;

    /// Sends a request and waits until its listings are durable.
    fn send(
        &self,
        client: usize,
        request: Self::Request,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Waits until all sent listings are durable, for systems where `send` returns earlier.
    fn settle(&self) -> impl Future<Output = anyhow::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// One listing to be written.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) id: String,
    pub(super) zip: String,
    pub(super) price: u64,
    pub(super) body: Bytes,
}

/// The result of one run.
#[derive(Clone, Debug, Default)]
pub(super) struct Measured {
    pub(super) listings: usize,
    pub(super) took: Duration,
    /// Request latencies in ascending order.
    pub(super) latencies: Vec<Duration>,
}

impl Measured {
    /// Returns the throughput in listings per second.
    pub(super) fn rate(&self) -> f64 {
        self.listings as f64 / self.took.as_secs_f64()
    }

    /// Returns a latency percentile.
    pub(super) fn latency(&self, per_cent: usize) -> Duration {
        quantile(&self.latencies, per_cent)
    }
}

/// Writes `listings` in batches of `batch` from `clients` concurrent clients, for at most
/// `longest`.
pub(super) async fn drive<S: Sink>(
    sink: &S,
    listings: &[Listing],
    batch: usize,
    clients: usize,
    longest: Duration,
) -> anyhow::Result<Measured> {
    let requests: Vec<(usize, S::Request)> =
        listings.chunks(batch).map(|part| (part.len(), sink.request(part))).collect();
    let requests = Arc::new(requests);
    let next = Arc::new(AtomicUsize::new(0));
    let began = Instant::now();
    let mut running = JoinSet::new();
    for client in 0..clients {
        let (sink, requests, next) = (sink.clone(), requests.clone(), next.clone());
        running.spawn(async move {
            let (mut latencies, mut written) = (Vec::new(), 0);
            while began.elapsed() < longest {
                let at = next.fetch_add(1, Ordering::Relaxed);
                let Some((count, request)) = requests.get(at).cloned() else { break };
                let sent = Instant::now();
                sink.send(client, request).await?;
                latencies.push(sent.elapsed());
                written += count;
            }
            Ok::<_, anyhow::Error>((latencies, written))
        });
    }
    let mut measured = Measured::default();
    while let Some(ended) = running.join_next().await {
        let (latencies, written) = ended??;
        measured.latencies.extend(latencies);
        measured.listings += written;
    }
    sink.settle().await?;
    measured.took = began.elapsed();
    measured.latencies.sort_unstable();
    ensure!(measured.listings > 0, "nothing was written within {} s", longest.as_secs());
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Kept(Arc<Mutex<Vec<String>>>);

    impl Sink for Kept {
        type Request = Vec<String>;

        fn request(&self, listings: &[Listing]) -> Vec<String> {
            listings.iter().map(|listing| listing.id.clone()).collect()
        }

        async fn send(&self, _client: usize, request: Vec<String>) -> anyhow::Result<()> {
            tokio::task::yield_now().await;
            self.0.lock().unwrap().extend(request);
            Ok(())
        }
    }

    #[tokio::test]
    async fn every_listing_is_sent_once_for_any_batch_size() {
        let listing = |at: usize| {
            let (id, zip) = (format!("{at:03}"), "98103".to_string());
            Listing { id, zip, price: 1, body: Bytes::new() }
        };
        let listings: Vec<Listing> = (0..101).map(listing).collect();
        for batch in [1, 7, 200] {
            let sink = Kept::default();
            let longest = Duration::from_secs(60);
            let measured = drive(&sink, &listings, batch, 5, longest).await.unwrap();
            let mut sent = sink.0.lock().unwrap().clone();
            sent.sort_unstable();
            assert!(sent.iter().eq(listings.iter().map(|listing| &listing.id)));
            assert_eq!(
                (measured.listings, measured.latencies.len()),
                (101, 101_usize.div_ceil(batch))
            );
        }
    }
}

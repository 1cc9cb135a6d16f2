//! An open-loop load driver. Operations are scheduled at a fixed rate and latency is measured from
//! the scheduled time, which avoids coordinated omission when a server stalls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

/// The run is cut off after this multiple of its planned duration.
const OVERRUN_MAX: u32 = 3;

/// Runs `rate` operations per second for `time` on at most `clients` concurrent clients, and
/// returns the latencies in ascending order. `work` receives the client and operation numbers.
/// Operations not started within [`OVERRUN_MAX`] times `time` are skipped.
pub(super) async fn pace<F, R>(
    rate: f64,
    clients: usize,
    time: Duration,
    work: F,
) -> anyhow::Result<Vec<Duration>>
where
    F: Fn(usize, usize) -> R + Clone + Send + 'static,
    R: Future<Output = anyhow::Result<()>> + Send,
{
    let count = (rate * time.as_secs_f64()) as usize;
    let next = Arc::new(AtomicUsize::new(0));
    let began = Instant::now();
    let mut running = JoinSet::new();
    for client in 0..clients {
        let (next, work) = (next.clone(), work.clone());
        running.spawn(async move {
            let mut took = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count || began.elapsed() > time * OVERRUN_MAX {
                    return Ok::<_, anyhow::Error>(took);
                }
                let due = began + Duration::from_secs_f64(number as f64 / rate);
                tokio::time::sleep_until(due).await;
                work(client, number).await?;
                took.push(due.elapsed());
            }
        });
    }
    let mut all = Vec::new();
    while let Some(ended) = running.join_next().await {
        all.extend(ended??);
    }
    all.sort_unstable();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_includes_the_time_queued_behind_a_stall() {
        let work = |_, number| async move {
            if number == 0 {
                let stall = std::future::pending::<()>();
                assert!(tokio::time::timeout(Duration::from_secs(1), stall).await.is_err());
            }
            Ok(())
        };
        let took = pace(10.0, 1, Duration::from_secs(1), work).await.unwrap();
        assert_eq!(took.len(), 10);
        assert!(took[9] >= Duration::from_secs(1), "{took:?}");
        // This operation was scheduled at 0.1 s but started at 1 s.
        assert!(took[8] >= Duration::from_millis(890), "{took:?}");
    }
}

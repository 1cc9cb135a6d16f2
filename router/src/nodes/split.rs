//! Retries calls whose shard has just been split.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Failure;

/// Delay before a retry, which gives the new shard map time to arrive.
pub(crate) const SPLIT_PAUSE: Duration = Duration::from_millis(5);

/// Retries `ask` until it no longer fails because of a split, or until `deadline`. `ask` must look
/// up its shard in the latest map each time.
pub(crate) async fn by_slot<T, Fut>(deadline: Instant, ask: impl Fn() -> Fut) -> Result<T, Failure>
where
    Fut: Future<Output = Result<T, Failure>>,
{
    loop {
        match ask().await {
            Err(Failure::Split { .. }) if Instant::now() + SPLIT_PAUSE < deadline => {
                tokio::time::sleep(SPLIT_PAUSE).await;
            }
            response => return response,
        }
    }
}

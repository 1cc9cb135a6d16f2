//! Polls for a condition with a timeout.

use std::time::{Duration, Instant};

use crate::Error;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Polls `look` until it returns `Ok`.
///
/// # Errors
/// Returns [`Error::Waited`], including the last error, once `deadline` has elapsed.
pub async fn until<T, E: ToString>(
    what: &str,
    deadline: Duration,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, Error> {
    let from = Instant::now();
    loop {
        let last = match look().await {
            Ok(found) => return Ok(found),
            Err(complaint) => complaint.to_string(),
        };
        if from.elapsed() >= deadline {
            return Err(Error::Waited { what: what.to_string(), waited: deadline, last });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How long a test waits for something whose speed it does not check. Only a failing test waits
/// this long, so the limit allows for a machine that is busy with other work.
pub const TIMEOUT: Duration = Duration::from_secs(180);

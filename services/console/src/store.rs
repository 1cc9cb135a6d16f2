//! Reads the store for a visitor: with a deadline, and with errors that the visitor can act on.

use std::time::Duration;

use platbook_api::ApiError;
use platbook_client::Error;
use platbook_protocol::problem::Code;

use crate::app::App;
use crate::reply::ApiResult;

/// A change stream reconnects indefinitely, so reading a ZIP needs a deadline of its own.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const FAILING_TIMEOUT: Duration = Duration::from_secs(4);
const STORE_UNAVAILABLE: &str = "listings are unavailable right now: try again in a few minutes";

pub(crate) fn store_error(error: Error) -> ApiError {
    let code = error.problem().and_then(|problem| problem.known_code());
    if let Some((code, problem)) = code.zip(error.problem()).filter(|(_, it)| it.status < 500) {
        return ApiError::new(code, problem.detail.clone());
    }
    // The cause names shards or internal addresses, which mean nothing to a visitor.
    tracing::warn!(%error, "store request failed");
    ApiError::new(code.unwrap_or(Code::ShardUnavailable), STORE_UNAVAILABLE)
}

/// Runs a read of the store, but gives up early if the store is known to be failing.
pub(crate) async fn read_store<T>(
    app: &App,
    read: impl Future<Output = Result<T, Error>>,
) -> ApiResult<T> {
    // Other shards may still work, so the read is tried even then.
    let timeout = if app.freshness.stale_for().is_some() { FAILING_TIMEOUT } else { READ_TIMEOUT };
    let result = tokio::time::timeout(timeout, read).await;
    result
        .map_err(|_| ApiError::new(Code::ShardUnavailable, STORE_UNAVAILABLE))?
        .map_err(store_error)
}

//! Fetches the current version of each search hit from the store.

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_api::{ApiError, Reader};
use platbook_client::{Client, Error, Listing};
use platbook_protocol::problem::Code;

/// Concurrent reads for a caller that is restricted to certain ZIP codes.
const CONCURRENT_READS: usize = 16;

/// Reads listings in the order of `ids`. An entry is `None` if the listing was deleted or the
/// caller may not read it.
pub(crate) async fn read(
    client: &Client,
    reader: &Reader,
    ids: &[String],
) -> Result<Vec<Option<Listing>>, ApiError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    if !reader.is_limited() {
        return client.compare(ids.iter().map(String::as_str)).await.map_err(store_error);
    }
    // A listing may have moved to another ZIP code since it was indexed.
    let reads: Vec<_> = ids.iter().map(|id| client.get(id.as_str())).collect();
    let found = stream::iter(reads).buffered(CONCURRENT_READS).map_ok(|found| {
        let found = found.filter(|found| reader.may_read(&found.zip));
        found.map(|found| found.listing)
    });
    found.try_collect().await.map_err(store_error)
}

/// Converts a store error to a retryable API error.
fn store_error(error: Error) -> ApiError {
    let code = error.problem().and_then(|problem| problem.known_code());
    let code = code.filter(|code| code.retryable()).unwrap_or(Code::ShardUnavailable);
    ApiError::new(code, format!("cannot read listings from the store: {error}"))
}

//! Reads small request bodies within a memory budget that the whole process shares.
//!
//! Memory is reserved as bytes arrive, so a client cannot hold it by merely announcing a body. A
//! request never waits for memory, so partly read bodies cannot deadlock.

use std::future::poll_fn;
use std::pin::Pin;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use platbook_protocol::problem::Code;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::params::DOCUMENT_BYTES_MAX;
use crate::problem::ApiError;

/// The start of a body is free, so that large bodies cannot crowd out acknowledgements or
/// administrative requests. It is no larger than the buffer of a connection.
const FREE_BYTES: usize = 64 << 10;
/// `Retry-After` when there is no memory.
const RETRY_AFTER_MS: u32 = 1_000;

/// The budget, with one permit per byte.
pub(crate) static BUDGET: Semaphore = Semaphore::const_new(128 << 20);

/// A buffer and the reservation for its capacity.
struct Reserved {
    bytes: Vec<u8>,
    permits: Vec<SemaphorePermit<'static>>,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Reserved {
    fn try_extend(&mut self, chunk: &[u8], budget: &'static Semaphore) -> Result<(), ApiError> {
        let length = self.bytes.len() + chunk.len();
        if length > DOCUMENT_BYTES_MAX {
            let detail = format!("the request body exceeds {DOCUMENT_BYTES_MAX} bytes");
            return Err(ApiError::new(Code::BodyTooLarge, detail));
        }
        if length > self.bytes.capacity() {
            let capacity = length.next_power_of_two();
            let missing = capacity.saturating_sub(self.bytes.capacity().max(FREE_BYTES));
            if missing > 0 {
                self.permits.push(budget.try_acquire_many(missing as u32).map_err(|_| {
                    ApiError::new(Code::Overloaded, "too many bytes are in flight")
                        .with_retry_after_ms(RETRY_AFTER_MS)
                })?);
            }
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }
}

/// Reads a body. Its memory stays reserved until the last clone of the result is dropped.
pub(crate) async fn read(mut body: Body, budget: &'static Semaphore) -> Result<Bytes, ApiError> {
    let mut whole = Reserved { bytes: Vec::new(), permits: Vec::new() };
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let frame = frame.map_err(|error| {
            ApiError::new(Code::BadJson, format!("failed to read the request body: {error}"))
        })?;
        if let Some(chunk) = frame.data_ref() {
            whole.try_extend(chunk, budget)?;
        }
    }
    Ok(Bytes::from_owner(whole))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_bodies_share_a_budget_and_small_ones_are_always_read() {
        static SMALL: Semaphore = Semaphore::const_new((1 << 20) - FREE_BYTES);
        let read = async |bytes| {
            read(Body::from(vec![b' '; bytes]), &SMALL).await.map_err(|error| error.code())
        };
        let first = read(1 << 20).await.unwrap();
        assert_eq!(read(FREE_BYTES + 1).await, Err(Code::Overloaded));
        assert_eq!(read(FREE_BYTES).await.unwrap().len(), FREE_BYTES);
        drop(first);
        assert_eq!(read(1 << 20).await.unwrap().len(), 1 << 20);
        assert_eq!(read(DOCUMENT_BYTES_MAX + 1).await, Err(Code::BodyTooLarge));
    }
}

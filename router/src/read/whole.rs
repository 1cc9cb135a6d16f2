//! A response body that is complete in memory.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};

use super::cache::{CachedResponse, Entry};

/// A body that signals end of stream with its last chunk and never yields an empty one. HTTP/2
/// clients close the connection after receiving 100 empty frames.
pub(crate) struct BufferedBody {
    chunks: VecDeque<Bytes>,
    bytes: u64,
    /// Tells the cache that the chunks are still in memory.
    entries: Vec<Arc<dyn Entry>>,
}

impl BufferedBody {
    pub(crate) fn new(chunks: &[Bytes]) -> BufferedBody {
        let chunks: VecDeque<Bytes> =
            chunks.iter().filter(|chunk| !chunk.is_empty()).cloned().collect();
        let bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        BufferedBody { chunks, bytes, entries: Vec::new() }
    }

    /// Creates the body of a response that is, or will be, in the cache.
    pub(crate) fn of_entry(entry: Arc<CachedResponse>) -> BufferedBody {
        BufferedBody::new(&entry.chunks).holding(entry)
    }

    /// Keeps `entry` charged to the cache until the body has been sent.
    pub(crate) fn holding(mut self, entry: Arc<dyn Entry>) -> BufferedBody {
        self.entries.push(entry);
        self
    }
}

impl http_body::Body for BufferedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = self.chunks.pop_front();
        self.bytes -= next.as_ref().map_or(0, |chunk| chunk.len() as u64);
        Poll::Ready(next.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body;
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn the_end_comes_with_the_last_chunk_and_no_chunk_is_empty() {
        let mut body =
            BufferedBody::new(&["".into(), "one".into(), "".into(), "three".into(), "".into()]);
        for (chunk, left) in [("one", 5), ("three", 0)] {
            assert!(!body.is_end_stream());
            let frame = body.frame().await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), chunk);
            assert_eq!(body.size_hint().exact(), Some(left));
        }
        assert!(body.is_end_stream() && body.frame().await.is_none());
        assert!(BufferedBody::new(&[Bytes::new()]).is_end_stream());
    }
}

//! Runs the calls of a bundle concurrently, and streams their replies in the order of completion.

use std::future::ready;

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use http::{Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use platbook_protocol::bundle::{
    BUNDLE_CALLS_MAX, BUNDLED_CALLS, BundledCall, REPLY_HEAD_BYTES, WHOLE_BUNDLE, push_reply,
};
use platbook_protocol::codec;
use platbook_protocol::rpc::RpcError;

use super::service::{RpcResponse, bad_request, bytes};

/// Replies that are ready together share a chunk until it has this size. Further calls are polled
/// only once the connection has taken it, so large listings do not pile up in one buffer.
const CHUNK_BYTES: usize = 256 << 10;

/// Returns the names and the requests of the calls. If one is not permitted, none is run.
pub(super) fn unpack(body: &Bytes) -> Result<Vec<(&'static str, Bytes)>, RpcError> {
    let calls: Vec<BundledCall<'_>> =
        codec::decode_versioned_borrowed(body).map_err(bad_request)?;
    let count = calls.len();
    if count > BUNDLE_CALLS_MAX {
        let reason = format!("{count} calls in one bundle, the limit is {BUNDLE_CALLS_MAX}");
        return Err(RpcError::BadRequest { reason });
    }
    let unpack = |call: BundledCall<'_>| {
        let name = BUNDLED_CALLS.into_iter().find(|name| *name == call.name);
        let refusal = || {
            let reason = format!("a bundle cannot carry the call `{:.40}`", call.name);
            RpcError::BadRequest { reason }
        };
        Ok((name.ok_or_else(refusal)?, body.slice_ref(call.request)))
    };
    calls.into_iter().map(unpack).collect()
}

/// Responds to every call with the same encoded error.
pub(super) fn refuse(refusal: Bytes) -> RpcResponse {
    bytes(StatusCode::OK, chunk(&[(WHOLE_BUNDLE, refusal)]))
}

/// Responds with the outputs of `calls`. Dropping the response cancels those that remain.
pub(super) async fn respond(
    calls: Vec<impl Future<Output = Bytes> + Send + 'static>,
) -> RpcResponse {
    let mut running = FuturesUnordered::new();
    for (index, call) in (0_u32..).zip(calls) {
        running.push(async move { (index, call.await) });
    }
    // The headers wait for the first replies, so that both leave in one write.
    let first = next_chunk(&mut running).await.unwrap_or_default();
    if running.is_empty() {
        return bytes(StatusCode::OK, first);
    }
    let rest = stream::unfold(running, |mut running| async move {
        Some((next_chunk(&mut running).await?, running))
    });
    let frames = stream::once(ready(first)).chain(rest).map(|chunk| Ok(Frame::data(chunk)));
    Response::new(StreamBody::new(frames).boxed_unsync())
}

/// Waits for a reply, and adds others that are ready. Returns `None` after the last.
async fn next_chunk(
    running: &mut FuturesUnordered<impl Future<Output = (u32, Bytes)>>,
) -> Option<Bytes> {
    let mut replies = vec![running.next().await?];
    let mut size = replies[0].1.len();
    while size < CHUNK_BYTES
        && let Some(reply) = running.next().now_or_never().flatten()
    {
        size += reply.1.len();
        replies.push(reply);
    }
    Some(chunk(&replies))
}

fn chunk(replies: &[(u32, Bytes)]) -> Bytes {
    let size = replies.iter().map(|(_, response)| REPLY_HEAD_BYTES + response.len()).sum();
    let mut out = Vec::with_capacity(size);
    for (index, response) in replies {
        push_reply(*index, response, &mut out);
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::bundle::first_reply;

    use super::*;

    #[test]
    fn a_bundle_is_limited_in_size_and_to_the_calls_of_routers() {
        let unpacked = |names: &[&'static str]| {
            let calls = names.iter().map(|name| BundledCall { name, request: b"r" });
            unpack(&codec::encode(&calls.collect::<Vec<_>>()).into())
        };
        assert_eq!(unpacked(&["rows"]), Ok(vec![("rows", Bytes::from("r"))]));
        for names in [&["rows", "put-map"][..], &["bundle"], &["rows"; BUNDLE_CALLS_MAX + 1]] {
            assert!(matches!(unpacked(names), Err(RpcError::BadRequest { .. })), "{names:?}");
        }
    }

    #[tokio::test]
    async fn large_replies_do_not_share_a_chunk() {
        let calls = vec![ready(Bytes::from(vec![0; CHUNK_BYTES])); 3];
        assert_eq!(respond(calls).await.into_body().into_data_stream().count().await, 3);
    }

    #[tokio::test]
    async fn a_slow_call_does_not_delay_the_reply_to_another() {
        let (release, released) = tokio::sync::oneshot::channel::<Bytes>();
        let calls = vec![released.map(Result::unwrap).boxed(), ready(Bytes::from("fast")).boxed()];
        let mut chunks = respond(calls).await.into_body().into_data_stream();
        let first = chunks.next().await.unwrap().unwrap();
        assert_eq!(first_reply(&first), Ok(Some((1, &b"fast"[..]))));
        release.send("slow".into()).unwrap();
        let second = chunks.next().await.unwrap().unwrap();
        assert_eq!(first_reply(&second), Ok(Some((0, &b"slow"[..]))));
        assert!(chunks.next().await.is_none());
    }
}

//! Sends the small calls that are ready at the same moment in one request per node.
//!
//! A page of listings, a bulk write and a group's status each call many shards, and a request costs
//! more than the work in it. Bundling is only a transport: every call keeps its own deadline,
//! response and retries. No call waits for a timer or for another call's response.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::Decode;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use platbook_protocol::bundle::{
    BUNDLE_CALLS_MAX, BUNDLED_CALLS, BundledCall, REPLY_HEAD_BYTES, WHOLE_BUNDLE, first_reply,
};
use platbook_protocol::codec;
use platbook_server::trace::Traces;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::call::{CallError, LATE, call, decode, open};
use super::leader::Attempt;
use super::link::Traffic;
use crate::metrics::Metrics;

/// A larger request gains little from a bundle. A full bundle stays within a node's request limit.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Maximum number of calls that wait to be bundled. Further calls are sent alone.
const QUEUE_MAX: usize = 4_096;

/// The encoded response, or `None` if the call has not been run and its caller must send it.
type Reply = Result<Option<Bytes>, CallError>;

struct Queued {
    attempt: Attempt,
    name: &'static str,
    request: Bytes,
    reply: oneshot::Sender<Reply>,
}

/// Bundles the calls of one router. Its task ends when it is dropped.
pub(super) struct Bundler {
    queue: mpsc::Sender<Queued>,
    /// One call at a time bypasses the queue, which saves a lone call two task switches.
    bypass: Semaphore,
}

impl Bundler {
    pub(super) fn start(metrics: Arc<Metrics>) -> Bundler {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(gather(queued, metrics));
        Bundler { queue, bypass: Semaphore::new(1) }
    }

    /// Like [`call`], but shares the request with other calls where possible.
    pub(super) async fn call<A: Decode<()>>(
        &self,
        attempt: Attempt,
        name: &str,
        request: Bytes,
    ) -> Result<A, CallError> {
        // A trace travels in the headers of a request, and a local call needs no request.
        let is_suitable = request.len() <= REQUEST_BYTES_MAX
            && attempt.link.local().is_none()
            && Traces::current().is_none();
        let bundled = BUNDLED_CALLS.into_iter().find(|known| is_suitable && *known == name);
        let bypass = bundled.and_then(|_| self.bypass.try_acquire().ok());
        if let Some(name) = bundled.filter(|_| bypass.is_none())
            && let Some(response) = self.enqueue(attempt.clone(), name, request.clone()).await?
        {
            return decode(&response);
        }
        call(&attempt.link, name, Some(attempt.cluster), request, attempt.deadline).await
    }

    async fn enqueue(&self, attempt: Attempt, name: &'static str, request: Bytes) -> Reply {
        let deadline = attempt.deadline;
        let (reply, replied) = oneshot::channel();
        if self.queue.try_send(Queued { attempt, name, request, reply }).is_err() {
            return Ok(None);
        }
        // The call may have been sent, so a missing reply leaves its outcome unknown.
        let replied = tokio::time::timeout_at(deadline, replied).await;
        replied.ok().and_then(Result::ok).unwrap_or_else(|| Err(CallError::Broken(LATE.into())))
    }
}

async fn gather(mut queue: mpsc::Receiver<Queued>, metrics: Arc<Metrics>) {
    while let Some(first) = queue.recv().await {
        // Each shard's batcher is a task of its own. Let those that are runnable add their calls.
        tokio::task::yield_now().await;
        let others = std::iter::from_fn(|| queue.try_recv().ok()).take(QUEUE_MAX);
        let mut by_node: BTreeMap<String, Vec<Queued>> = BTreeMap::new();
        for one in std::iter::once(first).chain(others).filter(|one| !one.reply.is_closed()) {
            by_node.entry(one.attempt.link.address().to_string()).or_default().push(one);
        }
        for mut calls in by_node.into_values() {
            while calls.len() > 1 {
                let rest = calls.split_off(calls.len().min(BUNDLE_CALLS_MAX));
                metrics.bundles.add(1);
                metrics.bundled_calls.add(calls.len() as u64);
                tokio::spawn(send(std::mem::replace(&mut calls, rest)));
            }
            if let Some(alone) = calls.pop() {
                drop(alone.reply.send(Ok(None)));
            }
        }
    }
}

/// The callers of a bundle that have no reply yet, by the index of their call.
type Waiting = BTreeMap<u32, oneshot::Sender<Reply>>;

/// Sends calls for one node, and passes each reply to its caller unless that has stopped waiting.
async fn send(calls: Vec<Queued>) {
    let latest = calls.iter().map(|one| &one.attempt).max_by_key(|attempt| attempt.deadline);
    let Some(attempt) = latest.cloned() else { return };
    let bundled = calls.iter().map(|one| BundledCall { name: one.name, request: &one.request });
    let request = codec::encode(&bundled.collect::<Vec<_>>()).into();
    let mut waiting: Waiting = (0..).zip(calls.into_iter().map(|one| one.reply)).collect();
    let rest = exchange(attempt, request, &mut waiting).await;
    for caller in waiting.into_values() {
        drop(caller.send(rest.clone()));
    }
}

/// Delivers the replies as they arrive, and returns the one for any callers that remain.
async fn exchange(attempt: Attempt, request: Bytes, waiting: &mut Waiting) -> Reply {
    let Attempt { link, cluster, deadline } = attempt;
    let opened = open(&link, Traffic::Calls, "bundle", Some(cluster), request, deadline).await;
    let mut body = opened?.into_body();
    let mut held = BytesMut::new();
    // Reading to the end avoids resetting the stream.
    while let Some(frame) =
        tokio::time::timeout_at(deadline, body.frame()).await.map_err(|_| broken(LATE))?
    {
        held.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
        while let Some((index, response)) = first_reply(&held).map_err(broken)? {
            let end = REPLY_HEAD_BYTES + response.len();
            let reply = Ok(Some(held.split_to(end).freeze().slice(REPLY_HEAD_BYTES..)));
            if index == WHOLE_BUNDLE {
                return reply;
            }
            let caller = waiting.remove(&index).ok_or_else(|| broken("a reply has no call"))?;
            drop(caller.send(reply));
        }
    }
    Err(broken("the bundle ended without a reply to the call"))
}

fn broken(reason: impl ToString) -> CallError {
    CallError::Broken(reason.to_string().into())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use futures_util::future::join_all;
    use futures_util::{StreamExt, stream};
    use http::{Request, Response};
    use http_body_util::StreamBody;
    use hyper::body::{Frame, Incoming};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use platbook_protocol::bundle::push_reply;
    use platbook_protocol::map::ClusterId;
    use platbook_protocol::rpc::RpcError;
    use platbook_tls::Dialer;
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::super::link::Link;
    use super::*;

    /// The response to a call that is not in a bundle.
    const ALONE: u32 = 99;

    /// Makes three calls at once, of which the last two are bundled. The node responds to the
    /// bundle byte by byte, and ends the response only if `is_ended`.
    async fn outcomes(
        replies: &[(u32, Result<u32, RpcError>)],
        is_ended: bool,
    ) -> Vec<Result<u32, CallError>> {
        let mut bytes = Vec::new();
        for (index, response) in replies {
            push_reply(*index, &codec::encode(response), &mut bytes);
        }
        let service = service_fn(move |request: Request<Incoming>| {
            let (bytes, is_ended) = match request.uri().path() {
                "/rpc/bundle" => (bytes.clone(), is_ended),
                _ => (codec::encode(&Ok::<_, RpcError>(ALONE)), true),
            };
            let bytes = stream::iter(bytes).chain(stream::pending().take(usize::from(!is_ended)));
            let frames =
                bytes.map(|byte| Ok::<_, Infallible>(Frame::data(Bytes::from(vec![byte]))));
            std::future::ready(Response::builder().body(StreamBody::new(frames)))
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Link::start(&listener.local_addr().unwrap().to_string(), Dialer::default());
        let connection = TokioIo::new(listener.accept().await.unwrap().0);
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(connection, service),
        );
        let deadline = Instant::now() + Duration::from_secs(30);
        let attempt = Attempt { link, cluster: ClusterId(1), deadline };
        let bundler = Bundler::start(Arc::default());
        let calls = (0..3).map(|_| bundler.call(attempt.clone(), "rows", Bytes::new()));
        let mut outcomes = join_all(calls).await;
        assert_eq!(outcomes.remove(0), Ok(ALONE));
        outcomes
    }

    #[tokio::test]
    async fn each_call_of_a_bundle_has_its_own_outcome() {
        let busy = || RpcError::Overloaded { retry_after_ms: 1 };
        let found = outcomes(&[(1, Ok(7)), (0, Err(busy()))], false).await;
        assert_eq!(found, [Err(busy().into()), Ok(7)], "replies do not wait for the end");
        let found = outcomes(&[(1, Ok(7))], true).await;
        assert!(matches!(found[..], [Err(CallError::Broken(_)), Ok(7)]), "{found:?}");
        let found = outcomes(&[(WHOLE_BUNDLE, Err(busy()))], true).await;
        assert_eq!(found, [Err(busy().into()), Err(busy().into())]);
    }
}

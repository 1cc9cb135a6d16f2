//! A single RPC to a node. Errors distinguish whether the request may have taken effect.

use std::sync::{Arc, LazyLock};

use bincode::Decode;
use bytes::Bytes;
use http::request::Builder;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use platbook_protocol::codec::{self, MESSAGE_BYTES_MAX};
use platbook_protocol::level::{LEVELS_HEADER, Levels};
use platbook_protocol::map::ClusterId;
use platbook_protocol::rpc::RpcError;
use platbook_server::trace::Traces;
use tokio::time::Instant;

use super::link::{Link, LinkError, Traffic};

/// The header that carries the cluster ID, so that nodes of other clusters reject the call.
pub(crate) const CLUSTER_HEADER: &str = "platbook-cluster";

pub(super) const LATE: &str = "no response before the deadline";

static SPOKEN_LEVELS: LazyLock<HeaderValue> = LazyLock::new(|| {
    HeaderValue::try_from(Levels::SPOKEN.to_string()).expect("digits and a dash are header text")
});

/// A failed RPC.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The node returned an error.
    #[error(transparent)]
    Node(#[from] RpcError),
    /// The request reached no handler, and had no effect.
    #[error("not sent: {0}")]
    NotSent(Arc<str>),
    /// The request may have been executed.
    #[error("no response: {0}")]
    Broken(Arc<str>),
}

impl From<LinkError> for CallError {
    fn from(error: LinkError) -> CallError {
        match error {
            LinkError::NotSent { reason } => CallError::NotSent(reason),
            LinkError::Broken { reason } => CallError::Broken(reason),
        }
    }
}

/// Sends the encoded `request` to `POST /rpc/<name>` and decodes the response. A node in the same
/// process is called directly.
pub(crate) async fn call<A: Decode<()>>(
    link: &Link,
    name: &str,
    cluster: Option<ClusterId>,
    request: Bytes,
    deadline: Instant,
) -> Result<A, CallError> {
    if let Some(responding) = link.local().and_then(|local| local.call(name, request.clone())) {
        return match tokio::time::timeout_at(deadline, responding).await {
            Ok(Some(reply)) => decode(&reply),
            Ok(None) => Err(unknown(name)),
            Err(_) => Err(CallError::Broken(LATE.into())),
        };
    }
    let response = open(link, Traffic::Calls, name, cluster, request, deadline).await?;
    let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect();
    let bytes = match tokio::time::timeout_at(deadline, body).await {
        Ok(Ok(collected)) => collected.to_bytes(),
        Ok(Err(error)) => {
            let too_long = error.is::<LengthLimitError>();
            let reason =
                if too_long { "the response is too large".into() } else { error.to_string() };
            return Err(CallError::Broken(reason.into()));
        }
        Err(_) => return Err(CallError::Broken(LATE.into())),
    };
    decode(&bytes)
}

fn unknown(name: &str) -> CallError {
    CallError::NotSent(format!("the node does not know the call `{name}`").into())
}

pub(super) fn decode<A: Decode<()>>(response: &[u8]) -> Result<A, CallError> {
    match codec::decode::<Result<A, RpcError>>(response) {
        Ok(response) => response.map_err(CallError::Node),
        Err(error) => Err(CallError::Broken(error.to_string().into())),
    }
}

/// Starts a request with the headers that every node checks.
pub(super) fn request_head(method: Method, uri: String, cluster: Option<ClusterId>) -> Builder {
    let built =
        Request::builder().method(method).uri(uri).header(LEVELS_HEADER, SPOKEN_LEVELS.clone());
    match cluster {
        Some(cluster) => built.header(CLUSTER_HEADER, cluster.to_string()),
        None => built,
    }
}

/// Sends the encoded `request` and returns as soon as the response headers arrive.
pub(crate) async fn open(
    link: &Link,
    traffic: Traffic,
    name: &str,
    cluster: Option<ClusterId>,
    request: Bytes,
    deadline: Instant,
) -> Result<Response<Incoming>, CallError> {
    let built =
        request_head(Method::POST, format!("http://{}/rpc/{name}", link.address()), cluster);
    let traced = Traces::current().into_iter().flat_map(|traces| traces.headers());
    let built = traced.fold(built, |built, (name, value)| built.header(name, value));
    let built = built
        .body(Full::new(request))
        .map_err(|error| CallError::NotSent(error.to_string().into()))?;
    let response = link.send(traffic, built, deadline).await?;
    match response.status() {
        StatusCode::OK => Ok(response),
        StatusCode::NOT_FOUND => Err(unknown(name)),
        status => Err(CallError::Broken(format!("the node returned {status}").into())),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use http_body_util::StreamBody;
    use http_body_util::combinators::UnsyncBoxBody;
    use hyper::body::Frame;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use platbook_tls::Dialer;
    use tokio::net::TcpListener;
    use tokio::sync::watch;

    use super::*;

    const CHUNK_BYTES: usize = 16 << 10;

    /// Responds to calls, streams endlessly on all other paths and counts the bytes sent.
    async fn serve(listener: TcpListener, left: watch::Sender<usize>) {
        while let Ok((stream, _)) = listener.accept().await {
            let left = left.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let response = respond(request.uri().path(), left.clone());
                async move { Ok::<_, Infallible>(Response::new(response)) }
            });
            let mut server = http2::Builder::new(TokioExecutor::new());
            // Avoid counting bytes that are blocked by flow control.
            server.max_send_buf_size(CHUNK_BYTES);
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    }

    fn respond(path: &str, left: watch::Sender<usize>) -> UnsyncBoxBody<Bytes, Infallible> {
        if path == "/rpc/answer" {
            let response = codec::encode(&Ok::<u32, RpcError>(7));
            return Full::new(response.into()).boxed_unsync();
        }
        let chunks = futures_util::stream::repeat_with(move || {
            left.send_modify(|left| *left += CHUNK_BYTES);
            Ok(Frame::data(Bytes::from_static(&[0; CHUNK_BYTES])))
        });
        StreamBody::new(chunks).boxed_unsync()
    }

    #[tokio::test]
    async fn stalled_streams_do_not_block_calls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let link = Link::start(&address, Dialer::default());
        let (count, mut left) = watch::channel(0);
        tokio::spawn(serve(listener, count));
        let deadline = Instant::now() + Duration::from_secs(10);
        // Stall more bytes than the call connection's window could hold.
        let (_, calls_bytes) = Traffic::Calls.windows();
        let (mut stalled, mut wanted) = (Vec::new(), 0);
        for traffic in [Traffic::Scans, Traffic::Changes] {
            let (stream_bytes, _) = traffic.windows();
            for _ in 0..=calls_bytes / stream_bytes {
                let opened = open(&link, traffic, "stream", None, Bytes::new(), deadline).await;
                stalled.push(opened.expect("the stream opens"));
                wanted += stream_bytes as usize;
            }
            let full = tokio::time::timeout_at(deadline, left.wait_for(|left| *left >= wanted));
            full.await.expect("streams do not block each other").expect("the node is running");
        }
        let response = call::<u32>(&link, "answer", None, Bytes::new(), deadline).await;
        assert_eq!(response, Ok(7));
    }
}

//! The client for RPCs between nodes. Control RPCs are rare, so each opens a new connection. Calls
//! that recur share a [`Pool`], because a TLS handshake costs much more than a call.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use platbook_protocol::codec;
use platbook_protocol::rpc::RpcError;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::cluster_view::ClusterView;

const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Pooled connections are replaced after this long, so that they pick up renewed certificates.
const POOLED_AGE_MAX: Duration = Duration::from_secs(60);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A connection to a node, which closes when it is dropped.
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: AbortHandle,
    opened: Instant,
}

impl Connection {
    async fn open(cluster_view: &ClusterView, address: &str) -> Result<Connection, BoxError> {
        let stream = TokioIo::new(cluster_view.connect(address).await?);
        let (sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await?;
        let driver = tokio::spawn(connection).abort_handle();
        Ok(Connection { sender, driver, opened: Instant::now() })
    }

    async fn send(
        &self,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<(http::StatusCode, Bytes), BoxError> {
        let response = self.sender.clone().send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        let reply = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?;
        Ok((status, reply.to_bytes()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// At most one open connection per node. Clones share the connections.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<BTreeMap<String, Arc<Connection>>>>);

impl Pool {
    fn get(&self, address: &str) -> Option<Arc<Connection>> {
        let mut open = self.open();
        open.retain(|_, one| one.opened.elapsed() < POOLED_AGE_MAX && !one.sender.is_closed());
        open.get(address).cloned()
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Connection>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An error from a control RPC.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The connection failed, the call timed out or the response could not be decoded.
    #[error("{address}: {reason}")]
    Transport {
        /// The callee.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The peer returned an HTTP status other than 200.
    #[error("{address} returned {status}: {said}")]
    Status {
        /// The callee.
        address: String,
        /// The HTTP status.
        status: http::StatusCode,
        /// The response body.
        said: String,
    },
    /// The call was refused.
    #[error(transparent)]
    Refused(#[from] RpcError),
}

/// Calls `path` at `address`. The timeout covers the whole exchange, including connecting.
pub(crate) async fn call<Q: Encode, A: Decode<()>>(
    cluster_view: &ClusterView,
    address: &str,
    path: &str,
    request: &Q,
    timeout: Duration,
) -> Result<A, CallError> {
    send(cluster_view, address, cluster_view.request(address, path), request, timeout).await
}

/// Like [`call`], with the given request head.
pub(crate) async fn send<Q: Encode, A: Decode<()>>(
    cluster_view: &ClusterView,
    address: &str,
    head: http::request::Builder,
    request: &Q,
    timeout: Duration,
) -> Result<A, CallError> {
    let body = Bytes::from(codec::encode(request));
    finish(address, exchange(cluster_view, address, head, body), timeout).await
}

/// Like [`call`], but reuses the connection until a call on it fails.
pub(crate) async fn call_pooled<Q: Encode, A: Decode<()>>(
    cluster_view: &ClusterView,
    address: &str,
    path: &str,
    request: &Q,
    timeout: Duration,
) -> Result<A, CallError> {
    let (pool, body) = (cluster_view.pool(), Bytes::from(codec::encode(request)));
    let exchange = async {
        let connection = match pool.get(address) {
            Some(connection) => connection,
            None => Arc::new(Connection::open(cluster_view, address).await?),
        };
        pool.open().insert(address.to_string(), connection.clone());
        connection.send(cluster_view.request(address, path), body).await
    };
    let response = finish(address, exchange, timeout).await;
    if matches!(response, Err(CallError::Transport { .. })) {
        pool.open().remove(address);
    }
    response
}

/// Waits for an exchange and decodes its response.
async fn finish<A: Decode<()>>(
    address: &str,
    exchange: impl Future<Output = Result<(http::StatusCode, Bytes), BoxError>>,
    timeout: Duration,
) -> Result<A, CallError> {
    let transport = |reason: String| CallError::Transport { address: address.to_string(), reason };
    let (status, response) = tokio::time::timeout(timeout, exchange)
        .await
        .map_err(|_| transport(format!("no response within {} ms", timeout.as_millis())))?
        .map_err(|e| transport(e.to_string()))?;
    if status != http::StatusCode::OK {
        let said = String::from_utf8_lossy(&response).trim().to_string();
        return Err(CallError::Status { address: address.to_string(), status, said });
    }
    let response: Result<A, RpcError> =
        codec::decode(&response).map_err(|e| transport(e.to_string()))?;
    Ok(response?)
}

/// Returns whether the node at `address` reports that it is ready within `timeout`.
pub(crate) async fn is_ready(cluster_view: &ClusterView, address: &str, timeout: Duration) -> bool {
    let request = cluster_view.request(address, "/readyz").method(http::Method::GET);
    let exchange = exchange(cluster_view, address, request, Bytes::new());
    let response = tokio::time::timeout(timeout, exchange).await;
    response.is_ok_and(|response| response.is_ok_and(|(status, _)| status == http::StatusCode::OK))
}

async fn exchange(
    cluster_view: &ClusterView,
    address: &str,
    request: http::request::Builder,
    body: Bytes,
) -> Result<(http::StatusCode, Bytes), BoxError> {
    Connection::open(cluster_view, address).await?.send(request, body).await
}

//! The client for control RPCs between nodes. These are rare, so each opens a new connection.

use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use platbook_protocol::codec;
use platbook_protocol::rpc::RpcError;

use crate::cluster_view::ClusterView;

const RESPONSE_BYTES_MAX: usize = 16 << 20;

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
    let body = Bytes::from(codec::encode(request));
    let transport = |reason: String| CallError::Transport { address: address.to_string(), reason };
    let exchange = exchange(cluster_view, address, cluster_view.request(address, path), body);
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
) -> Result<(http::StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let stream = cluster_view.connect(address).await?;
    let (mut client, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let driver = tokio::spawn(connection);
    let request = request.body(Full::new(body))?;
    let response = client.send_request(request).await?;
    let status = response.status();
    let reply = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes();
    driver.abort();
    Ok((status, reply))
}

//! Relays a router's connection to a node that the router cannot reach.
//!
//! The node only copies bytes. TLS runs inside them, so the other node authenticates the router
//! itself, and the router gains none of this node's permissions.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use platbook_server::net::TcpStream;
use platbook_server::relay::{RELAY_TO_HEADER, frames_of, write_body};

use super::service::{RpcResponse, text};
use crate::node::Node;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles `PUT /rpc/relay`.
pub(super) async fn relay(node: &Node, from: IpAddr, request: Request<Incoming>) -> RpcResponse {
    let address = request.headers().get(RELAY_TO_HEADER).and_then(|value| value.to_str().ok());
    let stream = match connect(node, from, address.unwrap_or_default()).await {
        Ok(stream) => stream,
        Err((status, reason)) => return text(status, reason),
    };
    let (reader, writer) = tokio::io::split(stream);
    // Each direction ends with the other, because a hung node would never close its side.
    let ended = node.shutdown().child_token();
    let (upstream, downstream) = (ended.clone().drop_guard(), ended.clone().drop_guard());
    tokio::spawn(ended.clone().run_until_cancelled_owned(async move {
        write_body(request.into_body(), writer).await;
        drop(upstream);
    }));
    let frames = frames_of(reader).take_until(async move {
        ended.cancelled().await;
        drop(downstream);
    });
    Response::new(BodyExt::boxed_unsync(StreamBody::new(frames)))
}

/// Connects to `address` if it belongs to another node of the cluster.
async fn connect(
    node: &Node,
    from: IpAddr,
    address: &str,
) -> Result<TcpStream, (StatusCode, String)> {
    let map = node.cluster_view().map();
    let mut others = map.iter().flat_map(|map| &map.nodes);
    let to = others.find(|other| other.address == address && other.id != node.config().node());
    let Some(to) = to.map(|to| to.id) else {
        return Err((StatusCode::FORBIDDEN, "no other node has this address".into()));
    };
    let unreachable = || (StatusCode::BAD_GATEWAY, format!("node {to} is not connected"));
    if !node.peers().link(to).stands() {
        return Err(unreachable());
    }
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.ok().and_then(Result::ok).ok_or_else(unreachable)?;
    let peer = stream.set_nodelay(true).and_then(|()| stream.peer_addr());
    if !may_relay(from, peer.map_err(|_| unreachable())?.ip()) {
        return Err((StatusCode::FORBIDDEN, format!("node {to} serves only its own machine")));
    }
    Ok(stream)
}

/// A node that listens on loopback trusts its callers, so remote ones must not be brought to it.
fn may_relay(from: IpAddr, to: IpAddr) -> bool {
    from.to_canonical().is_loopback() || !to.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_caller_is_not_relayed_to_a_loopback_address() {
        let may = |from: &str, to: &str| may_relay(from.parse().unwrap(), to.parse().unwrap());
        assert!(may("192.0.2.1", "192.0.2.2") && may("::ffff:127.0.0.1", "127.0.0.1"));
        assert!(!may("192.0.2.1", "127.0.0.1") && !may("192.0.2.1", "::ffff:127.0.0.1"));
    }
}

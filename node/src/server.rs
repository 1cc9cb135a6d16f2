//! The node's listener, with limits suited to a few busy clients: routers and other nodes.

use std::convert::Infallible;
use std::time::Duration;

use http::{Method, Request};
use platbook_server::{
    Http2Limits, Limits, Peer, RequestBody, RequiredAccess, Security, Server, WithStatus,
};
use platbook_tls::Role;
use tokio_util::sync::CancellationToken;

use crate::config::NodeConfig;
use crate::error::NodeError;
use crate::rpc::Service;

/// Maximum request header size, in bytes.
const HEADER_BYTES_MAX: u32 = 32 << 10;

/// Returns the connection limits. Links may be idle indefinitely; pings detect dead ones.
fn limits() -> Limits {
    Limits {
        connections_max: 1024,
        header_timeout: Duration::from_secs(10),
        idle_timeout: None,
        write_timeout: None,
        // Links reconnect automatically when certificates are renewed.
        encrypted_age_max: None,
        drain_timeout: Duration::from_secs(2),
        http1_buffer_bytes: HEADER_BYTES_MAX as usize,
        http2: Http2Limits {
            header_bytes_max: HEADER_BYTES_MAX,
            streams_max: 4096,
            stream_window_bytes: 16 << 20,
            connection_window_bytes: 32 << 20,
            frame_bytes_max: 1 << 20,
            send_buffer_bytes: 400 << 10,
            ping_interval: Duration::from_secs(2),
            ping_timeout: Duration::from_secs(10),
        },
    }
}

/// Binds the configured address.
pub(crate) async fn bind(config: &NodeConfig, security: Security) -> Result<Server, NodeError> {
    Ok(Server::bind(config.listen, security, limits()).await?.needs(needs))
}

/// Returns the access that a request requires. Raft and cluster formation are limited to nodes.
fn needs(method: &Method, path: &str) -> RequiredAccess {
    match (method, path) {
        (&Method::GET, "/healthz" | "/readyz") => RequiredAccess::Nothing,
        (&Method::GET, "/metrics") => RequiredAccess::Identity,
        (_, "/rpc/hello" | "/rpc/form" | "/rpc/put-map" | "/rpc/clock") => {
            RequiredAccess::Role(&[Role::Node])
        }
        (_, "/rpc/capture" | "/rpc/hash-range" | "/rpc/diverged" | "/rpc/lateness") => {
            RequiredAccess::Role(&[Role::Node])
        }
        (_, "/rpc/check-contents" | "/rpc/command-sum") => RequiredAccess::Role(&[Role::Node]),
        (_, path) if path.starts_with("/rpc/") => RequiredAccess::Role(&[Role::Node, Role::Router]),
        (_, _) => RequiredAccess::Role(&[Role::Node]),
    }
}

/// Serves requests until `stop` is cancelled, then drains those in flight.
pub(crate) async fn serve(server: Server, service: Service, stop: CancellationToken) {
    let (port, node) = (service.clone(), service.node().clone());
    let server = server.on_malformed(move |from, error| port.on_garbage(from, error));
    let port = service.clone();
    let server = server.on_refused(move |from, reason| port.on_refused(from, reason));
    let response = move |request: Request<RequestBody>| {
        // Links and relays may be idle indefinitely. Calls and snapshots have their own timeouts.
        let request = request.map(RequestBody::without_deadline);
        let service = service.clone();
        let peer = request.extensions().get::<Peer>();
        let from = peer.expect("the server attaches the peer to every request").address.ip();
        async move { Ok::<_, Infallible>(service.handle(from, request).await) }
    };
    server.serve(WithStatus::new(node, tower::service_fn(response)), stop).await;
}

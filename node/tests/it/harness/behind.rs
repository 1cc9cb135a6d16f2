//! A mock peer with a stale shard map.

use std::net::SocketAddr;

use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use platbook_protocol::NodeId;
use platbook_protocol::codec;
use platbook_protocol::rpc::GetMap;
use tokio::net::TcpListener;

use super::Cluster;

impl Cluster {
    /// Starts a peer that only ever serves the map that is current now.
    pub(crate) async fn peer_that_stays_behind(&self) -> SocketAddr {
        let ask = codec::encode(&GetMap { known_epoch: 0, wait_ms: 0 });
        let (_, map) = self.exchange(NodeId(1), "POST", "/rpc/map", ask).await.expect("a map");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let response = service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let map = (request.uri().path() == "/rpc/map").then(|| map.clone());
            let status = if map.is_some() { 200 } else { 503 };
            let body = Full::new(map.unwrap_or_default());
            async move { http::Response::builder().status(status).body(body) }
        });
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(tcp), response.clone()));
            }
        });
        address
    }

    /// Like [`Cluster::rejoin`], with `peer` as the only other configured node.
    pub(crate) fn rejoin_by(&mut self, id: NodeId, peer: SocketAddr) {
        let own = self.addresses[&id];
        self.settings["peers"] = serde_json::json!([format!("1={peer}"), format!("{id}={own}")]);
        self.rejoin(id);
        self.settings.as_object_mut().expect("settings are named").remove("peers");
    }
}

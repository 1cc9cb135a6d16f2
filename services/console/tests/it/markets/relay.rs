//! A relay to a router, which passes reads but no change stream, and can stop responding.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::Request;
use axum::response::IntoResponse;
use http::StatusCode;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_server::{Limits, Security, Server};
use tokio_util::sync::CancellationToken;

const LIMITS: platbook_http::Limits =
    platbook_http::Limits { timeout: TIMEOUT, response_bytes: 1 << 20 };

pub(super) struct Relay {
    pub(super) address: String,
    is_stalled: Arc<AtomicBool>,
}

impl Relay {
    pub(super) async fn start(router: &str) -> Relay {
        let is_stalled = Arc::new(AtomicBool::new(false));
        let (router, stall) = (router.to_string(), is_stalled.clone());
        let client = platbook_http::Client::new();
        let forward = async move |request: Request| {
            if stall.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            if request.uri().path() == "/v1/changes" {
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
            let path = request.uri().path_and_query().expect("a path");
            let mut read = http::Request::get(format!("http://{router}{path}"));
            *read.headers_mut().expect("a valid request") = request.headers().clone();
            match client.send(read, "", LIMITS).await {
                Ok(response) => response.map(Body::from),
                Err(_) => StatusCode::BAD_GATEWAY.into_response(),
            }
        };
        let address = ([127, 0, 0, 1], 0).into();
        let server = Server::bind(address, Security::default(), Limits::default());
        let server = server.await.expect("a free port");
        let address = server.address().to_string();
        tokio::spawn(server.serve(axum::Router::new().fallback(forward), CancellationToken::new()));
        Relay { address, is_stalled }
    }

    /// A request that arrives during a stall never gets a response.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }
}

//! Accepts the connections of the public port, and keeps its certificate current.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::Method;
use platbook_api::ApiError;
use platbook_protocol::problem::Code;
use platbook_server::{Capacity, DrainedBody, Limits, RequestBody, RequiredAccess};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::certificates::Certificates;
use crate::connection::Port;
use crate::{acme, files};

/// The delay after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Where certificates come from.
pub(crate) enum Source {
    Acme(Box<acme::Acme>),
    Files(files::Files),
}

/// A public port that is bound, but not serving yet.
pub struct PublicPort {
    pub(crate) listener: TcpListener,
    pub(crate) origin: String,
    /// `None` if the port is unencrypted.
    pub(crate) source: Option<Source>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) sql_server: Option<SocketAddr>,
}

impl PublicPort {
    /// Serves those of the `routes` that check their callers themselves, until `stop`.
    pub async fn serve(
        self,
        routes: Router,
        needs: fn(&Method, &str) -> RequiredAccess,
        limits: Limits,
        stop: CancellationToken,
    ) {
        let PublicPort { listener, origin, source, certificates, sql_server } = self;
        let routes = routes.layer(from_fn(move |request: Request, next: Next| async move {
            if needs(request.method(), request.uri().path()) == RequiredAccess::Nothing {
                return Ok(with_body_deadline(request, next).await);
            }
            drop(DrainedBody::of(request));
            Err(ApiError::new(Code::Unauthorized, "this path is not served on the public port"))
        }));
        let tls = source.is_some().then(|| certificates.clone().acceptor());
        let renew = async {
            match source {
                Some(Source::Acme(acme)) => acme.run(&certificates).await,
                Some(Source::Files(files)) => files.run(&certificates).await,
                None => {}
            }
        };
        let port = Port { origin, tls, routes, sql_server, limits, stop: stop.clone() };
        tokio::join!(accept(listener, Arc::new(port)), stop.run_until_cancelled(renew));
    }
}

async fn with_body_deadline(request: Request, next: Next) -> Response {
    let (request, deadline) = RequestBody::of(request);
    let response = next.run(request.map(Body::new)).await;
    deadline.refusal(response.status()).map_or(response, |late| late.map(Body::new))
}

async fn accept(listener: TcpListener, port: Arc<Port>) {
    let connections_max = Capacity::reserve(port.limits.connections_max).connections;
    let mut connections = JoinSet::new();
    loop {
        // Beyond the limit, clients wait in the listen queue.
        let has_room = connections.len() < connections_max;
        let accepted = tokio::select! {
            () = port.stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if has_room => accepted,
        };
        match accepted {
            Ok((tcp, from)) => drop(connections.spawn(port.clone().serve(tcp, from))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    // The connections that remain are aborted with their set.
    let _ = tokio::time::timeout(port.limits.drain_timeout, drained).await;
}

//! The accept loop and its graceful shutdown.

use std::convert::Infallible;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::rt::Executor;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::Service;
use tracing::{debug, warn};

use crate::access::gate::{Gate, Needs, OnRefused, needs_of_status};
use crate::capacity::Capacity;
use crate::connection::{BoxError, Connection, ConnectionPermit, OnMalformed};
use crate::error::ListenError;
use crate::limits::Limits;
use crate::metrics::Gauge;
use crate::net::TcpListener;
use crate::request_body::RequestBody;
use crate::security::Security;
use crate::tasks::Tasks;

/// The delay after a failed accept. The usual cause, file descriptor exhaustion, takes time to
/// clear.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A server that is bound to its address but not yet serving requests.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    limits: Arc<Limits>,
    connections: Arc<Gauge>,
    on_malformed: Arc<OnMalformed>,
    security: Security,
    needs: Needs,
    on_refused: Arc<OnRefused>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Server {
    /// Binds to `address`. A non-loopback address requires a certificate or `insecure`.
    ///
    /// The connection limit is reduced to fit the open-file limit; see [`Capacity::reserve`].
    pub async fn bind(
        address: SocketAddr,
        security: Security,
        mut limits: Limits,
    ) -> Result<Server, ListenError> {
        security.check_address(address)?;
        let connections = Capacity::reserve(limits.connections_max).connections;
        if connections < limits.connections_max {
            let configured = limits.connections_max;
            warn!(configured, connections, "connection limit reduced; raise `ulimit -Hn`");
            limits.connections_max = connections;
        }
        let failed = |source| ListenError::Bind { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        Ok(Server {
            address: listener.local_addr().map_err(failed)?,
            listener,
            limits: Arc::new(limits),
            connections: Arc::default(),
            on_malformed: Arc::new(|from, error| debug!(%from, error, "malformed HTTP request")),
            security,
            needs: needs_of_status,
            on_refused: Arc::new(|_, _| {}),
        })
    }

    /// Returns the bound address, including the assigned port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Counts the open connections in `gauge`.
    pub fn count_connections(self, gauge: Arc<Gauge>) -> Server {
        Server { connections: gauge, ..self }
    }

    /// Calls `report` with the error for each connection that sends malformed HTTP.
    pub fn on_malformed(self, report: impl Fn(IpAddr, &str) + Send + Sync + 'static) -> Server {
        Server { on_malformed: Arc::new(report), ..self }
    }

    /// Sets the access that each route requires when authentication is enabled. By default, any
    /// authenticated caller is allowed.
    pub fn needs(self, needs: Needs) -> Server {
        Server { needs, ..self }
    }

    /// Calls `report` with the reason for each request that access control denies.
    pub fn on_refused(self, report: impl Fn(IpAddr, &str) + Send + Sync + 'static) -> Server {
        Server { on_refused: Arc::new(report), ..self }
    }

    /// Serves requests until `stop` is cancelled, then closes the listener and waits up to the
    /// drain timeout for in-flight requests. Dropping the future aborts them immediately.
    pub async fn serve<S, B>(self, service: S, stop: CancellationToken)
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error = Infallible>,
        S: Clone + Send + 'static,
        S::Future: Send,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let Server { listener, address, limits, connections, on_malformed, .. } = self;
        let Server { security, needs, on_refused, .. } = self;
        let gate = Arc::new(Gate { security, address, needs, on_refused });
        let permits = Arc::new(Semaphore::new(limits.connections_max));
        let all = Tasks::default();
        let _cut = all.cancel_on_drop();
        loop {
            // Beyond the limit, clients wait in the listen queue.
            let next = async {
                let permit = permits.clone().acquire_owned().await;
                (permit.expect("the semaphore is never closed"), listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                next = next => next,
            };
            match accepted {
                Ok((tcp, from)) => {
                    let tasks = all.of_connection();
                    let connection = Connection {
                        tcp,
                        from,
                        gate: gate.clone(),
                        limits: limits.clone(),
                        on_malformed: on_malformed.clone(),
                        place: ConnectionPermit::take(permit, connections.clone()),
                        tasks: tasks.clone(),
                        stop: stop.clone(),
                    };
                    tasks.execute(connection.serve(service.clone()));
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        // Close the listener before draining. Otherwise the kernel would keep accepting connections
        // that are never served.
        drop(listener);
        all.drain(limits.drain_timeout).await;
    }
}

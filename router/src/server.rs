//! Router startup and shutdown. Every wait on a client has a timeout, and `crate::http` handles the
//! requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use platbook_parser::model::Mapping;
use platbook_server::{Capacity, Clock, Http2Limits, SecurityFlags};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::app::App;
use crate::config::{Audit, Config, Limits};
use crate::error::RouterError;
use crate::http;
use crate::nodes::LocalNode;

/// How long shutdown waits for background body releases.
const RELEASED_WITHIN: Duration = Duration::from_millis(500);
/// Buffer size of an HTTP/1.1 connection, for request headers and responses. `http::observe`
/// enforces a lower header limit so that it can return a descriptive error.
const BUFFER_BYTES: usize = 64 << 10;

/// A router that listens but does not serve yet.
pub struct Server {
    server: platbook_server::Server,
    app: Arc<App>,
}

impl Server {
    /// Validates `config` and binds the listen address. The nodes do not need to be running yet.
    ///
    /// `mapping` locates the values for filters, and `config.fields` the ID, ZIP and modification
    /// time. `local_node` is a node in the same process, which is called directly.
    pub async fn bind(
        mut config: Config,
        mapping: Mapping,
        local_node: Option<LocalNode>,
        clock: Clock,
    ) -> Result<Server, RouterError> {
        if config.nodes.is_empty() {
            return Err(RouterError::NoNodes);
        }
        let Limits { idle_ms_max, deadline_ms_max, .. } = config.limits;
        if idle_ms_max <= deadline_ms_max {
            return Err(RouterError::Limits { idle_ms_max, deadline_ms_max });
        }
        let streams = Capacity::reserve(config.limits.connections_max).streams;
        if config.limits.followers_max > streams {
            warn!(
                configured = config.limits.followers_max,
                effective = streams,
                "limiting change streams; raise the connection or open-file limit to allow more"
            );
            config.limits.followers_max = streams;
        }
        let limits = of_connections(&config.limits);
        let security = SecurityFlags {
            tls: config.tls.clone(),
            access: config.access.clone(),
            auth: config.auth,
            insecure: config.insecure,
            audit_reads: config.audit == Audit::All,
        };
        let security = security.open(clock.clone())?;
        let server = platbook_server::Server::bind(config.listen, security.clone(), limits).await?;
        let app = App::start(
            Config { listen: server.address(), ..config },
            clock,
            security,
            local_node,
            mapping,
        )?;
        let server = server
            .needs(http::permissions::needs)
            .count_connections(app.metrics.connections.clone());
        Ok(Server { server, app })
    }

    /// Returns the bound address, including the assigned port if port 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// Serves until `shutdown`, then drains in-flight requests for a limited time.
    pub fn serve(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // Boxing compiles the future once here, rather than in every crate that awaits it.
        Box::pin(self.serve_until(shutdown))
    }

    async fn serve_until(self, shutdown: CancellationToken) {
        let Server { server, app } = self;
        let address = server.address();
        info!(%address, "router listens");
        let draining = async {
            shutdown.cancelled().await;
            app.drain();
        };
        let serving = server.serve(http::routes(app.clone()), shutdown.clone());
        // Looking up the ordering mode logs a mismatch before the first request.
        let checking = shutdown.run_until_cancelled(async {
            app.cluster_view.formed().await;
            app.ordering.mode().await
        });
        tokio::join!(draining, serving, checking);
        // The shards' sweepers complete any releases that are abandoned here.
        if tokio::time::timeout(RELEASED_WITHIN, app.shards.cleanups_done()).await.is_err() {
            debug!("timed out releasing bodies; the sweepers will release them");
        }
        app.stop();
        info!(%address, "router stopped");
    }
}

/// Extracts the connection limits from `limits`.
fn of_connections(limits: &Limits) -> platbook_server::Limits {
    platbook_server::Limits {
        connections_max: limits.connections_max,
        header_timeout: Duration::from_millis(limits.header_ms_max),
        idle_timeout: Some(Duration::from_millis(limits.idle_ms_max)),
        write_timeout: Some(Duration::from_millis(limits.stalled_reader_ms)),
        drain_timeout: Duration::from_millis(limits.drain_ms_max),
        encrypted_age_max: platbook_server::Limits::default().encrypted_age_max,
        http1_buffer_bytes: BUFFER_BYTES.max(limits.header_bytes_max as usize),
        http2: Http2Limits {
            header_bytes_max: limits.header_bytes_max,
            // A sender makes one system call per frame, and an ingester's batch has megabytes.
            frame_bytes_max: 256 << 10,
            ..Http2Limits::default()
        },
    }
}

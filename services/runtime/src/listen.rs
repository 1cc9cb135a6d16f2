//! Listener flags, probes and the metrics endpoint.
//!
//! A sink with an HTTP API flattens [`ListenArgs`] into its flags and puts [`Listener::probes`] in
//! front of its routes. A sink without one uses [`ProbeArgs`], which serves only `/healthz`,
//! `/readyz` and `/metrics`.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use platbook_client::ClientFlags;
use platbook_server::metrics::Page;
use platbook_server::{
    Clock, FullResponse, Limits, ListenError, Security, SecurityFlags, Server, Status, WithStatus,
    text,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use crate::Monitor;

/// The parts of the listener flags that differ between services.
pub trait ListenDefaults {
    /// The default of `--listen`.
    const ADDRESS: &'static str;
    /// The environment variable for `--listen`.
    const LISTEN_ENV: &'static str;
    /// The environment variable for `--insecure`.
    const INSECURE_ENV: &'static str;
}

#[derive(Debug, clap::Args)]
struct AccessArgs<D: ListenDefaults> {
    /// Access file with permissions, trusted token issuers and revocations
    #[arg(long, value_name = "FILE", env = "PLATBOOK_ACCESS")]
    access: Option<PathBuf>,
    /// Require credentials from local clients too
    #[arg(long, env = "PLATBOOK_AUTH")]
    auth: bool,
    /// Accept remote clients without TLS
    #[arg(long, env = D::INSECURE_ENV)]
    insecure: bool,
    #[arg(skip)]
    defaults: PhantomData<fn() -> D>,
}

impl<D: ListenDefaults> AccessArgs<D> {
    fn open(&self, client: &ClientFlags) -> anyhow::Result<Security> {
        let flags = SecurityFlags {
            tls: client.tls.clone().filter(|source| source.has_certificate()),
            access: self.access.clone(),
            auth: self.auth,
            insecure: self.insecure,
            audit_reads: false,
        };
        Ok(flags.open(Clock::system())?)
    }
}

/// The listener flags of a sink with an HTTP API.
#[derive(Debug, clap::Args)]
pub struct ListenArgs<D: ListenDefaults> {
    /// Address to listen on
    #[arg(long, value_name = "ADDR", env = D::LISTEN_ENV, default_value = D::ADDRESS)]
    listen: SocketAddr,
    #[command(flatten)]
    access: AccessArgs<D>,
}

impl<D: ListenDefaults> ListenArgs<D> {
    /// Binds the port. The server uses the certificate of the client's `--tls` directory, if any.
    pub async fn bind(&self, client: &ClientFlags, limits: Limits) -> anyhow::Result<Listener> {
        let security = self.access.open(client)?;
        let server = Server::bind(self.listen, security.clone(), limits).await?;
        let has_tls = client.tls.as_ref().is_some_and(|source| source.has_certificate());
        let scheme = if has_tls { "https" } else { "http" };
        Ok(Listener { url: format!("{scheme}://{}", server.address()), server, security })
    }
}

/// A bound port that is not serving yet.
#[derive(Debug)]
pub struct Listener {
    /// The server, to be given its access rules and routes.
    pub server: Server,
    /// The scheme and the bound address.
    pub url: String,
    /// The certificates and access rules of the server.
    pub security: Security,
}

impl Listener {
    /// Returns the probes to pass to `WithStatus::new` together with the service's routes.
    pub fn probes(&self, monitor: Monitor, service: Arc<dyn ServiceStatus>) -> Probes {
        Probes { monitor, service, security: self.security.clone() }
    }
}

/// A service's contribution to `/readyz` and `/metrics`.
pub trait ServiceStatus: Send + Sync {
    /// Returns the reason why the service is not ready. A service that remains useful while the
    /// store is unavailable overrides this.
    fn unready(&self, monitor: &Monitor) -> Option<String> {
        monitor.pending_restore().or_else(|| monitor.unready())
    }

    /// Writes the metrics that are specific to the service.
    fn write_metrics(&self, _page: &mut Page) {}
}

impl ServiceStatus for () {}

/// Combines the status of a service, its consumer loop and its listener.
#[derive(Clone)]
pub struct Probes {
    monitor: Monitor,
    service: Arc<dyn ServiceStatus>,
    security: Security,
}

impl Status for Probes {
    fn unready(&self) -> Option<String> {
        self.service.unready(&self.monitor)
    }

    fn metrics(&self) -> FullResponse {
        let mut page = Page::default();
        self.service.write_metrics(&mut page);
        self.monitor.write_metrics(&mut page);
        self.security.write_metrics(&mut page);
        page.put_build_info();
        page.into_response()
    }
}

/// The listener flags of a sink that serves only probes and metrics.
#[derive(Debug, clap::Args)]
pub struct ProbeArgs<D: ListenDefaults> {
    #[arg(long, value_name = "ADDR", env = D::LISTEN_ENV)]
    #[arg(help = format!(
        "Address for /healthz, /readyz and /metrics [default: {}, or a free port if that is in \
         use; none with --until-now]",
        D::ADDRESS
    ))]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    access: AccessArgs<D>,
}

impl<D: ListenDefaults> ProbeArgs<D> {
    /// Serves the probes in the background until the returned guard is dropped. A batch job
    /// listens only if `--listen` is given.
    ///
    /// # Errors
    ///
    /// Fails if an explicit address cannot be used. A problem with the default address is only
    /// logged, because it must not prevent the sink from running.
    pub async fn serve(
        &self,
        client: &ClientFlags,
        monitor: &Monitor,
        is_batch_job: bool,
    ) -> anyhow::Result<DropGuard> {
        self.serve_with(client, monitor, is_batch_job, Arc::new(())).await
    }

    /// Like [`ProbeArgs::serve`], but includes the readiness and metrics of `service`.
    pub async fn serve_with(
        &self,
        client: &ClientFlags,
        monitor: &Monitor,
        is_batch_job: bool,
        service: Arc<dyn ServiceStatus>,
    ) -> anyhow::Result<DropGuard> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        if is_batch_job && self.listen.is_none() {
            return Ok(guard);
        }
        let (server, security) = match self.bind(client).await {
            Ok(bound) => bound,
            Err(error) if self.listen.is_some() => return Err(error),
            Err(error) => {
                warn!(error = %format!("{error:#}"), "probes and metrics are disabled");
                return Ok(guard);
            }
        };
        info!(address = %server.address(), "serving probes and metrics");
        let probes = Probes { monitor: monitor.clone(), service, security };
        let not_found = tower::service_fn(|_: http::Request<platbook_server::RequestBody>| {
            let message = "not found; this port serves /healthz, /readyz and /metrics\n";
            std::future::ready(Ok::<_, Infallible>(text(404, message)))
        });
        tokio::spawn(server.serve(WithStatus::new(probes, not_found), stop));
        Ok(guard)
    }

    async fn bind(&self, client: &ClientFlags) -> anyhow::Result<(Server, Security)> {
        let address: SocketAddr = self.listen.map_or_else(|| D::ADDRESS.parse(), Ok)?;
        let security = match self.access.open(client) {
            Ok(security) => security,
            // The sink's certificate may be valid for clients only. Loopback does not need one.
            Err(_) if address.ip().is_loopback() && !self.access.auth => Security::default(),
            Err(error) => return Err(error),
        };
        let bind = |address| Server::bind(address, security.clone(), Limits::default());
        let server = match bind(address).await {
            Err(ListenError::Bind { .. }) if self.listen.is_none() => {
                bind(SocketAddr::new(address.ip(), 0)).await?
            }
            bound => bound?,
        };
        Ok((server, security))
    }
}

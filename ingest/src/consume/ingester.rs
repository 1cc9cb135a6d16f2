//! Starts the pipeline stages and drains them on shutdown.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use platbook_client::{ArgumentError, Client, ClientBuilder};
use platbook_parser::Parser;
use platbook_server::{Clock, Security, SecurityFlags, Server};
use platbook_source::SourceMapping;
use platbook_watch::{Awaited, Hold, Watch, queue_source};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::applied::AppliedObjects;
use super::form::{Form, Forms};
use super::history::Tracker;
use super::horizon::{self, Horizon};
use super::in_flight::InFlight;
use super::memory_budget::MemoryBudget;
use super::message::{self, Content, Invalid};
use super::refusals::Buckets;
use super::retries::{self, Retries};
use super::stats::Stats;
use super::{acker, poller, poster, quarantiner, status, visibility};
use super::{mapped, pointer};
use crate::config::IngestConfig;
use crate::error::IngestError;
use crate::queue::{BATCH_ENTRIES_MAX, Bodies, QueueClient, Received};

/// Capacity of the channels between stages.
const CHANNEL_MESSAGES: usize = 4_096;
/// Time allowed for returning unfinished messages, within the 10 seconds after `SIGTERM`.
const RELEASE_MAX: Duration = Duration::from_millis(1_500);
/// Maximum number of concurrent calls that return messages to the queue.
const RELEASE_CALLS_MAX: usize = 16;

/// The state that all stages share; cheap to clone.
#[derive(Clone)]
pub(super) struct Ingest(Arc<Shared>);

pub(super) struct Shared {
    pub(super) config: IngestConfig,
    pub(super) queue: QueueClient,
    pub(super) bodies: Arc<dyn Bodies>,
    pub(super) router: Client,
    pub(super) parser: Parser,
    mapping: Option<SourceMapping>,
    /// Present with `--track-history`.
    pub(super) tracker: Option<Tracker>,
    pub(super) forms: Forms,
    pub(super) clock: Clock,
    pub(super) security: Security,
    pub(super) budget: MemoryBudget,
    pub(super) in_flight: InFlight,
    pub(super) retries: Retries,
    pub(super) applied_objects: AppliedObjects,
    pub(super) buckets: Buckets,
    pub(super) horizon: Horizon,
    pub(super) stats: Stats,
    pub(super) watch: Watch,
    pub(super) hold: Hold,
    /// Cancelled when polling must stop.
    pub(super) stopping: CancellationToken,
}

impl Shared {
    /// Returns the form of a message that need not be [read](Shared::read) into a line.
    pub(super) fn form(&self, message: &Received) -> Option<Form> {
        // Both rewrite the body, which the router cannot do.
        if self.mapping.is_some() || self.tracker.is_some() {
            return None;
        }
        self.forms.choose(&self.parser, message, self.config.sequence_attribute.as_deref())
    }

    /// Reads the body of a message, or the `object` that it points to.
    pub(super) fn read(
        &self,
        message: &mut Received,
        object: Option<&[u8]>,
    ) -> Result<Content, Invalid> {
        let sequence = self.config.sequence_attribute.as_deref();
        match &self.mapping {
            Some(mapping) => mapped::read(&self.parser, mapping, message, object, sequence),
            None => Ok(message::read(&self.parser, message, object, sequence)?),
        }
    }
}

impl Deref for Ingest {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

/// An ingester that is ready to run.
pub struct Ingester {
    shared: Shared,
    server: Server,
    awaited: Option<Awaited>,
}

/// Moves messages from the queue to the router until `shutdown`, then drains within 10 s.
pub async fn run(config: IngestConfig, shutdown: CancellationToken) -> Result<(), IngestError> {
    Ingester::bind(config, None).await?.run(shutdown).await
}

impl Ingester {
    /// Checks the settings, finds credentials, and listens for health checks.
    /// `mapping` is applied to every message.
    pub async fn bind(
        config: IngestConfig,
        mapping: Option<SourceMapping>,
    ) -> Result<Ingester, IngestError> {
        check("held_bytes_max", config.held_bytes_max, MemoryBudget::LEAST_BYTES)?;
        let polls = (config.consumers * BATCH_ENTRIES_MAX) as u64;
        check("held_messages_max", config.held_messages_max as u64, polls)?;
        check("consumers", config.consumers as u64, 1)?;
        check("visibility_seconds", u64::from(config.visibility_seconds), 4)?;
        let clock = Clock::system();
        let security = SecurityFlags {
            tls: config.tls.clone(),
            insecure: config.insecure,
            ..SecurityFlags::default()
        };
        let security = security.open(clock.clone())?;
        let server = status::bind(config.listen, IngestConfig::LISTEN, &security).await?;
        let router = router(&config)?;
        let parser = Parser::try_new(config.fields.clone())?.without_summaries();
        let s3_endpoint = config.s3_endpoint_url.as_deref();
        let (queue, bodies) =
            QueueClient::connect_with_bodies(&config.queue, s3_endpoint, clock.clone()).await;
        let source = queue_source(&config.queue.queue_url);
        let shared = Shared {
            watch: Watch::new(&source, router.clone()),
            horizon: Horizon::new(&source, mapping.as_ref().map_or("", SourceMapping::id_prefix)),
            buckets: Buckets::default(),
            hold: Hold::default(),
            queue,
            bodies,
            router,
            parser,
            mapping,
            tracker: None,
            forms: Forms::default(),
            clock,
            security,
            budget: MemoryBudget::new(config.held_bytes_max, config.held_messages_max),
            in_flight: InFlight::default(),
            retries: Retries::default(),
            applied_objects: AppliedObjects::default(),
            stats: Stats::default(),
            stopping: CancellationToken::new(),
            config,
        };
        Ok(Ingester { shared, server, awaited: None })
    }

    /// Leaves the queue alone until these services have accepted the cluster, if it is empty.
    #[must_use]
    pub fn waiting_for(self, awaited: Option<Awaited>) -> Ingester {
        Ingester { awaited, ..self }
    }

    /// Sets whether listings keep the price cuts and returns that their messages reveal.
    #[must_use]
    pub fn tracking_history(mut self, is_enabled: bool) -> Ingester {
        self.shared.tracker = is_enabled.then(Tracker::default);
        self
    }

    /// Returns the address of the health and metrics server.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.address()
    }

    /// Runs until `shutdown`, and drains.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), IngestError>> {
        // Boxed, so that the future is compiled here and not in every program that awaits it.
        Box::pin(self.run_until(shutdown))
    }

    async fn run_until(self, shutdown: CancellationToken) -> Result<(), IngestError> {
        let Ingester { shared, server, awaited } = self;
        let ingest = Ingest(Arc::new(shared));
        let (address, consumers) = (server.address(), ingest.config.consumers);
        info!(%address, consumers, "ingester is running");
        let mut beside = JoinSet::new();
        beside.spawn(visibility::keep_hidden(ingest.clone()));
        beside.spawn(status::watch_queue(ingest.clone()));
        beside.spawn(ingest.watch.clone().run());
        beside.spawn(status::serve(ingest.clone(), server));
        if let Some(awaited) = &awaited {
            let released = ingest.hold.wait(awaited, &ingest.router);
            if shutdown.run_until_cancelled(released).await.is_none() {
                return Ok(());
            }
        }
        // Not earlier, because a held-back ingester must not write to the cluster.
        beside.spawn(horizon::run(ingest.clone()));
        let mut stages = start(&ingest);
        let ended = tokio::select! {
            ended = stages.join_next() => ended,
            () = shutdown.cancelled() => None,
        };
        let drain = Duration::from_secs(u64::from(ingest.config.drain_seconds));
        let deadline = Instant::now() + drain;
        ingest.stopping.cancel();
        let drained = timeout_at(deadline, async { while stages.join_next().await.is_some() {} });
        if drained.await.is_err() {
            warn!(messages = ingest.in_flight.oldest().0, "drain timed out");
            stages.shutdown().await;
        }
        beside.shutdown().await;
        let saved = horizon::flush(&ingest);
        tokio::join!(release(&ingest), ingest.watch.flush(), saved);
        info!(done = ingest.stats.done.get(), "ingester has stopped");
        if ended.is_some() { Err(IngestError::StageEnded) } else { Ok(()) }
    }
}

fn router(config: &IngestConfig) -> Result<Client, ArgumentError> {
    let mut builder = ClientBuilder::from_list(&config.router);
    if let Some(source) = &config.tls {
        builder = builder.tls_files(source.clone());
    }
    if let Some(file) = &config.bearer_file {
        builder = builder.bearer_token_file(file);
    }
    builder.build()
}

/// Starts all stages; each ends when those before it have ended and its channel is empty.
fn start(ingest: &Ingest) -> JoinSet<()> {
    let (lines, lines_out) = mpsc::channel(CHANNEL_MESSAGES);
    let (refused, refused_out) = mpsc::channel(CHANNEL_MESSAGES);
    let (settled, settled_out) = mpsc::channel(CHANNEL_MESSAGES);
    let mut stages = JoinSet::new();
    let read = pointer::Downstream { lines, refused: refused.clone(), settled: settled.clone() };
    stages.spawn(poller::run(ingest.clone(), read.clone()));
    stages.spawn(retries::run(ingest.clone(), read));
    let outlets = poster::Downstream { refused, settled: settled.clone() };
    stages.spawn(poster::run(ingest.clone(), lines_out, outlets));
    stages.spawn(quarantiner::run(ingest.clone(), refused_out, settled));
    stages.spawn(acker::run(ingest.clone(), settled_out));
    stages
}

/// Makes all unfinished messages visible in the queue immediately.
async fn release(ingest: &Ingest) {
    let handles = ingest.in_flight.release_all();
    let all = stream::iter(handles.chunks(BATCH_ENTRIES_MAX))
        .for_each_concurrent(RELEASE_CALLS_MAX, |chunk| visibility::set(ingest, chunk, 0));
    if timeout(RELEASE_MAX, all).await.is_err() {
        warn!("some messages stay hidden until their visibility timeout ends");
    }
}

fn check(name: &'static str, value: u64, least: u64) -> Result<(), IngestError> {
    if value < least { Err(IngestError::LimitTooSmall { name, least }) } else { Ok(()) }
}

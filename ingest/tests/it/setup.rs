//! A test fixture with a real feed, an ingester and a scripted router.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::scripted::{Call, Reply, Scripted, json};
use platbook_ingest::Ingester;
use platbook_ingest::config::{IngestConfig, QueueConfig};
use platbook_ingest::error::IngestError;
use platbook_ingest::queue::{Depth, QueueClient};
use platbook_protocol::TimeMs;
use platbook_queue::{Policy, ServeConfig, ServeError, Server};
use platbook_server::Clock;
use platbook_watch::Awaited;
use serde_json::{Value, json as value};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Longest wait for anything that a test expects.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().expect("an address")
}

pub(crate) struct Setup {
    pub(crate) queue: QueueClient,
    pub(crate) queue_url: String,
    pub(crate) policy: Policy,
    pub(crate) router: Scripted,
    pub(crate) feed: JoinHandle<Result<(), ServeError>>,
    pub(crate) stop_feed: CancellationToken,
}

impl Setup {
    pub(crate) async fn new<S, F>(faults: ServeConfig, script: S) -> Setup
    where
        S: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        Setup::with_age(Duration::ZERO, faults, script).await
    }

    /// Like [`Setup::new`], but every message seems to have waited for `age` when it is sent.
    pub(crate) async fn with_age<S, F>(age: Duration, faults: ServeConfig, script: S) -> Setup
    where
        S: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let system = Clock::system();
        let clock = Clock::from_fn(move || TimeMs(system.steady().0 - age.as_millis() as u64));
        let server = Server::bind_with(ServeConfig { listen: any_port(), ..faults }, clock).await;
        let server = server.expect("binds");
        let queue_url = format!("http://{}/000000000000/listings", server.local_addr());
        let stop_feed = CancellationToken::new();
        let policy = Policy::default();
        let feed = tokio::spawn(server.with_policy(policy.clone()).run(stop_feed.clone()));
        let queue = QueueClient::connect(&queue_config(&queue_url)).await;
        Setup { queue, queue_url, policy, router: Scripted::start(script).await, feed, stop_feed }
    }

    pub(crate) async fn send(&self, bodies: &[String]) {
        for chunk in bodies.chunks(10) {
            let chunk: Vec<&str> = chunk.iter().map(String::as_str).collect();
            assert!(self.queue.send(&chunk).await.expect("the send succeeds").is_empty());
        }
    }

    pub(crate) async fn ingest(&self, change: impl FnOnce(&mut IngestConfig)) -> Running {
        self.ingest_after(None, change).await
    }

    pub(crate) async fn ingest_after(
        &self,
        awaited: Option<Awaited>,
        change: impl FnOnce(&mut IngestConfig),
    ) -> Running {
        let mut config = self.config();
        change(&mut config);
        Running::start(Ingester::bind(config, None).await.expect("binds").waiting_for(awaited))
    }

    pub(crate) fn config(&self) -> IngestConfig {
        IngestConfig {
            router: self.router.url.clone(),
            queue: queue_config(&self.queue_url),
            consumers: 2,
            listen: any_port(),
            ..IngestConfig::default()
        }
    }

    /// Polls until the queue's depth satisfies `wanted`. The requests pace the loop.
    pub(crate) async fn until(&self, wanted: impl Fn(Depth) -> bool) -> Depth {
        let look = async {
            loop {
                let depth = self.queue.depth().await.expect("answers");
                if wanted(depth) {
                    return depth;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, look).await.expect("the queue reaches the expected depth")
    }

    pub(crate) async fn until_empty(&self) {
        self.until(|depth| depth == Depth::default()).await;
    }

    /// Returns all lines posted to `path` so far.
    pub(crate) fn lines(&self, path: &str) -> Vec<Value> {
        let calls = self.router.calls().into_iter().filter(|call| call.path == path);
        calls.flat_map(|call| lines_of(&call)).collect()
    }

    pub(crate) async fn end(self, running: Running) {
        running.stop.cancel();
        running.task.await.expect("no panic").expect("no failure");
        self.stop_feed.cancel();
        self.feed.await.expect("no panic").expect("no failure");
    }
}

pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) task: JoinHandle<Result<(), IngestError>>,
    pub(crate) stop: CancellationToken,
}

impl Running {
    pub(crate) fn start(ingester: Ingester) -> Running {
        let (address, stop) = (ingester.local_addr(), CancellationToken::new());
        Running { address, task: tokio::spawn(ingester.run(stop.clone())), stop }
    }

    /// Returns the raw response to `GET path`.
    pub(crate) async fn page(&self, path: &str) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = tokio::net::TcpStream::connect(self.address).await.expect("listens");
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("is sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("is answered");
        text
    }

    /// Polls until a metric has this value, and returns the metrics. The requests pace the loop.
    pub(crate) async fn until_metric(&self, name: &str, value: f64) -> String {
        let reached = async { while self.metric(name).await != value {} };
        let reached = tokio::time::timeout(TIMEOUT, reached).await;
        let page = self.page("/metrics").await;
        assert!(reached.is_ok(), "{name} is not {value} in {page}");
        page
    }

    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let text = self.page("/metrics").await;
        let line = text.lines().find(|line| line.starts_with(&format!("{name} ")));
        let number = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        number.unwrap_or_else(|| panic!("no {name} in {text}"))
    }
}

pub(crate) fn queue_config(url: &str) -> QueueConfig {
    QueueConfig { queue_url: url.to_string(), endpoint_url: None, no_sign_request: true }
}

pub(crate) fn upsert(key: usize) -> String {
    value!({"op": "upsert", "listing": {"ListingKey": key.to_string()}}).to_string()
}

pub(crate) fn lines_of(call: &Call) -> Vec<Value> {
    let text = std::str::from_utf8(&call.body).expect("text");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

pub(crate) fn key_of(line: &Value) -> String {
    line["listing"]["ListingKey"].as_str().unwrap_or_default().to_string()
}

pub(crate) fn all_done(call: &Call) -> Reply {
    json(200, value!({"applied": lines_of(call).len()}))
}

pub(crate) fn quarantined(call: &Call) -> Reply {
    json(200, value!({"quarantined": lines_of(call).len()}))
}

pub(crate) fn keys(lines: &[Value]) -> BTreeSet<String> {
    lines.iter().map(key_of).collect()
}

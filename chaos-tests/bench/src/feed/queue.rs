//! An SQS endpoint that generates messages on demand and delays every response.
//!
//! It stores nothing, so a phase of any length sees a deep backlog. It runs on a thread of its own,
//! whose CPU time is excluded from the results. Messages are never redelivered.

use std::convert::Infallible;
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use platbook_chaos_tests::operator::now_ms;
use platbook_ingest::queue::BATCH_ENTRIES_MAX;
use tokio::net::TcpListener;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use super::workload::{Traffic, Workload};
use crate::usage;

/// A phase fails if no message is deleted for this long.
const STALL_MAX: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long a poll of an empty queue waits.
const POLL_WAIT: Duration = Duration::from_secs(5);

/// The messages of one phase, which ends at whichever limit is reached first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    pub(super) traffic: Traffic,
    pub(super) latency: Duration,
    pub(super) messages_max: u64,
    pub(super) duration_max: Duration,
}

struct State {
    workload: Workload,
    phase: Option<(Phase, Instant)>,
    /// The value of `delivered` when the phase began.
    first: u64,
    delivered: u64,
    deleted: u64,
}

impl State {
    /// Returns the traffic to deliver, or `None` if the phase has no more messages.
    fn traffic(&self) -> Option<Traffic> {
        let (phase, began) = self.phase?;
        let is_open = self.delivered - self.first < phase.messages_max;
        (is_open && began.elapsed() < phase.duration_max).then_some(phase.traffic)
    }

    fn receive(&mut self) -> Vec<u8> {
        let mut out = Vec::with_capacity(160 << 10);
        out.extend_from_slice(br#"{"Messages":["#);
        for at in 0..BATCH_ENTRIES_MAX {
            let Some(traffic) = self.traffic() else { break };
            self.delivered += 1;
            let (comma, id, sent) = (if at == 0 { "" } else { "," }, self.delivered, now_ms());
            // Handles have the length of real ones. Writing to a vector cannot fail.
            let _ = write!(out, r#"{comma}{{"MessageId":"{id:036}","ReceiptHandle":"{id:0412}","#);
            let _ = write!(out, r#""Attributes":{{"SentTimestamp":"{sent}"}},"Body":""#);
            self.workload.write_next(traffic, &mut out);
            out.extend_from_slice(br#""}"#);
        }
        out.extend_from_slice(b"]}");
        out
    }
}

struct Shared {
    state: Mutex<State>,
    started: Notify,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn respond(&self, request: Request<Incoming>) -> Vec<u8> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let action = head.headers.get("x-amz-target").map_or(&[][..], |target| target.as_bytes());
        let started = self.started.notified();
        if action.ends_with(b"ReceiveMessage") && self.state().traffic().is_none() {
            // A timeout produces an empty response.
            let _ = timeout(POLL_WAIT, started).await;
        }
        let latency = self.state().phase.map(|(phase, _)| phase.latency);
        if let Some(latency) = latency.filter(|latency| !latency.is_zero()) {
            sleep(latency).await;
        }
        if action.ends_with(b"ReceiveMessage") {
            return self.state().receive();
        }
        if action.ends_with(b"DeleteMessageBatch") {
            self.state().deleted +=
                memchr::memmem::find_iter(&body, b"ReceiptHandle").count() as u64;
        }
        let depth =
            r#""ApproximateNumberOfMessages":"0","ApproximateNumberOfMessagesNotVisible":"0""#;
        format!(r#"{{"Successful":[],"Failed":[],"Attributes":{{{depth}}}}}"#).into_bytes()
    }

    async fn serve(self: Arc<Shared>, listener: std::net::TcpListener) -> std::io::Result<()> {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            let shared = self.clone();
            let service = service_fn(move |request| {
                let shared = shared.clone();
                async move {
                    let body = Bytes::from(shared.respond(request).await);
                    Ok::<_, Infallible>(Response::new(Full::new(body)))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

/// A running queue, which stops when dropped.
pub(super) struct Queue {
    pub(super) url: String,
    shared: Arc<Shared>,
    /// The path of the thread's directory below `/proc`.
    thread: String,
    _stop: oneshot::Sender<()>,
}

impl Queue {
    pub(super) async fn start(workload: Workload) -> anyhow::Result<Queue> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let url = format!("http://{}/000000000000/listings", listener.local_addr()?);
        let state = Mutex::new(State { workload, phase: None, first: 0, delivered: 0, deleted: 0 });
        let shared = Arc::new(Shared { state, started: Notify::new() });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ((stop, stopped), (named, name)) = (oneshot::channel(), oneshot::channel());
        let serving = shared.clone().serve(listener);
        std::thread::spawn(move || {
            drop(named.send(std::fs::read_link("/proc/thread-self")));
            runtime.block_on(async {
                tokio::select! {
                    Err(error) = serving => tracing::error!(%error, "the queue has failed"),
                    _ = stopped => {}
                }
            });
        });
        let thread = name.await?.context("identifying the queue's thread")?.display().to_string();
        Ok(Queue { url, shared, thread, _stop: stop })
    }

    /// Returns the CPU time of the queue.
    pub(super) fn cpu(&self) -> anyhow::Result<Duration> {
        Ok(usage::of_task(&self.thread)?.cpu)
    }

    /// Delivers the messages of a phase, and returns their number once all have been deleted.
    pub(super) async fn run(&self, phase: Phase) -> anyhow::Result<u64> {
        self.begin(phase);
        self.shared.started.notify_waiters();
        self.drained().await
    }

    /// Like [`Queue::run`], but releases one message per `interval`, however slow the consumer is.
    pub(super) async fn trickle(&self, phase: Phase, interval: Duration) -> anyhow::Result<u64> {
        self.begin(Phase { messages_max: 0, ..phase });
        let mut ticks = tokio::time::interval(interval);
        for _ in 0..phase.messages_max {
            ticks.tick().await;
            if let Some((released, _)) = &mut self.shared.state().phase {
                released.messages_max += 1;
            }
            // Waking every poll would charge the consumer for empty responses.
            self.shared.started.notify_one();
        }
        self.drained().await
    }

    /// Returns the number of messages so far that had a new version of their listing.
    pub(super) fn changes(&self) -> u64 {
        self.shared.state().workload.changes()
    }

    fn begin(&self, phase: Phase) {
        let mut state = self.shared.state();
        (state.first, state.phase) = (state.delivered, Some((phase, Instant::now())));
    }

    async fn drained(&self) -> anyhow::Result<u64> {
        let mut progress = (0, Instant::now());
        loop {
            sleep(CHECK_INTERVAL).await;
            let state = self.shared.state();
            if state.traffic().is_none() && state.deleted >= state.delivered {
                ensure!(state.deleted > state.first, "no message was consumed");
                return Ok(state.delivered - state.first);
            }
            if state.deleted != progress.0 {
                progress = (state.deleted, Instant::now());
            }
            let held = state.delivered - state.deleted;
            ensure!(progress.1.elapsed() < STALL_MAX, "the consumer stalled with {held} messages");
        }
    }
}

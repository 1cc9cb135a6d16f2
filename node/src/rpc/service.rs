//! Routes HTTP requests to RPC handlers, enforces limits and encodes responses.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use super::lookup::look_up;
use super::relay::relay;
use super::snapshot::receive_snapshot;
use super::{
    agreement, backup, bundle, checkpoints, consumer_groups, control, data, follow, health,
    history, listings, ordering, placement, repair, scan,
};
use crate::cluster_view::{NODE_HEADER, levels_of};
use crate::dictionaries::Dictionaries;
use crate::node::Node;
use crate::peer::{link, snapshot};
use crate::raft::serve;
use crate::rejections::{Caller, RejectionKind};
use bincode::Encode;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use platbook_engine::store::ShardStore;
use platbook_protocol::NodeId;
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::level::Levels;
use platbook_protocol::rpc::RpcError;
use platbook_server::local_calls::AnswerCalls;
use platbook_server::relay::RELAY_PATH;
use platbook_server::trace::{Span, Traces, within};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// An HTTP response with a streaming body.
pub(crate) type RpcResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Largest request body, in bytes: a full batch, or one operation with a listing of 1 MiB.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Time a request's body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum deadline that a caller may request.
const DEADLINE_MS_MAX: u32 = 10 * 60 * 1000;
/// The retry delay suggested with `Overloaded`.
const RETRY_AFTER_MS: u32 = 100;
/// Bytes of request memory per semaphore permit.
const MEMORY_UNIT: u64 = 1024;

/// The name of the node's trace span.
const RESPONSE: &str = "answer a call";

/// The RPC service of a node. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Service {
    node: Arc<Node>,
    memory: Arc<Semaphore>,
    dictionaries: Dictionaries,
}

impl Service {
    /// Creates the service. `request_bytes_max` limits the total size of buffered request bodies.
    pub(crate) fn new(node: Arc<Node>, request_bytes_max: u64) -> Service {
        let units = (request_bytes_max / MEMORY_UNIT).min(Semaphore::MAX_PERMITS as u64);
        let memory = Arc::new(Semaphore::new(units as usize));
        Service { node, memory, dictionaries: Dictionaries::default() }
    }

    /// Handles a request. Invalid input produces an error response and never fails the node.
    pub(crate) async fn handle(self, from: IpAddr, request: Request<Incoming>) -> RpcResponse {
        let path = request.uri().path().to_string();
        match (request.method(), path.as_str()) {
            (&Method::POST, path) if path.starts_with("/rpc/") || path.starts_with("/raft/") => {
                self.dispatch(from, request).await
            }
            (&Method::PUT, RELAY_PATH) => self.dispatch(from, request).await,
            _ => text(StatusCode::NOT_FOUND, "this is a storage node: send requests to a router\n"),
        }
    }

    /// Returns the node being served.
    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Records a connection that sent invalid HTTP.
    pub(crate) fn on_garbage(&self, from: IpAddr, what: &str) {
        let caller = Caller { address: from, node: None };
        self.node.rejections().note(caller, RejectionKind::Transport, what);
    }

    /// Records a caller with missing or insufficient credentials.
    pub(crate) fn on_refused(&self, from: IpAddr, why: &str) {
        let caller = Caller { address: from, node: None };
        self.node.rejections().note(caller, RejectionKind::Credentials, why);
    }

    async fn dispatch(self, from: IpAddr, request: Request<Incoming>) -> RpcResponse {
        let path = request.uri().path().to_string();
        let caller = Caller { address: from, node: peer_of(request.headers()) };
        let objection = self.node.cluster_view().objection(&path, request.headers());
        if let Some((kind, objection)) = objection {
            self.node.rejections().note(caller, kind, &objection);
            return text(StatusCode::FORBIDDEN, objection);
        }
        match path.as_str() {
            link::LINK_PATH => {
                let (groups, rejections) = (self.node.raft_groups(), self.node.rejections());
                let body = request.into_body();
                let held = caller.node.and_then(|node| self.node.peers().on_incoming(node));
                let responses =
                    serve::serve(caller, body, groups.clone(), rejections.clone(), held);
                Response::new(link::body_of(responses))
            }
            RELAY_PATH => relay(&self.node, from, request).await,
            snapshot::SNAPSHOT_PATH => receive_snapshot(&self.node, request).await,
            _ => self.call(caller, &path, request).await,
        }
    }

    async fn call(&self, caller: Caller, path: &str, request: Request<Incoming>) -> RpcResponse {
        let node = &self.node;
        let levels = levels_of(request.headers()).unwrap_or(Levels::SPOKEN);
        let span = Span::of_call(RESPONSE, request.headers());
        let name = path.strip_prefix("/rpc/").unwrap_or_default();
        let (body, memory) = match self.read_body(request).await {
            Ok(read) => read,
            Err(refusal) if name == "bundle" => return self.refuse_bundle(caller, refusal),
            Err(refusal) => {
                return bytes(StatusCode::OK, self.encoded::<()>(caller, Err(refusal)));
            }
        };
        match name {
            "bundle" => self.bundle(caller, levels, &body, memory).await,
            "rescan" => scan::rescan(node, caller, body).await,
            "scan-shard" => scan::scan_shard(node, caller, body).await,
            "resume-scan" => scan::resume_scan(node, caller, body).await,
            "follow-eras" => follow::follow_eras(node, caller, body).await,
            _ => match traced(span, name, self.response_to(caller, levels, name, body)).await {
                Some(response) => bytes(StatusCode::OK, response),
                None => text(StatusCode::NOT_FOUND, format!("unknown RPC: {path}")),
            },
        }
    }

    async fn bundle(
        &self,
        caller: Caller,
        levels: Levels,
        body: &Bytes,
        memory: OwnedSemaphorePermit,
    ) -> RpcResponse {
        let calls = match bundle::unpack(body) {
            Ok(calls) => calls,
            Err(refusal) => return self.refuse_bundle(caller, refusal),
        };
        // The body stays in memory until its last call ends.
        let shared = Arc::new((self.clone(), memory));
        let mut running = Vec::with_capacity(calls.len());
        for (name, request) in calls {
            let shared = shared.clone();
            running.push(Box::pin(async move {
                let response = shared.0.response_to(caller, levels, name, request).await;
                response.expect("every call that a bundle may carry has a handler")
            }));
        }
        bundle::respond(running).await
    }

    fn refuse_bundle(&self, caller: Caller, refusal: RpcError) -> RpcResponse {
        bundle::refuse(self.encoded::<()>(caller, Err(refusal)))
    }

    /// Runs a non-streaming RPC and returns its encoded response, or `None` if `name` is unknown.
    async fn response_to(
        &self,
        caller: Caller,
        levels: Levels,
        name: &str,
        body: Bytes,
    ) -> Option<Bytes> {
        let Service { node, dictionaries, .. } = self;
        Some(match name {
            "propose" => self.encoded(caller, data::propose(node, dictionaries, body).await),
            "propose-named" => self.encoded(caller, data::named(node, dictionaries, body).await),
            "zip-eras" => self.encoded(caller, data::zip_eras(node, body).await),
            "history" => self.encoded(caller, history::check(node, body).await),
            "history-ends" => self.encoded(caller, history::ends(node, &body)),
            "system-history" => self.encoded(caller, history::check_system(node, body).await),
            "applied-history" => self.encoded(caller, history::applied(node, body).await),
            "command-sum" => self.encoded(caller, history::command_sum(node, &body)),
            "declare-rewind" => self.encoded(caller, history::declare(node, body).await),
            "registers" => self.encoded(caller, data::registers(node, body).await),
            "listings" => self.encoded(caller, listings::listings(node, body).await),
            "rows" => self.encoded(caller, data::rows(node, body).await),
            "list" => self.encoded(caller, data::list(node, body).await),
            "explain" => self.encoded(caller, look_up(node, body, ShardStore::winners).await),
            "quarantined" => {
                self.encoded(caller, look_up(node, body, ShardStore::find_quarantined).await)
            }
            "ordering-page" => self.encoded(caller, backup::ordering_page(node, body).await),
            "restore-point" => self.encoded(caller, backup::restore_point(node, body).await),
            "newest-change" => self.encoded(caller, follow::newest_change(node, body).await),
            "request-group" => self.encoded(caller, consumer_groups::request(node, body).await),
            "groups" => self.encoded(caller, consumer_groups::groups(node, body).await),
            "offsets" => self.encoded(caller, consumer_groups::offsets(node, body).await),
            "change-at" => self.encoded(caller, consumer_groups::change_at(node, body).await),
            "change-checkpoint" => self.encoded(caller, checkpoints::change(node, body).await),
            "checkpoint" => self.encoded(caller, checkpoints::get(node, body).await),
            "checkpoints" => self.encoded(caller, checkpoints::list(node, body).await),
            "map" => self.encoded(caller, control::map(node, levels, body).await),
            "dictionary" => self.encoded(caller, control::dictionary(node, body).await),
            "put-dictionary" => self.encoded(caller, control::put_dictionary(node, body).await),
            "ordering" => self.encoded(caller, ordering::resolve(node, body).await),
            "next-incarnation" => self.encoded(caller, control::next_incarnation(node, body).await),
            "put-map" => self.encoded(caller, control::put_map(node, body).await),
            "clock" => self.encoded(caller, control::clock(node, body).await),
            "time" => self.encoded(caller, repair::time(node, caller, body)),
            "repair" => self.encoded(caller, repair::repair(node, body).await),
            "hello" => self.encoded(caller, control::hello(node, body).await),
            "form" => self.encoded(caller, control::form(node, body).await),
            "levels" => self.encoded(caller, control::levels(node, body)),
            "resources" => self.encoded(caller, control::resources(node, body)),
            "prepare-level" => self.encoded(caller, control::prepare_level(node, body).await),
            "raise-level" => self.encoded(caller, control::raise_level(node, body).await),
            "status" => self.encoded(caller, control::status(node, body).await),
            "hash-shard" => self.encoded(caller, control::hash_shard(node, body).await),
            "transfer" => self.encoded(caller, control::transfer(node, body).await),
            "replace-replica" => self.encoded(caller, control::replace_replica(node, body).await),
            "capture" => self.encoded(caller, health::capture(node, body).await),
            "hash-range" => self.encoded(caller, health::hash_range(node, body).await),
            "check-contents" => self.encoded(caller, health::check_contents(node, body)),
            "diverged" => self.encoded(caller, health::diverged(node, body)),
            "lateness" => self.encoded(caller, health::lateness(node, body)),
            "problems" => self.encoded(caller, health::problems(node, body)),
            "progress" => self.encoded(caller, health::progress(node, body)),
            // The box keeps these large futures out of that of every other call.
            _ => return Box::pin(self.maintain(caller, name, body)).await,
        })
    }

    /// Like [`Service::response_to`], for the RPCs that place replicas and repair rows.
    async fn maintain(&self, caller: Caller, name: &str, body: Bytes) -> Option<Bytes> {
        let node = &self.node;
        Some(match name {
            "realign" => self.encoded(caller, agreement::realign(node, body).await),
            "compare-rows" => self.encoded(caller, agreement::compare_rows(node, body).await),
            "measures" => self.encoded(caller, placement::measures(node, body).await),
            "order" => self.encoded(caller, placement::order(node, body).await),
            "prepare-split" => self.encoded(caller, placement::prepare_split(node, body).await),
            "plan" => self.encoded(caller, placement::plan(node, body).await),
            _ => return None,
        })
    }

    /// Encodes an RPC response.
    fn encoded<T: Encode>(&self, caller: Caller, response: Result<T, RpcError>) -> Bytes {
        if let Err(refusal) = &response {
            note_bad(&self.node, caller, refusal);
        }
        codec::encode(&response).into()
    }

    /// Reserves memory for a request, or fails with `Overloaded`.
    fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, RpcError> {
        let units = (bytes / MEMORY_UNIT + 1).min(u64::from(u32::MAX)) as u32;
        let full = |_| RpcError::Overloaded { retry_after_ms: RETRY_AFTER_MS };
        self.memory.clone().try_acquire_many_owned(units).map_err(full)
    }

    /// Reads a body within the size and time limits. The permit accounts for its memory.
    async fn read_body(
        &self,
        request: Request<Incoming>,
    ) -> Result<(Bytes, OwnedSemaphorePermit), RpcError> {
        let announced = request
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<u64>().ok())
            .unwrap_or(REQUEST_BYTES_MAX as u64);
        let permit = self.reserve(announced)?;
        let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect();
        match tokio::time::timeout(BODY_TIMEOUT, body).await {
            Ok(Ok(body)) => Ok((body.to_bytes(), permit)),
            Ok(Err(error)) => {
                let reason =
                    format!("cannot read the body (limit {REQUEST_BYTES_MAX} bytes): {error}");
                Err(RpcError::BadRequest { reason })
            }
            Err(_) => {
                let reason = "timed out reading the request body".to_string();
                Err(RpcError::BadRequest { reason })
            }
        }
    }
}

/// An in-process router shares the request memory limit with remote ones.
impl AnswerCalls for Service {
    fn answer(&self, name: &str, request: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let (service, name) = (self.clone(), name.to_string());
        let caller = Caller { address: Ipv4Addr::LOCALHOST.into(), node: None };
        let span = Traces::current().map(|traces| Span::begin(RESPONSE, &traces));
        Box::pin(async move {
            let _memory = match service.reserve(request.len() as u64) {
                Ok(permit) => permit,
                Err(refusal) => return Some(service.encoded::<()>(caller, Err(refusal))),
            };
            traced(span, &name, service.response_to(caller, Levels::SPOKEN, &name, request)).await
        })
    }
}

/// Runs a handler within the caller's trace.
async fn traced<T>(span: Option<Span>, name: &str, responding: impl Future<Output = T>) -> T {
    let Some(mut span) = span else { return responding.await };
    span.note("rpc.method", name);
    within(Some(span.traces()), responding).await
}

/// Records a request that a compatible cluster member would never send.
pub(super) fn note_bad(node: &Node, caller: Caller, refusal: &RpcError) {
    if let RpcError::BadRequest { reason } = refusal {
        node.rejections().note(caller, RejectionKind::Request, reason);
    }
}

fn peer_of(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(NODE_HEADER)?.to_str().ok()?.parse().ok().map(NodeId)
}

pub(super) fn bytes(status: StatusCode, body: Bytes) -> RpcResponse {
    let mut response = Response::new(Full::new(body).boxed_unsync());
    *response.status_mut() = status;
    response
}

/// Builds a plain-text response.
pub(super) fn text(status: StatusCode, body: impl Into<String>) -> RpcResponse {
    platbook_server::text(status.as_u16(), body).map(BodyExt::boxed_unsync)
}

/// Converts a decoding error to `BadRequest`, which guarantees that the request had no effect.
pub(super) fn bad_request(error: CodecError) -> RpcError {
    RpcError::BadRequest { reason: error.to_string() }
}

/// Converts the caller's timeout to a deadline, capped at the maximum.
pub(super) fn deadline(ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(u64::from(ms.min(DEADLINE_MS_MAX)))
}

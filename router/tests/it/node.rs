//! Nodes in this process: they serve one [`State`] over HTTP/2, with injected faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use bincode::Encode;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use platbook_protocol::agreement::calls::Difference;
use platbook_protocol::bundle::{BundledCall, push_reply};
use platbook_protocol::command::{self, Operations};
use platbook_protocol::history::calls::{
    FollowEras, HistoryEnd, ProposeNamed, ZIP_ERAS_HEADER, ZipEras,
};
use platbook_protocol::history::{Era, Point};
use platbook_protocol::ordering::ResolveOrdering;
use platbook_protocol::replication::{NodeProgress, ReplicaProgress, ReplicaState, Voting};
use platbook_protocol::rpc::lookup::LookUp;
use platbook_protocol::rpc::scan::Rescan;
use platbook_protocol::rpc::{
    GetDictionary, GetMap, List, ListKind, ListPage, MapAnswer, NodeStatus, PutDictionary,
    ReadRegisters, ReadRows, ReadZipState, ReplicaStatus, RpcError,
};
use platbook_protocol::time::TimeAnswer;
use platbook_protocol::{NodeId, Seq, ShardId, Slot, TimeMs, codec};
use platbook_router::config::Limits;
use platbook_router::{Config, Server};
use platbook_server::Clock;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::feed::Feed;
use crate::state::State;

/// The fault of one call.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// Handles the call normally.
    None,
    /// Returns this error.
    Refuse(RpcError),
    /// Executes the call, then resets the stream before responding.
    DoAndBreak,
    /// Resets the stream without executing the call.
    Break,
    /// Never responds.
    Hang,
    /// Truncates a scan after this many bytes.
    CutScan(usize),
}

/// The state that the nodes share.
pub(crate) struct Shared {
    pub(crate) state: State,
    /// The leader of every shard.
    pub(crate) leader: NodeId,
    /// Their change streams.
    pub(crate) feed: Feed,
    /// Unreachable nodes.
    pub(crate) away: BTreeSet<NodeId>,
    /// Pending faults by RPC name.
    faults: BTreeMap<&'static str, VecDeque<Fault>>,
    /// Calls so far.
    calls: BTreeMap<String, usize>,
}

/// A cluster with a router in front of it.
pub(crate) struct Cluster {
    shared: Arc<Mutex<Shared>>,
    stop: CancellationToken,
    pub(crate) client: Client,
}

impl Cluster {
    /// One node and a router.
    pub(crate) async fn start() -> Cluster {
        Cluster::with(1, Limits::default()).await
    }

    /// Starts the given number of nodes, and a router with the given limits.
    pub(crate) async fn with(nodes: usize, limits: Limits) -> Cluster {
        Cluster::configured(nodes, Config { limits, ..Config::default() }).await
    }

    /// Starts the given number of nodes, and a router with the given configuration.
    pub(crate) async fn configured(nodes: usize, config: Config) -> Cluster {
        let mut listeners = Vec::new();
        for _ in 0..nodes {
            listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
        }
        let address = |l: &TcpListener| l.local_addr().expect("it is bound").to_string();
        let addresses: Vec<String> = listeners.iter().map(address).collect();
        let shared = Arc::new(Mutex::new(Shared {
            state: State::new(&addresses, 4),
            leader: NodeId(1),
            feed: Feed::default(),
            away: BTreeSet::new(),
            faults: BTreeMap::new(),
            calls: BTreeMap::new(),
        }));
        let stop = CancellationToken::new();
        for (i, listener) in listeners.into_iter().enumerate() {
            tokio::spawn(serve(listener, NodeId(i as u64 + 1), shared.clone(), stop.clone()));
        }
        let client = router(Config { nodes: addresses, ..config }, stop.clone()).await;
        Cluster { shared, stop, client }
    }

    pub(crate) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("the lock is not poisoned")
    }

    /// Injects one fault into each of the next calls to `name`.
    pub(crate) fn fail(&self, name: &'static str, faults: impl IntoIterator<Item = Fault>) {
        self.shared().faults.entry(name).or_default().extend(faults);
    }

    /// How often `name` was called.
    pub(crate) fn calls(&self, name: &str) -> usize {
        self.shared().calls.get(name).copied().unwrap_or(0)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Starts a router for the nodes in `config`.
pub(crate) async fn router(config: Config, stop: CancellationToken) -> Client {
    let listen = "127.0.0.1:0".parse().expect("an address");
    let config = Config { listen, ..config };
    let server =
        Server::bind(config, Default::default(), None, Clock::system()).await.expect("a free port");
    let address = server.address();
    tokio::spawn(server.serve(stop));
    Client::new(address)
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

async fn serve(
    listener: TcpListener,
    me: NodeId,
    shared: Arc<Mutex<Shared>>,
    stop: CancellationToken,
) {
    loop {
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted.expect("accepting works"),
            () = stop.cancelled() => return,
        };
        stream.set_nodelay(true).expect("the socket is open");
        let (shared, stop) = (shared.clone(), stop.clone());
        tokio::spawn(async move {
            let service = service_fn(move |request| respond(request, me, shared.clone()));
            let connection = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                // The router hangs up when its test ends.
                _ended = connection => {}
                () = stop.cancelled() => {}
            }
        });
    }
}

/// A service error that resets the stream.
#[derive(Debug, thiserror::Error)]
#[error("injected fault")]
struct Broken;

async fn respond(
    request: Request<Incoming>,
    me: NodeId,
    shared: Arc<Mutex<Shared>>,
) -> Result<Response<Body>, Broken> {
    let name = request.uri().path().strip_prefix("/rpc/").expect("a call").to_string();
    let body = request.into_body().collect().await.map_err(|_| Broken)?.to_bytes();
    if name == "bundle" {
        return Ok(bundle(&body, me, &shared));
    }
    call(name, body, me, shared).await
}

/// Replies to each call of a bundle as it ends. A broken call gets no reply.
fn bundle(body: &Bytes, me: NodeId, shared: &Arc<Mutex<Shared>>) -> Response<Body> {
    let calls: Vec<BundledCall<'_>> = codec::decode_versioned_borrowed(body).expect("encoded");
    let reply = |(index, one): (u32, BundledCall<'_>)| {
        let response = call(one.name.to_string(), body.slice_ref(one.request), me, shared.clone());
        async move {
            let response = response.await.ok()?.into_body().collect().await.ok()?.to_bytes();
            let mut reply = Vec::new();
            push_reply(index, &response, &mut reply);
            Some(Ok(Frame::data(Bytes::from(reply))))
        }
    };
    let replies: FuturesUnordered<_> = (0..).zip(calls).map(reply).collect();
    Response::new(StreamBody::new(replies.filter_map(std::future::ready)).boxed_unsync())
}

async fn call(
    name: String,
    body: Bytes,
    me: NodeId,
    shared: Arc<Mutex<Shared>>,
) -> Result<Response<Body>, Broken> {
    let fault = {
        let mut shared = shared.lock().expect("the lock is not poisoned");
        if shared.away.contains(&me) {
            return Err(Broken);
        }
        *shared.calls.entry(name.clone()).or_default() += 1;
        shared.faults.get_mut(name.as_str()).and_then(VecDeque::pop_front)
    };
    match fault {
        None | Some(Fault::None) => Ok(carry_out(&name, &body, me, &shared, usize::MAX)),
        Some(Fault::Refuse(refusal)) => Ok(refused(&name, refusal)),
        Some(Fault::DoAndBreak) => {
            carry_out(&name, &body, me, &shared, usize::MAX);
            Err(Broken)
        }
        Some(Fault::Break) => Err(Broken),
        Some(Fault::Hang) => std::future::pending().await,
        Some(Fault::CutScan(bytes)) => Ok(carry_out(&name, &body, me, &shared, bytes)),
    }
}

fn carry_out(
    name: &str,
    body: &Bytes,
    me: NodeId,
    shared: &Mutex<Shared>,
    scan_bytes_max: usize,
) -> Response<Body> {
    let mut shared = shared.lock().expect("the lock is not poisoned");
    let leader = shared.leader;
    if let Some(response) = of_any_node(name, body, me, &shared) {
        return response;
    }
    if me != leader {
        return refused(name, RpcError::NotLeader { shard: ShardId(1), leader: Some(leader) });
    }
    let (kept, newest) = (shared.feed.of(me), shared.feed.newest());
    let state = &mut shared.state;
    match name {
        "newest-change" => encoded(&Ok::<_, RpcError>(newest)),
        "change-at" => encoded(&Ok::<_, RpcError>(kept.before_all())),
        // These nodes are never rewound, and have one era.
        "history" => encoded(&Ok::<_, RpcError>(Some(Point { era: Era::default(), seq: Seq(0) }))),
        "system-history" => encoded(&Ok::<_, RpcError>(true)),
        "restore-point" => encoded(&Ok::<_, RpcError>((&state.map, None::<String>))),
        "quarantined" => {
            let asked: LookUp = codec::decode(body).expect("encoded");
            encoded(&Ok::<_, RpcError>(state.quarantine.get(&asked.key)))
        }
        "put-dictionary" => encoded(&Ok::<_, RpcError>(put_dictionary(state, body))),
        "ordering" => {
            let asked: ResolveOrdering = codec::decode(body).expect("encoded");
            encoded(&Ok::<_, RpcError>(asked.proposed))
        }
        "propose-named" => encoded(&Ok::<_, RpcError>(Some(propose(state, body)))),
        "registers" => {
            let asked: ReadRegisters<'_> = codec::decode_versioned_borrowed(body).expect("encoded");
            let views: Vec<_> = asked.ids.iter().map(|id| state.register(id)).collect();
            encoded(&Ok::<_, RpcError>(views))
        }
        "listings" => {
            let asked: ReadRegisters<'_> = codec::decode_versioned_borrowed(body).expect("encoded");
            let views: Vec<_> = asked.ids.iter().map(|id| state.listing(asked.shard, id)).collect();
            encoded(&Ok::<_, RpcError>(views))
        }
        "rows" => {
            let asked: ReadRows<'_> = codec::decode_versioned_borrowed(body).expect("encoded");
            let views: Vec<_> = asked.rows.iter().map(|(zip, id)| state.row(*zip, id)).collect();
            encoded(&Ok::<_, RpcError>(views))
        }
        "zip-eras" => {
            let asked: ReadZipState = codec::decode(body).expect("encoded");
            encoded(&Ok::<_, RpcError>((state.zip_state(asked.zip), ZipEras::default())))
        }
        "rescan" => {
            // Sending every row is valid, whichever ranges the router knows.
            let Rescan { scan: asked, .. } = codec::decode(body).expect("encoded");
            let mut stream = head(&Ok(state.zip_state(asked.zip)));
            let rows = state.scan(&asked);
            stream.extend_from_slice(&rows[..rows.len().min(scan_bytes_max)]);
            let chunk = Ok(Frame::data(Bytes::from(stream)));
            let body = StreamBody::new(futures_util::stream::iter([chunk])).boxed_unsync();
            let eras = ZipEras::default().to_header();
            Response::builder().header(ZIP_ERAS_HEADER, eras).body(body).expect("a response")
        }
        "realign" => encoded(&Ok::<_, RpcError>(Vec::<Difference>::new())),
        "list" => encoded(&Ok::<_, RpcError>(list(state, body))),
        other => panic!("the router called {other}"),
    }
}

/// Responds to the calls that need no leader.
fn of_any_node(name: &str, body: &Bytes, me: NodeId, shared: &Shared) -> Option<Response<Body>> {
    let Shared { state, leader, feed, .. } = shared;
    Some(match name {
        "follow-eras" => {
            let asked: FollowEras = codec::decode(body).expect("encoded");
            Response::new(Full::new(feed.of(me).follow(&asked.follow).into()).boxed_unsync())
        }
        "map" => map(state, body, *leader),
        "status" => encoded(&Ok::<_, RpcError>(status(state, me, *leader))),
        "progress" => {
            let (current, voting) = (ReplicaState::Current, Voting::Yes);
            let progress =
                ReplicaProgress { state: current, voting, lag_entries: Some(0), lag_ms: Some(0) };
            let replicas = status(state, me, *leader).replicas;
            let own = replicas.iter().map(|one| (one.replica, progress)).collect();
            encoded(&Ok::<_, RpcError>(NodeProgress { own, ..NodeProgress::default() }))
        }
        "problems" => encoded(&Ok::<_, RpcError>(Vec::<String>::new())),
        "history-ends" => encoded(&Ok::<_, RpcError>(Vec::<HistoryEnd>::new())),
        "time" => {
            let now = Some(Clock::system().wall());
            encoded(&Ok::<_, RpcError>(TimeAnswer { now, ..TimeAnswer::default() }))
        }
        "dictionary" => {
            let asked: GetDictionary = codec::decode(body).expect("encoded");
            encoded(&Ok::<_, RpcError>(state.dictionaries.get(asked.id as usize - 1).cloned()))
        }
        _ => return None,
    })
}

fn put_dictionary(state: &mut State, body: &Bytes) -> u32 {
    let request: PutDictionary = codec::decode(body).expect("encoded");
    if request.latest == state.dictionaries.len() as u32 {
        state.dictionaries.push(request.bytes);
    }
    state.dictionaries.len() as u32
}

fn map(state: &State, body: &Bytes, leader: NodeId) -> Response<Body> {
    let _asked: GetMap = codec::decode(body).expect("encoded");
    let leaders = state.map.shards.iter().map(|shard| (shard.id, Some(leader))).collect();
    let (map, dictionary) = (Some(state.map.clone()), state.dictionaries.len() as u32);
    encoded(&Ok::<_, RpcError>(MapAnswer { map, leaders, dictionary }))
}

fn propose(state: &mut State, body: &Bytes) -> command::Response {
    let named: ProposeNamed<'_> = codec::decode_versioned_borrowed(body).expect("encoded");
    let asked = named.propose;
    let ops = Operations::proposed(asked.ops).map(|op| op.expect("the router encodes operations"));
    let outcomes: Vec<_> = ops.map(|op| state.apply(op)).collect();
    assert_eq!(outcomes.len(), asked.count as usize);
    command::Response::new(outcomes)
}

fn list(state: &State, body: &Bytes) -> ListPage {
    let asked: List = codec::decode(body).expect("encoded");
    let is_here = |key: &str| {
        let shard = state.map.shard_of(Slot::of(key.as_bytes())).expect("all slots are owned");
        shard.id == asked.shard && asked.after.as_deref().is_none_or(|after| key > after)
    };
    let limit = asked.limit as usize;
    match asked.kind {
        ListKind::Quarantine => {
            let found = state.quarantine.iter().filter(|(key, _)| is_here(key)).take(limit);
            ListPage::Quarantine(found.map(|(k, v)| (k.clone(), v.clone())).collect())
        }
        ListKind::Suspects => {
            let found = state.suspects.iter().filter(|(key, _)| is_here(key)).take(limit);
            let entry = |(k, (why, at)): (&String, &(_, TimeMs))| (k.clone(), *why, *at);
            ListPage::Suspects(found.map(entry).collect())
        }
    }
}

fn status(state: &State, me: NodeId, leader: NodeId) -> NodeStatus {
    let replica = |shard: ShardId| {
        let replica = state.map.replica_on(shard, me)?;
        Some(ReplicaStatus {
            shard,
            replica: replica.id,
            role: if me == leader { "leader" } else { "follower" }.to_string(),
            term: 1,
            leader: Some(leader),
            last_log: 5,
            applied: 5,
            seq: Seq(u64::MAX),
            fault: None,
            content: None,
        })
    };
    NodeStatus {
        node: me,
        replicas: state.map.shards.iter().filter_map(|shard| replica(shard.id)).collect(),
        clock_offset_ms: 0,
        read_only: false,
        fsyncs: 0,
        scrubbed: None,
        damage: None,
    }
}

fn refused(name: &str, refusal: RpcError) -> Response<Body> {
    match name {
        "rescan" => Response::new(Full::new(Bytes::from(head(&Err(refusal)))).boxed_unsync()),
        _ => encoded(&Err::<(), RpcError>(refusal)),
    }
}

fn head(response: &Result<platbook_protocol::rpc::ZipState, RpcError>) -> Vec<u8> {
    let encoded = codec::encode(response);
    let mut head = (encoded.len() as u32).to_le_bytes().to_vec();
    head.extend_from_slice(&encoded);
    head
}

fn encoded<T: Encode>(reply: &Result<T, RpcError>) -> Response<Body> {
    let mut response = Response::new(Full::new(codec::encode(reply).into()).boxed_unsync());
    *response.status_mut() = StatusCode::OK;
    response
}

//! Three Platbook nodes and a router on loopback, written to by the client library.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use bytes::{BufMut, Bytes, BytesMut};
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::status::Status;
use platbook_chaos_tests::{Cluster, Layout, Process, Scrape, wait};
use platbook_client::{Client, ClientBuilder, Outcome};
use platbook_program::sibling::{self, Missing};

use super::certificates;
use super::drive::{Listing, Sink};
use super::usage::Servers;

/// Number of multiplexed client connections.
const CONNECTIONS: usize = 8;
/// Timeout for training the first dictionary.
const TRAINED_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for leader election.
const LED_WITHIN: Duration = Duration::from_secs(10);
/// The environment variable that enables a node's embedded router.
const NODE_ROUTER: &str = "PLATBOOK_NODE_ROUTER";
/// The request deadline, chosen to outlast a run.
const DEADLINE: Duration = Duration::from_secs(60);

/// Locates the `platbook` executable under test.
pub(super) fn platbook() -> Result<PathBuf, Missing> {
    sibling::find("platbook", "ops/cli")
}

/// Returns the default shard count for three nodes on this machine.
pub(super) fn usual_shards() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    platbook_protocol::map::shards_for(3 * u32::try_from(cores).unwrap_or(1))
}

/// A running cluster.
pub(super) struct Store {
    pub(super) cluster: Cluster,
    /// Address of the router that receives the load.
    pub(super) router_address: String,
    sink: StoreSink,
}

/// Where the router under test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouterPlace {
    /// In a separate process.
    Separate,
    /// Embedded in the leader's process.
    InLeader,
}

impl Store {
    /// Starts a new cluster in `dir`.
    pub(super) async fn start(dir: &Path, nodes: usize, shards: u32) -> anyhow::Result<Store> {
        Store::start_with(RouterPlace::Separate, dir, nodes, shards).await
    }

    /// Starts a new cluster that uses TLS.
    pub(super) async fn start_encrypted(
        dir: &Path,
        nodes: usize,
        shards: u32,
    ) -> anyhow::Result<Store> {
        let tls = certificates::make(dir, nodes)?;
        Store::start_as(&platbook()?, RouterPlace::Separate, dir, nodes, shards, Some(tls), &[])
            .await
    }

    /// Starts a new cluster with the given router placement.
    pub(super) async fn start_with(
        place: RouterPlace,
        dir: &Path,
        nodes: usize,
        shards: u32,
    ) -> anyhow::Result<Store> {
        Store::start_as(&platbook()?, place, dir, nodes, shards, None, &[]).await
    }

    /// Starts a new cluster of three nodes with these environment variables.
    pub(super) async fn start_with_env(
        dir: &Path,
        shards: u32,
        env: &[(&str, impl AsRef<str>)],
    ) -> anyhow::Result<Store> {
        Store::start_build(&platbook()?, dir, shards, env).await
    }

    /// Like [`Store::start_with_env`], with any build of `platbook`.
    pub(super) async fn start_build(
        binary: &Path,
        dir: &Path,
        shards: u32,
        env: &[(&str, impl AsRef<str>)],
    ) -> anyhow::Result<Store> {
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_ref())).collect();
        Store::start_as(binary, RouterPlace::Separate, dir, 3, shards, None, &env).await
    }

    async fn start_as(
        binary: &Path,
        place: RouterPlace,
        dir: &Path,
        nodes: usize,
        shards: u32,
        tls: Option<PathBuf>,
        env: &[(&str, &str)],
    ) -> anyhow::Result<Store> {
        let routers = match place {
            RouterPlace::Separate => Vec::new(),
            RouterPlace::InLeader => free_addresses(nodes)?,
        };
        let of_node = |at: usize| {
            let router = routers.get(at).map(|address| (NODE_ROUTER, address.as_str()));
            let all = env.iter().copied().chain(router);
            all.map(|(name, value)| (name.to_string(), value.to_string())).collect()
        };
        let layout = Layout {
            tls: tls.clone(),
            node_env: (0..nodes).map(of_node).collect(),
            ..Layout::new(binary, dir, nodes, shards)
        };
        let cluster = Cluster::start(&layout).await?;
        let router_address = match routers.is_empty() {
            true => cluster.router_address.clone(),
            false => routers[leader(&cluster.router_address).await? - 1].clone(),
        };
        let sink = match &tls {
            Some(tls) => StoreSink::encrypted(&router_address, &tls.join(certificates::CLIENT))?,
            None => StoreSink::try_new(&format!("http://{router_address}"))?,
        };
        Ok(Store { cluster, router_address, sink })
    }

    /// Waits until the cluster has trained a compression dictionary from its first listings.
    pub(super) async fn trained(&self) -> anyhow::Result<()> {
        let client = &self.sink.clients[0];
        wait::until("a dictionary is trained", TRAINED_WITHIN, async || {
            let cluster =
                client.admin().cluster_status().await.map_err(|error| error.to_string())?;
            if cluster.dictionary == 0 {
                Err("the cluster has no dictionary".to_string())
            } else {
                Ok(())
            }
        })
        .await?;
        Ok(())
    }

    /// Returns the sink that writes to this cluster.
    pub(super) fn sink(&self) -> &StoreSink {
        &self.sink
    }

    /// Returns a sink that sends one `PUT` per listing.
    pub(super) fn puts(&self) -> PutSink {
        PutSink(self.sink.clone())
    }

    /// Returns a client connected to the router.
    pub(super) fn client(&self) -> &Client {
        &self.sink.clients[0]
    }

    /// Returns the node and router processes. The idle queue and ingester are excluded.
    pub(super) fn servers(&self, dir: &Path) -> Servers {
        let router = self.cluster.router.pid();
        let nodes = self.cluster.nodes.iter();
        let pids = nodes.map(Process::pid).chain([router]).collect();
        let data = self.cluster.nodes.iter().map(|node| dir.join(node.name())).collect();
        Servers { pids, data, router: Some(router) }
    }

    /// Returns the total number of log syncs on all nodes.
    pub(super) async fn syncs(&self) -> anyhow::Result<f64> {
        let mut sum = 0.0;
        for address in &self.cluster.node_addresses {
            sum += Scrape::of(address).await?.sum("platbook_log_syncs_total", "");
        }
        Ok(sum)
    }
}

/// The node that leads the first shard of listings.
async fn leader(router_address: &str) -> anyhow::Result<usize> {
    let mut leader = 0;
    wait::until("the first shard has a leader", LED_WITHIN, async || {
        let status = Status::of(router_address).await.map_err(|error| error.to_string())?;
        let first = status.shards.iter().find(|shard| shard.slots.is_some());
        leader = first.and_then(|shard| shard.leader).ok_or("no leader is known")? as usize;
        Ok::<_, String>(())
    })
    .await?;
    Ok(leader)
}

/// Writes each listing by a separate `PUT`.
#[derive(Clone)]
pub(super) struct PutSink(StoreSink);

impl Sink for PutSink {
    type Request = Vec<(String, Bytes)>;

    fn request(&self, listings: &[Listing]) -> Self::Request {
        listings.iter().map(|one| (one.id.clone(), one.body.clone())).collect()
    }

    async fn send(&self, client: usize, request: Self::Request) -> anyhow::Result<()> {
        let client = &self.0.clients[client % self.0.clients.len()];
        for (id, body) in request {
            let written = client.put(id, body).await?;
            let is_done = matches!(
                written.outcome,
                Outcome::Applied | Outcome::Unchanged | Outcome::Duplicate
            );
            ensure!(is_done, "unexpected write outcome: {:?}", written.outcome);
        }
        Ok(())
    }
}

/// Writes by `POST /v1/listings`.
#[derive(Clone)]
pub(super) struct StoreSink {
    clients: Vec<Client>,
}

impl StoreSink {
    pub(super) fn try_new(router: &str) -> anyhow::Result<StoreSink> {
        StoreSink::of(|| Client::builder(router))
    }

    /// Over TLS, with the certificate in `tls`.
    fn encrypted(address: &str, tls: &Path) -> anyhow::Result<StoreSink> {
        StoreSink::of(|| Client::builder(format!("https://{address}")).tls_files(tls))
    }

    fn of(builder: impl Fn() -> ClientBuilder) -> anyhow::Result<StoreSink> {
        let clients = (0..CONNECTIONS).map(|_| builder().deadline(DEADLINE).build());
        Ok(StoreSink { clients: clients.collect::<Result<_, _>>()? })
    }
}

impl Sink for StoreSink {
    type Request = (u64, Bytes);

    fn request(&self, listings: &[Listing]) -> (u64, Bytes) {
        let sent = now_ms();
        let mut lines = BytesMut::new();
        for listing in listings {
            lines.put_slice(br#"{"op":"upsert","sent":"#);
            lines.put_slice(sent.to_string().as_bytes());
            lines.put_slice(br#","listing":"#);
            lines.put_slice(&listing.body);
            lines.put_slice(b"}\n");
        }
        (listings.len() as u64, lines.freeze())
    }

    async fn send(&self, client: usize, (count, lines): (u64, Bytes)) -> anyhow::Result<()> {
        let client = &self.clients[client % self.clients.len()];
        let response = client.post(lines).will_resend().await?;
        let done = response.applied + response.unchanged + response.duplicate;
        ensure!(done == count, "only {done} of {count} listings were written: {response:?}");
        Ok(())
    }
}

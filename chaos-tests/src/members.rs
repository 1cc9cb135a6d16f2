//! Changes a test cluster's topology: adds, drains and removes nodes, and splits shards.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::{free_addresses, ready};
use crate::links::proxy::Proxy;
use crate::process::{Process, Program};
use crate::status::{Status, cluster_status};
use crate::{Cluster, Error, http, wait};

/// Timeout for a drain, split or rebalance to complete.
const MOVED_WITHIN: Duration = Duration::from_secs(5 * 60);
/// Timeout for a removed node to exit.
const ENDED_WITHIN: Duration = Duration::from_secs(30);

impl Cluster {
    /// Appends a node that shares the disk and clock of the node at index `beside`, and waits until
    /// it is ready.
    pub async fn add_node(&mut self, beside: usize) -> Result<(), Error> {
        let listen = free_addresses(1)?.remove(0);
        let proxy = match &self.links {
            Some(links) => Some(Proxy::open(links.clone(), beside, listen.clone()).await?),
            None => None,
        };
        let advertised = proxy.as_ref().map_or(listen.clone(), |proxy| proxy.address.to_string());
        self.proxies.extend(proxy);
        self.last_id += 1;
        let order = json!({"node": self.last_id, "address": advertised});
        self.order("add-node", &order).await?;
        let nodes = cluster_status(&self.router_address).await?.nodes;
        let peers: Vec<String> =
            nodes.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
        let old = self.nodes[beside].program();
        let program = colocated_node(old, self.last_id, [&listen, &advertised, &peers.join(",")]);
        self.nodes.push(Process::start(program)?);
        self.node_addresses.push(listen.clone());
        self.register_processes();
        let started = self.nodes.last_mut().expect("it was started just now");
        ready(started, &listen).await
    }

    /// Drains and removes a node, and waits for its process to exit. The last node takes over its
    /// index.
    pub async fn remove_node(&mut self, at: usize) -> Result<(), Error> {
        self.drain(at).await?;
        self.drained(at).await?;
        self.forget(at).await
    }

    /// Begins to drain a node.
    pub async fn drain(&self, at: usize) -> Result<(), Error> {
        self.order("drain", &json!({"node": self.node_id(at)})).await
    }

    /// Waits until a node has no replicas left.
    pub async fn drained(&self, at: usize) -> Result<(), Error> {
        let (id, what) = (self.node_id(at), format!("{} is drained", self.nodes[at].name()));
        wait::until(&what, MOVED_WITHIN, async || match self.replicas_of(id).await {
            Ok(0) => Ok(()),
            Ok(left) => Err(format!("{left} replicas are left")),
            Err(error) => Err(error.to_string()),
        })
        .await
    }

    /// Removes a drained node, which must then exit with an error status.
    pub async fn forget(&mut self, at: usize) -> Result<(), Error> {
        self.order("remove", &json!({"node": self.node_id(at)})).await?;
        let ended = self.nodes[at].ended_within(ENDED_WITHIN).await?;
        let removed = self.nodes.swap_remove(at);
        self.node_addresses.swap_remove(at);
        self.register_processes();
        match ended.success() {
            false => Ok(()),
            true => {
                let what = format!("{} was removed but exited with status 0", removed.name());
                Err(Error::Violated { what })
            }
        }
    }

    /// Rebuilds a follower replica on the same node, and returns its description. The random number
    /// `draw` selects the shard.
    pub async fn rebuild_replica(&self, draw: u64) -> Result<String, Error> {
        let what = "a replica rebuild is accepted";
        wait::until(what, MOVED_WITHIN, async || {
            let status = cluster_status(&self.router_address).await;
            let shards = status.map_err(|error| error.to_string())?.shards;
            let shard = &shards[draw as usize % shards.len().max(1)];
            let follower = shard.replicas.iter().find(|replica| Some(replica.node) != shard.leader);
            let follower = follower.ok_or("no follower")?;
            let (id, replica, on) = (shard.id, follower.replica, follower.node);
            let order = json!({"shard": id, "replica": replica, "on": on}).to_string();
            let path = "/v1/cluster/replace-replica";
            let response = http::post(&self.router_address, path, &[], order).await;
            match response.map_err(|error| error.to_string())? {
                response if response.status == 200 => Ok(format!("shard {id} on node {on}")),
                response => Err(format!("{} {}", response.status, response.text())),
            }
        })
        .await
    }

    /// Splits every shard once and returns the new number of shards.
    pub async fn split_all(&self) -> Result<usize, Error> {
        let status = Status::of(&self.router_address).await?;
        let data: Vec<u32> =
            status.shards.iter().filter(|s| s.slots.is_some()).map(|s| s.id).collect();
        for shard in &data {
            self.split_shard(*shard).await?;
        }
        Ok(2 * data.len())
    }

    /// Splits the shard selected by the random number `draw`, and returns a description of the
    /// split.
    pub async fn split_any(&self, draw: u64) -> Result<String, Error> {
        let status = Status::of(&self.router_address).await?;
        let data: Vec<u32> =
            status.shards.iter().filter(|s| s.slots.is_some()).map(|s| s.id).collect();
        let shard = data[draw as usize % data.len()];
        let new = self.split_shard(shard).await?;
        Ok(format!("shard {shard}, half of which is shard {new}"))
    }

    /// Splits a shard, waits for completion, and returns the new shard's id.
    async fn split_shard(&self, shard: u32) -> Result<u32, Error> {
        let status = Status::of(&self.router_address).await?;
        let new = status.shards.iter().map(|shard| shard.id).max().unwrap_or(0) + 1;
        self.order("split", &json!({"shard": shard, "new": new})).await?;
        wait::until(&format!("shard {shard} is split"), MOVED_WITHIN, async || {
            let status = Status::of(&self.router_address).await.map_err(|e| e.to_string())?;
            let found = status.shards.iter().find(|shard| shard.id == new);
            match found.is_some_and(|shard| !shard.splitting && shard.leader.is_some()) {
                true => Ok(new),
                false => Err("the split is in progress".to_string()),
            }
        })
        .await
    }

    /// Waits until no replica move is running or planned.
    pub async fn settled(&self) -> Result<(), Error> {
        wait::until("rebalancing is complete", MOVED_WITHIN, async || {
            let plan = http::get(&self.router_address, "/v1/cluster/plan", &[]).await;
            let plan = plan.map_err(|error| error.to_string())?.json();
            let is_empty = |steps: &Value| steps.as_array().is_some_and(Vec::is_empty);
            match is_empty(&plan["running"]) && is_empty(&plan["next"]) {
                true => Ok(()),
                false => Err(plan.to_string()),
            }
        })
        .await
    }

    /// Counts the replicas on the node with the given id.
    async fn replicas_of(&self, id: u64) -> Result<usize, Error> {
        Ok(cluster_status(&self.router_address).await?.replicas_on(id.into()))
    }

    /// Returns the id of the node at the given index.
    pub(crate) fn node_id(&self, at: usize) -> u64 {
        let args = &self.nodes[at].program().args;
        let id = args.iter().skip_while(|arg| *arg != "--id").nth(1);
        id.and_then(|id| id.to_str()?.parse().ok()).expect("a node is started with its number")
    }

    /// Sends an idempotent cluster command, retrying until it is accepted.
    async fn order(&self, name: &str, order: &Value) -> Result<(), Error> {
        let path = format!("/v1/cluster/{name}");
        wait::until(&format!("{name} is accepted"), MOVED_WITHIN, async || {
            let response = http::post(&self.router_address, &path, &[], order.to_string()).await;
            match response.map_err(|error| error.to_string())? {
                response if response.status == 200 => Ok(()),
                response => Err(format!("{} {}", response.status, response.text())),
            }
        })
        .await
    }
}

/// Derives a new node's command from an existing node's, with a new id, new addresses and a data
/// directory nested in the existing one.
fn colocated_node(old: &Program, id: u64, [listen, advertised, peers]: [&str; 3]) -> Program {
    let name = format!("node-{id}");
    let mut args: Vec<OsString> = Vec::new();
    let is_kept = |arg: &&OsString| {
        let arg = arg.to_string_lossy();
        !arg.starts_with("--shards") && arg != "--rejoin"
    };
    let mut given = old.args.iter().filter(is_kept);
    while let Some(arg) = given.next() {
        args.push(arg.clone());
        let value: Option<OsString> = match arg.to_str() {
            Some("--id") => Some(id.to_string().into()),
            Some("--listen") => Some(listen.into()),
            Some("--advertise") => Some(advertised.into()),
            Some("--peers") => Some(peers.into()),
            Some("--data") => {
                let data = given.clone().next().map(|data| Path::new(data).join(&name));
                data.map(Into::into)
            }
            _ => None,
        };
        if let Some(value) = value {
            given.next();
            args.push(value);
        }
    }
    args.push("--rejoin".into());
    Program { name, args, ..old.clone() }
}

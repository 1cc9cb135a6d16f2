//! The cached shard map, leader hints and a link to every node.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::{ArcSwap, ArcSwapOption};
use platbook_protocol::codec::ExpectedSlots;
use platbook_protocol::level::{Level, Levels};
use platbook_protocol::map::{ClusterId, Node, ShardMap};
use platbook_protocol::rpc::MapAnswer;
use platbook_protocol::{NodeId, ShardId, Slot};
use platbook_server::local_calls::LocalCalls;
use platbook_tls::Dialer;
use tokio::sync::{Notify, watch};
use tracing::{error, info, warn};

use super::link::Link;
use super::relay::Members;

/// The router's view of the cluster. Reads are lock-free.
pub(crate) struct ClusterView {
    seeds: Vec<Arc<str>>,
    map: ArcSwapOption<ShardMap>,
    /// The presumed leader of each shard, corrected by the nodes' responses.
    leaders: ArcSwap<HashMap<ShardId, NodeId>>,
    links: ArcSwap<HashMap<Arc<str>, Link>>,
    /// The nodes through which the links may connect.
    members: Arc<ArcSwapOption<Members>>,
    dialer: Dialer,
    local_node: Option<LocalNode>,
    dictionary: AtomicU32,
    /// The epoch of the current map, or 0 before the first map arrives.
    epoch: watch::Sender<u64>,
    outdated: Notify,
    /// Held while a map is compared and stored.
    adopting: Mutex<()>,
    /// The cluster that the nodes now belong to, if none of the map's cluster responds.
    replacement: ArcSwapOption<ClusterId>,
    /// The format level of the last map that was too old to be adopted.
    old_level: ArcSwapOption<Level>,
}

/// A node in the same process.
#[derive(Clone)]
pub struct LocalNode {
    /// Its address in the map.
    pub address: String,
    /// The handle for calling it directly.
    pub calls: LocalCalls,
}

/// Creates a link to `address`, using direct calls if the node is in this process.
fn link_to(
    address: &str,
    dialer: &Dialer,
    members: &Arc<ArcSwapOption<Members>>,
    local_node: Option<&LocalNode>,
) -> Link {
    let link = Link::with_relays(address, dialer.clone(), Arc::downgrade(members));
    match local_node.filter(|local_node| local_node.address == address) {
        Some(local_node) => link.with_local(local_node.calls.clone()),
        None => link,
    }
}

impl ClusterView {
    /// Creates a view that contains only the seed addresses.
    pub(crate) fn new(
        seeds: &[String],
        dialer: Dialer,
        local_node: Option<LocalNode>,
    ) -> ClusterView {
        let seeds: Vec<Arc<str>> = seeds.iter().map(|seed| Arc::from(seed.as_str())).collect();
        let members = Arc::default();
        let link =
            |seed: &Arc<str>| (seed.clone(), link_to(seed, &dialer, &members, local_node.as_ref()));
        let links = seeds.iter().map(link).collect();
        ClusterView {
            members,
            dialer,
            local_node,
            seeds,
            map: ArcSwapOption::empty(),
            leaders: ArcSwap::default(),
            links: ArcSwap::from_pointee(links),
            dictionary: AtomicU32::new(0),
            epoch: watch::channel(0).0,
            outdated: Notify::new(),
            adopting: Mutex::default(),
            replacement: ArcSwapOption::empty(),
            old_level: ArcSwapOption::empty(),
        }
    }

    /// The map; `None` until a node has sent it.
    pub(crate) fn map(&self) -> Option<Arc<ShardMap>> {
        self.map.load_full()
    }

    /// Explains why there is no map.
    pub(crate) fn why_no_map(&self) -> String {
        match self.old_level.load().as_ref() {
            Some(level) => format!(
                "the cluster has format level {level}, and this router serves only {}; see \
                 docs/upgrading.md",
                Levels::SPOKEN
            ),
            None => "no storage node has returned a shard map".to_string(),
        }
    }

    /// Returns the shard that owns `slot` in the current map.
    pub(crate) fn shard_of(&self, slot: Slot) -> Option<ShardId> {
        self.map.load().as_ref().and_then(|map| map.shard_of(slot)).map(|shard| shard.id)
    }

    /// Applies [`expected_slots`] to the current map.
    pub(crate) fn expected_slots(&self, shard: ShardId) -> ExpectedSlots {
        self.map.load().as_ref().map_or_else(Default::default, |map| expected_slots(map, shard))
    }

    /// Waits for the first map.
    pub(crate) async fn formed(&self) {
        self.reached(1).await;
    }

    /// Waits for the map of this epoch, or a later one.
    pub(crate) async fn reached(&self, epoch: u64) {
        let mut known = self.epoch.subscribe();
        // The sender lives in `self`, so the wait ends only with a map.
        let _seen = known.wait_for(|known| *known >= epoch).await;
    }

    /// Completes when the incarnation changes or a restore is in progress.
    pub(crate) async fn history_ended(&self) {
        let incarnation = self.map().map(|map| map.incarnation);
        while let Some(map) = self.map()
            && Some(map.incarnation) == incarnation
            && !map.is_restoring()
        {
            self.reached(map.epoch + 1).await;
        }
    }

    /// Records or clears the cluster that has replaced this router's cluster.
    pub(crate) fn set_replacement(&self, cluster: Option<ClusterId>) {
        if self.replacement.swap(cluster.map(Arc::new)).is_none()
            && let Some(cause) = self.obstacle(true)
        {
            error!("{cause}");
        }
    }

    /// Returns the reason why the cluster cannot serve requests through this router, if any.
    pub(crate) fn obstacle(&self, allows_restore: bool) -> Option<String> {
        let map = self.map.load();
        let map = map.as_ref()?;
        if let Some(other) = self.replacement.load().as_ref() {
            return Some(format!(
                "the nodes now belong to cluster {other}, but this router serves cluster {}; \
                 restart the router to use the new cluster",
                map.cluster
            ));
        }
        let restoring = "the cluster is being restored from a backup; if `platbook restore` was \
                         interrupted, run it again with --resume";
        (map.is_restoring() && !allows_restore).then(|| restoring.to_string())
    }

    /// The newest dictionary's id; 0 before one is trained.
    pub(crate) fn dictionary(&self) -> u32 {
        self.dictionary.load(Ordering::Relaxed)
    }

    /// Records the newest dictionary ID. IDs increase within an incarnation.
    pub(crate) fn learn_dictionary(&self, id: u32) {
        self.dictionary.fetch_max(id, Ordering::Relaxed);
    }

    /// Returns the presumed leader of `shard`.
    pub(crate) fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.load().get(&shard).copied()
    }

    /// Sets or clears the presumed leader of `shard`.
    pub(crate) fn set_leader(&self, shard: ShardId, leader: Option<NodeId>) {
        if self.leader(shard) == leader {
            return;
        }
        self.leaders.rcu(|known| {
            let mut leaders = HashMap::clone(known);
            match leader {
                Some(node) => leaders.insert(shard, node),
                None => leaders.remove(&shard),
            };
            leaders
        });
    }

    /// The link to a node of the map.
    pub(crate) fn link(&self, node: NodeId) -> Option<Link> {
        let map = self.map.load();
        let address = &map.as_ref()?.node(node)?.address;
        self.links.load().get(address.as_str()).cloned()
    }

    /// Returns the links to all known nodes and seeds, sorted by address.
    pub(crate) fn links(&self) -> Vec<Link> {
        let links = self.links.load();
        let mut found: Vec<Link> = links.values().cloned().collect();
        found.sort_by(|a, b| a.address().cmp(b.address()));
        found
    }

    /// Returns the nodes that are not reached directly, each with the node that relays its calls.
    pub(crate) fn relayed(&self) -> Vec<(NodeId, NodeId)> {
        let members = self.members.load();
        let links = members.iter().flat_map(|members| &members.links);
        links.filter_map(|(node, link)| Some((*node, link.relay()?))).collect()
    }

    /// Makes `watch_map` refresh the map immediately, because a node has a newer one.
    pub(crate) fn mark_outdated(&self) {
        self.outdated.notify_one();
    }

    /// Waits for a call to [`ClusterView::mark_outdated`].
    pub(crate) async fn outdated(&self) {
        self.outdated.notified().await;
    }

    /// Merges a node's response into the view. Returns `false` if it is from another cluster.
    pub(crate) fn learn(&self, response: MapAnswer) -> bool {
        let Some(map) = response.map else { return true };
        let known = self.map();
        if known.as_ref().is_some_and(|known| known.cluster != map.cluster) {
            error!(cluster = %map.cluster, "a node belongs to another cluster");
            return false;
        }
        for (shard, leader) in response.leaders {
            // Keep a known leader even if this node does not know of one.
            if self.leader(shard).is_none() || leader.is_some() {
                self.set_leader(shard, leader);
            }
        }
        self.adopt(map, Some(response.dictionary));
        true
    }

    /// Adopts a map of this cluster if it is newer than the current one, and the newest dictionary
    /// of the node that sent it.
    ///
    /// A map of an old format level is ignored, so the rest of the router never meets one. Nodes of
    /// this release raise it by themselves, and earlier ones must not receive the current formats.
    pub(crate) fn adopt(&self, map: ShardMap, dictionary: Option<u32>) {
        if map.level < Levels::SPOKEN.oldest {
            if self.old_level.swap(Some(Arc::new(map.level))).is_none() {
                warn!("{}", self.why_no_map());
            }
            return;
        }
        let _one = self.adopting.lock().unwrap_or_else(PoisonError::into_inner);
        let known = self.map();
        if known.as_ref().is_some_and(|known| known.incarnation < map.incarnation) {
            // A rewind may have removed dictionaries.
            self.dictionary.store(0, Ordering::Relaxed);
            self.mark_outdated();
        }
        if known.as_ref().is_none_or(|known| known.incarnation <= map.incarnation) {
            self.learn_dictionary(dictionary.unwrap_or(0));
        }
        let order = |map: &ShardMap| (map.incarnation, map.epoch);
        if known.is_none_or(|known| order(&known) < order(&map)) {
            info!(cluster = %map.cluster, epoch = map.epoch, shards = map.shards.len(), "map");
            self.relink(&map);
            let epoch = map.epoch;
            self.map.store(Some(Arc::new(map)));
            self.epoch.send_replace(epoch);
        }
    }

    /// Updates the links to match the nodes in `map`, reusing existing connections.
    fn relink(&self, map: &ShardMap) {
        let links = self.links.load();
        let wanted = map.nodes.iter().map(|node| Arc::from(node.address.as_str()));
        // Keep the seeds, so that the cluster can be found again if every node changes address.
        let relinked: HashMap<Arc<str>, Link> = wanted
            .chain(self.seeds.iter().cloned())
            .map(|address: Arc<str>| {
                let new =
                    || link_to(&address, &self.dialer, &self.members, self.local_node.as_ref());
                let link = links.get(&address).cloned().unwrap_or_else(new);
                (address, link)
            })
            .collect();
        let member = |node: &Node| Some((node.id, relinked.get(node.address.as_str())?.clone()));
        let links = map.nodes.iter().filter_map(member).collect();
        self.members.store(Some(Arc::new(Members { cluster: map.cluster, links })));
        self.links.store(Arc::new(relinked));
    }
}

/// Returns the shard's slots in `map`, for calls that cover a whole shard.
pub(crate) fn expected_slots(map: &ShardMap, shard: ShardId) -> ExpectedSlots {
    ExpectedSlots(map.shard(shard).and_then(|shard| shard.slots))
}

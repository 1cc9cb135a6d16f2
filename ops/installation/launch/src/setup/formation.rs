//! Decides whether the nodes may form a cluster, and whether the services are held back for a
//! restore. Performs no I/O.
//!
//! A node with an empty disk forms a cluster only if it is among its own peers and all of them are
//! empty too. The nodes get such settings only while the cluster is not known to exist, and only if
//! the peers include every node that was ever described. Once withdrawn, this right returns only
//! with `--new-cluster`. Every other node joins through its peers, also after losing its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

/// The host of each node, by ID.
pub(super) type Nodes = BTreeMap<NonZeroU32, String>;

/// The decision of one run, which the next one starts from. The default describes a cluster that
/// exists, but whose nodes were not recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Formation {
    pub(super) may_form: bool,
    pub(super) is_restoring: bool,
    /// Every node that was described for this cluster, including the removed ones.
    nodes: Nodes,
    /// The node that began alone on a loopback address, and has been given another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) moved: Option<NonZeroU32>,
}

impl Formation {
    /// Describes an existing cluster whose only node has yet to get its address.
    pub(super) fn adopted(id: NonZeroU32) -> Formation {
        Formation { moved: Some(id), ..Formation::default() }
    }

    /// Returns the host of the node that has moved in `next`.
    pub(super) fn host_of_moved(&self, next: &Formation) -> Option<&String> {
        self.nodes.get(&next.moved?)
    }
}

/// What the scripts have observed since the cluster was first described.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) has_formed: bool,
    pub(super) has_restored: bool,
    /// `deploy.sh` has yet to reach the node that has moved, so its address can be corrected.
    pub(super) is_moving: bool,
}

/// What the description and the flags ask for.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    pub(super) nodes: Nodes,
    /// The nodes that have `join = true`.
    pub(super) joining: BTreeSet<NonZeroU32>,
    pub(super) restores: bool,
    pub(super) is_new_cluster: bool,
}

/// Returns the decision of this run. `previous` is `None` for a new output directory.
pub(super) fn decide(
    previous: Option<&Formation>,
    progress: Progress,
    request: &Request,
) -> Result<Formation> {
    let is_restoring = request.restores;
    let Some(previous) = previous.filter(|_| !request.is_new_cluster) else {
        ensure!(
            is_restoring || !progress.has_formed,
            "this installation has had a cluster, so --new-cluster needs [restore]; to start \
             without its data, choose another --out"
        );
        let nodes = request.nodes.clone();
        return Ok(Formation { may_form: true, is_restoring, nodes, moved: None });
    };
    ensure!(
        previous.is_restoring || !is_restoring,
        "[restore] needs an empty cluster; if the old one is lost, pass --new-cluster"
    );
    ensure!(
        !previous.is_restoring || is_restoring || progress.has_restored,
        "the restore has not finished; keep [restore] until restore.sh succeeds"
    );
    let mut nodes = previous.nodes.clone();
    let mut moved = previous.moved;
    for (id, host) in &request.nodes {
        let known = nodes.entry(*id).or_insert_with(|| host.clone());
        // Any other change of name may mean another machine, which lacks the node's data.
        let is_local = previous.nodes.len() == 1 && ["127.0.0.1", "localhost"].contains(&&**known);
        let may_move = is_local || (progress.is_moving && moved == Some(*id));
        if may_move && request.nodes.values().all(|other| other != known) {
            known.clone_from(host);
            moved = Some(*id);
        }
        ensure!(
            known == host,
            "node {id} belongs to {known}, so give {host} an unused ID; if the cluster has never \
             been started, pass --new-cluster"
        );
    }
    // The cluster may exist even if no script has seen it, because other tools can install the
    // files. A removed node could then be the one that has it.
    let has_removed = nodes != request.nodes;
    let has_joiner = request.joining.iter().any(|id| !previous.nodes.contains_key(id));
    let may_form = previous.may_form && !progress.has_formed && !has_removed && !has_joiner;
    Ok(Formation { may_form, is_restoring, nodes, moved })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn id(number: u32) -> NonZeroU32 {
        NonZeroU32::new(number).unwrap()
    }

    fn request(ids: &[u32]) -> Request {
        let nodes = ids.iter().map(|number| (id(*number), format!("host-{number}"))).collect();
        Request { nodes, ..Request::default() }
    }

    /// Hosts whose nodes follow the rules of the store. A removed host keeps its disk.
    #[derive(Default)]
    struct World {
        /// The peers of each node that is installed with the right to form a cluster.
        founders: BTreeMap<NonZeroU32, Nodes>,
        installed: BTreeSet<NonZeroU32>,
        with_data: BTreeSet<NonZeroU32>,
        clusters: usize,
        progress: Progress,
    }

    impl World {
        fn install(&mut self, formation: &Formation, nodes: &Nodes) {
            self.founders.clear();
            if formation.may_form && !self.progress.has_formed {
                self.founders.extend(nodes.keys().map(|node| (*node, nodes.clone())));
            }
            self.installed = nodes.keys().copied().collect();
        }

        fn start_nodes(&mut self, seed: u64) {
            let is_empty = |peers: &&Nodes| peers.keys().all(|id| !self.with_data.contains(id));
            if let Some(peers) = self.founders.values().find(is_empty) {
                assert!(self.with_data.is_empty(), "seed {seed}: two clusters exist");
                assert!(!self.progress.has_formed, "seed {seed}: an empty cluster took over");
                self.with_data.extend(peers.keys());
                self.clusters += 1;
            } else if !self.with_data.is_empty() {
                self.with_data.extend(&self.installed);
            }
        }
    }

    #[test]
    fn no_sequence_of_edits_and_lost_disks_forms_a_second_cluster() {
        let mut formed = 0;
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut wanted = request(&[1, 2, 3][..random.random_range(1..=3)]);
            let mut world = World::default();
            let mut formation = decide(None, world.progress, &wanted).unwrap();
            for unused in 4..40 {
                let ids: Vec<_> = wanted.nodes.keys().copied().collect();
                let chosen = ids[random.random_range(0..ids.len())];
                match random.random_range(0..6) {
                    0 => {
                        wanted.nodes.extend(request(&[unused]).nodes);
                        wanted.joining.extend(random.random_bool(0.3).then_some(id(unused)));
                    }
                    1 if ids.len() > 1 => wanted.nodes.retain(|id, _| *id != chosen),
                    2 => world.with_data.retain(|_| random.random_bool(0.5)),
                    // Another tool installs the files, or deploy.sh is interrupted.
                    3 => world.install(&formation, &wanted.nodes),
                    4 => {
                        world.install(&formation, &wanted.nodes);
                        world.start_nodes(seed);
                        world.progress.has_formed |= !world.with_data.is_empty();
                        world.install(&formation, &wanted.nodes);
                    }
                    _ => {}
                }
                world.start_nodes(seed);
                let next = decide(Some(&formation), world.progress, &wanted);
                formation = next.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            }
            formed += usize::from(world.clusters > 0);
        }
        assert!(formed > 150, "only {formed} sequences formed a cluster");
    }

    #[test]
    fn a_node_cannot_move_unless_the_cluster_is_new() {
        let first = decide(None, Progress::default(), &request(&[1])).unwrap();
        let mut moved = request(&[1]);
        moved.nodes.insert(id(1), "other".to_string());
        assert!(decide(Some(&first), Progress::default(), &moved).is_err());
        moved.is_new_cluster = true;
        assert!(decide(Some(&first), Progress::default(), &moved).unwrap().may_form);
    }

    #[test]
    fn a_lone_node_on_loopback_moves_once_and_forms_no_cluster() {
        let at = |host: &str, others| {
            let mut request = request(others);
            request.nodes.insert(id(1), host.to_string());
            request
        };
        let formed = Progress { has_formed: true, ..Progress::default() };
        let first = |others| decide(None, Progress::default(), &at("127.0.0.1", others)).unwrap();
        assert!(decide(Some(&first(&[2])), formed, &at("a", &[2])).is_err());
        let grown = decide(Some(&first(&[])), formed, &at("typo", &[2, 3])).unwrap();
        assert!(grown.moved == Some(id(1)) && !grown.may_form);
        assert!(decide(Some(&grown), formed, &at("a", &[2, 3])).is_err());
        let undeployed = Progress { is_moving: true, ..formed };
        assert!(decide(Some(&grown), undeployed, &at("a", &[2, 3])).is_ok());
    }

    #[test]
    fn a_restore_begins_on_request_and_ends_only_when_it_has_finished() {
        let running = Formation::default();
        let formed = Progress { has_formed: true, ..Progress::default() };
        let plain = Request { joining: [id(4)].into(), ..request(&[4]) };
        let restore = Request { restores: true, ..plain.clone() };
        let renewed = |request: &Request| Request { is_new_cluster: true, ..request.clone() };
        assert!(decide(Some(&running), formed, &restore).is_err());
        assert!(decide(Some(&running), formed, &renewed(&plain)).is_err());
        let begun = decide(Some(&running), formed, &renewed(&restore)).unwrap();
        assert!(begun.may_form && begun.is_restoring);
        assert_eq!(decide(Some(&begun), Progress::default(), &restore).unwrap(), begun);
        assert!(decide(Some(&begun), formed, &plain).is_err());
        let ended = decide(Some(&begun), Progress { has_restored: true, ..formed }, &plain);
        assert!(ended.is_ok_and(|ended| !ended.may_form && !ended.is_restoring));
    }
}

//! Checks that the last correct copy is never deleted.
//!
//! The *archive* is a ZIP whose listings are written once, and silent damage removes only them.
//! Counting its rows therefore tells a correct copy from a damaged one, without trusting the hashes
//! under test, and the other workloads keep their exact checks.

use std::collections::{BTreeMap, BTreeSet};

use platbook_engine::store::Store;
use platbook_protocol::{NodeId, Zip};

use crate::story;

pub(crate) const ARCHIVE_ZIP: Zip = Zip::Code(*b"80000");
pub(crate) const ARCHIVE_LISTINGS: usize = 8;

/// Which disks hold the archive.
#[derive(Default)]
pub(crate) struct Copies {
    /// The stores of the running nodes.
    open: BTreeMap<NodeId, Store>,
    /// The nodes that had the whole archive when they were last seen. A stopped node keeps it.
    correct: BTreeSet<NodeId>,
    is_guarded: bool,
}

impl Copies {
    pub(crate) fn on_open(&mut self, node: NodeId, store: Store) {
        self.open.insert(node, store);
    }

    pub(crate) fn on_close(&mut self, node: NodeId) {
        self.look();
        self.open.remove(&node);
    }

    /// Records that a stopped node's disk was wiped or discarded.
    pub(crate) fn on_disk_lost(&mut self, node: NodeId) {
        self.correct.remove(&node);
    }

    /// Starts the checks if `replicas` nodes have the archive, and returns whether they do.
    pub(crate) fn guard(&mut self, replicas: usize) -> bool {
        self.is_guarded = self.correct().len() >= replicas;
        if self.is_guarded {
            // Otherwise a restarted node would lack the rows until it has replayed its log.
            self.open.values().for_each(|store| store.flush().expect("the store is writable"));
        }
        self.is_guarded
    }

    /// Removes the archive from a node. Returns `false` unless the node is running and has it.
    pub(crate) fn damage(&mut self, node: NodeId, with_totals: bool) -> bool {
        let has_it = self.correct().contains(&node);
        let store = self.open.get(&node).filter(|_| has_it);
        // A node that is stopping has closed its store.
        store.is_some_and(|store| store.lose_zip_for_test(ARCHIVE_ZIP, with_totals).is_ok())
    }

    /// Removes registers from a running node.
    pub(crate) fn lose_registers(&self, node: NodeId, ids: &[String]) -> Result<(), String> {
        let store = self.open.get(&node).ok_or("the node to damage is not running")?;
        store.lose_registers_for_test(ids).map_err(|error| error.to_string())
    }

    /// Returns the nodes that have the whole archive.
    pub(crate) fn correct(&mut self) -> &BTreeSet<NodeId> {
        self.look();
        &self.correct
    }

    pub(crate) fn check(&mut self) -> Result<(), String> {
        if self.is_guarded && self.correct().is_empty() {
            return Err(format!("the last correct copy of ZIP {ARCHIVE_ZIP} was deleted"));
        }
        Ok(())
    }

    fn look(&mut self) {
        let before = self.correct.clone();
        for (node, store) in &self.open {
            let rows = store.count_rows_for_test(ARCHIVE_ZIP).expect("the store is readable");
            if rows == ARCHIVE_LISTINGS {
                self.correct.insert(*node);
            } else {
                self.correct.remove(node);
            }
        }
        if self.correct != before {
            story::tell(&format!("correct copies of the archive: {:?}", self.correct));
        }
    }
}

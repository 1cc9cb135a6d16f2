//! Returns disks to an earlier state, and checks what must still hold. `chaos run` and the
//! simulator both run this scenario.
//!
//! A rewind may lose acknowledged writes, so the checks of the other scenarios do not apply.
//! Instead, these must hold:
//!
//! - A restart, or the rewind of one disk in three, loses nothing and keeps tokens and ETags valid.
//! - After a loss, reads show exactly the surviving and the new listings, and tokens and ETags of
//!   the lost history are refused, although the new one has reached the same sequence numbers.
//! - The cluster then gets a new incarnation and deletes its consumer groups.
//! - All replicas become identical without an administrator.

pub mod processes;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::ops::Range;

use self::store::{Store, ZipRead};
use crate::ordering::Routers;

/// The number of listings that each history writes.
const WRITES: u64 = 6;

/// The disks that return to an earlier state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// One of three.
    One,
    /// Two of three. The third node returns after the others have accepted new writes.
    Majority,
    /// All, while the routers keep running.
    All,
    /// All, and the routers restart too, so that only tokens and ETags show the loss.
    AllUnwitnessed,
}

impl Extent {
    /// Returns the extents that apply to a cluster of one or three nodes.
    pub fn all_for(nodes: usize) -> &'static [Extent] {
        const ALL: [Extent; 4] =
            [Extent::One, Extent::Majority, Extent::All, Extent::AllUnwitnessed];
        if nodes == 1 { &ALL[2..] } else { &ALL }
    }

    fn disks(self, nodes: usize) -> usize {
        match self {
            Extent::One => 1,
            Extent::Majority => nodes / 2 + 1,
            Extent::All | Extent::AllUnwitnessed => nodes,
        }
    }
}

/// The machines of a real or simulated cluster. Nodes are numbered from 0.
pub trait Machines {
    /// Kills a node.
    fn kill(&mut self, node: usize) -> impl Future<Output = Result<(), String>>;
    /// Stops a node so that its disk keeps what it has applied, if the machine can do that.
    fn stop(&mut self, node: usize) -> impl Future<Output = Result<(), String>> {
        self.kill(node)
    }
    /// Starts a killed node.
    fn start(&mut self, node: usize) -> impl Future<Output = Result<(), String>>;
    /// Copies the disk of a killed node.
    fn snapshot(&mut self, node: usize) -> impl Future<Output = Result<(), String>>;
    /// Replaces the disk of a killed node with its copy.
    fn restore(&mut self, node: usize) -> impl Future<Output = Result<(), String>>;
    /// Injects other faults after the disks were copied, and returns once they are repaired.
    fn meanwhile(&mut self) -> impl Future<Output = Result<(), String>> {
        async { Ok(()) }
    }
    /// Kills the routers and starts them again.
    fn restart_routers(&mut self) -> impl Future<Output = Result<(), String>>;
}

/// A sequence of rewinds of one cluster.
pub struct Rewinds<R> {
    store: Store<R>,
    nodes: usize,
    round: u64,
}

impl<R: Routers> Rewinds<R> {
    /// Prepares the rewinds of a cluster of one or three nodes. `seed` selects the disks.
    pub fn new(routers: R, nodes: usize, seed: u64) -> Rewinds<R> {
        Rewinds { store: Store::new(routers), nodes, round: seed % nodes as u64 }
    }

    /// Rewinds some disks once.
    ///
    /// # Errors
    ///
    /// Describes the first check that failed.
    pub async fn round(
        &mut self,
        machines: &mut impl Machines,
        extent: Extent,
    ) -> Result<(), String> {
        self.round += 1;
        let nodes: Vec<usize> =
            (0..self.nodes).map(|at| (at + self.round as usize) % self.nodes).collect();
        let (rewound, others) = nodes.split_at(extent.disks(self.nodes));
        let incarnation = self.store.converged().await?;
        self.store.create_group().await?;
        self.write(0..WRITES, 1).await?;
        let before = self.store.read(&self.prices(WRITES, 1)).await?;
        self.store.converged().await?;
        for node in rewound {
            machines.kill(*node).await?;
        }
        for node in rewound {
            machines.snapshot(*node).await?;
            machines.start(*node).await?;
        }
        self.check_intact(&before, incarnation).await?;
        machines.meanwhile().await?;

        self.write(0..WRITES, 2).await?;
        let later = self.store.read(&self.prices(WRITES, 2)).await?;
        let delivered = self.store.consume_group().await?;
        self.store.converged().await?;
        // After a crash, Raft would discard the lost entries before they were applied again.
        for node in others {
            machines.stop(*node).await?;
        }
        for node in rewound {
            machines.kill(*node).await?;
        }
        if extent == Extent::AllUnwitnessed {
            machines.restart_routers().await?;
        }
        if extent == Extent::One {
            // An old disk and a node that missed entries could elect a leader without them.
            for node in others {
                machines.start(*node).await?;
            }
            self.store.await_leaders().await?;
        }
        for node in rewound {
            machines.restore(*node).await?;
            machines.start(*node).await?;
        }
        if extent == Extent::One {
            self.store.read(&self.prices(WRITES, 2)).await?;
            return self.check_intact(&later, incarnation).await;
        }

        // Every shard must begin its new history before the remaining node returns.
        self.store.await_leaders().await?;
        self.check_lost(&later).await?;
        if extent != Extent::AllUnwitnessed {
            self.store.await_group_deleted().await?;
        }
        // Where no router has seen the loss, the member's position reveals it.
        self.store.check_acknowledgement_fails(&delivered).await?;
        for node in others {
            machines.start(*node).await?;
        }
        let found = self.store.converged().await?;
        self.store.read(&self.prices(2 * WRITES, 3)).await?;
        if found <= incarnation || self.store.has_group().await? {
            return Err(format!("the rewind was not declared: the incarnation is {found}"));
        }
        Ok(())
    }

    /// Checks that nothing has noticed a restart.
    async fn check_intact(&self, read: &ZipRead, incarnation: u64) -> Result<(), String> {
        let found = self.store.converged().await?;
        if found != incarnation || !self.store.has_group().await? {
            return Err(format!("a rewind was declared without a loss: incarnation {found}"));
        }
        if !self.store.matches(read).await? || !self.store.resumes(read).await? {
            return Err("a token or an ETag was refused although nothing was lost".into());
        }
        Ok(())
    }

    /// Writes a new history that reaches and then passes the lost one, and checks that the two are
    /// told apart at both points.
    async fn check_lost(&self, lost: &ZipRead) -> Result<(), String> {
        self.store.read(&self.prices(WRITES, 1)).await?;
        for ids in [0..WRITES, WRITES..2 * WRITES] {
            self.write(ids.clone(), 3).await?;
            if self.store.matches(lost).await? {
                return Err("an ETag of the lost history matches other content".into());
            }
            if self.store.resumes(lost).await? {
                return Err("a token of the lost history skips changes".into());
            }
            self.store.read(&self.prices(ids.end, 3)).await?;
        }
        Ok(())
    }

    async fn write(&self, ids: Range<u64>, price: u64) -> Result<(), String> {
        for number in ids {
            self.store.put(&self.id(number), self.round, price).await?;
        }
        Ok(())
    }

    fn id(&self, number: u64) -> String {
        format!("chaos-rewind-{}-{number}", self.round)
    }

    /// Returns the round's ZIP, and its content when its first `count` listings have this price.
    fn prices(&self, count: u64, price: u64) -> (u64, BTreeMap<String, u64>) {
        (self.round, (0..count).map(|number| (self.id(number), price)).collect())
    }
}

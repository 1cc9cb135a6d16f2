//! Faults that take several steps, and that the cluster must repair by copying data.
//!
//! Two wiped disks can lose data in any design, so incidents cannot be drawn blindly like other
//! [faults](crate::faults). An [`Administrator`] starts each one when the cluster calls itself
//! healthy, and thereby relies on that promise. The other faults continue meanwhile.

mod archive;
mod half_failures;
mod scripts;

use std::rc::Rc;
use std::time::Duration;

use platbook_chaos_tests::operator::Chance;
use platbook_protocol::status::ClusterStatus;
use tokio::time::sleep;

use crate::machines::Machines;
use crate::plan::Plan;
use crate::promise::{self, Monitor};
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::work::follower::Journal;
use crate::{story, world};

/// The ZIP of the large listing that is written during an outage.
pub(crate) const BULKY_ZIP: &str = "80001";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(250);
/// Time allowed for a repair, counted from the end of the other faults.
const REPAIRS_WITHIN_MS: u64 = 60_000;
/// A connection that lost packets stays broken until its pings time out.
const FAULTS_LINGER_MS: u64 = 3_500;

/// A kind of incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Incident {
    /// A node returns with an empty disk.
    Wipe,
    /// A wiped node loses its disk again while its replicas are rebuilt.
    WipeTwice,
    /// A node is down for longer than a replica may lag, and often than a node may be away.
    Outage,
    /// A replica silently loses rows.
    Damage,
    /// A leader loses rows just before a node returns from an outage.
    DamageInOutage,
    /// A leader loses rows just before a wiped node returns.
    DamageInWipe,
    /// A node is added. Another one, which may be dead, is drained and removed.
    Replace,
    /// All nodes are asked to stop at once, and must take turns.
    RollingRestart,
    /// A leader cannot apply entries, while its log works.
    StalledLeader,
    /// No node can apply entries for a while.
    StalledEverywhere,
    /// A leader's log hangs.
    HungLog,
    /// A router is cut from a leader.
    CutLeader,
    /// The preferred leader of a shard is cut from one of its followers.
    CutFollower,
    /// After the final checks, a leader loses registers and receives old messages.
    Redelivery,
}

impl Incident {
    pub(crate) fn damages(self) -> bool {
        matches!(self, Incident::Damage | Incident::DamageInOutage | Incident::DamageInWipe)
    }
}

/// Causes incidents, and waits for their repair.
pub(crate) struct Administrator {
    plan: Plan,
    machines: Rc<Machines>,
    recorder: Recorder,
    journal: Rc<Journal>,
    monitor: Monitor,
    rng: Chance,
}

impl Administrator {
    pub(crate) fn new(
        plan: &Plan,
        machines: Rc<Machines>,
        recorder: &Recorder,
        journal: Rc<Journal>,
    ) -> Administrator {
        Administrator {
            plan: plan.clone(),
            machines,
            recorder: recorder.clone(),
            journal,
            monitor: Monitor::new(plan, recorder),
            rng: Chance::new(plan.seed, "administrator"),
        }
    }

    /// Goes through the plan's incidents, and then tests the promise by stopping a node.
    pub(crate) async fn run(&mut self, on_prepared: impl FnOnce()) -> Result<(), String> {
        self.write_archive().await?;
        on_prepared();
        for incident in self.plan.incidents.clone() {
            self.cause(incident).await?;
        }
        self.stop_one().await?;
        self.repaired().await.map(drop)
    }

    /// Kills a node at the first claim of health that no other fault can have outdated.
    async fn stop_one(&mut self) -> Result<(), String> {
        let machines = self.machines.clone();
        let recorder = self.recorder.clone();
        let may_stop = |status: &ClusterStatus| {
            // Silent damage is the one fault that the cluster cannot be expected to know yet.
            promise::is_healthy(status)
                && !machines.is_any_stopping()
                && machines.quiet_ms() >= FAULTS_LINGER_MS
                && archive::is_whole(status, &recorder)
        };
        let status = self.until("the cluster is healthy", may_stop).await?;
        let node = self.any_node();
        self.note("stop while healthy", node);
        self.machines.kill(node).await;
        promise::check_failover(&self.plan, &status)
            .await
            .map_err(|what| format!("the cluster was healthy, but without one node {what}"))?;
        self.machines.restart(node).await;
        Ok(())
    }

    /// Waits until the cluster is healthy, nothing moves, and no damage is left.
    pub(crate) async fn repaired(&mut self) -> Result<ClusterStatus, String> {
        let recorder = self.recorder.clone();
        let is_repaired = |status: &ClusterStatus| {
            let mut replicas = status.shards.iter().flat_map(|shard| &shard.replicas);
            promise::is_healthy(status)
                && replicas.all(|replica| replica.change.is_none())
                && archive::is_whole(status, &recorder)
        };
        self.until("the cluster is repaired", is_repaired).await
    }

    async fn until(
        &mut self,
        what: &str,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus, String> {
        let began_ms = world::now_ms();
        loop {
            match self.monitor.status().await {
                Some(status) if holds(&status) => return Ok(status),
                status if self.is_overdue(began_ms) => {
                    story::tell(&format!("{status:?}"));
                    let problems = status.map(|status| status.problems);
                    return Err(format!("timed out: {what}; problems: {problems:?}"));
                }
                _ => sleep(POLL).await,
            }
        }
    }

    fn is_overdue(&self, began_ms: u64) -> bool {
        (world::now_ms() - began_ms).min(self.machines.quiet_ms()) > REPAIRS_WITHIN_MS
    }

    fn any_node(&mut self) -> usize {
        let members = self.machines.members();
        members[self.rng.below(members.len() as u64) as usize]
    }

    fn note(&self, step: &str, node: usize) {
        self.recorder.reached(&format!("fault {step}"));
        self.recorder.take(&TraceEvent::Fault { what: format!("{step} node{}", node + 1) });
    }
}

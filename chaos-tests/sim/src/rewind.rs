//! Runs the rewind scenario of [`platbook_chaos_tests::rewind`] on the simulated machines.
//!
//! A rewind breaks the assumptions of Raft and may lose writes, so such a run has neither the usual
//! workloads nor Raft's invariants. Its incidents happen between the copy of the disks and their
//! restore where possible, so that the disks also forget the repair.

use std::collections::BTreeMap;
use std::rc::Rc;

use platbook_chaos_tests::operator::Chance;
use platbook_chaos_tests::rewind::{Extent, Rewinds};
use platbook_engine::log::faults::FaultyFiles;

use crate::incidents::{Administrator, Incident};
use crate::machines::Machines;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::story;
use crate::work::ordering::SimulatedRouters;

/// The machines as the scenario sees them, numbered without spare or removed ones.
struct Site {
    machines: Rc<Machines>,
    administrator: Administrator,
    /// The incidents that are due next.
    due: Vec<Incident>,
    logs: BTreeMap<usize, FaultyFiles>,
    stops_cleanly: bool,
}

impl Site {
    fn member(&self, node: usize) -> usize {
        self.machines.members()[node]
    }
}

impl platbook_chaos_tests::rewind::Machines for Site {
    async fn kill(&mut self, node: usize) -> Result<(), String> {
        self.machines.kill(self.member(node)).await;
        Ok(())
    }

    async fn stop(&mut self, node: usize) -> Result<(), String> {
        if self.stops_cleanly {
            self.machines.stop(self.member(node)).await;
        }
        self.kill(node).await
    }

    async fn start(&mut self, node: usize) -> Result<(), String> {
        self.machines.restart(self.member(node)).await;
        Ok(())
    }

    async fn snapshot(&mut self, node: usize) -> Result<(), String> {
        self.logs.insert(node, self.machines.nodes[self.member(node)].borrow().snapshot());
        Ok(())
    }

    async fn restore(&mut self, node: usize) -> Result<(), String> {
        let log = self.logs.remove(&node).expect("a snapshot precedes its restore");
        self.machines.nodes[self.member(node)].borrow_mut().restore(log);
        Ok(())
    }

    async fn meanwhile(&mut self) -> Result<(), String> {
        for incident in std::mem::take(&mut self.due) {
            self.administrator.cause(incident).await?;
            self.administrator.repaired().await?;
        }
        Ok(())
    }

    async fn restart_routers(&mut self) -> Result<(), String> {
        self.machines.restart_routers().await;
        Ok(())
    }
}

/// Rewinds the disks once to each extent, and stops at the first violation.
pub(crate) async fn run(
    plan: Plan,
    machines: Rc<Machines>,
    recorder: Recorder,
) -> Result<(), String> {
    let mut rng = Chance::new(plan.seed, "rewinds");
    let nodes = plan.nodes as usize;
    let routers = SimulatedRouters { count: plan.routers, recorder: recorder.clone() };
    let mut rewinds = Rewinds::new(routers.clone(), nodes, plan.seed);
    let mut site = Site {
        administrator: Administrator::new(&plan, machines.clone(), &recorder, Rc::default()),
        machines,
        due: Vec::new(),
        logs: BTreeMap::new(),
        // Two nodes that take turns would never both stop.
        stops_cleanly: !plan.takes_turns() && rng.below(2) == 0,
    };
    if !plan.incidents.is_empty() {
        site.administrator.write_archive().await?;
    }
    let extents = Extent::all_for(nodes);
    let eventful = extents[rng.below(extents.len() as u64) as usize];
    for extent in extents {
        if *extent == eventful {
            // A new node has no earlier disk, and damage resets the consumers as a rewind does.
            let is_early = |one: &Incident| *one == Incident::Replace || one.damages();
            let (early, late) = plan.incidents.iter().copied().partition(is_early);
            site.due = early;
            platbook_chaos_tests::rewind::Machines::meanwhile(&mut site).await?;
            site.due = late;
        }
        story::tell(&format!("rewind {extent:?}"));
        recorder.reached(&format!("fault rewind {extent:?}"));
        let round = rewinds.round(&mut site, *extent).await;
        round.map_err(|violation| format!("rewind {extent:?}: {violation}"))?;
    }
    platbook_chaos_tests::redelivery::compare_rows(routers).await
}

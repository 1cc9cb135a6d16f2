//! Runs the redelivery scenario of [`platbook_chaos_tests::redelivery`] on the simulated machines.
//!
//! The damaged leader reports wrong outcomes, which the usual workloads would rightly reject. The
//! scenario therefore follows their final checks, in the cluster that the other faults have left.

use std::rc::Rc;

use platbook_chaos_tests::redelivery::{Nodes, Redeliveries};
use platbook_protocol::NodeId;

use crate::machines::Machines;
use crate::recorder::Recorder;
use crate::work::ordering::SimulatedRouters;

struct Site {
    machines: Rc<Machines>,
    recorder: Recorder,
}

impl Nodes for Site {
    async fn lose_registers(&mut self, node: NodeId, ids: &[String]) -> Result<(), String> {
        self.machines.has_damage.set(true);
        self.recorder.reached("fault redelivery");
        self.recorder.copies().lose_registers(node, ids)
    }

    async fn restart(&mut self, node: NodeId) -> Result<(), String> {
        self.machines.kill(node.0 as usize - 1).await;
        self.machines.restart(node.0 as usize - 1).await;
        Ok(())
    }
}

/// Damages one leader, and checks the repair.
pub(crate) async fn run(
    seed: u64,
    machines: Rc<Machines>,
    routers: SimulatedRouters,
) -> Result<(), String> {
    let recorder = routers.recorder.clone();
    let mut site = Site { machines, recorder: recorder.clone() };
    let round = Redeliveries::new(routers, seed).round(&mut site).await;
    if round.map_err(|violation| format!("redelivery: {violation}"))? > 0 {
        recorder.reached("old message applied by a damaged leader");
    }
    Ok(())
}

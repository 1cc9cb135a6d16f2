//! Has times stored while most clocks are wrong, and checks that the cluster heals afterwards.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use platbook_chaos_tests::ordering::corrections::{Stamped, is_present};
use tokio::time::sleep;

use super::Phase;
use super::follower::Journal;
use super::ordering::SimulatedRouters;
use crate::faults::Fault;
use crate::plan::Plan;

const PAUSE: Duration = Duration::from_millis(700);
const POLLS_MAX: u32 = 40;

/// Returns whether every shard has resolved a right time after `healed`.
fn has_right_time(journal: &Journal, healed: u64) -> bool {
    let resolved = journal.resolved.get();
    resolved > healed && is_present(resolved)
}

/// The workload of a run whose clocks go wrong together.
#[derive(Default)]
pub(crate) struct Corrections {
    /// What has been written, once the workload has ended.
    stamped: RefCell<Option<Stamped>>,
}

impl Corrections {
    /// Returns `None` if the plan lacks that fault.
    pub(crate) fn of(plan: &Plan) -> Option<Rc<Corrections>> {
        plan.faults.contains(&Fault::ClocksTogether).then(Rc::default)
    }

    /// Writes until the faults end, and updates the listings once every shard's time is right.
    pub(crate) async fn run(
        self: Rc<Self>,
        phase: Phase,
        journal: Rc<Journal>,
        routers: SimulatedRouters,
    ) {
        let mut stamped = Stamped::new("future");
        while !phase.is_healed() {
            stamped.stamp(&routers).await;
            sleep(PAUSE).await;
        }
        let healed = platbook_chaos_tests::operator::now_ms();
        while !has_right_time(&journal, healed) {
            sleep(PAUSE).await;
        }
        if let Err(what) = stamped.update(&routers).await {
            routers.recorder.violated(what);
        }
        self.stamped.replace(Some(stamped));
    }

    /// Checks the resolved time of the consumer, the group's sessions and the registers.
    pub(crate) async fn check(
        &self,
        journal: &Journal,
        routers: &SimulatedRouters,
    ) -> Result<(), String> {
        let healed = platbook_chaos_tests::operator::now_ms();
        for _ in 0..POLLS_MAX {
            if has_right_time(journal, healed)
                && let Some(mut stamped) = self.stamped.take()
            {
                stamped.check(routers).await?;
                routers.recorder.reached("healed after clocks were wrong together");
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        let resolved = journal.resolved.get();
        Err(format!("after the clocks were corrected, the resolved time stays at {resolved}"))
    }
}

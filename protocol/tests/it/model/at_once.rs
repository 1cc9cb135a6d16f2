//! Models `Deliver`, which performs all steps atomically when the register and rows share a shard.

use platbook_protocol::coordination::{Answer, Coordination, Step, is_within_shard};

use crate::model::config::{Config, Mutation};
use crate::model::steps::index;
use crate::model::world::{Violation, World};

impl World {
    /// Delivers a message in one command. `is_heard` is whether the router receives the verdict.
    /// Does nothing if a row is in another shard, since the router then performs the steps.
    pub(crate) fn deliver_at_once(
        &mut self,
        config: &Config,
        message: u8,
        is_heard: bool,
    ) -> Result<(), Violation> {
        let before = self.clone();
        let mut admission = self.take_delivery(config, message);
        admission.keep_body = false;
        let mut coordination = Coordination::new(admission);
        loop {
            let step = coordination.next();
            let response = match step {
                Step::Finished(verdict) => {
                    return match is_heard {
                        true => self.conclude(usize::from(message), verdict),
                        false => Ok(()),
                    };
                }
                Step::Erase { .. } if config.has(Mutation::OnlyTheTargetIsWritten) => {
                    Answer::Erased
                }
                Step::Admit(_)
                | Step::CheckRow { .. }
                | Step::Write { .. }
                | Step::Erase { .. }
                | Step::Settle { .. }
                | Step::Release { .. } => self.carry_out(config, step)?,
            };
            if let Answer::Admitted(admitted) = &response {
                let horizon = self
                    .register
                    .zip
                    .map_or_else(Default::default, |zip| self.horizons[index(zip)]);
                let owns = |zip: &_| index(*zip) < config.zips_here;
                if !is_within_shard(&admitted.decision, owns, horizon) {
                    *self = before;
                    return Ok(());
                }
            }
            coordination.on(response).expect("the world answers what was asked");
        }
    }
}

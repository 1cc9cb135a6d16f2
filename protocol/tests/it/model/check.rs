//! The invariants checked in every state.

use platbook_protocol::agreement::is_stray;
use platbook_protocol::register::{Register, Upsert};
use platbook_protocol::row::Row;
use platbook_protocol::rpc::RegisterView;

use crate::model::config::{Config, FRESH, ZIPS};
use crate::model::steps::{body_of, index};
use crate::model::world::{Action, DeliveryState, Violation, World};

/// Number of redelivery rounds within which all work must complete.
const ROUNDS_MAX: usize = 6;
/// Number of steps within which a delivery must reach a verdict.
const STEPS_MAX: usize = 64;

impl World {
    /// Returns whether every admitted message was acknowledged. Routers may still hold duplicates
    /// or delayed steps.
    pub(crate) fn is_quiet(&self) -> bool {
        let acknowledged = |i: usize| self.deliveries[i] == DeliveryState::Acknowledged;
        let mut joined = (0..self.deliveries.len()).filter(|i| self.admitted & (1 << i) != 0);
        self.admitted != 0 && joined.all(acknowledged)
    }

    pub(crate) fn check(&self, config: &Config) -> Result<(), Violation> {
        let state = config.final_states[usize::from(self.admitted)];
        let register = &self.register;
        // The oracle knows the order of lowered times, but not their values.
        let is_right = if config.has_future_times() {
            let body = |upsert: Option<Upsert>| upsert.map(|upsert| upsert.version.digest);
            body(register.upsert) == body(state.upsert)
        } else {
            (register.upsert, register.delete) == (state.upsert, state.delete)
        };
        if !is_right || register.alive != state.alive {
            return Err(Violation::RegisterIsWrong);
        }
        let is_old = register.upsert.is_some_and(|u| u.version.sent < FRESH);
        if self.collected && register.alive && is_old {
            return Err(Violation::Revived);
        }
        let home = register.zip.filter(|_| register.alive).map(index);
        let elsewhere = (0..self.rows.len())
            .any(|zip| Some(zip) != home && self.rows[zip].is_some_and(|row| row.is_live()));
        if register.old.is_empty() && elsewhere {
            return Err(Violation::SettledIsNotErased);
        }
        if config.mutation.is_none() && self.has_stray_row() {
            return Err(Violation::FalseDifference);
        }
        if self.published && self.readable().is_none() {
            return Err(Violation::InNoZip);
        }
        if self.is_quiet() {
            self.check_rows(config)?;
        }
        let idle = self.routers.iter().all(Option::is_none);
        if idle && self.sweeper.is_none() && self.reader.is_none() {
            self.drain(config)?;
        }
        Ok(())
    }

    fn has_stray_row(&self) -> bool {
        let Register { alive, zip, revision, died, ref old, .. } = self.register;
        let view = RegisterView { alive, zip, revision, died, old: old.iter().copied().collect() };
        let view = (!self.register.is_unknown()).then_some(&view);
        ZIPS.iter().zip(self.rows).any(|(zip, row)| row.is_some_and(|it| is_stray(view, *zip, it)))
    }

    /// Checks that the rows match the oracle's result for the admitted messages.
    fn check_rows(&self, config: &Config) -> Result<(), Violation> {
        let state = config.final_states[usize::from(self.admitted)];
        let winner = state.upsert.filter(|_| state.alive);
        for (zip, row) in self.rows.iter().enumerate() {
            let expected = winner.filter(|u| index(u.zip) == zip).map(|u| u.version.digest);
            if body_of(*row) != expected {
                return Err(Violation::AcknowledgedIsLost);
            }
            if row.filter(Row::is_live).is_some_and(|r| r.revision() != self.register.revision) {
                return Err(Violation::RowIsBehind);
            }
        }
        let (revision, zip) = self.folded;
        if zip.map(|zip| (revision, zip)) != winner.map(|u| (self.register.revision, u.zip)) {
            return Err(Violation::StreamIsWrong);
        }
        Ok(())
    }

    /// Checks that, with no router active, redelivering all messages completes the work.
    fn drain(&self, config: &Config) -> Result<(), Violation> {
        let mut world = self.clone();
        for _ in 0..ROUNDS_MAX {
            if world.may_repair(config) {
                world.repair(config);
            }
            let feed = |world: &World, i: usize| {
                !config.sendings[i].hold
                    && world.deliveries[i] == DeliveryState::Waiting
                    && world.is_in_time(config.sendings[i].message)
            };
            let waiting: Vec<usize> =
                (0..config.sendings.len()).filter(|i| feed(&world, *i)).collect();
            if waiting.is_empty() && !world.register.is_unsettled() {
                return world.check_rows(config);
            }
            for i in waiting {
                world.act(config, Action::Deliver { router: 0, message: i as u8 })?;
                let mut steps = 0;
                while world.routers[0].is_some() {
                    world.act(config, Action::Step { router: 0 })?;
                    steps += 1;
                    if steps == STEPS_MAX {
                        return Err(Violation::Stuck);
                    }
                }
            }
            world.drain_sweeper(config)?;
        }
        Err(Violation::Stuck)
    }

    fn drain_sweeper(&mut self, config: &Config) -> Result<(), Violation> {
        let mut actions = Vec::new();
        for _ in 0..STEPS_MAX {
            self.actions(config, &mut actions);
            if !actions.contains(&Action::Sweeper) {
                break;
            }
            self.act(config, Action::Sweeper)?;
        }
        Ok(())
    }

    /// Summarises the state as one line of a trace.
    pub(crate) fn sketch(&self) -> String {
        let register = &self.register;
        let steps: Vec<_> = self.routers.iter().flatten().map(|c| c.coordination.next()).collect();
        format!(
            "alive={} zip={:?} rev={:x} died={:x} old={:?} held={} rows={:?} horizons={:?} \
             deliveries={:?} steps={steps:?} reader={:?}",
            register.alive,
            register.zip,
            register.revision.0,
            register.died.0,
            register.old,
            register.held,
            self.rows,
            self.horizons,
            self.deliveries,
            self.reader.as_ref().map(|r| r.read.next()),
        )
    }
}

//! Models the messages of one listing while the clocks are two minutes ahead, and afterwards.
//!
//! Time advances in steps. Messages from the queue arrive at any later step, any number of times,
//! and a repair can come at any point. In every state, the listing must be what the oracle makes of
//! the acknowledged messages at their true times. A refusal has no effect on the rows, so the steps
//! after an admission are left to the main model.

use std::collections::HashSet;

use platbook_protocol::command::{Condition, Submission, Tag};
use platbook_protocol::correction::Lowering;
use platbook_protocol::future::shard_times::ShardTimes;
use platbook_protocol::future::{Misdated, Screening, StoredRegister};
use platbook_protocol::oracle::Oracle;
use platbook_protocol::register::{Admission, Context, Label, Message, Recreate, Register};
use platbook_protocol::{Revision, TimeMs};

use super::config::{START_MS, delete, upsert};

const SKEW_MS: u64 = 300_000;
const ERROR_S: u64 = 120;
/// The true time of each step. The wrong times are 130 and 140, which step 7 has almost reached.
const STEPS_S: [u64; 9] = [0, 10, 20, 25, 50, 75, 100, 120, 145];
const WRONG_STEPS: [usize; 2] = [1, 2];
const CORRECTED: usize = 3;
/// The leader's scan for future times has ended by this step.
const SCANNED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    NothingIsRefused,
    LoweredToThePresent,
    PassedTimesStay,
    NothingIsScanned,
}

#[derive(Clone, Copy, Debug)]
struct Sending {
    step: usize,
    /// The body, or `None` for a delete.
    body: Option<u8>,
    /// Otherwise the router gives it the cluster time, and it is sent only once.
    is_queued: bool,
}

impl Sending {
    fn at(self, time: TimeMs) -> Message {
        let Some(body) = self.body else { return delete(time.0) };
        // Without a modification time, equal bodies have equal digests.
        let Message::Upsert(mut one) = upsert(0, time.0, 0, body) else { unreachable!() };
        one.version.modified = time;
        Message::Upsert(one)
    }
}

fn true_time(step: usize) -> TimeMs {
    TimeMs(START_MS + 1_000 * STEPS_S[step])
}

fn cluster_time(step: usize) -> TimeMs {
    TimeMs(true_time(step).0 + if WRONG_STEPS.contains(&step) { 1_000 * ERROR_S } else { 0 })
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    step: usize,
    times: ShardTimes,
    register: Register,
    touched: TimeMs,
    misdated: Option<Misdated>,
    is_scanned: bool,
    is_repaired: bool,
    /// A bit set of the acknowledged messages.
    acknowledged: u8,
}

impl World {
    fn stored(&self) -> StoredRegister<'_> {
        StoredRegister { register: &self.register, touched: self.touched, misdated: self.misdated }
    }

    /// Returns the label, or `None` if the message is refused.
    fn admit(&mut self, one: Submission<'_>, mutation: Option<Mutation>) -> Option<Label> {
        let context = Context {
            clock: cluster_time(self.step),
            skew_ms: SKEW_MS,
            recreate: Recreate::BothClocks,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        };
        let (before, mut times) = (self.register.clone(), self.times);
        let screening = times.screen(self.stored(), &one, &context);
        self.times = times;
        match screening {
            Screening::Sound => {}
            Screening::Lowered(_) if mutation == Some(Mutation::PassedTimesStay) => {}
            Screening::Lowered(register) => (self.register, self.misdated) = (register, None),
            Screening::Noted(note) => self.misdated = Some(note),
            Screening::Refused(_) if mutation == Some(Mutation::NothingIsRefused) => {}
            Screening::Refused(note) => {
                self.misdated = Some(note);
                return None;
            }
        }
        let label = self.register.admit(one.admission(), one.tag, &context).label;
        self.register.settle(self.register.revision);
        if self.register != before {
            self.touched = self.touched.max(context.clock);
        }
        Some(label)
    }

    /// Delivers a message as a router does, and returns whether it was acknowledged.
    fn deliver(&mut self, sending: Sending, mutation: Option<Mutation>) -> bool {
        let sent =
            if sending.is_queued { true_time(sending.step) } else { cluster_time(self.step) };
        let (message, floor) = (sending.at(sent), Revision(0));
        let admission =
            Admission { message, queued_at: sent, floor, if_match: None, keep_body: false };
        let plain = Submission::new("id", admission, None);
        let label = self.admit(plain, mutation);
        if sending.is_queued || !matches!(label, None | Some(Label::Stale)) {
            return label.is_some();
        }
        let condition = Some(Condition::Revision(self.register.revision));
        self.admit(Submission { condition, tag: Some(Tag::Reorder), ..plain }, mutation).is_some()
    }

    fn repair(&mut self, mutation: Option<Mutation>) {
        self.times.begin_check();
        if mutation == Some(Mutation::LoweredToThePresent) {
            let Register { upsert, delete, .. } = &mut self.register;
            Lowering::of_shard(true_time(self.step), None).apply(upsert, delete, SKEW_MS);
        }
        if let Some(register) = self.times.lowered(self.stored(), SKEW_MS) {
            (self.register, self.misdated) = (register, None);
        }
        self.times.end_check(None);
        self.is_repaired = true;
    }

    fn successors(
        &self,
        all: &[Sending],
        mutation: Option<Mutation>,
    ) -> Result<Vec<World>, String> {
        let changed = |change: &dyn Fn(&mut World)| {
            let mut next = self.clone();
            change(&mut next);
            next
        };
        let mut successors = Vec::new();
        if self.step + 1 < STEPS_S.len() && (self.step < SCANNED || self.is_scanned) {
            successors.push(changed(&|next| {
                next.step += 1;
                next.times.on_stamp(cluster_time(next.step));
            }));
        }
        if self.step >= CORRECTED {
            successors.push(changed(&|next| next.repair(mutation)));
            successors.push(changed(&|next| {
                let is_run = mutation != Some(Mutation::NothingIsScanned);
                let note = next.times.noted(next.stored()).filter(|_| is_run);
                (next.misdated, next.is_scanned) = (note.or(next.misdated), true);
            }));
        }
        for (index, sending) in all.iter().enumerate() {
            let is_new = self.acknowledged & (1 << index) == 0 && sending.step == self.step;
            if !(is_new || (sending.is_queued && sending.step <= self.step)) {
                continue;
            }
            let mut next = self.clone();
            if next.deliver(*sending, mutation) {
                next.acknowledged |= 1 << index;
            } else if self.is_repaired || self.times.ahead_ms(true_time(self.step)).is_none() {
                return Err(format!("{sending:?} is refused by a healthy shard: {self:?}"));
            }
            successors.push(next);
        }
        Ok(successors)
    }

    fn check(&self, all: &[Sending]) -> Result<(), String> {
        let mut oracle = Oracle::new(SKEW_MS, Recreate::BothClocks);
        for (index, sending) in all.iter().enumerate() {
            if self.acknowledged & (1 << index) != 0 {
                oracle.observe("id", sending.at(true_time(sending.step)));
            }
        }
        let state = oracle.final_state_of("id");
        let expected = state.upsert.filter(|_| state.alive).map(|one| one.version.digest);
        let found = self.register.upsert.filter(|_| self.register.alive);
        match found.map(|one| one.version.digest) == expected {
            true => Ok(()),
            false => Err(format!("the listing is wrong after {all:?}: {self:?}")),
        }
    }
}

/// Explores every combination of an old message, a misdated one and two that follow the correction.
fn explore(mutation: Option<Mutation>) -> Result<(), String> {
    let sending = |step, body, is_queued| Sending { step, body, is_queued };
    let bodies = |own| [None, Some(1), Some(own)];
    let firsts = [None, Some(1)].into_iter().flat_map(|wrong| bodies(2).map(|next| (wrong, next)));
    for (wrong, next) in firsts {
        for (last, is_queued) in bodies(3).into_iter().flat_map(|one| [(one, true), (one, false)]) {
            let all = [
                sending(0, Some(0), true),
                sending(WRONG_STEPS[usize::from(is_queued)], wrong, false),
                sending(CORRECTED, next, true),
                sending(CORRECTED + 1, last, is_queued),
            ];
            let start = World { times: ShardTimes::starting_at(true_time(0)), ..World::default() };
            let (mut seen, mut pending) = (HashSet::new(), vec![start]);
            while let Some(world) = pending.pop() {
                world.check(&all)?;
                let successors = world.successors(&all, mutation)?.into_iter();
                pending.extend(successors.filter(|next| seen.insert(next.clone())));
            }
        }
    }
    Ok(())
}

#[test]
fn acknowledged_messages_take_effect_in_their_true_order() {
    assert_eq!(explore(None), Ok(()));
}

#[test]
fn every_rule_for_future_times_is_needed() {
    use Mutation::{LoweredToThePresent, NothingIsRefused, NothingIsScanned, PassedTimesStay};
    for mutation in [NothingIsRefused, LoweredToThePresent, PassedTimesStay, NothingIsScanned] {
        let violation = explore(Some(mutation)).expect_err("a violation");
        assert!(violation.starts_with("the listing is wrong"), "{mutation:?}: {violation}");
    }
}

//! Model-checks conditional writes: requests with the same condition race with each other, with the
//! sweeper, with a reload whose sender may never return, and with the repair of a wrong clock.
//!
//! Reads by ID are atomic here, because the main model shows that they are linearizable. No message
//! deletes the listing, so a condition that has failed for readers never holds again.

use std::collections::{HashSet, VecDeque};

use platbook_protocol::command::Tag;
use platbook_protocol::conditional::{Arbitration, ArbitrationStep, Ruling, WriteKey};
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict};
use platbook_protocol::correction::{FUTURE_MS, Lowering};
use platbook_protocol::fences::Fences;
use platbook_protocol::register::{
    Admission, Context, IF_ABSENT, Label, Message, Recreate, Register,
};
use platbook_protocol::row::{self, Row};
use platbook_protocol::rpc::RegisterView;
use platbook_protocol::{Revision, TimeMs};

use crate::model::config::{SKEW_MS, upsert};
use crate::model::explorer::fingerprint;
use crate::model::steps::index;

/// Arbitrations that may fence in one exploration, which keeps it finite.
const FENCES: u8 = 2;
/// Steps within which a request must end when it runs alone.
const STEPS_MAX: usize = 64;
/// The listing.
const ID: &str = "A";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// Two different writes from one revision both succeeded.
    TwoSucceeded,
    /// A write succeeded although readers saw another between its condition and itself.
    Intervened,
    /// A write was refused while its condition still held for readers.
    RefusedEarly,
    /// A request cannot end unless another actor continues.
    Stuck,
}

/// One rule, switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    NoKeys,
    NoArbitration,
    NoTakeover,
    NoFence,
    LiveRowsIgnoreTheFence,
    NoDoubt,
    ResetLiftsTheFence,
}

#[derive(Clone, Debug)]
struct Config {
    /// Whether the listing exists at first. The requests then replace it, and otherwise create it.
    exists: bool,
    /// Each request's key and message. Requests with one key are attempts of one write.
    requests: Vec<(u64, Message)>,
    /// A message whose sender has promised to resend it.
    reload: Option<Message>,
    /// Whether the horizons may be reset. The revisions are then too close to the present to be
    /// told from those of new writes.
    has_reset: bool,
    mutation: Option<Mutation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Request {
    Writing(Coordination),
    Arbitrating(Arbitration),
    Ended,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    register: Register,
    rows: [Option<Row>; 2],
    horizons: [Revision; 2],
    before_reset: Option<[Revision; 2]>,
    listed: [Fences; 2],
    /// The revision that the requests expect.
    first: Option<Revision>,
    /// The first other revision that readers saw.
    second: Option<Revision>,
    requests: Vec<Request>,
    /// The reload and the sweeper, while they run.
    others: [Option<Coordination>; 2],
    has_swept: bool,
    fences: u8,
    /// For each key, the revision at which it was accepted and whether it has succeeded.
    writes: [(Revision, bool); 2],
}

fn admission(message: Message) -> Admission {
    let (queued_at, floor) = (message.sent(), Revision(0));
    Admission { message, queued_at, floor, if_match: None, keep_body: false }
}

impl Config {
    fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    fn attempt(&self, request: usize, if_match: Revision) -> Request {
        let (key, message) = self.requests[request];
        let plain = Admission { if_match: Some(if_match), keep_body: true, ..admission(message) };
        let tag = (!self.has(Mutation::NoKeys)).then_some(Tag::Key(WriteKey::from_bits(key)));
        Request::Writing(Coordination::tagged(plain, tag))
    }
}

impl World {
    fn new(config: &Config) -> World {
        let mut world = World::default();
        world.others[0] = config.exists.then(|| Coordination::new(admission(upsert(10, 10, 0, 1))));
        while world.step_other(config, 0) {}
        (world.first, world.second) = (world.visible(), None);
        world.others[0] = config.reload.map(|message| Coordination::new(admission(message)));
        let attempt = |request| config.attempt(request, world.first.unwrap_or(IF_ABSENT));
        world.requests = (0..config.requests.len()).map(attempt).collect();
        world
    }

    fn visible(&self) -> Option<Revision> {
        self.rows.iter().flatten().filter(|row| row.is_live()).map(Row::revision).max()
    }

    /// Executes the current step of a coordination.
    fn advance(&mut self, config: &Config, coordination: &mut Coordination) -> Answer {
        let context = Context {
            clock: TimeMs(2 * FUTURE_MS),
            skew_ms: SKEW_MS,
            recreate: Recreate::BothClocks,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        };
        let response = match coordination.next() {
            Step::Admit(admission) => {
                Answer::Admitted(self.register.admit(admission, coordination.tag(), &context))
            }
            Step::CheckRow { zip } => Answer::Row(self.rows[index(zip)]),
            Step::Write { zip, revision, digest } => {
                let is_exempt = config.has(Mutation::LiveRowsIgnoreTheFence);
                let write = if is_exempt { row::write } else { row::write_fenced };
                let row = &mut self.rows[index(zip)];
                let before_reset = self.before_reset.map(|horizons| horizons[index(zip)]);
                let rule = Lowering::of_shard(context.clock, None);
                let mut horizon =
                    rule.horizon_for(revision, self.horizons[index(zip)], before_reset);
                if Some(revision) < before_reset && !config.has(Mutation::ResetLiftsTheFence) {
                    horizon = horizon.max(self.listed[index(zip)].horizon_of(ID));
                }
                let (outcome, effect) = write(*row, revision, digest, horizon);
                *row = effect.put.or(*row);
                Answer::Written(outcome)
            }
            Step::Erase { zip, revision, .. } => {
                let row = &mut self.rows[index(zip)];
                *row = row::erase(*row, revision, context.clock).put.or(*row);
                Answer::Erased
            }
            Step::Settle { revision } | Step::Release { revision, .. } => {
                Answer::Settled(self.register.settle(revision))
            }
            Step::Finished(_) => unreachable!("finished coordinations are taken away"),
        };
        self.second = self.second.or(self.visible().filter(|_| self.visible() != self.first));
        coordination.on(response.clone()).expect("the world answers what was asked");
        response
    }

    /// Advances the reload (0) or the sweeper (1), and returns whether it was running.
    fn step_other(&mut self, config: &Config, other: usize) -> bool {
        if other == 1 && self.register.held && !std::mem::replace(&mut self.has_swept, true) {
            self.others[1] = Coordination::finishing(&self.register);
        }
        let Some(mut coordination) = self.others[other].take() else { return false };
        self.advance(config, &mut coordination);
        let is_finished = matches!(coordination.next(), Step::Finished(_));
        self.others[other] = (!is_finished).then_some(coordination);
        true
    }

    fn reset_horizons(&mut self, config: &Config) {
        if config.has_reset && self.before_reset.is_none() {
            self.before_reset = Some(std::mem::take(&mut self.horizons));
        }
    }

    fn step_request(&mut self, config: &Config, request: usize) -> Result<(), Violation> {
        let next = match self.requests[request].clone() {
            Request::Writing(coordination) => self.write(config, request, coordination)?,
            Request::Arbitrating(arbitration) => self.arbitrate(config, request, arbitration)?,
            Request::Ended => Request::Ended,
        };
        self.requests[request] = next;
        Ok(())
    }

    fn write(
        &mut self,
        config: &Config,
        request: usize,
        mut coordination: Coordination,
    ) -> Result<Request, Violation> {
        let key = config.requests[request].0 as usize;
        if let Answer::Admitted(admitted) = self.advance(config, &mut coordination)
            && matches!(admitted.label, Label::Applied | Label::Unchanged)
        {
            self.writes[key].0 = self.register.revision;
        }
        let Step::Finished(verdict) = coordination.next() else {
            return Ok(Request::Writing(coordination));
        };
        match verdict {
            Verdict::Acknowledge { .. } if config.has(Mutation::NoDoubt) => {
                self.writes[key].1 = true
            }
            _ if coordination.is_in_doubt() => {}
            Verdict::Acknowledge { .. } => self.writes[key].1 = true,
            Verdict::PreconditionFailed { .. } if config.has(Mutation::NoArbitration) => {
                return self.refuse();
            }
            Verdict::PreconditionFailed { .. } => {
                return Ok(Request::Arbitrating(Arbitration::new(None)));
            }
            Verdict::Busy | Verdict::TooOld => {}
        }
        Ok(Request::Ended)
    }

    fn arbitrate(
        &mut self,
        config: &Config,
        request: usize,
        mut arbitration: Arbitration,
    ) -> Result<Request, Violation> {
        match arbitration.next() {
            ArbitrationStep::ReadRegister => {
                let Register { alive, zip, revision, died, ref old, .. } = self.register;
                let old = old.iter().copied().collect();
                arbitration.on_register(Some(RegisterView { alive, zip, revision, died, old }));
            }
            ArbitrationStep::Fence { zip, revision } => {
                if !config.has(Mutation::NoFence) {
                    self.horizons[index(zip)] = self.horizons[index(zip)].max(revision.next());
                    self.listed[index(zip)].add(ID, revision);
                }
                arbitration.on_fenced();
            }
            ArbitrationStep::ReadListing => {
                match arbitration.on_listing(self.visible(), self.visible() == self.first) {
                    Ruling::Refuse { .. } => return self.refuse(),
                    Ruling::Admit { if_match } => return Ok(config.attempt(request, if_match)),
                    Ruling::Wait { pending } => {
                        let may_fence = self.fences < FENCES && !config.has(Mutation::NoTakeover);
                        self.fences += u8::from(may_fence);
                        arbitration = Arbitration::new(may_fence.then_some(pending));
                    }
                }
            }
        }
        Ok(Request::Arbitrating(arbitration))
    }

    fn refuse(&self) -> Result<Request, Violation> {
        if self.visible() == self.first { Err(Violation::RefusedEarly) } else { Ok(Request::Ended) }
    }

    fn check(&self, config: &Config) -> Result<(), Violation> {
        if self.writes.iter().all(|(_, has_succeeded)| *has_succeeded) {
            return Err(Violation::TwoSucceeded);
        }
        let is_late = |accepted| self.second.is_some_and(|second| second < accepted);
        if self.writes.iter().any(|&(accepted, has_succeeded)| has_succeeded && is_late(accepted)) {
            return Err(Violation::Intervened);
        }
        let mut alone = World { fences: 0, ..self.clone() };
        for _ in 0..STEPS_MAX {
            if alone.requests[0] == Request::Ended {
                return Ok(());
            }
            alone.step_request(config, 0)?;
        }
        Err(Violation::Stuck)
    }
}

/// Visits every reachable state, and returns how many of them contain a successful write.
fn explore(config: &Config) -> Result<usize, Violation> {
    let (mut queue, mut visited, mut successes) = (VecDeque::new(), HashSet::new(), 0);
    queue.push_back(World::new(config));
    while let Some(world) = queue.pop_front() {
        world.check(config)?;
        successes += usize::from(world.writes.iter().any(|(_, has_succeeded)| *has_succeeded));
        for actor in 0..=world.others.len() + world.requests.len() {
            let mut next = world.clone();
            match actor.checked_sub(world.others.len()) {
                Some(last) if last == world.requests.len() => next.reset_horizons(config),
                Some(request) => next.step_request(config, request)?,
                None => _ = next.step_other(config, actor),
            }
            if visited.insert(fingerprint(&next)) {
                queue.push_back(next);
            }
        }
    }
    Ok(successes)
}

/// Two writes whose messages differ only in the given ZIPs.
fn rivals(exists: bool, zips: [usize; 2]) -> Config {
    let requests = vec![(0, upsert(20, 20, zips[0], 2)), (1, upsert(20, 20, zips[1], 2))];
    Config { exists, requests, reload: None, has_reset: false, mutation: None }
}

fn after_a_reload(exists: bool, zip: usize) -> Config {
    let requests = vec![(0, upsert(20, 20, 0, 2))];
    Config {
        exists,
        requests,
        reload: Some(upsert(30, 30, zip, 3)),
        has_reset: false,
        mutation: None,
    }
}

/// Two rivals, of which the second is also retried.
fn with_a_retry() -> Config {
    let mut config = rivals(true, [0, 0]);
    config.requests[0].1 = upsert(20, 20, 0, 4);
    config.requests.push(config.requests[1]);
    config
}

fn during_a_reset() -> Config {
    Config { has_reset: true, ..rivals(true, [1, 1]) }
}

#[test]
fn conditional_writes_hold() {
    let mut configs = vec![with_a_retry(), during_a_reset()];
    for exists in [true, false] {
        configs.extend([[0, 0], [0, 1], [1, 1]].map(|zips| rivals(exists, zips)));
        configs.extend([0, 1].map(|zip| after_a_reload(exists, zip)));
    }
    configs.push(Config { reload: Some(upsert(30, 30, 0, 3)), ..rivals(true, [0, 0]) });
    for config in configs {
        let explored = explore(&config);
        assert!(explored.is_ok_and(|successes| successes > 0), "{explored:?} in {config:?}");
    }
}

#[test]
fn every_conditional_rule_is_necessary() {
    use Violation::*;
    for (config, mutation, expected) in [
        (rivals(true, [0, 0]), Mutation::NoKeys, TwoSucceeded),
        (after_a_reload(true, 0), Mutation::NoArbitration, RefusedEarly),
        (after_a_reload(false, 0), Mutation::NoTakeover, Stuck),
        (after_a_reload(true, 1), Mutation::NoFence, Intervened),
        (after_a_reload(true, 0), Mutation::LiveRowsIgnoreTheFence, Intervened),
        (with_a_retry(), Mutation::NoDoubt, TwoSucceeded),
        (during_a_reset(), Mutation::ResetLiftsTheFence, TwoSucceeded),
    ] {
        let config = Config { mutation: Some(mutation), ..config };
        assert_eq!(explore(&config), Err(expected), "{mutation:?}");
    }
}

//! The model state for one ID: its register, rows, horizons, in-flight deliveries and readers. Each
//! action is one atomic step of one actor.

use platbook_protocol::command::Condition;
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict};
use platbook_protocol::read_by_id::{ReadById, ReadStep};
use platbook_protocol::register::{Admission, Register};
use platbook_protocol::row::{self, Row};
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

use crate::model::config::{Config, MESSAGES_MAX, Mutation, START_MS, TICK_MS, ZIPS};
use crate::model::explorer::fingerprint;
use crate::model::steps::index;

/// Maximum number of concurrent routers.
pub(crate) const ROUTERS_MAX: usize = 3;

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// The register differs from the oracle's result for the admitted messages.
    RegisterIsWrong,
    /// Neither an acknowledged message nor a newer one is readable, or the rows are wrong after all
    /// messages were acknowledged.
    AcknowledgedIsLost,
    /// All messages were acknowledged, but the row does not have the register's revision.
    RowIsBehind,
    /// No erasure is pending, but an obsolete row is live.
    SettledIsNotErased,
    /// A listing that was readable and has not been deleted has no live row.
    InNoZip,
    /// The comparison of rows with registers would take a row for the result of damage.
    FalseDifference,
    /// Two bodies under one revision.
    TwoBodies,
    /// A reported change is not visible to readers, or a visible one was not reported.
    WrongChange,
    /// Keeping the highest version of the change events gives another listing than the rows do.
    StreamIsWrong,
    /// A message from before the collection of the register brought the listing back.
    Revived,
    /// A read missed a listing that was live throughout.
    NotFound,
    /// A read returned an older revision than was readable when it started.
    WentBack,
    /// Redelivering all messages does not complete the work.
    Stuck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// A router takes a message and admits it.
    Deliver {
        router: u8,
        message: u8,
    },
    /// A router takes an upsert without its body and admits it.
    DeliverDigest {
        router: u8,
        message: u8,
    },
    /// A single command admits and executes a message.
    DeliverAtOnce {
        message: u8,
        is_heard: bool,
    },
    /// A router executes its next step.
    Step {
        router: u8,
    },
    /// A router executes its step but loses the response.
    StepUnheard {
        router: u8,
    },
    /// A router crashes and loses its delivery.
    Crash {
        router: u8,
    },
    /// The sweeper starts or executes its next step.
    Sweeper,
    SweeperCrash,
    Tick,
    /// The horizon of one row shard advances.
    Horizon {
        zip: u8,
    },
    Collect {
        zip: u8,
    },
    /// The register of a dead listing is collected.
    CollectRegister,
    /// Future times in the register are lowered.
    Repair,
    /// A reader starts or performs its next read.
    Read,
    /// A reader begins with the row of a ZIP.
    Guess {
        zip: u8,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DeliveryState {
    /// In the queue, or not yet sent.
    Waiting,
    Acknowledged,
    /// A plain PUT that will not be retried, or a message rejected as too old.
    Dropped,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Carrier {
    pub(crate) message: u8,
    pub(crate) coordination: Coordination,
    is_digest: bool,
    /// Only with [`Mutation::EraseBeforeWrite`].
    early: Vec<Zip>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sweeper {
    coordination: Coordination,
    body: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Reader {
    pub(crate) read: ReadById,
    /// A row that it read before the register.
    pub(crate) guess: Option<(Zip, Option<Row>)>,
    /// The lowest revision that the read may return.
    pub(crate) floor: Revision,
    /// The listing has been live since the reader started.
    pub(crate) must_find: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) register: Register,
    pub(crate) rows: [Option<Row>; ZIPS.len()],
    pub(crate) horizons: [Revision; ZIPS.len()],
    /// The change event with the highest version: its revision and, for an upsert, its ZIP.
    pub(crate) folded: (Revision, Option<Zip>),
    pub(crate) ticks: u8,
    pub(crate) copies: u8,
    pub(crate) deliveries: [DeliveryState; MESSAGES_MAX],
    /// A bit set of the messages admitted since the register was last collected.
    pub(crate) admitted: u8,
    pub(crate) collected: bool,
    /// Whether future times have been lowered.
    pub(crate) is_repaired: bool,
    /// Greatest revision of a collected register.
    pub(crate) floor: Revision,
    pub(crate) routers: [Option<Carrier>; ROUTERS_MAX],
    pub(crate) sweeper: Option<Sweeper>,
    /// Whether a row has been readable since the last delete.
    pub(crate) published: bool,
    pub(crate) reader: Option<Reader>,
    pub(crate) reads: u8,
    /// The highest revision returned by a completed read.
    pub(crate) seen: Revision,
}

impl World {
    pub(crate) fn new(config: &Config) -> World {
        World {
            register: Register::default(),
            rows: [None; ZIPS.len()],
            horizons: [Revision(0); ZIPS.len()],
            folded: (Revision(0), None),
            ticks: 0,
            copies: config.copies,
            deliveries: [DeliveryState::Waiting; MESSAGES_MAX],
            admitted: 0,
            collected: false,
            is_repaired: false,
            floor: Revision(0),
            routers: [const { None }; ROUTERS_MAX],
            sweeper: None,
            published: false,
            reader: None,
            reads: config.reads,
            seen: Revision(0),
        }
    }

    /// Puts every action that is possible now into `actions`.
    pub(crate) fn actions(&self, config: &Config, actions: &mut Vec<Action>) {
        actions.clear();
        let mut idle = true;
        for (router, carrier) in self.routers[..config.routers].iter().enumerate() {
            let router = router as u8;
            if carrier.is_some() {
                actions.push(Action::Step { router });
                if config.crashes {
                    actions.push(Action::Crash { router });
                }
                if config.repeats {
                    actions.push(Action::StepUnheard { router });
                }
            } else if std::mem::take(&mut idle) {
                // Idle routers are interchangeable.
                for i in (0..config.sendings.len()).filter(|i| self.may_deliver(config, *i)) {
                    let message = i as u8;
                    actions.push(Action::Deliver { router, message });
                    let digest = Action::DeliverDigest { router, message };
                    actions.extend(config.may_send_digest(i).then_some(digest));
                }
            }
        }
        for message in (0..config.sendings.len()).filter(|i| self.may_deliver(config, *i)) {
            if config.zips_here > 0 {
                let at_once = |is_heard| Action::DeliverAtOnce { message: message as u8, is_heard };
                actions.extend([at_once(true), at_once(false)]);
            }
        }
        if config.sweeper && (self.sweeper.is_some() || self.register.is_unsettled()) {
            if !config.has(Mutation::HeldIsNotFinished) {
                actions.push(Action::Sweeper);
            }
            if self.sweeper.is_some() && config.crashes {
                actions.push(Action::SweeperCrash);
            }
        }
        if self.ticks < config.ticks {
            actions.push(Action::Tick);
        }
        for zip in 0..config.zips {
            let (horizon, clock) = (self.horizons[zip], self.clock());
            if self.ticks > 0 && row::horizon_after(horizon, clock) > horizon {
                actions.push(Action::Horizon { zip: zip as u8 });
            }
            if self.rows[zip].is_some_and(|row| row::is_collectable(row, horizon, clock)) {
                actions.push(Action::Collect { zip: zip as u8 });
            }
        }
        let settled = !self.register.is_unknown() && !self.register.is_unsettled();
        if config.collects && !self.collected && settled && !self.register.alive {
            actions.push(Action::CollectRegister);
        }
        actions.extend(self.may_repair(config).then_some(Action::Repair));
        if self.reader.is_some() || self.reads > 0 {
            actions.push(Action::Read);
        }
        if config.guesses && self.reader.is_none() && self.reads > 0 {
            actions.extend((0..config.zips).map(|zip| Action::Guess { zip: zip as u8 }));
        }
    }

    fn may_deliver(&self, config: &Config, message: usize) -> bool {
        match self.deliveries[message] {
            _ if !self.is_in_time(config.sendings[message].message) => false,
            DeliveryState::Waiting => true,
            DeliveryState::Acknowledged => self.copies > 0 && !config.sendings[message].hold,
            DeliveryState::Dropped => false,
        }
    }

    pub(crate) fn act(&mut self, config: &Config, action: Action) -> Result<(), Violation> {
        let clock = self.clock();
        match action {
            Action::Deliver { router, message } => self.deliver(config, router, message, false)?,
            Action::DeliverDigest { router, message } => {
                self.deliver(config, router, message, true)?
            }
            Action::DeliverAtOnce { message, is_heard } => {
                self.deliver_at_once(config, message, is_heard)?;
            }
            Action::Step { router } => self.step(config, router)?,
            Action::StepUnheard { router } => {
                let step =
                    self.routers[usize::from(router)].as_ref().map(|c| c.coordination.next());
                self.carry_out(config, step.expect("only busy routers step"))?;
            }
            Action::Crash { router } => self.routers[usize::from(router)] = None,
            Action::Sweeper => self.sweep(config)?,
            Action::SweeperCrash => self.sweeper = None,
            Action::Tick => {
                self.ticks += 1;
                // A reader's deadline expires long before a tombstone is collected.
                self.reader = None;
            }
            Action::Horizon { zip } => {
                let horizon = &mut self.horizons[usize::from(zip)];
                *horizon = row::horizon_after(*horizon, clock);
            }
            Action::Collect { zip } => self.rows[usize::from(zip)] = None,
            Action::CollectRegister => {
                self.floor = self.floor.max(self.register.revision);
                self.register = Register::default();
                self.admitted = 0;
                self.collected = true;
            }
            Action::Repair => self.repair(config),
            Action::Read => self.read(config)?,
            Action::Guess { zip } => {
                self.reads -= 1;
                let (mut reader, zip) = (self.new_reader(), usize::from(zip));
                reader.guess = Some((ZIPS[zip], self.rows[zip]));
                self.reader = Some(reader);
            }
        }
        self.published = self.register.alive && (self.published || self.readable().is_some());
        if let Some(reader) = &mut self.reader
            && !self.register.alive
        {
            reader.must_find = false;
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        config: &Config,
        router: u8,
        message: u8,
        is_digest: bool,
    ) -> Result<(), Violation> {
        let if_match = is_digest.then_some(Condition::Unchanged.to_if_match());
        let coordination =
            Coordination::new(Admission { if_match, ..self.take_delivery(config, message) });
        let carrier = Carrier { message, coordination, is_digest, early: Vec::new() };
        self.routers[usize::from(router)] = Some(carrier);
        self.step(config, router)
    }

    /// A message leaves the queue or its sender.
    pub(crate) fn take_delivery(&mut self, config: &Config, message: u8) -> Admission {
        let index = usize::from(message);
        let sending = config.sendings[index];
        match self.deliveries[index] {
            DeliveryState::Waiting if sending.hold => {
                self.deliveries[index] = DeliveryState::Dropped
            }
            DeliveryState::Acknowledged => self.copies -= 1,
            DeliveryState::Waiting | DeliveryState::Dropped => {}
        }
        Admission {
            message: sending.message,
            queued_at: sending.message.sent(),
            floor: Revision(0),
            if_match: None,
            keep_body: sending.hold,
        }
    }

    fn step(&mut self, config: &Config, router: u8) -> Result<(), Violation> {
        let router = usize::from(router);
        let mut carrier = self.routers[router].take().expect("only busy routers step");
        let step = carrier.coordination.next();
        if let (Some(zip), Step::Write { revision, .. }) = (carrier.early.last(), step) {
            self.erase(config, *zip, revision)?;
            carrier.early.pop();
            self.routers[router] = Some(carrier);
            return Ok(());
        }
        let response = if let Step::CheckRow { zip } = step {
            let message = config.sendings[usize::from(carrier.message)].message;
            Answer::Row(self.checked_row(config, zip, message))
        } else {
            self.carry_out(config, step)?
        };
        let superseded = matches!(step, Step::Write { zip, revision, .. }
            if self.rows[index(zip)].is_some_and(|row| row.revision() > revision));
        if config.has(Mutation::SupersededIsNotErased) && superseded {
            self.deliveries[usize::from(carrier.message)] = DeliveryState::Acknowledged;
            return Ok(());
        }
        if config.has(Mutation::EraseBeforeWrite) && matches!(step, Step::Admit(_)) {
            carrier.early = self.register.old.iter().copied().collect();
        }
        carrier.coordination.on(response).expect("the world answers what was asked");
        let message = usize::from(carrier.message);
        match carrier.coordination.next() {
            // The digest is rejected, and the message stays in the queue to be sent whole.
            Step::Finished(Verdict::PreconditionFailed { .. }) | Step::Write { .. }
                if carrier.is_digest =>
            {
                Ok(())
            }
            // The verdict was already reported.
            Step::Finished(_) if matches!(step, Step::Release { .. }) => Ok(()),
            Step::Finished(verdict) => self.conclude(message, verdict),
            Step::Release { verdict, .. } => {
                self.routers[router] = Some(carrier);
                self.conclude(message, verdict)
            }
            Step::Admit(_)
            | Step::CheckRow { .. }
            | Step::Write { .. }
            | Step::Erase { .. }
            | Step::Settle { .. } => {
                self.routers[router] = Some(carrier);
                Ok(())
            }
        }
    }

    /// Checks and records a router's verdict on a message.
    pub(crate) fn conclude(&mut self, message: usize, verdict: Verdict) -> Result<(), Violation> {
        match verdict {
            Verdict::Acknowledge { revision, .. } => {
                // A collected register was deleted but no longer records at which revision.
                let died = self.register.died.max(self.floor);
                let dead = !self.register.alive || died > revision;
                if !dead && self.readable() < Some(revision) {
                    return Err(Violation::AcknowledgedIsLost);
                }
                self.deliveries[message] = DeliveryState::Acknowledged;
            }
            Verdict::Busy => {}
            Verdict::TooOld => self.deliveries[message] = DeliveryState::Dropped,
            Verdict::PreconditionFailed { .. } => unreachable!("see `conditions.rs`"),
        }
        Ok(())
    }

    fn sweep(&mut self, config: &Config) -> Result<(), Violation> {
        let mut sweeper = match self.sweeper.take() {
            Some(sweeper) => sweeper,
            None => Sweeper {
                coordination: Coordination::finishing(&self.register).expect("it is unsettled"),
                body: self.register.upsert.map(|u| u.version.digest).filter(|_| self.register.held),
            },
        };
        let step = sweeper.coordination.next();
        if let Step::Write { digest, .. } = step
            && sweeper.body != Some(digest)
        {
            // The listing is half-written until a message with the body is redelivered.
            return Ok(());
        }
        let response = self.carry_out(config, step)?;
        sweeper.coordination.on(response).expect("the world answers what was asked");
        let finished = matches!(sweeper.coordination.next(), Step::Finished(_));
        self.sweeper = (!finished).then_some(sweeper);
        Ok(())
    }

    pub(crate) fn carry_out(&mut self, config: &Config, step: Step) -> Result<Answer, Violation> {
        Ok(match step {
            Step::Admit(admission) => Answer::Admitted(self.admit(config, admission)),
            Step::CheckRow { zip } => Answer::Row(self.rows[index(zip)]),
            Step::Write { zip, revision, digest } => {
                Answer::Written(self.write(config, zip, revision, digest)?)
            }
            Step::Erase { zip, revision, .. } => {
                self.erase(config, zip, revision)?;
                Answer::Erased
            }
            Step::Settle { revision } | Step::Release { revision, .. } => {
                Answer::Settled(self.settle(config, revision))
            }
            Step::Finished(_) => unreachable!("finished carriers are taken away"),
        })
    }

    fn read(&mut self, config: &Config) -> Result<(), Violation> {
        let mut reader = self.reader.take().unwrap_or_else(|| {
            self.reads -= 1;
            self.new_reader()
        });
        match reader.read.next() {
            ReadStep::ReadRegister => {
                let mut view = self.view(config);
                if let (true, Some((zip, Some(row)))) =
                    (config.has(Mutation::GuessIsBelieved), reader.guess)
                {
                    (view.zip, view.revision) = (Some(zip), row.revision());
                }
                reader.read.on_register(Some(view));
                if let Some((zip, row)) = reader.guess.take() {
                    reader.read.on_guess(zip, row);
                }
            }
            ReadStep::ReadRow { zip } => {
                reader.read.on_row(self.row_for_reader(config, zip));
            }
            ReadStep::Finished(_) => unreachable!("finished readers are taken away"),
        }
        match reader.read.next() {
            ReadStep::Finished(reading) => self.finish_reading(&reader, reading),
            ReadStep::ReadRegister | ReadStep::ReadRow { .. } => {
                self.reader = Some(reader);
                Ok(())
            }
        }
    }

    pub(crate) fn clock(&self) -> TimeMs {
        TimeMs(START_MS + u64::from(self.ticks) * TICK_MS)
    }

    /// Routers are interchangeable: states that differ only in their order are the same.
    pub(crate) fn normalise(&mut self) {
        if self.routers.iter().flatten().count() > 1 || self.routers[0].is_none() {
            self.routers.sort_by_cached_key(|carrier| (carrier.is_none(), fingerprint(carrier)));
        }
    }
}

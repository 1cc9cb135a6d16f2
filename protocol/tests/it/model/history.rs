//! Checks that the change stream reports enough to replay a listing's history.
//!
//! Two routers deliver the messages, in every order and interleaving. A router may also crash, or
//! receive an acknowledged message. Whenever all admitted messages are acknowledged, a consumer
//! must get the history that one register gives for those messages in the order of sending, with
//! the versions that lose there in the provider's order.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use platbook_protocol::command::{Operation, Outcome};
use platbook_protocol::coordination::{Coordination, Step, Verdict};
use platbook_protocol::late::trail::{Losers, Trail};
use platbook_protocol::late::write::DatedWrite;
use platbook_protocol::late::{Dating, Origin, Purpose, Received, Replay, Rule};
use platbook_protocol::op::Body;
use platbook_protocol::register::{Admission, Message, Recreate, Register, Upsert, Version};
use platbook_protocol::row::{self, Effect, Row};
use platbook_protocol::{Digest, Revision, TimeMs, Zip};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::explorer::fingerprint;

const RULE: Rule = Rule { skew_ms: 5, recreate: Recreate::BothClocks };

/// A part of the protocol that is left out, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Without {
    LateMessages,
    Losers,
    WithheldMessages,
    ReportStep,
}

#[derive(Clone, Debug, Default, Hash)]
struct World {
    register: Register,
    trail: Trail,
    rows: BTreeMap<Zip, Row>,
    routers: [Option<(Received, DatedWrite)>; 2],
    /// Whether each message that has been received is acknowledged.
    received: BTreeMap<Received, bool>,
    /// The number of crashes and redeliveries that may still happen.
    faults: u8,
    without: Option<Without>,
    /// What the consumer has learned.
    reported: BTreeSet<Received>,
    bodies: BTreeSet<Digest>,
}

impl World {
    fn successors(&self, messages: &[Received]) -> Vec<World> {
        let mut all = Vec::new();
        for router in (0..2).filter(|router| self.routers[*router].is_some()) {
            let mut next = self.clone();
            next.step(router);
            all.push(next);
            if let Some(faults) = self.faults.checked_sub(1) {
                let mut crashed = World { faults, ..self.clone() };
                crashed.routers[router] = None;
                all.push(crashed);
            }
        }
        let Some(idle) = self.routers.iter().position(Option::is_none) else { return all };
        for &received in messages {
            let is_copy = self.received.get(&received) == Some(&true)
                || self.routers.iter().flatten().any(|(other, _)| *other == received);
            let Some(faults) = self.faults.checked_sub(is_copy.into()) else { continue };
            let (Received { sent: queued_at, message }, floor) = (received, Revision(0));
            let admission =
                Admission { message, queued_at, floor, if_match: None, keep_body: false };
            let dating = Dating { received, purpose: Purpose::Ordinary };
            let write = DatedWrite::new(Coordination::new(admission), Some(dating));
            let mut next = World { faults, ..self.clone() };
            next.received.entry(received).or_default();
            next.routers[idle] = Some((received, write));
            next.step(idle);
            all.push(next);
        }
        all
    }

    fn step(&mut self, router: usize) {
        let (received, mut write) = self.routers[router].take().unwrap();
        let body = Some(Body { summary: &[], frame: &[] });
        match (write.next(), write.operation("a", body, None, |_| false)) {
            (Step::CheckRow { zip }, None) => write.on_row(self.rows.get(&zip).copied()),
            (_, operation) => write.on_outcome(self.apply(operation.expect("it has not ended"))),
        }
        .unwrap();
        match write.next() {
            // One router retries a busy message, and the other leaves it to the queue.
            Step::Finished(Verdict::Busy) if router == 0 => write.start_over(),
            Step::Finished(verdict) => {
                *self.received.entry(received).or_default() |= verdict != Verdict::Busy;
                return;
            }
            _ => {}
        }
        self.routers[router] = Some((received, write));
    }

    fn apply(&mut self, operation: Operation<'_>) -> Outcome {
        let row = |zip| self.rows.get(&zip).copied();
        match operation {
            Operation::Admit(one) => {
                self.admit(Some(one.admission()), one.dating.unwrap(), one.body.is_some())
            }
            Operation::Report { .. } if self.without == Some(Without::ReportStep) => {
                Outcome::Reported
            }
            Operation::Report { received, body, .. } => {
                self.admit(None, Dating { received, purpose: Purpose::Report }, body.is_some())
            }
            Operation::Write { zip, revision, digest, cause, .. } => {
                let (outcome, effect) = row::write_fenced(row(zip), revision, digest, Revision(0));
                self.bodies.extend(effect.is_change.then_some(digest));
                self.put(zip, effect, cause);
                Outcome::Written(outcome)
            }
            Operation::Erase { zip, revision, cause, .. } => {
                self.put(zip, row::erase(row(zip), revision, TimeMs(0)), cause);
                Outcome::Erased
            }
            Operation::Settle { revision, .. } => Outcome::Settled(self.register.settle(revision)),
            other => unreachable!("{other:?} is not a step of this write"),
        }
    }

    fn put(&mut self, zip: Zip, effect: Effect, cause: Option<Received>) {
        self.rows.extend(effect.put.map(|row| (zip, row)));
        self.reported.extend(cause.filter(|_| effect.is_change));
    }

    /// Admits a message, or only reports it if there is no `admission`.
    fn admit(&mut self, admission: Option<Admission>, dating: Dating, has_body: bool) -> Outcome {
        let (mut register, mut trail) = (self.register.clone(), self.trail.clone());
        let outcome = match admission {
            Some(admission) => Outcome::Admitted(register.admit(admission, None, &RULE.context())),
            None => Outcome::Reported,
        };
        let losers =
            if self.without == Some(Without::Losers) { Losers::Dropped } else { Losers::Reported };
        if let Some(found) = trail.observe(dating, &self.register, &register, RULE, losers) {
            if found.needs_body && !has_body {
                return Outcome::BodyNeeded;
            }
            let body = dating.received.upsert().filter(|_| found.needs_body);
            self.bodies.extend(body.map(|upsert| upsert.version.digest));
            if self.without != Some(Without::LateMessages) {
                self.reported.extend(found.report.late);
            }
            if self.without != Some(Without::WithheldMessages) {
                self.reported.extend(found.report.withheld);
            }
            let mut versions = self.reported.iter().filter_map(Received::upsert);
            assert!(versions.all(|version| found.report.zips.contains(&version.zip)));
        }
        (self.register, self.trail) = (register, trail);
        outcome
    }

    fn is_quiet(&self) -> bool {
        self.received.values().all(|is_acknowledged| *is_acknowledged)
    }

    fn is_wrong(&self) -> bool {
        self.is_quiet() && {
            let expected = history(self.received.keys());
            let mut bodies = expected.iter().filter_map(|(_, body)| *body);
            // The consumer may have imported a version from before all messages.
            let imported = [upsert(1, 1, 9)];
            let [known, all] = [Vec::from_iter(&self.reported), self.received.keys().collect()]
                .map(|messages| history(imported.iter().chain(messages)));
            history(&self.reported) != expected
                || known != all
                || bodies.any(|body| !self.bodies.contains(&body))
        }
    }
}

/// A change of the listing, and its body from then on. A message that has lost has no time of its
/// own, only a place.
type Change = (Option<TimeMs>, Option<Digest>);

/// Returns the place of a message in the provider's order. A delete wins a tie.
fn rank(received: &Received) -> (TimeMs, bool, Option<Digest>) {
    match received.message {
        Message::Upsert(Upsert { version, .. }) => (version.modified, false, Some(version.digest)),
        Message::Delete { sent } => (sent, true, None),
    }
}

fn history<'a>(messages: impl IntoIterator<Item = &'a Received>) -> Vec<Change> {
    let mut replay = Replay::default();
    let (mut order, mut losers) = (Vec::new(), BTreeSet::new());
    let clamped = messages.into_iter().map(|received| Origin::new(*received, RULE).received);
    for received in BTreeSet::from_iter(clamped) {
        let origin = Origin { received, rule: RULE };
        replay.apply(origin);
        if replay.is_led_by(origin) {
            order.push((rank(&received), Some(received.sent)));
        } else {
            losers.insert(rank(&received));
        }
    }
    for loser in losers {
        if order.iter().all(|(other, _)| *other != loser) {
            let successor = order.iter().position(|(other, _)| *other > loser);
            order.insert(successor.expect("something outranks a loser"), (loser, None));
        }
    }
    let mut changes = vec![(None, None)];
    changes.extend(order.into_iter().map(|((.., body), at)| (at, body)));
    changes.dedup_by_key(|(_, body)| *body);
    changes
}

/// Returns a reachable state in which the consumer has a wrong history.
fn explore(messages: &[Received], faults: u8, without: Option<Without>) -> Option<World> {
    let mut pending = vec![World { faults, without, ..World::default() }];
    let (mut visited, mut has_finished) = (HashSet::new(), false);
    while let Some(world) = pending.pop() {
        if world.is_wrong() {
            return Some(world);
        }
        has_finished |= world.is_quiet() && world.received.len() == messages.len();
        let successors = world.successors(messages).into_iter();
        pending.extend(successors.filter(|next| visited.insert(fingerprint(next))));
    }
    assert!(has_finished);
    None
}

/// Bodies from 10 on are in a second ZIP.
fn upsert(modified: u64, sent: u64, body: u8) -> Received {
    let (modified, sent, digest) = (TimeMs(modified), TimeMs(sent), Digest([body; 16]));
    let version = Version { modified, sent, digest, zoneless: false };
    let zip = Zip::Code(if body < 10 { *b"98103" } else { *b"98107" });
    Received { sent, message: Message::Upsert(Upsert { version, zip }) }
}

fn delete(sent: u64) -> Received {
    Received { sent: TimeMs(sent), message: Message::Delete { sent: TimeMs(sent) } }
}

fn returning_price() -> [Received; 3] {
    [upsert(10, 10, 1), upsert(20, 20, 2), upsert(30, 30, 1)]
}

fn published_late() -> [Received; 3] {
    [upsert(10, 10, 1), upsert(30, 30, 3), upsert(20, 40, 2)]
}

/// Orders a message by the number that it has as its times, and sends it at another time.
fn numbered(received: Received, sent: u64) -> Received {
    Received { sent: TimeMs(1_000 + sent), ..received }
}

fn check_scenarios(faults: u8) {
    for (name, messages) in [
        ("a repeat", [upsert(10, 10, 1), upsert(10, 20, 1), upsert(30, 30, 2)]),
        ("a returning price", returning_price()),
        ("another ZIP", [upsert(10, 10, 1), upsert(20, 20, 12), upsert(30, 30, 3)]),
        ("a relisting", [upsert(10, 10, 1), delete(20), upsert(30, 30, 1)]),
        ("two deletes", [upsert(10, 10, 1), delete(20), delete(30)]),
        ("an old export", [upsert(10, 10, 1), upsert(20, 20, 2), upsert(10, 30, 1)]),
        ("published late", published_late()),
        ("published after its delete", [delete(20), upsert(10, 30, 1), upsert(10, 40, 1)]),
        ("a late number", {
            let [first, cut, back] = returning_price();
            [numbered(first, 1), numbered(back, 2), numbered(cut, 3)]
        }),
    ] {
        let wrong = explore(&messages, faults, None);
        assert!(wrong.is_none(), "{name}: {wrong:#?}");
    }
}

/// Takes one random path through more messages than can be explored.
fn check_random_delivery(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let message = |_| {
        let (at, body) = (random.random_range(1..9) * 10, [1, 2, 3, 14][random.random_range(0..4)]);
        let mut received = match seed % 5 {
            _ if random.random_bool(0.3) => delete(at),
            0 => upsert(u64::from(body / 2) * 20 + 10, at, body),
            // The provider publishes its versions in any order.
            3 => upsert(u64::from(body % 10) * 10, at + 40, body),
            _ => upsert(at, at, body),
        };
        if matches!(seed % 5, 2 | 4) {
            // Sequence numbers need not agree with the send times.
            received = numbered(received, at + random.random_range(0..30 * (seed % 5 - 1)));
        }
        received
    };
    let messages: Vec<Received> = (0..6).map(message).collect();
    let mut world = World { faults: (seed % 4) as u8, ..World::default() };
    for _ in 0..200 {
        let mut successors = world.successors(&messages);
        // Otherwise all faults would happen in the first steps.
        if random.random_bool(0.8) && successors.iter().any(|next| next.faults == world.faults) {
            successors.retain(|next| next.faults == world.faults);
        }
        if successors.is_empty() {
            break;
        }
        world = successors.swap_remove(random.random_range(0..successors.len()));
        assert!(!world.is_wrong(), "seed {seed}: {world:?}");
    }
}

#[test]
fn any_delivery_gives_the_history_of_ordered_delivery() {
    check_scenarios(1);
    (0..2_000).for_each(check_random_delivery);
}

#[test]
#[ignore = "slow; `make test-model` runs it"]
fn any_delivery_with_more_faults_gives_the_history_of_ordered_delivery() {
    check_scenarios(3);
    (0..200_000).for_each(check_random_delivery);
}

#[test]
fn history_needs_every_part_of_the_protocol() {
    for without in [Without::LateMessages, Without::WithheldMessages, Without::ReportStep] {
        assert!(explore(&returning_price(), 0, Some(without)).is_some(), "{without:?}");
    }
    assert!(explore(&published_late(), 0, Some(Without::Losers)).is_some());
}

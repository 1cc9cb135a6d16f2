//! Explores every way in which a damaged leader or a lost register can leave a listing's rows, and
//! checks their repair.
//!
//! A history is a sequence of messages. After any prefix, a fault makes the following ones take a
//! wrong course. The comparison then meets the rows in either order, and its repairs are completed
//! by the production [`Coordination`]. `check.rs` shows that no row differs without such a fault.

use std::collections::BTreeMap;

use platbook_protocol::agreement::Tenure;
use platbook_protocol::agreement::calls::Remedy;
use platbook_protocol::agreement::realign::Evidence;
use platbook_protocol::coordination::{Answer, Coordination, Step};
use platbook_protocol::history::Era;
use platbook_protocol::read_by_id::{ReadById, ReadStep, Reading};
use platbook_protocol::register::{
    Admission, Context, Message, Recreate, Register, Upsert, Version,
};
use platbook_protocol::row::{self, Row};
use platbook_protocol::rpc::RegisterView;
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

const ZIPS: [Zip; 3] = [Zip::Code(*b"00001"), Zip::Code(*b"00002"), Zip::Code(*b"00003")];
const MESSAGES: u32 = 4;
/// A message is an upsert in one of the ZIPs, or a delete.
const KINDS: usize = ZIPS.len() + 1;

/// Returns every history. Each upsert has a body of its own, and the times are consecutive, as
/// sequence numbers are.
fn histories() -> impl Iterator<Item = Vec<Message>> {
    let message = |number: usize, at: u32| {
        let sent = TimeMs(u64::from(at) + 1);
        let digest = Digest([at as u8 + 1; 16]);
        let version = Version { modified: sent, sent, digest, zoneless: false };
        let zip = ZIPS.get(number / KINDS.pow(at) % KINDS);
        zip.map_or(Message::Delete { sent }, |zip| Message::Upsert(Upsert { version, zip: *zip }))
    };
    (0..KINDS.pow(MESSAGES))
        .map(move |number| (0..MESSAGES).map(|at| message(number, at)).collect())
}

#[derive(Clone, Debug, Default)]
struct Listing {
    register: Register,
    rows: BTreeMap<Zip, Row>,
    clock: u64,
    /// The highest version in the change stream, as a consumer keeps it.
    followed: (Revision, Option<(Zip, Digest)>),
    is_suspect: bool,
}

impl Listing {
    fn context(&self) -> Context {
        Context {
            clock: TimeMs(self.clock),
            skew_ms: 0,
            recreate: Recreate::BothClocks,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        }
    }

    fn deliver(&mut self, message: Message) {
        self.clock += 1;
        let (queued_at, floor) = (message.sent(), Revision(0));
        let admission = Admission { message, queued_at, floor, if_match: None, keep_body: false };
        self.run(Coordination::new(admission), true);
    }

    fn run(&mut self, mut coordination: Coordination, has_body: bool) {
        loop {
            let answer = match coordination.next() {
                Step::Admit(admission) => {
                    let context = self.context();
                    Answer::Admitted(self.register.admit(admission, None, &context))
                }
                Step::CheckRow { zip } => Answer::Row(self.rows.get(&zip).copied()),
                Step::Write { zip, revision, digest } if has_body => {
                    let known = self.rows.get(&zip).copied();
                    let (outcome, effect) = row::write_fenced(known, revision, digest, Revision(0));
                    self.put(zip, effect);
                    Answer::Written(outcome)
                }
                Step::Erase { zip, revision, .. } => {
                    self.put(zip, row::erase(self.rows.get(&zip).copied(), revision, TimeMs(0)));
                    Answer::Erased
                }
                Step::Settle { revision } | Step::Release { revision, .. } => {
                    Answer::Settled(self.register.settle(revision))
                }
                Step::Write { .. } | Step::Finished(_) => return,
            };
            coordination.on(answer).expect("it answers the step");
        }
    }

    fn put(&mut self, zip: Zip, effect: row::Effect) {
        let Some(row) = effect.put else { return };
        self.rows.insert(zip, row);
        if effect.is_change {
            let body = if let Row::Live { digest, .. } = row { Some((zip, digest)) } else { None };
            self.followed = self.followed.max((row.revision(), body));
        }
    }

    fn live(&self) -> Vec<(Zip, Digest)> {
        let body = |(zip, row): (&Zip, &Row)| match row {
            Row::Live { digest, .. } => Some((*zip, *digest)),
            Row::Marker { .. } => None,
        };
        self.rows.iter().filter_map(body).collect()
    }

    /// Repairs the rows as they are met, each together with those in the register's own ZIPs.
    fn compare(&mut self, order: [Zip; 3], tenures: &[Tenure]) {
        for met in order {
            let own = &self.register;
            let is_known = |zip: &Zip| {
                [Some(met), own.zip, own.upsert.map(|it| it.zip)].contains(&Some(*zip))
                    || own.old.contains(zip)
            };
            let rows = self.rows.iter().map(|(zip, row)| (*zip, *row));
            let rows: Vec<_> = rows.filter(|(zip, _)| is_known(zip)).collect();
            let evidence = Evidence { tenures, is_intact: true, deleted_at: None };
            let context = self.context();
            let Some(done) = self.register.realign(&rows, evidence, &context) else { continue };
            self.is_suspect |= done.remedy == Remedy::Suspect;
            assert!(done.held.is_none_or(|body| self.live().contains(&body)), "{self:?}");
            if let Some(rest) = Coordination::finishing(&self.register) {
                self.run(rest, self.register.held);
            }
        }
        let differs = |(zip, row): (&Zip, &Row)| self.register.contradicts(*zip, *row);
        assert!(!self.rows.iter().any(differs), "one pass does not suffice: {self:?}");
    }

    /// Returns the ZIP in which a read by ID finds the listing.
    fn read(&self) -> Option<Zip> {
        let Register { alive, zip, revision, died, ref old, .. } = self.register;
        let mut read = ReadById::new();
        let old = old.iter().copied().collect();
        read.on_register(Some(RegisterView { alive, zip, revision, died, old }));
        loop {
            match read.next() {
                ReadStep::ReadRegister => panic!("a read would not finish: {self:?}"),
                ReadStep::ReadRow { zip } => _ = read.on_row(self.rows.get(&zip).copied()),
                ReadStep::Finished(Reading::Found { zip, .. }) => return Some(zip),
                ReadStep::Finished(Reading::NotFound) => return None,
            }
        }
    }

    /// Checks what must hold after any repair. `right` is the state without the fault.
    fn check(&self, right: &Listing, history: &[Message]) {
        assert!(self.is_suspect || self.live() == right.live(), "silently wrong: {self:?}");
        assert_eq!(self.read().is_some(), !self.live().is_empty(), "{self:?}");
        if !self.is_suspect {
            assert_eq!(self.followed.1, self.live().pop(), "consumers differ: {self:?}");
        }
        let mut resent = self.clone();
        history.iter().for_each(|message| resent.deliver(*message));
        assert_eq!(resent.live(), right.live(), "a resend of {history:?} fails: {self:?}");
        assert_eq!(resent.followed.1, right.live().pop(), "consumers differ: {resent:?}");
        let mut deleted = self.clone();
        deleted.deliver(Message::Delete { sent: TimeMs(100) });
        assert_eq!((deleted.live(), deleted.followed.1), (Vec::new(), None), "{self:?}");
    }
}

fn after(messages: &[Message]) -> Listing {
    let mut listing = Listing::default();
    messages.iter().for_each(|message| listing.deliver(*message));
    listing
}

const ORDERS: [[Zip; 3]; 2] = [ZIPS, [ZIPS[2], ZIPS[1], ZIPS[0]]];

#[test]
fn the_decisions_of_a_damaged_leader_are_undone_or_reported() {
    for history in histories() {
        let right = after(&history);
        for (first, second) in (0..history.len().pow(2)).map(|at| (at / 4, at % 4)) {
            let mut damaged = Listing { register: Register::default(), ..right.clone() };
            damaged.deliver(history[first]);
            damaged.deliver(history[second]);
            let (first, last) = (TimeMs(right.clock + 1), TimeMs(damaged.clock));
            let tenure = Tenure { leader: (1, Era(1)), first, last };
            for order in ORDERS {
                let mut repaired = Listing { register: right.register.clone(), ..damaged.clone() };
                repaired.compare(order, &[tenure]);
                repaired.check(&right, &history);
                if right.live().iter().all(|row| damaged.live().contains(row)) {
                    assert_eq!(repaired.live(), right.live(), "{damaged:?}");
                    assert!(!repaired.is_suspect, "{damaged:?}");
                } else {
                    let mut live = damaged.live().into_iter();
                    assert!(live.all(|row| repaired.live().contains(&row)), "{damaged:?}");
                }
            }
        }
    }
}

#[test]
fn the_row_of_a_lost_or_rewound_register_is_never_erased() {
    for history in histories() {
        let right = after(&history);
        for kept in 0..history.len() {
            let earlier = after(&history[..kept]);
            let tenure =
                Tenure { leader: (1, Era(1)), first: TimeMs(0), last: TimeMs(earlier.clock) };
            for order in ORDERS {
                let mut repaired = Listing { register: earlier.register.clone(), ..right.clone() };
                repaired.compare(order, &[tenure]);
                assert_eq!(repaired.live(), right.live(), "{kept} of {history:?}");
                repaired.check(&right, &history);
                // The messages that the register remembers must not undo those that it has lost.
                history[..kept].iter().for_each(|message| repaired.deliver(*message));
                assert_eq!(repaired.live(), right.live(), "{kept} of {history:?}");
            }
        }
    }
}

//! Assembles a store from shards that stopped at unrelated moments.

use std::collections::BTreeMap;

use platbook_protocol::NodeId;
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict};
use platbook_protocol::frame::FRAME_HEAD_BYTES;
use platbook_protocol::map::{ClusterId, Node, ShardMap};
use platbook_protocol::row::Row;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::store::{SalvageReport, ShardSource};

const IDS: usize = 60;
const ZIPS: u8 = 8;

/// A listing ID, a message and its frame.
type Delivery = (String, Message, Vec<u8>);

fn zip(number: u8) -> Zip {
    Zip::Code([b'9', b'8', b'1', b'0', b'0' + number])
}

fn map() -> ShardMap {
    let node = Node { id: NodeId(1), address: "node:1".into(), zone: String::new() };
    ShardMap::initial(ClusterId(1), vec![node], 3)
}

fn frame(dictionary: u8, content: u64) -> Vec<u8> {
    let mut frame = vec![1, dictionary];
    frame.resize(FRAME_HEAD_BYTES, 0);
    frame.extend(content.to_le_bytes());
    frame
}

/// A store with every shard of [`map`], and their logs.
struct Sharded {
    store: Store,
    shards: Vec<ShardStore>,
    logs: Vec<Vec<Entry>>,
    clock: u64,
    _dir: TempDir,
}

impl Sharded {
    fn new() -> Sharded {
        let dir = tempfile::tempdir().unwrap();
        Sharded::open(Store::open(config(&dir)).unwrap(), dir)
    }

    fn open(store: Store, _dir: TempDir) -> Sharded {
        let shards = map().shards.into_iter();
        let shards: Vec<_> =
            shards.map(|s| store.shard(s.id, s.slots, s.replicas[0].id).unwrap()).collect();
        // The clock restarts, so a recovered store runs behind the revisions that it holds.
        Sharded { store, logs: vec![Vec::new(); shards.len()], shards, clock: NOW + DAY, _dir }
    }

    fn owner(&self, slot: Slot) -> &ShardStore {
        self.shards.iter().find(|s| s.slots().is_some_and(|slots| slots.contains(slot))).unwrap()
    }

    fn op(&mut self, slot: Slot, op: Operation<'_>) -> Answer {
        Answer::from_outcome(self.apply(slot, op)).unwrap()
    }

    fn apply(&mut self, slot: Slot, op: Operation<'_>) -> Outcome {
        self.clock += 1;
        let shard = self.owner(slot).clone();
        let index = shard.applied().position.map_or(0, |position| position.index + 1);
        let body = ops_body(self.clock, &[op]);
        let entry = Entry { position: Position { term: 1, index }, body };
        self.logs[shard.id().0 as usize].push(entry.clone());
        let Reply::Outcomes(mut outcomes) = shard.apply(&[entry]).unwrap().remove(0) else {
            unreachable!()
        };
        outcomes.remove(0)
    }

    fn row(&self, zip: Zip, id: &str) -> Option<Row> {
        self.owner(Slot::of_zip(&zip)).row(zip, id, false).unwrap().map(|view| view.row)
    }

    /// Delivers a message as a router does. The first attempt must succeed.
    fn deliver(&mut self, (id, message, frame): &Delivery, keep_body: bool) {
        let admission = admission(*message);
        let mut coordination = Coordination::new(Admission { keep_body, ..admission });
        let body = Body { summary: b"summary", frame };
        loop {
            let response = match coordination.next() {
                Step::Admit(admission) => self.op(
                    Slot::of_id(id),
                    Operation::Admit(Submission::new(id, admission, Some(body))),
                ),
                Step::Write { zip, revision, digest } => self.op(
                    Slot::of_zip(&zip),
                    Operation::Write { id, zip, revision, digest, body, cause: None },
                ),
                Step::Erase { zip, revision, moved_to } => self.op(
                    Slot::of_zip(&zip),
                    Operation::Erase { id, zip, revision, moved_to, cause: None },
                ),
                Step::Settle { revision } | Step::Release { revision, .. } => {
                    self.op(Slot::of_id(id), Operation::Settle { id, revision })
                }
                Step::CheckRow { zip } => Answer::Row(self.row(zip, id)),
                Step::Finished(Verdict::Acknowledge { .. }) => return,
                Step::Finished(verdict) => panic!("{id}: {verdict:?}"),
            };
            coordination.on(response).unwrap();
        }
    }

    /// Returns the listings, after checking that registers, rows and totals agree.
    fn listings(&self) -> BTreeMap<String, (Zip, Digest)> {
        let mut listings = BTreeMap::new();
        for id in (0..IDS).map(|id| id.to_string()) {
            let register = self.owner(Slot::of_id(&id)).register(&id).unwrap().unwrap_or_default();
            let live = register.upsert.filter(|_| register.alive);
            let live = live.map(|upsert| (upsert.zip, upsert.version.digest));
            let revision = register.revision;
            let expected = live.map(|(zip, digest)| (zip, Row::Live { revision, digest }));
            let rows = (0..ZIPS).map(zip).filter_map(|zip| Some((zip, self.row(zip, &id)?)));
            let rows: Vec<_> = rows.filter(|(_, row)| row.is_live()).collect();
            assert_eq!(rows, Vec::from_iter(expected), "{id}");
            listings.extend(live.map(|live| (id, live)));
        }
        for zip in (0..ZIPS).map(zip) {
            let count = listings.values().filter(|(found, _)| *found == zip).count() as u64;
            assert_eq!(self.owner(Slot::of_zip(&zip)).zip_state(zip).unwrap().count, count);
        }
        for shard in &self.shards {
            contents::assert_sound(shard);
            assert_eq!(shard.unsettled(TimeMs(u64::MAX), None, 1, usize::MAX).unwrap(), []);
        }
        listings
    }

    /// Recovers from a prefix of each log, whose length `cut` chooses; `None` loses the shard.
    fn recover(&self, mut cut: impl FnMut(usize) -> Option<usize>) -> (Sharded, SalvageReport) {
        let (first, second) = (Sharded::new(), Sharded::new());
        let mut sources = Vec::new();
        for (at, log) in self.logs.iter().enumerate() {
            let replica = cut(log.len()).map(|length| {
                let shard = [&first, &second][at % 2].shards[at].clone();
                shard.apply(&log[..length]).unwrap();
                shard
            });
            if at % 2 == 1 {
                // The first survivor's outdated replica must be replaced completely.
                first.shards[at].apply(&log[..log.len() / 4]).unwrap();
            }
            sources.push(ShardSource { replica, membership: "members".into() });
        }
        drop(first.shards);
        let report = first.store.assemble(&map(), sources, TimeMs(NOW)).unwrap();
        (Sharded::open(first.store, first._dir), report)
    }
}

#[test]
fn any_cut_of_the_logs_recovers_consistently_and_converges_on_redelivery() {
    let mut losses = [0; 3];
    for seed in 0..16 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut original = Sharded::new();
        let mut feed = Vec::new();
        for sent in NOW..NOW + 300 {
            let frame = frame(0, sent);
            let message = match rng.random_range(0..ZIPS + 2) {
                number @ ..ZIPS => upsert(zip(number), sent, &frame),
                _ => Message::Delete { sent: TimeMs(sent) },
            };
            let delivery = (rng.random_range(0..IDS).to_string(), message, frame);
            original.deliver(&delivery, rng.random_bool(0.5));
            feed.push(delivery);
        }
        let (mut recovered, report) = original.recover(|length| match seed {
            0 => Some(length),
            _ => rng.random_bool(0.9).then(|| rng.random_range(0..=length)),
        });
        let found = [report.reverted, report.missing, report.unordered];
        if seed == 0 {
            assert_eq!((recovered.listings(), found), (original.listings(), [0; 3]));
        }
        losses = [0, 1, 2].map(|kind| losses[kind] + found[kind]);
        let reported: u64 = report.shards.iter().map(|shard| shard.listings).sum();
        assert_eq!(recovered.listings().len() as u64, reported, "seed {seed}");
        feed.shuffle(&mut rng);
        feed.iter().for_each(|delivery| recovered.deliver(delivery, false));
        assert_eq!(recovered.listings(), original.listings(), "seed {seed}");
    }
    assert!(!losses.contains(&0), "every kind of loss occurs: {losses:?}");
}

#[test]
fn a_held_body_completes_an_interrupted_move() {
    let mut original = Sharded::new();
    original.deliver(&("1".into(), upsert(zip(0), NOW, &frame(0, 1)), frame(0, 1)), false);
    let moved = frame(0, 2);
    let id = "1";
    let admission = admission(upsert(zip(1), NOW + 1, &moved));
    let admission = Admission { keep_body: true, ..admission };
    let body = Some(Body { summary: b"summary", frame: &moved });
    original.op(Slot::of_id(id), Operation::Admit(Submission::new(id, admission, body)));
    let (recovered, report) = original.recover(Some);
    assert_eq!((recovered.listings()[id], report.reverted), ((zip(1), digest(&moved)), 0));
}

#[test]
fn a_row_whose_dictionary_was_lost_is_reported_as_missing() {
    let mut original = Sharded::new();
    original.deliver(&("1".into(), upsert(zip(0), NOW, &frame(1, 1)), frame(1, 1)), false);
    let (recovered, report) = original.recover(Some);
    assert_eq!((recovered.listings().len(), report.missing), (0, 1));
}

#[test]
fn recovery_does_not_copy_a_horizon_that_has_jumped() {
    let mut old = Sharded::new();
    old.clock += 900 * DAY;
    old.apply(Slot::of_id("0"), Operation::Sweep { collect_max: 1 });
    let (mut new, _) = old.recover(Some);
    new.deliver(&("0".to_string(), upsert(zip(0), NOW, b"new"), frame(0, 1)), false);
    assert_eq!(new.listings().len(), 1);
}

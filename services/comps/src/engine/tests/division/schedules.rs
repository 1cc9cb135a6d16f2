//! Random interleavings of writes, the stream, loads, reassignments, crashes and new snapshots.

use super::*;

const SIDES: [f64; 2] = [WEST, EAST];
/// Writes go to few listings, so that they often meet a load.
const BUSY_LISTINGS: usize = 12;
const ROUNDS: u64 = 30;
const STEPS: usize = 120;

/// A store with one ZIP in each shard.
struct Store {
    /// The shard and the current version of each listing.
    listings: BTreeMap<usize, (usize, Update)>,
    logs: [Vec<Update>; 2],
    revision: u64,
}

impl Store {
    /// Edits, deletes or moves a listing. Its ZIP and its market change independently.
    fn write(&mut self, random: &mut StdRng) -> Vec<Update> {
        self.revision += 1;
        let id = random.random_range(0..BUSY_LISTINGS);
        let status = ["Closed", "Active", "Expired", "deleted"][random.random_range(0..4)];
        let shard = random.random_range(0..2);
        let mut events = Vec::new();
        if let Some((old, _)) = self.listings.remove(&id)
            && (old != shard || status == "deleted")
        {
            events.push((old, listing(id, self.revision, "deleted", SIDES[old])));
        }
        if status != "deleted" {
            let placed = listing(id, self.revision, status, SIDES[random.random_range(0..2)]);
            let update = Update { zip: zip_at(SIDES[shard]), ..placed };
            self.listings.insert(id, (shard, update.clone()));
            events.push((shard, update));
        }
        events.iter().for_each(|(shard, update)| self.logs[*shard].push(update.clone()));
        events.into_iter().map(|(_, update)| update).collect()
    }

    fn snapshot(&self, shard: usize) -> Vec<Update> {
        let own = self.listings.values().filter(|(at, _)| *at == shard);
        own.map(|(_, update)| update.clone()).collect()
    }
}

/// The next action of a load for one ZIP. Reading and committing are separate steps.
enum Stage {
    Begin,
    Snapshot { updates: Vec<Update>, end: usize },
    Copied { end: usize },
    Changes(Vec<Update>),
}

struct World {
    pair: Pair,
    store: Store,
    /// The position of the divided replica, and its offset in each log.
    position: Position,
    offsets: [usize; 2],
    assigned: &'static [f64],
    load: Option<(Load, Vec<(usize, Stage)>)>,
}

impl World {
    fn commit(&self, updates: Vec<Update>) {
        self.pair.part.commit(updates, self.position.clone()).unwrap();
        self.pair.part.advance(None, 1);
    }

    fn deliver(&mut self, shard: usize, count: usize) {
        let unread = &self.store.logs[shard][self.offsets[shard]..];
        let updates = Vec::from_iter(unread.iter().take(count).cloned());
        self.offsets[shard] += updates.len();
        self.commit(updates);
    }

    fn resynchronize(&mut self) {
        self.position.begin_snapshot();
        self.pair.part.suspend();
        self.commit(self.store.snapshot(0));
        self.position.is_complete = true;
        self.commit(self.store.snapshot(1));
        self.offsets = self.store.logs.each_ref().map(Vec::len);
        if let Some((load, _)) = self.load.take() {
            assert!(self.pair.part.finish_load(&load).is_err());
        }
    }

    /// Takes one step of the loader. Returns whether there was any work.
    fn load(&mut self, random: &mut StdRng) -> bool {
        let part = &self.pair.part;
        let Some((load, stages)) = &mut self.load else {
            part.abandon_load().unwrap();
            self.pair.assign(self.assigned);
            self.load = part.begin_load(&BTreeSet::new()).unwrap().map(|load| {
                let shards = (0..2).filter(|shard| load.zips.contains(&zip_at(SIDES[*shard])));
                let stages = shards.map(|shard| (shard, Stage::Begin)).collect();
                (load, stages)
            });
            return self.load.is_some();
        };
        if stages.is_empty() {
            part.finish_load(load).unwrap();
            self.load = None;
            return true;
        }
        let (shard, stage) = stages.remove(random.random_range(0..stages.len()));
        let log = &self.store.logs[shard];
        let next = match stage {
            Stage::Begin => Stage::Snapshot { updates: self.store.snapshot(shard), end: log.len() },
            Stage::Snapshot { updates, end } => {
                part.commit_load(load, updates, Origin::Load).unwrap();
                Stage::Copied { end }
            }
            Stage::Copied { end } => Stage::Changes(log[end..].to_vec()),
            Stage::Changes(updates) => {
                part.commit_load(load, updates, Origin::Recheck).unwrap();
                return true;
            }
        };
        stages.push((shard, next));
        true
    }

    fn step(mut self, random: &mut StdRng) -> World {
        match random.random_range(0..200) {
            0 => {
                self = World { pair: self.pair.restart(), load: None, ..self };
                self.commit(Vec::new());
            }
            1 => self.resynchronize(),
            2..30 => drop(self.load(random)),
            30..100 => self.deliver(random.random_range(0..2), random.random_range(1..8)),
            _ => {
                let events = self.store.write(random);
                self.pair.whole.commit(events, self.pair.position.clone()).unwrap();
            }
        }
        self
    }
}

#[test]
fn a_divided_replica_equals_an_undivided_one_after_any_schedule() {
    let pair = Pair::start();
    let listings = country().into_iter().enumerate().map(|(id, one)| (id, (id % 2, one))).collect();
    let store = Store { listings, logs: Default::default(), revision: 1 };
    let position = pair.position.clone();
    let mut world = World { pair, store, position, offsets: [0; 2], assigned: &[], load: None };
    for round in 0..ROUNDS {
        let mut random = StdRng::seed_from_u64(round);
        world.assigned = [&SIDES[..1], &SIDES[1..], &SIDES][round as usize % 3];
        for _ in 0..STEPS {
            world = world.step(&mut random);
        }
        while world.load(&mut random) {}
        (0..2).for_each(|shard| world.deliver(shard, usize::MAX));
        let [found, expected] = world.pair.listings(world.assigned);
        assert!(found == expected, "the listings differ with the seed {round}");
    }
    world.pair.assert_agreement(world.assigned);
}

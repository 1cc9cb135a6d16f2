//! A replica that stores only some blocks, with an undivided engine as the other members.

mod schedules;

use std::sync::Arc;

use platbook_runtime::verify::Version;
use platbook_valuation::Home;
use tempfile::TempDir;

use super::*;
use crate::database::{Place, RowPage, Standing};

/// Two longitudes whose markets share no block.
const WEST: f64 = -122.2;
const EAST: f64 = -110.2;

struct Neighbour(Arc<Engine>);

impl Holders for Neighbour {
    fn page(&self, first: Key, last: Key) -> Result<RowPage> {
        self.0.database.page(first..=last)
    }

    fn count(&self, place: Place, block: BlockId) -> Result<u64> {
        self.0.database.count(place, block)
    }

    fn fit(&self, tenure: Tenure, id: MarketId) -> Result<Vec<u8>> {
        self.0.fit_record(tenure, id)?.ok_or_else(|| anyhow::anyhow!("the market is not held"))
    }
}

fn zip_at(longitude: f64) -> Zip {
    if longitude == WEST { "98201" } else { "59501" }.parse().unwrap()
}

fn listing(id: usize, revision: u64, status: &str, longitude: f64) -> Update {
    let mut random = StdRng::seed_from_u64(id as u64 * 1_000 + revision);
    let area = random.random_range(900..3_000);
    let per_foot = if status == "Closed" { 280..320 } else { 180..320 };
    let price = area * random.random_range(per_foot);
    let date = platbook_listing::Date(TODAY - random.random_range(1..300));
    let zip = zip_at(longitude);
    let [latitude, longitude] = [47.3, longitude].map(|at| at + random.random_range(-0.01..0.01));
    let body = format!(
        r#"{{"StandardStatus":"{status}","ListPrice":{price},"ClosePrice":{price},"Zip":"{zip}",
        "LivingArea":{area},"CloseDate":"{date}","Latitude":{latitude},"Longitude":{longitude}}}"#
    );
    let body = (status != "deleted").then_some(body.as_bytes());
    let revision = Revision(revision << 16);
    Update::new(format!("listing-{id:06}"), revision, zip, body, revision.time())
}

/// Returns 400 listings in each market. Those in the west have even numbers.
fn country() -> Vec<Update> {
    let status = |id| ["Closed", "Closed", "Closed", "Active", "Pending"][id % 5];
    (0..800).map(|id| listing(id, 1, status(id), [WEST, EAST][id % 2])).collect()
}

fn home(longitude: f64) -> Home {
    listing(9_999, 1, "Active", longitude).row.unwrap().sale.home
}

fn markets(longitudes: &[f64]) -> BTreeSet<MarketId> {
    longitudes.iter().map(|at| MarketId::of(BlockId::of(&home(*at)))).collect()
}

struct Pair {
    whole: Arc<Engine>,
    part: Engine,
    position: Position,
    dirs: [TempDir; 2],
}

impl Pair {
    /// Starts a replica that has read both markets, and has dropped the eastern one.
    fn start() -> Pair {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (whole, position) = open(dirs[0].path());
        let whole = Arc::new(whole);
        let pair = Pair { part: Pair::open(&whole, &dirs[1]), whole, position, dirs };
        pair.commit(country());
        pair.assign(&[WEST]);
        pair
    }

    fn open(whole: &Arc<Engine>, dir: &TempDir) -> Engine {
        let holders: Box<dyn Holders> = Box::new(Neighbour(whole.clone()));
        Engine::new(Database::open(dir.path()).unwrap(), Some(holders)).unwrap()
    }

    /// Reopens the divided replica without saving its ledger, as after a crash.
    fn restart(self) -> Pair {
        let Pair { whole, part, position, dirs } = self;
        drop(part);
        Pair { part: Pair::open(&whole, &dirs[1]), whole, position, dirs }
    }

    fn commit(&self, updates: Vec<Update>) {
        for engine in [&*self.whole, &self.part] {
            engine.commit(updates.clone(), self.position.clone()).unwrap();
            engine.advance(None, 1);
        }
    }

    fn assign(&self, longitudes: &[f64]) {
        self.part.assign(markets(longitudes), &markets(&[WEST, EAST]));
        self.part.trim(&markets(&[WEST, EAST])).unwrap();
        let dropping = self.part.database.catalog().blocks(|it| it == Standing::Dropping);
        let mut next = Some(String::new());
        while let Some(first) = next {
            next = self.part.sweep(&dropping, &first).unwrap();
        }
    }

    /// Returns the live listings of the divided replica, and those of the other in some markets.
    fn listings(&self, longitudes: &[f64]) -> [BTreeMap<String, Version>; 2] {
        let own = markets(longitudes);
        [&self.part, &*self.whole].map(|engine| {
            let mut live = BTreeMap::new();
            let visit = |id: &str, version: Version, block| {
                if version.is_live && (engine.is_divided() || own.contains(&MarketId::of(block))) {
                    live.insert(id.to_string(), version);
                }
                Ok(())
            };
            assert_eq!(engine.database.versions("", visit).unwrap(), None);
            live
        })
    }

    /// Compares the listings and flags of the assigned markets with those of the undivided engine.
    fn assert_agreement(&self, longitudes: &[f64]) {
        let own = markets(longitudes);
        let [found, expected] = [&self.part, &*self.whole].map(|engine| {
            engine.request_fits();
            engine.refit_pending(NOW).unwrap();
            let offers = |board: &Board| {
                Vec::from_iter(board.opportunities.values().map(|one| (one.id.clone(), one.flags)))
            };
            let flags = own.iter().map(|id| engine.with_board(*id, offers).unwrap().unwrap());
            let mut counts = engine.database.catalog().listings();
            counts.retain(|(id, _)| own.contains(id));
            (Vec::from_iter(flags), counts)
        });
        assert!(expected.0.iter().all(|flags| flags.len() > 5), "too few flags to compare");
        assert_eq!(found, expected);
        let [found, expected] = self.listings(longitudes);
        assert_eq!(found, expected);
        assert_eq!(self.part.database.position().unwrap().listings, found.len() as u64);
    }
}

/// Returns the bytes that this thread passes to system calls during `work`.
fn bytes_written(work: impl FnOnce()) -> usize {
    let total = || -> usize {
        let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        text.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
    };
    let before = total();
    work();
    total() - before
}

#[test]
fn a_price_cut_appends_one_row_and_another_replicas_cut_nothing() {
    let pair = Pair::start();
    let cost = |longitude, parity| {
        let offers = (0..800).filter(|id| id % 5 == 3 && id % 2 == parity);
        let cuts = offers.map(|id| listing(id, 2, "Active", longitude)).collect();
        bytes_written(|| pair.part.commit(cuts, pair.position.clone()).unwrap()) / 80
    };
    let [own, foreign] = [cost(WEST, 0), cost(EAST, 1)];
    assert!((100..400).contains(&own) && foreign < 5, "{own} and {foreign} bytes per cut");
}

#[test]
fn listings_move_between_replicas_in_any_order_of_their_shards() {
    let pair = Pair::start();
    let mut random = StdRng::seed_from_u64(1);
    // Each ZIP is in its own shard. A move is an upsert in one and a delete in the other.
    let mut shards = [Vec::new(), Vec::new()];
    for id in (0..800).step_by(3) {
        let mut side = id % 2;
        for revision in 2..6 {
            let status = ["Closed", "Active", "Pending", "deleted"][random.random_range(0..4)];
            if status != "deleted" && random.random_bool(0.5) {
                shards[side].push(listing(id, revision, "deleted", [WEST, EAST][side]));
                side = 1 - side;
            }
            shards[side].push(listing(id, revision, status, [WEST, EAST][side]));
        }
    }
    while shards.iter().any(|shard| !shard.is_empty()) {
        let shard = &mut shards[random.random_range(0..2)];
        let count = random.random_range(0..60).min(shard.len());
        pair.commit(shard.drain(..count).collect());
    }
    pair.assert_agreement(&[WEST]);
}

#[test]
fn a_gained_market_is_fitted_only_after_its_load_and_misses_no_concurrent_change() {
    let pair = Pair::start();
    pair.assign(&[WEST, EAST]);
    let load = pair.part.begin_load(&BTreeSet::new()).unwrap().unwrap();
    assert_eq!(load.zips, [zip_at(EAST)].into());
    // The stream passes a delete, a move away and an edit before the snapshot delivers those rows.
    let changes = vec![
        listing(1, 2, "deleted", EAST),
        listing(3, 2, "deleted", EAST),
        listing(3, 2, "Active", WEST),
        listing(5, 2, "Active", EAST),
    ];
    pair.commit(changes.clone());
    pair.part.commit_load(&load, country(), Origin::Load).unwrap();
    pair.part.refit_pending(NOW).unwrap();
    assert!(pair.part.state().held.keys().eq(&markets(&[WEST])));
    pair.part.commit_load(&load, changes, Origin::Recheck).unwrap();
    pair.part.finish_load(&load).unwrap();
    pair.assert_agreement(&[WEST, EAST]);
}

#[test]
fn an_interrupted_load_is_discarded_and_a_new_one_inherits_the_ages_of_prices() {
    let pair = Pair::start();
    pair.assign(&[WEST, EAST]);
    let load = pair.part.begin_load(&BTreeSet::new()).unwrap().unwrap();
    let mut edited = listing(3, 1, "Active", EAST);
    edited.version.revision = Revision(9 << 16);
    edited.row.as_mut().unwrap().price_age.as_mut().unwrap().written_at = 9;
    pair.commit(vec![listing(1, 2, "deleted", EAST)]);
    pair.whole.commit(vec![edited.clone()], pair.position.clone()).unwrap();
    pair.part.commit_load(&load, country(), Origin::Load).unwrap();

    let pair = pair.restart();
    assert!(pair.part.finish_load(&load).is_err());
    pair.commit(Vec::new());
    pair.assign(&[WEST, EAST]);
    let load = pair.part.begin_load(&BTreeSet::new()).unwrap().unwrap();
    let mut current = country();
    current[3] = edited.clone();
    current.remove(1);
    pair.part.commit_load(&load, current, Origin::Load).unwrap();
    let key = crate::row::key(&edited.row.unwrap().sale);
    let copy = pair.whole.row(key).unwrap();
    assert_ne!(pair.part.database.row(key).unwrap(), copy);
    pair.part.inherit_ages(&load, copy.as_slice()).unwrap();
    pair.part.finish_load(&load).unwrap();
    assert_eq!(pair.part.row(key).unwrap(), copy);
    pair.assert_agreement(&[WEST, EAST]);
}

#[test]
fn a_market_that_appears_during_an_assignment_keeps_its_listings() {
    let pair = Pair::start();
    let decided = pair.part.state().known.clone();
    let first = listing(900, 1, "Active", -100.0);
    let block = first.block;
    pair.commit(vec![first]);
    pair.part.trim(&decided).unwrap();
    assert!(pair.part.database.catalog().has(block));
    let decided = pair.part.state().known.clone();
    pair.part.trim(&decided).unwrap();
    assert!(!pair.part.database.catalog().has(block));
}

#[test]
fn a_home_in_a_dropped_market_is_valued_from_the_rows_of_its_holders() {
    let pair = Pair::start();
    for home in [home(EAST), home(EAST).without_coordinates().unwrap()] {
        let [found, expected] = [&pair.part, &*pair.whole]
            .map(|engine| engine.market(Tenure::Sale, &home, TODAY).unwrap().interval(&home));
        assert!(expected.is_some() && found == expected);
    }
    let places = [Locality::Zip(zip_at(EAST))].into();
    assert_eq!(pair.part.database.markets_in(&places), markets(&[EAST]));
}

#[test]
fn the_holders_of_a_market_take_its_newest_fit_whatever_their_clocks() {
    let pair = Pair::start();
    let share = || pair.part.offer_fits(pair.whole.state().fits());
    let estimates = || {
        [&pair.part, &*pair.whole].map(|engine| {
            engine.refit_pending(NOW).unwrap();
            let home = home(WEST);
            engine.market(Tenure::Sale, &home, TODAY).unwrap().interval(&home).unwrap()
        })
    };
    // The first holder's fit lacks a sale, so a fit of the new holder's own would differ.
    pair.whole.refit_pending(NOW).unwrap();
    pair.commit(vec![listing(900, 5_000, "Closed", WEST)]);
    share();
    let [gained, first] = estimates();
    assert_eq!(gained, first);

    pair.whole.request_fits();
    pair.whole.refit_pending(TimeMs(NOW.0 - 1_000)).unwrap();
    share();
    assert_eq!(pair.part.state().pending(), markets(&[WEST]));
    let [taken, second] = estimates();
    assert!(taken == second && second != first);
    assert!(pair.part.state().refits == 0 && pair.part.state().pending().is_empty());

    // A holder that has died since its offer supplies nothing.
    pair.commit(vec![listing(902, 9_000, "Closed", WEST)]);
    let before = estimates()[0];
    pair.whole.request_fits();
    pair.whole.refit_pending(NOW).unwrap();
    share();
    pair.whole.assign(BTreeSet::new(), &markets(&[WEST, EAST]));
    assert_eq!(estimates()[0], before);
    assert!(pair.part.state().pending().is_empty());
}

#[test]
fn the_feed_may_not_skip_a_listing_that_another_replica_may_have_flagged() {
    let pair = Pair::start();
    pair.part.refit_pending(NOW).unwrap();
    let moves = vec![listing(3, 2, "Pending", WEST), listing(8, 2, "Active", EAST)];
    pair.commit([moves, vec![listing(4, 2, "Pending", WEST)]].concat());
    let is_skipped = |id: usize| {
        let write = write_hash(&format!("listing-{id:06}"), Revision(2 << 16));
        pair.part.state().unflagged.contains(write)
    };
    assert_eq!([3, 8, 4].map(is_skipped), [false, false, true]);
}

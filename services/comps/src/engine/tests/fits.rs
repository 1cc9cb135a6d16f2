//! When markets are fitted, and what a restart keeps of that.

use platbook_valuation::{Home, Interval};
use tempfile::TempDir;

use super::*;

/// Two fitted markets, whose later writes are a minute apart and therefore no load.
pub(super) struct Town {
    pub(super) engine: Engine,
    pub(super) position: Position,
    pub(super) listings: Vec<Update>,
    minute: u64,
    dir: TempDir,
}

impl Town {
    pub(super) const SPREAD: f64 = 0.03;

    pub(super) fn new(count: usize, statuses: &[&str]) -> Town {
        let mut random = StdRng::seed_from_u64(count as u64);
        let next = |id| update(&mut random, id, 1, statuses[id % statuses.len()], Town::SPREAD);
        let listings = Vec::from_iter((0..count).map(next));
        let dir = tempfile::tempdir().unwrap();
        let (engine, position) = open(dir.path());
        engine.commit(listings.clone(), position.clone()).unwrap();
        engine.refit_pending(NOW).unwrap();
        Town { engine, position, listings, minute: 0, dir }
    }

    /// Lets the markets count as so large that no test changes 1% of them.
    pub(super) fn keep_fits(&self) {
        let state = &mut *self.engine.state_mut();
        let schedules =
            state.sales.schedules.values_mut().chain(state.leases.schedules.values_mut());
        schedules.for_each(|schedule| schedule.comparables = 1_000_000);
    }

    pub(super) fn stamped(&mut self, mut change: Update) -> Update {
        self.minute += 1;
        change.version.revision = Revision((self.minute * 60_000) << 16);
        change
    }

    pub(super) fn commit(&mut self, changes: Vec<Update>) {
        let changes = changes.into_iter().map(|change| self.stamped(change)).collect();
        self.engine.commit(changes, self.position.clone()).unwrap();
    }

    pub(super) fn settle(&self, now: TimeMs) {
        while self.engine.state().has_work(now) {
            self.engine.refit_pending(now).unwrap();
        }
    }

    pub(super) fn restart(self, is_crash: bool) -> Town {
        let Town { engine, listings, minute, dir, .. } = self;
        if !is_crash {
            engine.save_ledger().unwrap();
        }
        drop(engine);
        let (engine, position) = open(dir.path());
        Town { engine, position, listings, minute, dir }
    }

    pub(super) fn offers(&self) -> Vec<Row> {
        self.engine.database.page(Source::Offered.all_keys()).unwrap().0
    }

    /// Returns a new sale of the twin of a home.
    pub(super) fn neighbour(&mut self, home: &Home, day: i32) -> Update {
        let [latitude, longitude] = home.coordinates();
        let number = self.listings.len();
        let body = format!(
            r#"{{"Status":"Closed","ClosePrice":500000,"CloseDate":"{}","LivingArea":{},
            "Latitude":{latitude},"Longitude":{longitude},"UnparsedAddress":"{number} Side St"}}"#,
            platbook_listing::Date(day),
            home.area,
        );
        let id = format!("listing-{number:012}");
        let sale = Update::new(id, Revision(0), Zip::Unknown, Some(body.as_bytes()), TimeMs(0));
        self.listings.push(sale.clone());
        sale
    }

    fn sell(&mut self, count: usize) {
        let offers = self.offers();
        for offer in &offers[..count] {
            let sale = self.neighbour(&offer.sale.home, TODAY - 1);
            self.commit(vec![sale]);
        }
    }

    fn refits(&self) -> u64 {
        self.engine.state().refits
    }
}

pub(super) fn estimates(town: &Town, today: i32) -> Vec<Option<Interval>> {
    let estimate = |Row { sale, .. }: &Row| {
        town.engine.market(Tenure::Sale, &sale.home, today).unwrap().interval(&sale.home)
    };
    town.offers().iter().take(20).map(estimate).collect()
}

const MOSTLY_SOLD: &[&str] = &["Closed", "Closed", "Closed", "Closed", "Active"];

#[test]
fn neither_a_restart_nor_a_crash_changes_an_answer_but_a_fit_does() {
    let mut town = Town::new(1_000, MOSTLY_SOLD);
    for is_crash in [false, true] {
        town.sell(2);
        town.settle(NOW);
        town.sell(1);
        let before = (estimates(&town, TODAY), flags(&town.engine));
        town = town.restart(is_crash);
        assert_eq!(town.engine.state().pending().is_empty(), !is_crash);
        assert_eq!(estimates(&town, TODAY), before.0, "while the markets are loading");
        town.settle(NOW);
        assert_eq!((estimates(&town, TODAY), flags(&town.engine)), before);
        assert_eq!(town.refits(), 0);
    }
    let before = estimates(&town, TODAY);
    town.engine.request_fits();
    assert_equals_rebuild(&town.engine, town.listings.clone());
    assert_ne!(estimates(&town, TODAY), before);
}

#[test]
fn a_changed_market_gets_one_daily_fit_and_is_not_pending_meanwhile() {
    let mut town = Town::new(1_000, MOSTLY_SOLD);
    let days = |count: u64| TimeMs(NOW.0 + count * DAY_MS);
    let fitted = town.refits();
    town.settle(days(2));
    assert_eq!(town.refits(), fitted, "nothing has changed");
    town.sell(1);
    let town = town.restart(false);
    town.engine.load_models(days(2)).unwrap();
    assert!(town.engine.state().has_work(days(2)) && town.engine.state().pending().is_empty());
    town.settle(days(2));
    town.settle(days(4));
    // Both markets read the block of the sale.
    assert_eq!(town.refits(), 2);
}

#[test]
fn one_percent_of_new_sales_causes_a_fit_even_across_a_crash() {
    // One percent of the 800 sales is 8.
    for crashes_after in [None, Some(4), Some(8)] {
        let mut town = Town::new(1_000, MOSTLY_SOLD);
        let fitted = if crashes_after.is_some() { 0 } else { town.refits() };
        for sold in 1..=8 {
            town.sell(1);
            if crashes_after == Some(sold) {
                town = town.restart(true);
            }
            town.settle(NOW);
            let is_fitted = crashes_after.is_some_and(|it| sold < it) || town.refits() == fitted;
            assert_eq!(is_fitted, sold < 8, "after {sold} sales");
        }
        assert_equals_rebuild(&town.engine, town.listings.clone());
    }
}

#[test]
fn a_load_in_small_commits_is_left_to_a_fit() {
    let mut town = Town::new(1_000, MOSTLY_SOLD);
    town.keep_fits();
    let mut random = StdRng::seed_from_u64(4);
    let mut revalued = Vec::new();
    for first in (1_000..1_600).step_by(150) {
        // All are written in one millisecond, and each of the two markets gets half of them.
        let sale = |id| update(&mut random, id, 2, "Closed", Town::SPREAD);
        let sales = Vec::from_iter((first..first + 150).map(sale));
        town.listings.extend(sales.clone());
        let before = town.engine.state().revalued;
        town.engine.commit(sales, town.position.clone()).unwrap();
        revalued.push(town.engine.state().revalued > before);
    }
    assert_eq!(revalued, [true, true, false, false]);
    assert_equals_rebuild(&town.engine, town.listings.clone());
}

#[test]
fn hiding_a_sale_causes_a_fit_only_if_its_fee_is_the_typical_one() {
    let mut town = Town::new(2_000, MOSTLY_SOLD);
    let home = town.offers()[0].sale.home;
    let mut sales = Vec::from_iter((0..11).map(|at| town.neighbour(&home, TODAY - 40 * at)));
    for (sale, fee) in sales.iter_mut().zip(100..) {
        sale.row.as_mut().unwrap().costs.monthly_fee = Some(fee);
    }
    town.commit(sales.clone());
    town.engine.request_fits();
    town.settle(NOW);
    let mut hide = |at: usize| {
        sales[at].row.as_mut().unwrap().is_locatable = false;
        town.commit(vec![sales[at].clone()]);
        let is_fitted = !town.engine.state().pending().is_empty();
        town.settle(NOW);
        let market = town.engine.market(Tenure::Sale, &home, TODAY).unwrap();
        (is_fitted, market.fit.costs.typical(&home, None).monthly_fee)
    };
    // The nine fees that remain are too few for a median.
    assert_eq!([hide(0), hide(5)], [(false, Some(105)), (true, None)]);
}

#[test]
fn a_corrupt_fit_is_made_again() {
    let town = Town::new(1_000, MOSTLY_SOLD);
    let before = estimates(&town, TODAY);
    let id = town.offers()[0].market();
    let record = town.engine.database.fit(Tenure::Sale, id).unwrap().unwrap();
    town.engine.database.save_fit(Tenure::Sale, id, &record[..record.len() / 2]).unwrap();
    let town = town.restart(false);
    assert_eq!(estimates(&town, TODAY), before);
    town.settle(NOW);
    assert_eq!(town.refits(), 1);
}

#[test]
fn fits_yield_the_cores_only_while_every_market_has_a_model() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = open(dir.path());
    engine.commit(feed(30, 1, &["Closed"]), position).unwrap();
    assert!(!engine.state().can_wait(), "before the first fit");
    engine.refit_pending(NOW).unwrap();
    engine.request_fits();
    assert!(engine.state().can_wait());
    engine.save_ledger().unwrap();
    drop(engine);
    let (engine, _) = open(dir.path());
    assert!(!engine.state().can_wait(), "a restart has loaded no model");
    engine.refit_pending(NOW).unwrap();
    assert!(engine.state().can_wait());
}

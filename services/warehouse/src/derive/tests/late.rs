//! Any delivery gives the derived tables that prompt, ordered delivery gives.

use std::collections::BTreeMap;

use platbook_storage::Erasure;

use super::store::{Sent, Store};
use super::*;
use crate::lookup::Locator;
use crate::{corrections, cutover, late, stored};

const START: &str = "2024-01-25";
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

pub(super) fn start() -> u64 {
    parse_time(START).unwrap().0
}

impl Feed {
    /// Returns the messages of one listing, in order.
    pub(super) fn life(&mut self, number: usize) -> Vec<Sent> {
        let mut messages: Vec<Sent> = Vec::new();
        let mut at = start();
        let mut place = number % ZIPS;
        for _ in 0..self.rng.random_range(1..9) {
            at += self.rng.random_range(HOUR_MS..3 * DAY_MS);
            let modified = (!number.is_multiple_of(3)).then_some(at);
            let draw = self.rng.random_range(0..10);
            if draw == 0 {
                place = (number + self.rng.random_range(0..3)) % ZIPS;
            }
            let mut body: serde_json::Value = self.body(TimeMs(at)).parse().unwrap();
            body["ModificationTimestamp"] = json!(modified.map(timestamp));
            let body = (draw != 1).then(|| body.to_string());
            let mut sent = Sent { id: format!("L{number}"), at, zip: zip(place), modified, body };
            // This is a reload, an old export, or a return of an undated listing to an old price.
            if draw >= 7 && !messages.is_empty() {
                sent = Sent { at, ..messages[self.rng.random_range(0..messages.len())].clone() };
            }
            messages.push(sent);
        }
        messages
    }
}

fn timestamp(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(ms as i64).unwrap().to_string()
}

impl Warehouse {
    pub(super) async fn select(&self, table: &'static str, names: &str) -> Vec<String> {
        let all = || history::columns().chain(market::event_columns()).chain(changes::columns());
        let find = |name| all().find(|column| column.name == name).unwrap();
        let found =
            lines(&self.open(table).await, &Vec::from_iter(names.split(' ').map(find))).await;
        found.iter().map(|line| line.rsplit_once(',').unwrap().0.to_string()).collect()
    }

    /// Resolves the inbox as if the process died between adding rows and removing the reports.
    async fn resolve_until_killed(&self) {
        let before = self.open(late::TABLE).await.snapshot().version;
        inbox::resolve(&self.open(changes::TABLE).await, ranges::ALL).await.unwrap();
        for version in before + 1..=self.open(late::TABLE).await.snapshot().version {
            let path = format!("{}/_delta_log/{version:020}.json", late::TABLE);
            self.changes.storage().delete(&path.into()).await.unwrap();
        }
    }

    async fn assert_same_history(&self, expected: &Warehouse, context: &str) {
        for (name, mut columns) in derived_tables() {
            columns.retain(|column| !["revision", "reason"].contains(&column.name));
            let found = lines(&self.open(name).await, &columns).await;
            let expected = lines(&expected.open(name).await, &columns).await;
            let difference = found.iter().zip(&expected).find(|(a, b)| a != b);
            assert_eq!((difference, found.len()), (None, expected.len()), "{context}: {name}");
        }
    }

    /// Checks what released queries rely on, and returns the number of rows.
    pub(super) async fn assert_revisions(&self, store: &Store, context: &str) -> usize {
        let mut rows = BTreeSet::new();
        let mut copies: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut highest = BTreeMap::new();
        let note = |row: stored::StoredRow<'_>| {
            assert!(rows.insert(format!("{},{},{}", row.zip, row.id, row.revision)), "{context}");
            if row.is_live {
                let version = (stored::key(row.zip, row.id), row.digest);
                copies.entry(version).or_default().push((row.changed_at, row.is_late()));
            }
            for zip in [row.zip, ""] {
                let known = highest.entry((row.id.to_string(), zip.to_string())).or_default();
                *known = (row.revision, row.is_live).max(*known);
            }
        };
        stored::visit(&self.open(changes::TABLE).await, note).await.unwrap();
        for ((id, zip), (revision, is_live)) in highest {
            let register = &store.registers[&id].0;
            let is_here = register.alive && ["", register.zip.unwrap().as_str()].contains(&&*zip);
            let present = is_here.then_some(register.revision.0);
            assert_eq!(is_live.then_some(revision), present, "{context}: {id} {zip}");
        }
        for mut copies in copies.into_values() {
            copies.sort();
            assert!(copies[1..].iter().all(|(_, is_late)| !is_late), "{context}: a second copy");
        }
        let versions = self.select(history::TABLE, "zip id revision").await;
        assert!(versions.iter().all(|version| rows.contains(version)), "{context}");
        rows.len()
    }
}

async fn deliver_randomly(
    feed: &mut Feed,
    messages: &[Sent],
    mut store: Store,
    late: &mut Warehouse,
) -> Store {
    let mut deliveries = Vec::new();
    for sent in messages {
        for _ in 0..feed.pick(&[1, 1, 1, 2]) {
            let delay = feed.pick(&[1, 1, 5 * DAY_MS, 20 * DAY_MS]);
            deliveries.push((sent.at + feed.rng.random_range(0..delay), sent));
        }
    }
    deliveries.sort_by_key(|(at, _)| *at);
    late.derive().await;
    for (round, deliveries) in deliveries.chunks(deliveries.len().div_ceil(7)).enumerate() {
        late.now.0 = deliveries.last().unwrap().0;
        // A backlog arrives within a millisecond, which leaves no room between its revisions.
        let earliest = feed.pick(&[0, 0, late.now.0]);
        deliveries.iter().for_each(|(at, sent)| store.receive(sent, TimeMs(earliest.max(*at))));
        if round == 3 {
            Layout::refine(&mut late.changes, &SlotRange::partition(2)).await.unwrap();
        }
        late.read_changes(&mut store, &zip(feed.rng.random_range(0..ZIPS))).await;
        match feed.rng.random_range(0..4) {
            0 => late.catch_up(&mut store).await,
            1 => late.read_reports(&mut std::mem::take(&mut store.reports)).await,
            // The writer dies before it commits its position.
            2 => late.read_reports(&mut store.reports).await,
            _ => {}
        }
        match feed.rng.random_range(0..6) {
            0 => late.resolve_until_killed().await,
            1 => late.derive_until_killed(feed.rng.random_range(0..LOGS.len())).await,
            2 => drop(tokio::join!(late.derive(), late.derive())),
            _ => drop(late.derive().await),
        }
    }
    late.catch_up(&mut store).await;
    late.derive().await;
    store
}

/// The environment variables `START` and `SEEDS` select the seeds.
#[tokio::test]
async fn any_delivery_gives_the_history_of_ordered_delivery() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    for seed in (number("START", 0)..).take(number("SEEDS", 1) as usize) {
        let context = &format!("seed {seed}");
        let mut feed = Feed { rng: StdRng::seed_from_u64(seed), zips: vec![], delayed: vec![] };
        let listings = if seed % 3 == 2 { ZIPS } else { 3 * LISTINGS };
        let messages: Vec<Sent> = (0..listings).flat_map(|number| feed.life(number)).collect();
        let mut late = Warehouse::new(START).await;
        let mut prompt = Warehouse::new(START).await;
        // Many small files make a seed several times as slow.
        late.limits = if seed % 4 == 3 { SMALL } else { LIMITS };
        prompt.limits = LIMITS;
        let time_zone = feed.pick(&["UTC", "America/Chicago", "Asia/Tokyo"]).parse().ok();
        let zone = ZoneArgs { time_zone };
        zone.save(&mut late.changes).await.unwrap();
        zone.save(&mut prompt.changes).await.unwrap();
        let empty = || Store { is_sequenced: seed % 2 == 1, ..Store::default() };
        let published = feed.publish_late(&messages);
        let mut store = deliver_randomly(&mut feed, &published, empty(), &mut late).await;

        // The reference has neither origins nor reports, so it does not depend on the replay.
        let mut ordered = empty();
        messages.iter().for_each(|sent| ordered.receive(sent, TimeMs(sent.at)));
        ordered.changes.iter_mut().for_each(|change| change.origin = None);
        prompt.now = late.now;
        prompt.read_changes(&mut ordered, "").await;
        prompt.derive().await;
        late.assert_same_history(&prompt, context).await;
        late.assert_equals_rebuild(context).await;
        index::assert_latest_rows(&late).await;
        let rows = late.assert_revisions(&store, context).await;

        published.iter().for_each(|sent| store.receive(sent, late.now));
        late.catch_up(&mut store).await;
        late.derive().await;
        assert_eq!(late.assert_revisions(&store, context).await, rows, "{context}: repeated");
        late.assert_same_history(&prompt, context).await;
        assert_eq!(late.unplaced().await, [], "{context}");
    }
}

/// A store and a warehouse with one listing. Times are days after [`START`].
pub(super) struct Script {
    pub(super) store: Store,
    pub(super) warehouse: Warehouse,
}

pub(super) fn home(day: u64, place: usize, price: u32, status: &str) -> Sent {
    let at = start() + day * DAY_MS;
    let body = json!({
        "StandardStatus": status,
        "ListPrice": price * 1_000,
        "ModificationTimestamp": timestamp(at),
    });
    Sent { id: "a".into(), at, zip: zip(place), modified: Some(at), body: Some(body.to_string()) }
}

pub(super) fn offer(day: u64, price: u32) -> Sent {
    home(day, 0, price, "Active")
}

impl Script {
    pub(super) async fn new() -> Script {
        Script { store: Store::default(), warehouse: Warehouse::new(START).await }
    }

    pub(super) fn receive(&mut self, day: u64, sent: &Sent) {
        self.warehouse.now.0 = start() + day * DAY_MS;
        self.store.receive(sent, self.warehouse.now);
    }

    pub(super) async fn deliver(&mut self, day: u64, sent: Sent) -> Derived {
        self.receive(day, &sent);
        self.warehouse.catch_up(&mut self.store).await;
        self.warehouse.derive().await
    }

    /// Stores a version as the row of a snapshot.
    pub(super) fn snapshot(&mut self, day: u64, sent: Sent) {
        self.store.registers.clear();
        self.receive(day, &sent);
        let change = self.store.changes.last_mut().unwrap();
        change.origin = None;
        change.written.reason = Reason::State;
    }

    pub(super) async fn import(&mut self, sent: Sent) {
        let Sent { zip, id, at, body, .. } = sent;
        let row = Written { zip, id, at: TimeMs(at), reason: Reason::Import, body, moved_to: None };
        self.warehouse.append(&[row.row()]).await;
        let marker = [cutover::import_marker()];
        self.warehouse.changes.commit("WRITE", &marker, |_| true).await.unwrap();
    }

    /// Completes the first snapshot.
    pub(super) async fn cut_over(&mut self, day: u64) {
        self.warehouse.now.0 = start() + day * DAY_MS;
        self.warehouse.catch_up(&mut self.store).await;
        let mut changes = self.warehouse.open(changes::TABLE).await;
        cutover::mark_complete(&mut changes).await.unwrap();
        cutover::finish(&changes).await.unwrap();
        crate::seam::review(&changes).await.unwrap();
        self.warehouse.derive().await;
    }

    /// Returns the first day and the price of each version.
    pub(super) async fn prices(&self) -> Vec<(u64, u64)> {
        let mut rows = self.warehouse.select(history::TABLE, "zip version_from list_price").await;
        rows.dedup();
        let cell = |row: &str, at| row.split(',').nth(at).unwrap().parse::<u64>().unwrap() / 1_000;
        rows.iter().map(|row| ((cell(row, 1) - start()) / DAY_MS, cell(row, 2))).collect()
    }
}

#[tokio::test]
async fn a_move_neither_repeats_nor_loses_an_event() {
    let mut script = Script::new().await;
    Layout::refine(&mut script.warehouse.changes, &SlotRange::partition(2)).await.unwrap();
    let half = |at: &usize| ranges::has_zip(SlotRange::partition(2)[0], &zip(*at));
    let other = (1..).find(|at| half(at) != half(&0)).unwrap();
    let steps = [(0, 500, "Active"), (0, 490, "Active"), (other, 490, "Active")];
    let more = [(other, 480, "Pending"), (0, 470, "Pending")];
    for (day, (place, price, status)) in (0..).zip(steps.into_iter().chain(more)) {
        let mut sent = home(day, place, price, status);
        let stated = r#"{"PreviousListPrice":500000,"PriceChangeTimestamp":"2024-01-26","#;
        sent.body = sent.body.map(|body| body.replace('{', stated));
        script.deliver(day, sent).await;
    }
    let events = script.warehouse.select(market::EVENTS_TABLE, "zip ordinal event price").await;
    let expected = "A,0,new,500000 A,1,price_cut,490000 A,2,removed, A,6,shown,470000 \
                    A,7,price_cut,470000 B,3,price_cut,480000 B,4,pending,480000 B,5,removed,";
    assert_eq!(events.join(" ").replace(&zip(0), "A").replace(&zip(other), "B"), expected);
}

#[tokio::test]
async fn a_backlog_continues_an_import_that_the_store_never_had() {
    let halves = SlotRange::partition(2);
    let half = |at: &usize| ranges::has_zip(halves[0], &zip(*at));
    let other = (1..).find(|at| half(at) != half(&0)).unwrap();
    let moved = |day, price| home(day, other, price, "Active");
    let delete = |day| Sent { body: None, ..offer(day, 0) };
    // Each backlog is in the order of its arrival, which is before or after the cutover on day 10.
    let backlogs = [
        vec![offer(3, 490)],
        vec![moved(3, 490)],
        vec![moved(5, 480), moved(3, 490)],
        vec![moved(5, 480), offer(3, 490)],
        vec![moved(3, 490), offer(5, 480)],
        vec![moved(3, 490), delete(5)],
        vec![delete(5), offer(3, 490)],
        vec![delete(5), moved(3, 490)],
    ];
    let mut script = Script::new().await;
    let mut prompt = Script::new().await;
    script.warehouse.limits = LIMITS;
    prompt.warehouse.limits = LIMITS;
    Layout::refine(&mut script.warehouse.changes, &halves).await.unwrap();
    let mut deliveries = Vec::new();
    for (number, backlog) in backlogs.iter().enumerate() {
        for day in [9, 11] {
            let named = |sent: &Sent| Sent { id: format!("{number}-{day}"), ..sent.clone() };
            script.import(named(&offer(1, 500))).await;
            prompt.snapshot(1, named(&offer(1, 500)));
            let mut messages: Vec<Sent> = backlog.iter().map(named).collect();
            deliveries.extend(messages.iter().map(|sent| (day, sent.clone())));
            messages.sort_by_key(|sent| sent.at);
            messages.iter().for_each(|sent| prompt.store.receive(sent, TimeMs(sent.at)));
        }
    }
    for day in [9, 11] {
        deliveries.iter().filter(|it| it.0 == day).for_each(|it| script.receive(day, &it.1));
        script.cut_over(day + 1).await;
    }
    prompt.warehouse.catch_up(&mut prompt.store).await;
    prompt.cut_over(12).await;
    script.warehouse.assert_same_history(&prompt.warehouse, "backlog").await;
    script.warehouse.assert_equals_rebuild("backlog").await;
    let state = script.warehouse.open(STATE_TABLE).await;
    let left = Locator::default().earlier_zips(&state, &["1-11".into()]).await.unwrap();
    assert_eq!(Vec::from_iter(left), [zip(0)]);
}

#[tokio::test]
async fn an_import_whose_delete_is_never_reported_ends_at_the_assumed_time() {
    let mut script = Script::new().await;
    script.import(offer(1, 500)).await;
    script.cut_over(4).await;
    // A store below format level 8 makes no report.
    script.receive(5, &Sent { body: None, ..offer(2, 0) });
    script.store.reports.clear();
    script.settle(5).await;
    let end = start() + 4 * DAY_MS;
    let changes = script.warehouse.open(changes::TABLE).await;
    assert_eq!(changes.snapshot().domains["platbook.assumed-deletions"], end.to_string());
    let ends = script.warehouse.select(history::TABLE, "zip valid_to").await;
    assert_eq!(ends, [format!("{},{end}000", zip(0))]);
}

#[tokio::test]
async fn a_correction_applies_only_its_own_row_however_late_it_is() {
    let mut script = Script::new().await;
    script.receive(0, &Sent { id: "b".into(), ..offer(0, 900) });
    script.receive(0, &offer(0, 500));
    script.deliver(80, offer(3, 480)).await;
    assert_eq!(script.deliver(80, offer(1, 490)).await, Derived { months: 1, rows: 1 });
    assert_eq!(script.prices().await, [(0, 500), (0, 900), (1, 490), (3, 480)]);
}

#[tokio::test]
async fn rows_without_an_origin_keep_their_time_and_are_not_stored_again() {
    let mut script = Script::new().await;
    script.snapshot(2, offer(0, 500));
    script.deliver(5, offer(5, 470)).await;
    script.receive(6, &offer(0, 500));

    script.deliver(6, offer(4, 480)).await;
    assert_eq!(script.prices().await, [(2, 500), (4, 480), (5, 470)]);
    assert_eq!(script.warehouse.assert_revisions(&script.store, "snapshot").await, 3);
}

#[tokio::test]
async fn a_backlog_precedes_a_restore_but_not_a_snapshot_of_another_version() {
    for (restored, expected) in [(offer(0, 500), 2), (offer(1, 490), 4)] {
        let mut script = Script::new().await;
        script.receive(0, &offer(0, 500));
        script.snapshot(4, restored);
        script.deliver(5, offer(2, 480)).await;
        assert_eq!(script.prices().await, [(0, 500), (expected, 480)]);
    }
}

#[tokio::test]
async fn a_report_waits_for_the_rows_that_it_has_overtaken() {
    let mut script = Script::new().await;
    script.deliver(0, offer(0, 500)).await;
    for sent in [offer(1, 490), offer(2, 480), offer(1, 490)] {
        script.receive(3, &sent);
    }
    let Script { store, warehouse } = &mut script;
    warehouse.read_reports(&mut std::mem::take(&mut store.reports)).await;
    for (rows, day) in [(0, 0), (2, 3)] {
        assert_eq!(warehouse.derive().await.rows, rows);
        let complete = corrections::complete_until(&warehouse.open(CORRECTIONS_TABLE).await);
        assert_eq!(complete, Some(TimeMs(start() + day * DAY_MS)));
        warehouse.catch_up(store).await;
    }
    assert_eq!(warehouse.open(late::TABLE).await.files().count(), 0);
}

#[tokio::test]
async fn a_round_is_complete_only_once_every_table_has_it() {
    let mut script = Script::new().await;
    script.deliver(0, offer(0, 500)).await;
    script.receive(3, &offer(3, 490));
    let Script { store, warehouse } = &mut script;
    warehouse.catch_up(store).await;
    let changes = warehouse.open(changes::TABLE).await;
    for commits in 1..=LOGS.len() {
        warehouse.derive_until_killed(commits).await;
        let corrections = warehouse.open(CORRECTIONS_TABLE).await;
        let is_published = commits == LOGS.len();
        let days = if is_published { 3 } else { 0 };
        assert_eq!(
            corrections::complete_until(&corrections),
            Some(TimeMs(start() + days * DAY_MS))
        );
        let freshness = corrections::published(&changes, Some(&corrections)).unwrap();
        assert_eq!(freshness.is_current, is_published);
    }
}

#[tokio::test]
async fn nothing_of_a_forgotten_listing_stays_in_the_ledger_or_returns_from_it() {
    let mut script = Script::new().await;
    script.receive(3, &Sent { body: None, ..offer(3, 0) });
    script.deliver(4, offer(1, 500)).await;
    assert_eq!(script.prices().await, [(1, 500)]);
    let warehouse = &mut script.warehouse;
    Erasure::new("a", warehouse.now.0).save(&**warehouse.changes.storage()).await.unwrap();
    Ledger::open(&warehouse.changes).await.unwrap().erase("a").await.unwrap();
    warehouse.changes.refresh().await.unwrap();
    warehouse.forget("a").await;
    script.deliver(5, offer(2, 490)).await;
    for name in LOGS.into_iter().chain([changes::TABLE, late::TABLE]) {
        assert_eq!(script.warehouse.open(name).await.files().count(), 0, "{name}");
    }
}

/// If `SAMPLE` names a directory, this also writes the tables of `late-1.tar.gz` there.
#[tokio::test]
async fn a_waiting_report_extends_an_earlier_correction() {
    let mut script = Script::new().await;
    script.receive(0, &offer(0, 500));
    script.receive(3, &offer(3, 470));
    script.deliver(4, offer(1, 490)).await;
    script.receive(4, &offer(2, 480));
    script.warehouse.catch_up(&mut script.store).await;
    if let Ok(path) = std::env::var("SAMPLE") {
        script.warehouse.copy_to(&path).await;
    }
    script.warehouse.derive().await;
    assert_eq!(script.prices().await, [(0, 500), (1, 490), (2, 480), (3, 470)]);
}

#[tokio::test]
async fn the_stored_origins_record_and_report_are_applied() {
    let (_dir, warehouse) = open_sample("tests/stored/late-1.tar.gz").await;
    warehouse.derive().await;
    warehouse.assert_equals_rebuild("sample").await;
    let rows = warehouse.select(changes::TABLE, "zip origin").await;
    assert_eq!(rows.iter().filter_map(|text| crate::origin::decode(&text[6..])).count(), 4);
    let script = Script { store: Store::default(), warehouse };
    assert_eq!(script.prices().await, [(0, 500), (1, 490), (2, 480), (3, 470)]);
}

#[tokio::test]
async fn a_correction_reaches_days_whose_offers_an_earlier_release_has_dropped() {
    let (_dir, mut warehouse) = open_sample("tests/stored/derivation-3.tar.gz").await;
    warehouse.changes.add_columns(changes::columns()).await.unwrap();
    let mut store = Store::default();
    for (days_ago, price) in [(1, 470), (12, 480)] {
        let at = warehouse.now.0 - days_ago * DAY_MS;
        let sent =
            Sent { id: "sale".into(), zip: "97024".into(), at, modified: None, ..offer(0, price) };
        store.receive(&sent, warehouse.now);
        warehouse.catch_up(&mut store).await;
        warehouse.derive().await;
    }
    assert_eq!(
        warehouse.select(market::EVENTS_TABLE, "zip price_before price").await.last().unwrap(),
        "97024,500000,480000"
    );
    warehouse.assert_equals_rebuild("upgraded").await;
}

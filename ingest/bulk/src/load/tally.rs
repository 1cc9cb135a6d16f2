//! Counts the [changes](super::change) of a load, and decides whether its input is older than the
//! store.
//!
//! One listing proves nothing, because a sale can be entered by mistake. An input is older if many
//! of its listings go back in time, and fewer go forward. Without dates, no listing may prove that,
//! so an input is also older if it takes several kinds of step back, and next to none forward.

use std::collections::HashMap;

use platbook_client::ListingId;
use platbook_listing::Date;
use platbook_program::screen::counted;
use serde::Serialize;

use super::change::{Age, Change, Facts, StepBack, age, change, step_back};
use super::repeats::{Key, key};

/// The number of earlier versions that is no coincidence.
const EARLIER_MIN: u64 = 5;
/// The same, if they are most of the stored listings that the input has.
const EARLIER_MIN_IF_MOST: u64 = 3;
/// The number of steps back that is no coincidence, even where other listings go forward or each
/// step has an innocent explanation.
const MANY: u64 = 10;
/// Fewer steps back suffice if they are one in this many of the stored listings that the input has.
const SMALL_MARKET_PARTS: u64 = 10;
/// Erased sales count despite later versions if they are one in this many of the stored listings.
const ERASED_SALES_PARTS: u64 = 100;
/// The steps back that stop an input in which nothing goes forward, and how many of them must be
/// outside the most frequent kind. Each step forward calls for as many again.
const STEPS_BACK_MIN: u64 = 5;
const OTHER_STEPS_BACK_MIN: u64 = 2;
/// The number of new or changed listings that are counted once even if their keys repeat. They take
/// up to about 140 MB.
const KEYS_MAX: usize = 900_000;

/// What decides whether the store accepts a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Precedence {
    /// It wins only because it is loaded last.
    Arrival,
    /// Its time is later than that of the stored listing, or the operator has said that it wins.
    Stated,
    /// It has a time, which the store compares with one that a read does not reveal.
    Hidden,
}

/// What a record does to its stored listing.
#[derive(Clone, Copy, Debug)]
struct Effect {
    change: Change,
    age: Age,
    step_back: Option<StepBack>,
}

/// The number of listings that take each kind of [`StepBack`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StepsBack {
    statuses: u64,
    returns: u64,
    prices: u64,
}

impl StepsBack {
    /// Returns whether they are too many and too varied for an input with so few steps forward.
    fn outweigh(self, forward: u64) -> bool {
        let StepsBack { statuses, returns, prices } = self;
        let all = statuses + returns + prices;
        // One cause explains any number of one kind: a builder raises its prices, or a file undoes
        // a mistaken `--mark-absent`.
        let others = all - statuses.max(returns).max(prices);
        all >= STEPS_BACK_MIN * (forward + 1) && others >= OTHER_STEPS_BACK_MIN * (forward + 1)
    }

    /// Lists them as the actions of a load.
    fn actions(self) -> String {
        let kinds = [
            ("undo", self.statuses, "change of status", "changes of status"),
            ("bring back", self.returns, "absent home", "absent homes"),
            ("raise", self.prices, "price", "prices"),
        ];
        let taken = kinds.into_iter().filter(|(_, count, ..)| *count > 0);
        let actions =
            taken.map(|(verb, count, one, many)| format!("{verb} {}", counted(count, one, many)));
        match &Vec::from_iter(actions)[..] {
            [others @ .., last] if !others.is_empty() => {
                format!("{} and {last}", others.join(", "))
            }
            actions => actions.concat(),
        }
    }
}

/// The number of listings with each effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    new: u64,
    cheaper: u64,
    sold: u64,
    reopened: u64,
    price_rises: u64,
    /// Sold homes that are reopened, without a sign that they have been listed again.
    erased_sales: u64,
    /// The listings that are replaced with earlier versions, including the erased sales.
    earlier: u64,
    #[serde(skip)]
    perhaps_earlier: u64,
    #[serde(skip)]
    later: u64,
    #[serde(skip)]
    steps_back: StepsBack,
    /// The stored listings that the input has, whether or not they change.
    #[serde(skip)]
    stored: u64,
}

impl Counts {
    /// Adds `step`, which is 1 or -1, to the counts of an effect.
    fn add(&mut self, Effect { change, age, step_back }: Effect, step: i64) {
        for (count, applies) in [
            (&mut self.cheaper, change == Change::Cheaper),
            (&mut self.sold, change == Change::Sold),
            (&mut self.reopened, change == Change::Reopened),
            (&mut self.price_rises, change == Change::PriceRise),
            (&mut self.steps_back.statuses, step_back == Some(StepBack::Status)),
            (&mut self.steps_back.returns, step_back == Some(StepBack::Return)),
            (&mut self.steps_back.prices, step_back == Some(StepBack::Price)),
            (&mut self.erased_sales, age == Age::BeforeSale),
            (&mut self.earlier, matches!(age, Age::Earlier | Age::BeforeSale)),
            (&mut self.perhaps_earlier, age == Age::PerhapsEarlier),
            (&mut self.later, age == Age::Later),
        ] {
            *count = count.saturating_add_signed(if applies { step } else { 0 });
        }
    }

    /// Returns these as the counts of a part of the input, whose steps forward may be elsewhere.
    pub(super) fn for_part(self) -> Counts {
        Counts { steps_back: StepsBack::default(), ..self }
    }

    /// Returns the number of listings that are new or move forward.
    fn forward(&self) -> u64 {
        // A cut or a sale that wins by its time is not among the later versions.
        self.new + self.later.max(self.cheaper + self.sold)
    }

    /// Returns whether the records are older than the listings that they replace.
    pub(super) fn is_older(&self) -> bool {
        self.has_earlier_versions() || self.steps_back.outweigh(self.forward())
    }

    /// Returns whether enough records show by their own content that they are earlier.
    fn has_earlier_versions(&self) -> bool {
        let Counts { new, sold, erased_sales, earlier, perhaps_earlier, later, stored, .. } = *self;
        let is_most = earlier >= EARLIER_MIN_IF_MOST && earlier * 2 > stored;
        let goes_back = (earlier >= EARLIER_MIN || is_most) && earlier > later;
        // An input can join a current export of one source to an old one of another.
        let erases_sales = erased_sales >= MANY
            && erased_sales > sold
            && erased_sales * ERASED_SALES_PARTS >= stored;
        let steps_back = earlier + perhaps_earlier;
        // A week changes few listings of a small market, but they are a large part of it.
        let is_small_market = earlier >= EARLIER_MIN_IF_MOST
            && steps_back >= EARLIER_MIN
            && steps_back * SMALL_MARKET_PARTS >= stored
            && steps_back > 2 * (later + new);
        goes_back
            || erases_sales
            || is_small_market
            || steps_back >= MANY && steps_back > later + new
    }

    /// Describes the evidence that the input is older, as a clause.
    pub(super) fn evidence(&self) -> String {
        if !self.has_earlier_versions() {
            let forward = match self.forward() {
                0 => "no listing is new or moves forward".to_string(),
                1 => "only 1 listing is new or moves forward".to_string(),
                count => format!("only {count} listings are new or move forward"),
            };
            let actions = self.steps_back.actions();
            return format!(
                "the input looks older than the store: it would {actions}, while {forward}"
            );
        }
        let listings = counted(self.earlier + self.perhaps_earlier, "listing", "listings");
        let sales = match self.erased_sales {
            0 => String::new(),
            count => format!(", and reopen {}", counted(count, "sold home", "sold homes")),
        };
        format!(
            "the input looks older than the store: it would replace {listings} with earlier \
             versions{sales}"
        )
    }

    /// Returns the warning about signs of an older input that are too weak to stop a load.
    pub(super) fn advice(&self) -> Option<String> {
        let rises = self.steps_back.prices;
        let sign = if self.is_older() {
            return None;
        } else if self.erased_sales > 0 {
            format!("reopens {}", counted(self.erased_sales, "sold home", "sold homes"))
        } else if rises >= STEPS_BACK_MIN && self.forward() == 0 {
            format!("raises {rises} prices, and no listing is new or moves forward")
        } else {
            return None;
        };
        Some(format!("the input {sign}; check that it is not older than the stored listings"))
    }

    /// Returns the counts as a list.
    pub(super) fn line(&self) -> String {
        let Counts { new, cheaper, sold, reopened, .. } = self;
        let rises = match self.price_rises {
            0 => String::new(),
            count => format!(", {}", counted(count, "price rise", "price rises")),
        };
        format!("{new} new, {cheaper} cheaper, {sold} sold, {reopened} reopened{rises}")
    }
}

/// The listing that the store had before the load, and what the latest row of its key does to it.
struct Changed {
    stored: Facts,
    effect: Effect,
}

/// A record that the guard has accepted.
pub(super) struct Accepted<'a> {
    pub(super) id: &'a ListingId,
    /// Whether an earlier row of the load has its key.
    pub(super) is_repeated: bool,
    pub(super) precedence: Precedence,
    pub(super) versions: &'a Versions,
}

/// A record and the listing that was read for it.
#[derive(Debug)]
pub(super) enum Versions {
    New,
    Equal,
    Different { record: Box<Facts>, stored: Box<Facts> },
}

/// The changes of one load so far.
pub(super) struct Tally {
    today: Date,
    pub(super) total: Counts,
    /// The counts since the last call of [`Tally::end_batch`].
    batch: Counts,
    /// `None` stands for a new listing.
    changed: HashMap<Key, Option<Box<Changed>>>,
}

impl Tally {
    pub(super) fn new(today: Date) -> Tally {
        let counts = Counts::default();
        Tally { today, total: counts, batch: counts, changed: HashMap::new() }
    }

    /// Counts a record. A later row of a key takes the place of the earlier one, and is compared
    /// with the same listing, which the load may have replaced by now. `facts` reads the record.
    pub(super) fn add(&mut self, one: &Accepted<'_>, facts: impl FnOnce() -> Facts) {
        let key = key(one.id);
        let has_room = self.changed.len() < KEYS_MAX;
        let (record, stored) = match (self.changed.get(&key), one.versions) {
            (Some(None), _) => return,
            (Some(Some(changed)), _) => {
                let Changed { stored, effect } = **changed;
                self.count(|counts| counts.add(effect, -1));
                (facts(), stored)
            }
            (None, Versions::New) => {
                self.count(|counts| counts.new += 1);
                self.changed.extend(has_room.then_some((key, None)));
                return;
            }
            (None, Versions::Equal) => {
                return self.count(|counts| counts.stored += u64::from(!one.is_repeated));
            }
            (None, Versions::Different { record, stored }) => {
                self.count(|counts| counts.stored += u64::from(!one.is_repeated));
                (**record, **stored)
            }
        };
        let effect = self.effect(&record, &stored, one.precedence);
        self.count(|counts| counts.add(effect, 1));
        if has_room || self.changed.contains_key(&key) {
            self.changed.insert(key, Some(Box::new(Changed { stored, effect })));
        }
    }

    fn effect(&self, record: &Facts, stored: &Facts, precedence: Precedence) -> Effect {
        let change = change(record, stored);
        match (precedence, age(record, stored, self.today)) {
            (Precedence::Arrival, age) => {
                Effect { change, age, step_back: step_back(record, stored, self.today) }
            }
            // The store will most likely find the same by the times, and ignore the record.
            (Precedence::Hidden, Age::Earlier | Age::BeforeSale) => {
                Effect { change: Change::Other, age: Age::Unknown, step_back: None }
            }
            // Such a record is no evidence about the others, which may be of another source.
            (Precedence::Stated | Precedence::Hidden, _) => {
                Effect { change, age: Age::Unknown, step_back: None }
            }
        }
    }

    fn count(&mut self, update: impl Fn(&mut Counts)) {
        update(&mut self.total);
        update(&mut self.batch);
    }

    /// Returns the counts that show the current batch, or the input up to its end, to be older.
    /// Starts the next batch.
    pub(super) fn end_batch(&mut self) -> Option<Counts> {
        // A sorted input can have all its homes that return to the market in one batch.
        let batch = Counts { perhaps_earlier: 0, ..std::mem::take(&mut self.batch).for_part() };
        [self.total, batch].into_iter().find(Counts::is_older)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_is_older_only_if_many_listings_go_back_and_fewer_go_forward() {
        let of_1000 = Counts { stored: 1_000, ..Counts::default() };
        let sales = |count| Counts { earlier: count, erased_sales: count, ..of_1000 };
        for (counts, expected, case) in [
            (sales(5), true, "last week's export"),
            (sales(4), false, "a few sales were entered by mistake"),
            (Counts { stored: 3, ..sales(3) }, true, "a small export"),
            (Counts { stored: 38, perhaps_earlier: 2, later: 1, ..sales(4) }, true, "a small town"),
            (
                Counts { stored: 38, perhaps_earlier: 2, later: 9, ..sales(4) },
                false,
                "its next week",
            ),
            (Counts { perhaps_earlier: 2, ..sales(4) }, false, "corrections in a large market"),
            (Counts { stored: 1, ..sales(1) }, false, "a correction"),
            (Counts { later: 300, ..sales(9) }, false, "this week's export"),
            (Counts { later: 300, ..sales(10) }, true, "one of two sources is old"),
            (Counts { later: 300, sold: 40, ..sales(10) }, false, "many more homes sell"),
            (Counts { perhaps_earlier: 10, ..of_1000 }, true, "only contracts are undone"),
            (Counts { perhaps_earlier: 10, new: 30, ..of_1000 }, false, "contracts fall through"),
        ] {
            assert_eq!(counts.is_older(), expected, "{case}");
        }
    }

    #[test]
    fn several_kinds_of_step_back_are_older_only_if_next_to_nothing_goes_forward() {
        let back = |statuses, returns, prices| Counts {
            steps_back: StepsBack { statuses, returns, prices },
            stored: 30,
            ..Counts::default()
        };
        for (counts, expected, case) in [
            (back(4, 3, 3), true, "last week's export"),
            (back(4, 0, 3), true, "absent homes were left on the market"),
            (back(0, 5, 6), true, "last week's export of offers"),
            (Counts { later: 1, ..back(0, 5, 6) }, true, "a price has risen since"),
            (Counts { later: 90, ..back(0, 800, 900) }, true, "the same in a large market"),
            (back(1, 2, 1), false, "a few corrections"),
            (back(0, 0, 30), false, "a builder raises its prices"),
            (back(0, 25, 1), false, "homes were marked by mistake"),
            (Counts { later: 2, ..back(1, 25, 3) }, false, "they return with the next export"),
            (Counts { new: 1, ..back(1, 3, 3) }, false, "a quiet week"),
            (Counts { cheaper: 1, sold: 1, ..back(2, 5, 3) }, false, "dated rows go forward"),
            (back(4, 3, 3).for_part(), false, "the rest of a resumed load"),
        ] {
            assert_eq!(counts.is_older(), expected, "{case}");
        }
        assert!(back(0, 0, 6).advice().unwrap().contains("raises 6 prices"));
        assert_eq!(back(0, 25, 0).advice(), None);
    }

    fn facts(status: &str) -> Facts {
        let record = format!(r#"{{"StandardStatus":"{status}","ListPrice":500000}}"#);
        Facts::of(&platbook_listing::read(record.as_bytes()))
    }

    /// Returns the counts after the `rows` of one key, whose stored listing is sold.
    fn after(rows: &[&str], precedence: Precedence) -> Counts {
        let id = ListingId::try_new("a").unwrap();
        let mut tally = Tally::new(Date(20_000));
        for (number, row) in rows.iter().enumerate() {
            let versions =
                &Versions::Different { record: facts(row).into(), stored: facts("Closed").into() };
            let one = Accepted { id: &id, is_repeated: number > 0, precedence, versions };
            tally.add(&one, || facts(row));
        }
        tally.total
    }

    #[test]
    fn only_the_last_row_of_a_key_counts() {
        let unchanged = Counts { stored: 1, ..Counts::default() };
        assert_eq!(after(&["Active", "Pending", "Closed"], Precedence::Arrival), unchanged);
        assert_eq!(after(&["Pending", "Active"], Precedence::Arrival).erased_sales, 1);
    }

    #[test]
    fn a_record_that_is_ordered_by_its_time_is_never_earlier() {
        let counts = [Precedence::Stated, Precedence::Hidden].map(|by| after(&["Active"], by));
        assert_eq!(counts.map(|counts| (counts.reopened, counts.earlier)), [(1, 0), (0, 0)]);
        assert_eq!(counts.map(|counts| counts.steps_back), [StepsBack::default(); 2]);
    }
}

//! Counts the [changes](super::change) of a load, and decides whether its input is older than the
//! store.
//!
//! One listing proves nothing, because a sale can be entered by mistake. An input is older if many
//! of its listings go back in time, and fewer go forward.

use std::collections::HashMap;

use platbook_client::ListingId;
use platbook_listing::Date;
use serde::Serialize;

use super::change::{Age, Change, Facts, age, change};
use super::repeats::{Key, key};
use crate::screen::counted;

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
}

/// The number of listings with each effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    new: u64,
    cheaper: u64,
    sold: u64,
    reopened: u64,
    /// Sold homes that are reopened, without a sign that they have been listed again.
    erased_sales: u64,
    /// The listings that are replaced with earlier versions, including the erased sales.
    earlier: u64,
    #[serde(skip)]
    perhaps_earlier: u64,
    #[serde(skip)]
    later: u64,
    /// The stored listings that the input has, whether or not they change.
    #[serde(skip)]
    stored: u64,
}

impl Counts {
    /// Adds `step`, which is 1 or -1, to the counts of an effect.
    fn add(&mut self, Effect { change, age }: Effect, step: i64) {
        for (count, applies) in [
            (&mut self.cheaper, change == Change::Cheaper),
            (&mut self.sold, change == Change::Sold),
            (&mut self.reopened, change == Change::Reopened),
            (&mut self.erased_sales, age == Age::BeforeSale),
            (&mut self.earlier, matches!(age, Age::Earlier | Age::BeforeSale)),
            (&mut self.perhaps_earlier, age == Age::PerhapsEarlier),
            (&mut self.later, age == Age::Later),
        ] {
            *count = count.saturating_add_signed(if applies { step } else { 0 });
        }
    }

    /// Returns whether the records are older than the listings that they replace.
    pub(super) fn is_older(&self) -> bool {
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

    /// Returns the warning about sales that are erased, although they are too few to stop a load.
    pub(super) fn advice(&self) -> Option<String> {
        (self.erased_sales > 0 && !self.is_older()).then(|| {
            format!(
                "the input reopens {}; check that it is not older than the stored listings",
                counted(self.erased_sales, "sold home", "sold homes")
            )
        })
    }

    /// Returns the counts as a list.
    pub(super) fn line(&self) -> String {
        let Counts { new, cheaper, sold, reopened, .. } = self;
        format!("{new} new, {cheaper} cheaper, {sold} sold, {reopened} reopened")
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
            (Precedence::Arrival, age) => Effect { change, age },
            // The store will most likely find the same by the times, and ignore the record.
            (Precedence::Hidden, Age::Earlier | Age::BeforeSale) => {
                Effect { change: Change::Other, age: Age::Unknown }
            }
            // Such a record is no evidence about the others, which may be of another source.
            (Precedence::Stated | Precedence::Hidden, _) => Effect { change, age: Age::Unknown },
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
        let batch = Counts { perhaps_earlier: 0, ..std::mem::take(&mut self.batch) };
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
    }
}

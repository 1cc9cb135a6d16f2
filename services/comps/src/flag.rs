//! Decides whether an asking price is an opportunity, and of which kind.

use bincode::{Decode, Encode};
use platbook_valuation::{Caveat, Caveats, Confidence, Home, Interval, Level};

pub(crate) use crate::valuation::Kind;

/// A ruin can cost far less than half of its value after repair, so only this much is suspect.
const REPAIR_DISCOUNT_MAX: f64 = 0.8;

/// The assessment of a low asking price against one estimate.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub(crate) struct Flag {
    pub(crate) level: Level,
    pub(crate) confidence: Confidence,
    pub(crate) discount: f64,
    pub(crate) score: f64,
}

impl Flag {
    fn of(interval: &Interval, price: f64) -> Option<Flag> {
        Some(Flag {
            level: interval.level(price)?,
            confidence: interval.confidence,
            discount: interval.discount(price),
            score: interval.score(price),
        })
    }
}

/// The estimates with which an asking price is compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intervals {
    pub(crate) as_is: Interval,
    /// Present if the home needs repair.
    pub(crate) after_repair: Option<Interval>,
}

/// The flags of an asking price, of which there is at least one. Their encoding is stored.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub(crate) struct Flags {
    pub(crate) kind: Kind,
    pub(crate) as_is: Option<Flag>,
    pub(crate) after_repair: Option<Flag>,
    pub(crate) caveats: Caveats,
}

impl Flags {
    pub(crate) fn of(home: &Home, intervals: &Intervals, price: u64) -> Option<Flags> {
        let caveats = home.details().caveats;
        let as_is = Flag::of(&intervals.as_is, price as f64);
        let after_repair = intervals.after_repair.and_then(|found| Flag::of(&found, price as f64));
        let after_repair = after_repair.map(|flag| match flag.level {
            Level::Suspect if flag.discount <= REPAIR_DISCOUNT_MAX => {
                Flag { level: Level::Strong, ..flag }
            }
            _ => flag,
        });
        let kind = if home.needs_repair() { Kind::Renovation } else { Kind::Bargain };
        // The price of a share cannot be compared with the value of the whole home.
        (as_is.or(after_repair).is_some() && !caveats.contains(Caveat::Fractional))
            .then_some(Flags { kind, as_is, after_repair, caveats })
    }
}

/// The reasons not to take a resale's figures at face value.
#[derive(Clone, Copy, Default)]
pub(crate) struct EstimateDoubts {
    /// The price is probably an error.
    pub(crate) is_suspect: bool,
    /// An estimate has low confidence.
    pub(crate) is_rough: bool,
}

pub(crate) fn estimate_doubts(home: &Home, intervals: &Intervals, price: u64) -> EstimateDoubts {
    let flag = Flags::of(home, intervals, price).and_then(|it| it.after_repair.or(it.as_is));
    let mut estimates = intervals.after_repair.iter().chain([&intervals.as_is]);
    EstimateDoubts {
        is_suspect: flag.is_some_and(|flag| flag.level == Level::Suspect),
        is_rough: estimates.any(|interval| interval.confidence == Confidence::Low),
    }
}

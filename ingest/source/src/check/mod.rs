//! Checks the way a source is read against its values.
//!
//! `claims` states what one record supports or contradicts. One odd record proves nothing, because
//! a home can cost $5,000. [`judge`] therefore weighs an objection against the neighbouring records
//! of the same kind. `gate` holds a record back until that is done, so a clear contradiction stops
//! a command before it receives the record. `findings` sums up what remains as warnings.

mod claims;
mod findings;
mod gate;

use std::fmt;

pub(crate) use self::claims::{Claim, Context, HIGH_RENT_MIN, changes, listing_in};
pub use self::findings::ValueFindings;
pub(crate) use self::gate::Gate;

/// Fewer objections than this can be typing errors.
const OBJECTIONS_MIN: u64 = 5;

/// A kind of contradiction.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Check {
    // The variants have no doc comments, which would turn the flag's help into a list.
    SoldOffers,
    LowPrices,
    HighRents,
    ChangingKey,
    // Only `load` applies this one, because it needs the stored listings.
    OtherKeys,
}

impl Check {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Check::SoldOffers => "sold-offers",
            Check::LowPrices => "low-prices",
            Check::HighRents => "high-rents",
            Check::ChangingKey => "changing-key",
            Check::OtherKeys => "other-keys",
        }
    }

    /// Returns whether so many objections show that the source is misread.
    fn is_clear(self, Tally { objections, claims, .. }: &Tally) -> bool {
        match self {
            // A status means the same in all of its records. In some cities, many homes do cost as
            // little as a rent, but not most of them.
            Check::SoldOffers | Check::LowPrices => {
                *objections >= OBJECTIONS_MIN && objections * 2 > *claims
            }
            // One file can mix rents and sale prices.
            Check::HighRents => *objections >= OBJECTIONS_MIN && objections * 10 >= *claims,
            Check::ChangingKey | Check::OtherKeys => *objections > 0,
        }
    }
}

/// The number of records to which a check applied, and of those that failed it.
#[derive(Clone, Debug, Default)]
struct Tally {
    claims: u64,
    objections: u64,
    example: Option<String>,
}

impl Tally {
    fn add(&mut self, objection: Option<&String>) {
        self.claims += 1;
        self.objections += u64::from(objection.is_some());
        if self.example.is_none() {
            self.example = objection.cloned();
        }
    }
}

/// The objections to one check. It displays with its remedy.
#[derive(Clone, Debug)]
pub(crate) struct Contradiction {
    pub(crate) check: Check,
    tally: Tally,
}

/// Returns the contradiction if a suspect claim is typical of its group among `neighbours`, which
/// include it.
pub(crate) fn judge<'a>(
    suspect: &Claim,
    neighbours: impl Iterator<Item = &'a Claim>,
) -> Option<Contradiction> {
    let mut tally = Tally::default();
    for claim in neighbours.filter(|claim| claim.group == suspect.group) {
        tally.add(claim.objection.as_ref());
    }
    let check = suspect.group.check;
    check.is_clear(&tally).then_some(Contradiction { check, tally })
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { claims, objections, example } = &self.tally;
        let (finding, remedy) = match self.check {
            Check::SoldOffers => (
                "offers look like closed sales",
                "If they are sold, translate the status to \"Closed\" under [values.status]",
            ),
            Check::LowPrices => (
                "sale prices look like rents",
                "For rents, set TransactionType = \"For Rent\" under [constants]; for prices in \
                 thousands, set a factor under [units]",
            ),
            Check::HighRents => (
                "rents look like sale prices",
                "If they are not leases, translate their type under [values.type]",
            ),
            Check::ChangingKey => (
                "offers would be duplicated by their next change",
                "Set id to columns that stay the same under [fields]",
            ),
            Check::OtherKeys => {
                ("homes are stored under other keys", "Set the id and id_prefix that they have")
            }
        };
        write!(
            f,
            "{objections} of {claims} {finding}: {}. {remedy} in a --mapping file. If the reading \
             is right, pass --accept {}",
            example.as_deref().unwrap_or_default(),
            self.check.name()
        )
    }
}

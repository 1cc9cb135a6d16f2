//! Decides whether an upsert may replace the listing that has its key.
//!
//! An upsert replaces the whole listing, which is wrong if it holds only the changed fields, or
//! describes another source's home. Reading the stored listing would cost every write a round trip.
//! Each admission therefore carries a [`Sketch`] of its listing, and the register keeps that of the
//! greatest upsert.
//!
//! # Invariants
//!
//! - An upsert with a status, a ZIP and a price is never refused for good, so whole listings and
//!   deletes stay independent of order. A doubtful replacement takes effect, and makes a suspect.
//! - Two upserts make the same suspect in either order of arrival.
//! - A checked upsert without a status lifts no restriction that it does not mention.
//! - That also holds if it arrives before the restriction. The register cannot go back to an older
//!   version, so the router repeats an opt-out that [overrules](Sketch::overrules) the winner as a
//!   conditional write, before it acknowledges the opt-out.

pub mod sketch;
#[cfg(test)]
mod tests;

use self::sketch::Sketch;
use crate::register::{Message, Register, SuspectReason};
use crate::{Revision, Zip};

/// The value of the `Prefer` header with which a bulk write replaces listings as `PUT` does.
pub const REPLACE_PREFERENCE: &str = "replace";

/// What an admission says about its listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vetting {
    /// The listing.
    pub sketch: Sketch,
    /// How it is compared with the stored one.
    pub policy: Policy,
}

/// How an upsert is compared with the stored listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// It is not compared, because its sender means to replace the listing.
    Replace,
    /// It is compared with the register's sketch.
    Check,
    /// Like `Check`, but supplies the sketch of a listing at this revision. A register has none
    /// if it was last written below format level 7.
    CheckAgainst(Revision, Sketch),
}

/// What the register stores with an admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vetted {
    /// The sketch of the greatest upsert, if it is known.
    pub sketch: Option<Sketch>,
    /// Why the listing becomes a suspect.
    pub suspect: Option<SuspectReason>,
}

/// Judges a message that would turn the register `before`, whose sketch is `known`, into `after`.
///
/// Returns `None` if the register must stay as it is: the message would lift a restriction, or
/// cannot be judged without [`Policy::CheckAgainst`].
pub fn vet(
    message: &Message,
    vetting: Option<Vetting>,
    known: Option<Sketch>,
    (before, after): (&Register, &Register),
) -> Option<Vetted> {
    let digest = |register: &Register| register.upsert.map(|upsert| upsert.version.digest);
    let (Message::Upsert(own), Some(Vetting { sketch, policy })) = (message, vetting) else {
        let sketch = known.filter(|_| digest(before) == digest(after));
        return Some(Vetted { sketch, suspect: None });
    };
    let stored = known.or(match policy {
        Policy::CheckAgainst(revision, stored) if revision == before.revision => Some(stored),
        _ => None,
    });
    let wins = digest(after) == Some(own.version.digest);
    let plain = Vetted { sketch: if wins { Some(sketch) } else { stored }, suspect: None };
    let is_compared = before.alive && after.alive && policy != Policy::Replace;
    let rival = before.upsert.filter(|rival| rival.version.digest != own.version.digest);
    let Some(rival) = rival.filter(|_| is_compared) else { return Some(plain) };
    let Some(stored) = stored else { return (!(wins && sketch.is_sparse())).then_some(plain) };
    if wins && sketch.lifts(&stored) {
        return None;
    }
    let (newer, older) = if wins { (sketch, stored) } else { (stored, sketch) };
    let zips_differ = own.zip != rival.zip && ![own.zip, rival.zip].contains(&Zip::Unknown);
    let suspect = match newer.is_another_home(&older, zips_differ) {
        true => Some(SuspectReason::KeyConflict),
        false => newer.is_fragment_of(&older).then_some(SuspectReason::PartialRecord),
    };
    Some(Vetted { suspect, ..plain })
}

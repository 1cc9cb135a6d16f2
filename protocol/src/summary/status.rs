//! The life cycle of a listing.

use super::names::{contains_any, is_any, same, unqualified};
use super::recent::Recent;

/// A RESO `StandardStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// On the market, without an accepted offer.
    Active,
    /// An offer has been accepted, but backup offers are welcome.
    ActiveUnderContract,
    /// The listing contract was terminated.
    Canceled,
    /// Sold or leased.
    Closed,
    /// Announced, but not yet on the market.
    ComingSoon,
    /// Nullified: the listing was never valid.
    Delete,
    /// The listing contract expired.
    Expired,
    /// Temporarily off the market.
    Hold,
    /// A draft that has not been published.
    Incomplete,
    /// An offer has been accepted and marketing has ended.
    Pending,
    /// Taken off the market while the listing contract continues.
    Withdrawn,
}

/// The standard name and local synonyms of each status, in declaration order.
const NAMES: [(Status, &str, &str); 11] = [
    (
        Status::Active,
        "Active",
        "a|act|actv|new|new listing|available|for sale|for rent|for lease|back on market|bom|bomk|\
         price change|price changed|pchg|price reduced|reactivated|extended|ready to build",
    ),
    (
        Status::ActiveUnderContract,
        "Active Under Contract",
        "auc|a/c|ctg|active option|active with offer",
    ),
    (Status::Canceled, "Canceled", "cancelled|can|canc|terminated"),
    (Status::Closed, "Closed", "sold|sld|cls|clsd|settled|leased|rented|rntd|recently sold"),
    (Status::ComingSoon, "Coming Soon", "cs|c/s|csn|pre on market|pre market"),
    (Status::Delete, "Delete", "deleted|del|entered in error"),
    (Status::Expired, "Expired", "x|exp"),
    (Status::Hold, "Hold", "on hold|t/o|tom|temp"),
    (Status::Incomplete, "Incomplete", "draft|incoming|unpublished"),
    (Status::Pending, "Pending", "p|pen|pnd|pend|u/c|in escrow|in contract|under agreement"),
    (Status::Withdrawn, "Withdrawn", "w|wth|wdn|off market|inactive"),
];

/// Keywords of compound statuses such as `Pending Inspection`. The first match wins.
const KEYWORDS: [(&str, Status); 11] = [
    ("incomplete|draft", Status::Incomplete),
    ("comingsoon", Status::ComingSoon),
    ("tempoff|temporar", Status::Hold),
    ("pending", Status::Pending),
    ("contingen|conditional|backup|kickout|bumpable|activeunder", Status::ActiveUnderContract),
    ("activewithcontract|optioncontract|contractshow", Status::ActiveUnderContract),
    ("undercontract", Status::Pending),
    ("withdrawn", Status::Withdrawn),
    ("cancel", Status::Canceled),
    ("expired", Status::Expired),
    ("pastsale", Status::Closed),
];

impl Status {
    /// Parses a standard status in any spelling, or a common local one such as `Sold`.
    pub fn parse(text: &str) -> Option<Status> {
        thread_local!(static RECENT: Recent<Option<Status>> = const { Recent::new() });
        RECENT.with(|recent| recent.get(text, Status::interpret))
    }

    fn interpret(text: &str) -> Option<Status> {
        let text = unqualified(text.trim());
        let standard = NAMES.iter().find(|(_, name, _)| same(text, name));
        if let Some(entry) = standard.or_else(|| NAMES.iter().find(|entry| is_any(text, entry.2))) {
            return Some(entry.0);
        }
        let first_word = text.split(|letter: char| !letter.is_alphabetic()).next()?;
        if first_word.len() < text.len() && is_any(first_word, "withdrawn|canceled|cancelled") {
            return Status::parse(first_word);
        }
        if let Some((_, status)) = KEYWORDS.iter().find(|(parts, _)| contains_any(text, parts)) {
            return Some(*status);
        }
        let is_qualified = is_any(first_word, "active|sold|closed|leased|rented|hold");
        if is_qualified { Status::parse(first_word) } else { None }
    }

    /// Returns the RESO name, such as `Active Under Contract`.
    pub fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    /// Returns whether offers are invited now or soon.
    pub fn is_on_market(self) -> bool {
        matches!(self, Status::Active | Status::ActiveUnderContract | Status::ComingSoon)
    }

    /// Returns whether an offer has been accepted but the transaction has not closed.
    pub fn is_under_contract(self) -> bool {
        matches!(self, Status::ActiveUnderContract | Status::Pending)
    }

    /// Returns whether the listing left the market without a transaction.
    pub fn is_off_market(self) -> bool {
        matches!(self, Status::Canceled | Status::Expired | Status::Hold | Status::Withdrawn)
    }
}

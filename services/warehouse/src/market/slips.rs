//! Finds out how long each price has stood, so that the events can ignore a mistyped one. This
//! module performs no I/O.
//!
//! Nothing is stored for this. A ZIP in which a price is still in doubt is provisional, so it is
//! derived again from all of its changes when the day ends.

use platbook_listing::price::SLIP_WAIT_MS;
use platbook_protocol::TimeMs;

use super::version::Change;

/// How long the price of a version has stood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tenure {
    /// For at least a day.
    Lasting,
    /// It was replaced within a day.
    Brief,
    /// It is current, and less than a day old.
    Open,
}

/// Sets the tenures of one listing's changes, which are given from the latest to the earliest.
pub(super) fn measure<'a, 'c: 'a>(changes: impl Iterator<Item = &'a mut Change<'c>>, now: TimeMs) {
    let mut replaced_at = None;
    let mut next: Option<(Option<i64>, TimeMs)> = None;
    for change in changes {
        let price = change.version.list_price;
        replaced_at = next.filter(|next| next.0 != price).map(|next| next.1).or(replaced_at);
        let stood_ms = replaced_at.unwrap_or(now).0.saturating_sub(change.at.0);
        change.version.tenure = match replaced_at {
            _ if stood_ms >= SLIP_WAIT_MS => Tenure::Lasting,
            Some(_) => Tenure::Brief,
            None => Tenure::Open,
        };
        next = Some((price, change.at));
    }
}

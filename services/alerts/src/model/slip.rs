//! Keeps a price that has lost or gained a digit from being announced, unless it stands for a day.
//!
//! A due transition with such a *slip* is divided. Its other changes are evaluated at once, and the
//! change of price returns to the queue. A correction merges with it there, so the corrected price
//! is compared with the one before the slip.
//!
//! An email reads its listings from the store when it is sent, so it must [`undo`] a slip as well.

use platbook_listing::price::{SLIP_WAIT_MS, is_slip};

use crate::model::profile::Profile;
use crate::model::transition::{Transition, WAIT_SECONDS_MAX};

/// Returns `current` with the prices of `previous`, if its asking or closing price is a slip.
pub(crate) fn undo(previous: &Profile, current: &Profile) -> Option<Profile> {
    let differ = |old: Option<u64>, new| old.zip(new).is_some_and(|(old, new)| is_slip(old, new));
    let in_asking = differ(previous.list_price(), current.list_price());
    if !in_asking && current.close_price().is_none() {
        return None;
    }
    let expanded = [previous.expand(), current.expand()];
    let [before, after] = expanded.each_ref().map(|one| one.listing());
    let terms = [&before, &after].map(|one| (one.market(), one.lease_frequency()));
    // A listing that was hidden is new, and has no last price.
    if terms[0] != terms[1] || !before.is_public() {
        return None;
    }
    // A profile that was approximated from a summary has the later closing price, even if it is
    // open. The listing ignores that price.
    let closed_at = before.close_price();
    if !differ(closed_at.or(before.list_price()), after.close_price()) {
        return in_asking.then(|| current.with_price_of(previous));
    }
    let undone = current.with_close_price(closed_at);
    // In a file with one column of prices, the closing price replaces the asking price.
    let needs_asking = in_asking || current.list_price().is_none();
    Some(if needs_asking { undone.with_price_of(previous) } else { undone })
}

/// Removes a slip that is still in doubt from a transition. Returns it with its next due time.
pub(crate) fn hold(transition: &mut Transition, now: u64) -> Option<(u64, Transition)> {
    // A held transition starts from the summary with the held price. Another price has its own day.
    let [held, latest] =
        [&transition.before, &transition.after].map(|(_, state)| state.as_ref()?.facts.price);
    let since = transition.held_since.filter(|_| held == latest).unwrap_or(transition.at).min(now);
    if now >= since + SLIP_WAIT_MS {
        return None;
    }
    let unchanged = undo(&transition.previous_profile()?, transition.current.as_ref()?)?;
    let revision = transition.before.0;
    let held = Transition {
        before: (revision, transition.after.1.clone()),
        previous: Some((revision.saturating_sub(1), unchanged.clone())),
        held_since: Some(since),
        // An email about the other changes omits the price, so it must not cover this part.
        at: transition.at.saturating_add(1),
        ..transition.clone()
    };
    transition.current = Some(unchanged);
    // A due time beyond the longest wait would be taken for the error of a clock.
    Some(((since + SLIP_WAIT_MS).min(now + WAIT_SECONDS_MAX * 1_000), held))
}

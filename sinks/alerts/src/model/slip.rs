//! Keeps a price that has lost or gained a digit from being announced, unless it stands for a day.
//!
//! A due transition with such a *slip* is divided. Its other changes are evaluated at once, and the
//! change of price returns to the queue. A correction merges with it there, so the corrected price
//! is compared with the one before the slip.

use platbook_listing::internal::{SLIP_WAIT_MS, is_slip};

use crate::model::transition::{Transition, WAIT_SECONDS_MAX};

/// Removes a slip that is still in doubt from a transition. Returns it with its next due time.
pub(crate) fn hold(transition: &mut Transition, now: u64) -> Option<(u64, Transition)> {
    // A held transition starts from the summary with the held price. Another price has its own day.
    let [held, latest] =
        [&transition.before, &transition.after].map(|(_, state)| state.as_ref()?.facts.price);
    let since = transition.held_since.filter(|_| held == latest).unwrap_or(transition.at).min(now);
    if now >= since + SLIP_WAIT_MS {
        return None;
    }
    let previous = transition.previous_profile()?;
    let current = transition.current.as_ref()?;
    if !is_slip(previous.list_price()?, current.list_price()?) {
        return None;
    }
    let expanded = [previous.expand(), current.expand()];
    let [before, after] = expanded.each_ref().map(|one| one.listing());
    let terms = [&before, &after].map(|one| (one.market(), one.lease_frequency()));
    // A listing that was hidden is new, and has no last price.
    if terms[0] != terms[1] || !before.is_public() {
        return None;
    }
    let unchanged = current.with_price_of(&previous);
    let revision = transition.before.0;
    let held = Transition {
        before: (revision, transition.after.1.clone()),
        previous: Some((revision.saturating_sub(1), unchanged.clone())),
        held_since: Some(since),
        ..transition.clone()
    };
    transition.current = Some(unchanged);
    // A due time beyond the longest wait would be taken for the error of a clock.
    Some(((since + SLIP_WAIT_MS).min(now + WAIT_SECONDS_MAX * 1_000), held))
}

//! The price from which the market value of a listing starts, in each status.

use platbook_listing::{Listing, Status};
use platbook_protocol::TimeMs;

use crate::row::{ended_on, is_unsold};
use crate::value::{Asking, Stage};

/// An older asking price belongs to another market.
const UNSOLD_DAYS_MAX: i32 = 365;

/// Leaving the market does not undo what a price has shown. `days` is the home's time on it.
pub(super) fn anchor(
    listing: &Listing<'_>,
    stored_at: Option<TimeMs>,
    days: Option<u32>,
    today: i32,
) -> Option<Asking> {
    let asked = listing.list_price();
    let (price, stage) = match listing.status() {
        // A sold home is valued on its closing date, so its price is never too old.
        Some(Status::Closed) => {
            let paid = listing.close_price().filter(|_| listing.sale_defect().is_none());
            (paid.or(asked), Stage::Sold)
        }
        _ if is_unsold(listing) => {
            let is_old =
                ended_on(listing, stored_at).is_some_and(|on| on < today - UNSOLD_DAYS_MAX);
            (asked.filter(|_| !is_old), Stage::Unsold)
        }
        Some(status) if listing.is_offer() || status.is_under_contract() => (asked, Stage::Offered),
        _ => return None,
    };
    Some(Asking { price: price.filter(|price| *price > 0)?, days, stage })
}

//! Adds the gap to the market value to the homes in an email that are no opportunities.
//!
//! The gap is optional: an email waits only briefly for it, and is sent without it.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::comps::Comps;
use crate::render::card::Card;
use crate::render::listings::Listings;

const TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_ESTIMATES: usize = 5;

pub(super) async fn add(listings: &Listings, comps: &Comps, cards: &mut [Card]) {
    let deadline = Instant::now() + TIMEOUT;
    let mut unvalued: Vec<&mut Card> = cards.iter_mut().filter(|card| card.lacks_gap()).collect();
    for batch in unvalued.chunks_mut(CONCURRENT_ESTIMATES) {
        let ids: Vec<String> = batch.iter().map(|card| card.id.clone()).collect();
        let estimates = join_all(ids.iter().map(|id| listings.estimate(comps, id)));
        let Some(found) = comps.gap_if_prompt(deadline, estimates).await else { return };
        for (card, valuation) in batch.iter_mut().zip(found) {
            if let Ok(Some(valuation)) = valuation {
                card.add_gap(&valuation);
            }
        }
    }
}

//! Keeps the markets of a member that has left assigned to it for a while.
//!
//! Most absences are restarts. Taking over costs the others a load from the store, which is wasted
//! if the member returns first. They therefore wait about as long as that load would take, provided
//! that every market of the member can still be served.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_valuation::MarketId;
use tokio::time::Instant;

use super::Holdings;

/// About the rate at which one core loads markets.
const LISTINGS_PER_MS: u64 = 10;
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The last report of a member.
struct Seen {
    markets: Vec<MarketId>,
    wait: Duration,
    left: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Absences(BTreeMap<String, Seen>);

impl Absences {
    /// Returns the former members that are still expected to return.
    pub(super) fn awaited(
        &mut self,
        members: &[String],
        peers: &BTreeMap<String, Holdings>,
        own: &Holdings,
        now: Instant,
    ) -> Vec<String> {
        for (name, held) in peers.iter().filter(|(name, _)| members.contains(name)) {
            let listings: u64 = held.listings.iter().map(|(_, count)| count).sum();
            let wait = Duration::from_millis(listings / LISTINGS_PER_MS).min(WAIT_MAX);
            let markets = held.markets.iter().map(|(market, _)| *market).collect();
            self.0.insert(name.clone(), Seen { markets, wait, left: None });
        }
        let is_served = |market: &MarketId| peers.values().chain([own]).any(|it| it.has(*market));
        self.0.retain(|name, seen| {
            members.contains(name)
                || now < *seen.left.get_or_insert(now) + seen.wait
                    && seen.markets.iter().all(is_served)
        });
        self.0.keys().filter(|name| !members.contains(name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use platbook_valuation::BlockId;

    use super::*;
    use crate::engine::Summary;

    fn holding(markets: usize, listings: u64) -> Holdings {
        let markets = [0, 60].into_iter().take(markets).map(|row| MarketId::of(BlockId(row, 0)));
        Holdings {
            markets: markets.clone().map(|id| (id, Summary::default())).collect(),
            listings: markets.map(|id| (id, listings)).collect(),
            ..Holdings::default()
        }
    }

    /// Returns whether a member with 600,000 listings is awaited at these seconds after it left.
    fn awaited<const N: usize>(own: &Holdings, seconds: [u64; N]) -> [bool; N] {
        let (mut absences, start) = (Absences::default(), Instant::now());
        let members = ["own", "other"].map(String::from);
        let peers = [("other".to_string(), holding(2, 300_000))].into();
        assert!(absences.awaited(&members, &peers, own, start).is_empty());
        seconds.map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            absences.awaited(&members[..1], &BTreeMap::new(), own, now) == ["other"]
        })
    }

    #[test]
    fn a_member_is_awaited_for_as_long_as_its_share_would_take_to_load() {
        assert_eq!(awaited(&holding(2, 1), [0, 59, 60]), [true, true, false]);
    }

    #[test]
    fn a_market_without_a_holder_is_taken_over_at_once() {
        assert_eq!(awaited(&holding(1, 1), [0]), [false]);
    }
}

//! Assigns each market to two members, so that losing one interrupts nothing.

use std::collections::{BTreeMap, BTreeSet};

use platbook_valuation::{Identity, MarketId};

const HOLDERS: usize = 2;

pub(super) fn affinity(member: &str, market: MarketId) -> u64 {
    let [south, west, ..] = market.edges();
    Identity::hash(&format!("{member} {south} {west}"))
}

/// Uses rendezvous hashing with bounded loads, as a consumer group does for shards.
pub(super) fn assign<'a>(
    markets: &BTreeSet<MarketId>,
    members: &'a [String],
) -> BTreeMap<MarketId, Vec<&'a str>> {
    let most = (HOLDERS * markets.len()).div_ceil(members.len().max(1));
    let mut loads: Vec<(&str, usize)> = members.iter().map(|member| (&**member, 0)).collect();
    let mut assigned = BTreeMap::<MarketId, Vec<&str>>::new();
    for market in markets {
        loads.sort_by_cached_key(|(member, load)| (*load >= most, affinity(member, *market)));
        loads.iter_mut().take(HOLDERS).for_each(|(_, load)| *load += 1);
        assigned.insert(*market, loads.iter().take(HOLDERS).map(|(member, _)| *member).collect());
    }
    // If only one member has room for the last markets, their other holders exceed the limit. Those
    // pass it other markets instead. Every market keeps one holder, so members of a release without
    // this step still agree on that one.
    let Some(&(free, _)) = loads.iter().min_by_key(|(_, load)| *load) else { return assigned };
    for (member, load) in loads {
        let others = assigned.values_mut().rev().filter(|holders| !holders.contains(&free));
        let places = others.filter_map(|holders| holders.iter_mut().find(|it| **it == member));
        places.take(load.saturating_sub(most)).for_each(|place| *place = free);
    }
    assigned
}

/// Returns the holders that a market has unless they are full. Unlike [`assign`], this does not
/// change while a snapshot reveals more markets.
pub(super) fn preferred(market: MarketId, members: &[String]) -> Vec<&str> {
    let mut members: Vec<&str> = members.iter().map(String::as_str).collect();
    members.sort_by_cached_key(|member| affinity(member, market));
    members.truncate(HOLDERS);
    members
}

#[cfg(test)]
mod tests {
    use platbook_valuation::BlockId;

    use super::*;

    #[test]
    fn no_member_exceeds_its_share_whatever_the_names() {
        let markets: BTreeSet<_> = (0..24).map(|n| MarketId::of(BlockId(0, n * 6))).collect();
        for (count, group) in (2..=5).flat_map(|count| (0..50).map(move |group| (count, group))) {
            let members: Vec<_> = (0..count).map(|number| format!("{group}-{number}")).collect();
            let assigned = assign(&markets, &members);
            assert!(assigned.values().all(|holders| holders[0] != holders[1]), "{assigned:?}");
            for member in &members {
                let load = assigned.values().filter(|holders| holders.contains(&&**member)).count();
                assert!(load <= (HOLDERS * markets.len()).div_ceil(count), "{member} has {load}");
            }
        }
    }

    #[test]
    fn shares_are_even_and_a_lost_member_moves_few_other_markets() {
        let markets = (0..559).map(|n| MarketId::of(BlockId(n / 40 * 6, n % 40 * 6))).collect();
        let members: Vec<_> = (0..8).map(|number| format!("comps-{number}")).collect();
        let [before, after] = [8, 7].map(|count| assign(&markets, &members[..count]));
        for member in &members {
            let load = before.values().filter(|holders| holders.contains(&&**member)).count();
            assert!(load <= 147, "{member} has {load} markets");
        }
        let gained = |id| after[id].iter().filter(|member| !before[id].contains(member)).count();
        assert!(markets.iter().map(gained).sum::<usize>() < 200);
    }
}

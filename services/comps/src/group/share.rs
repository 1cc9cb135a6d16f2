//! Decides which markets a member takes and gives up, from the assignment and the others' reports.

use std::collections::{BTreeMap, BTreeSet};

use platbook_valuation::MarketId;

use super::Holdings;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Share {
    /// The markets to load and to fit.
    pub(super) own: BTreeSet<MarketId>,
    /// The markets that all their assigned members hold, so that this one can release them.
    pub(super) elsewhere: BTreeSet<MarketId>,
    /// Whether to delete the listings that no remaining market reads.
    pub(super) may_trim: bool,
}

impl Share {
    pub(super) fn of(
        member: &str,
        members: &[String],
        assignment: BTreeMap<MarketId, Vec<&str>>,
        peers: &BTreeMap<String, Holdings>,
    ) -> Share {
        // Rows are expensive to get back, so they are kept until every member has been heard.
        let is_heard = |other: &String| other == member || peers.contains_key(other);
        let is_listed = members.iter().any(|other| other == member);
        let may_trim = is_listed && members.iter().all(is_heard);
        let mut share = Share { may_trim, ..Share::default() };
        for (market, holders) in assignment {
            let is_ready = |held: &Holdings| held.has(market) && !held.is_lagging;
            if holders.contains(&member) {
                share.own.insert(market);
            } else if holders.iter().all(|holder| peers.get(*holder).is_some_and(is_ready)) {
                share.elsewhere.insert(market);
            }
        }
        share
    }
}

#[cfg(test)]
mod tests {
    use platbook_valuation::BlockId;

    use super::*;

    /// The report of a member that holds the market of the block (0, 0).
    const REPORT: &str = r#"{"markets":[[[0,0],{"sales":0,"leases":0,"flags":0,"has_model":false,
        "is_based_on_sales":false}]],"pending":[],"listings":[],"known":[],"fits":[],
        "is_lagging":false,"inputs":1,"instance":2}"#;

    #[test]
    fn listings_are_dropped_only_if_every_member_is_heard() {
        let [held, unheld] = [0, 60].map(|row| MarketId::of(BlockId(row, 0)));
        let members = ["a", "b", "c"].map(String::from);
        let current: Holdings = serde_json::from_str(REPORT).unwrap();
        let share = |third: Option<&Holdings>| {
            let reports = [&current].into_iter().chain(third).cloned();
            let peers = members[1..].iter().cloned().zip(reports).collect();
            let assignment = [held, unheld].map(|market| (market, vec!["b", "c"])).into();
            Share::of("a", &members, assignment, &peers)
        };
        let divided = Share { own: [].into(), elsewhere: [held].into(), may_trim: true };
        assert_eq!(share(Some(&current)), divided);
        assert_eq!(share(None), Share::default());
        let lagging = Holdings { is_lagging: true, ..current.clone() };
        assert!(share(Some(&lagging)).elsewhere.is_empty());
    }
}

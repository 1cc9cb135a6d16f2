//! Decides what becomes of a damaged replica, given the state of the others. Performs no I/O.

use bincode::{Decode, Encode};

/// A replica's judgement of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Soundness {
    /// It has applied nothing.
    Empty,
    /// Nothing speaks against it, but its check has not finished.
    Checking,
    /// It has passed a recent enough check.
    Sound,
    /// It has contradicted its ledger once.
    Doubted,
    /// A check has confirmed that.
    Condemned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// No better replica exists, so this one serves what it still has.
    Tolerate,
    /// It stays out of service, for this reason.
    Wait(&'static str),
    Replace,
}

/// `others` has the answer of every other replica, or `None` for one that gave none.
pub(super) fn decide(others: &[Option<Soundness>]) -> Decision {
    if others.iter().all(|other| matches!(other, Some(Soundness::Empty | Soundness::Condemned))) {
        Decision::Tolerate
    } else if !others.contains(&Some(Soundness::Sound)) {
        Decision::Wait("no other replica has been verified yet")
    } else if 2 * others.iter().flatten().count() <= others.len() {
        // Removing the replica would leave the shard without a quorum.
        Decision::Wait("its vote is needed until another replica returns")
    } else {
        Decision::Replace
    }
}

#[cfg(test)]
mod tests {
    use super::Soundness::{Checking, Condemned, Doubted, Empty, Sound};
    use super::*;

    #[test]
    fn a_replacement_needs_a_verified_replica_and_a_quorum_of_the_others() {
        assert_eq!(decide(&[Some(Sound)]), Decision::Replace);
        assert_eq!(decide(&[Some(Sound), Some(Condemned)]), Decision::Replace);
        for others in [[Some(Sound), None], [Some(Checking); 2], [Some(Doubted), Some(Empty)]] {
            assert!(matches!(decide(&others), Decision::Wait(_)), "{others:?}");
        }
    }

    #[test]
    fn a_damaged_replica_serves_only_if_no_other_can_be_better() {
        assert_eq!(decide(&[]), Decision::Tolerate);
        assert_eq!(decide(&[Some(Condemned), Some(Empty)]), Decision::Tolerate);
        assert!(matches!(decide(&[Some(Condemned), None]), Decision::Wait(_)));
    }
}

//! How the owner of a [`ConsumerGroup`] is encoded.
//!
//! Both in responses and in the store, the owner is the last parameter of the group's query. An
//! empty value means that an operator has removed the owner.

use super::{ConsumerGroup, Ownership};

/// The parameter that encodes the owner. A group's own query must not have it.
pub const OWNER_PARAMETER: &str = "owner";

/// Returns the parameters that encode a group's query and its ownership.
pub fn join_owner(group: &ConsumerGroup) -> Vec<(&str, &str)> {
    let owner = match &group.ownership {
        Ownership::Adoptable => None,
        Ownership::Open => Some(""),
        Ownership::Owned(owner) => Some(owner.as_str()),
    };
    let query = group.settings.query.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    query.chain(owner.map(|owner| (OWNER_PARAMETER, owner))).collect()
}

/// Reverses [`join_owner`]: removes the ownership from decoded parameters, and leaves the query.
pub fn take_owner(parameters: &mut Vec<(String, String)>) -> Ownership {
    let ownership = match parameters.iter().find(|(name, _)| name == OWNER_PARAMETER) {
        None => Ownership::Adoptable,
        Some((_, owner)) if owner.is_empty() => Ownership::Open,
        Some((_, owner)) => Ownership::Owned(owner.clone()),
    };
    parameters.retain(|(name, _)| name != OWNER_PARAMETER);
    ownership
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::{GroupSettings, Lease};
    use crate::token::Position;
    use crate::{Seq, ShardId, TimeMs, codec};

    #[test]
    fn each_ownership_keeps_its_bytes_and_stays_out_of_the_query() {
        for (ownership, parameters) in [
            (Ownership::Adoptable, &b"\x01\x03zip\x0598103"[..]),
            (Ownership::Open, b"\x02\x03zip\x0598103\x05owner\x00"),
            (Ownership::Owned("cert:a".into()), b"\x02\x03zip\x0598103\x05owner\x06cert:a"),
        ] {
            let query = vec![("zip".into(), "98103".into())];
            let group = ConsumerGroup {
                settings: GroupSettings { query, lease: Lease { ms: 4, bytes: 5 } },
                ownership,
                secret: [7; 32],
                start: [(ShardId(6), Position::Follow { seq: Seq(9) })].into(),
                origin: 2,
                generation: 3,
                is_paused: true,
                members: [("a".to_string(), TimeMs(8))].into(),
            };
            let start = &codec::encode(&group.start)[1..];
            let golden =
                [&[1], parameters, &[4, 5], &[7; 32], start, &[2, 3, 1, 1, 1, b'a', 8]].concat();
            assert_eq!(codec::encode(&group), golden);
            assert_eq!(codec::decode(&golden), Ok(group));
        }
    }
}

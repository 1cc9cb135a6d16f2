//! Detects a topic that does not match the bridge's consumer group.
//!
//! The group's offsets are in the store, so they survive when the topic is deleted or restored from
//! an older copy. Each message therefore carries a summary of the position after its batch. At
//! startup, the bridge compares the last message of each partition with the acknowledged offsets.
//!
//! One message per transaction also has the resume token, which settles two doubts:
//!
//! - One of several parts also acknowledges batches for which it sends nothing, so its offsets can
//!   be ahead of an intact topic. [`has_missed`] reads the stream from the token to see whether any
//!   of those changes were its own.
//! - A topic is ahead of the offsets after a crash, but also after the store's disks have been
//!   restored. [`is_lost`] asks the store whether it still has the token's changes.

use std::collections::HashMap;
use std::fmt;

use platbook_client::status::GroupShard;
use platbook_client::{Client, Error, Event, ListingId, Token};
use platbook_protocol::problem::Code;
use platbook_runtime::{ClusterIdentity, decode_token};

/// The header with the [`Position`], as `1/CLUSTER/SHARDS/CHANGES`. The 1 is the format level.
pub(crate) const HEADER: &str = "platbook-position";
/// The header with the resume token, without the group's seal.
pub(crate) const TOKEN_HEADER: &str = "platbook-resume";

/// A fixed-size summary of a position in the change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    cluster: String,
    shards: usize,
    /// The sum of the sequence numbers of all shards.
    changes: u64,
}

/// The state of the topic relative to the acknowledged offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicState {
    /// The topic has reached the acknowledged position.
    Current,
    /// The topic was filled from another cluster.
    OtherCluster,
    /// Acknowledged messages appear to be missing.
    Behind,
    /// The last messages have no position, or one from before a split.
    Unknown,
}

impl Position {
    pub(crate) fn of_token(token: &Token) -> Option<Position> {
        let shards = decode_token(token)?.shards;
        Some(Position {
            cluster: ClusterIdentity::of_token(token)?.to_string(),
            shards: shards.len(),
            changes: shards.values().map(|position| position.seq().0).sum(),
        })
    }

    /// Summarises the `shards` of a group's status. A shard in its snapshot counts as zero. Returns
    /// `None` if a shard did not respond.
    pub(crate) fn acknowledged(
        cluster: ClusterIdentity,
        shards: &[GroupShard],
    ) -> Option<Position> {
        let changes = shards.iter().map(acknowledged_seq).sum::<Option<u64>>()?;
        Some(Position { cluster: cluster.to_string(), shards: shards.len(), changes })
    }

    pub(crate) fn parse(header: &str) -> Option<Position> {
        let mut parts = header.strip_prefix("1/")?.split('/');
        Some(Position {
            cluster: parts.next()?.to_string(),
            shards: parts.next()?.parse().ok()?,
            changes: parts.next()?.parse().ok()?,
        })
    }

    /// Compares this acknowledged position with the last message of each non-empty partition.
    pub(crate) fn compare(&self, last: &[Option<Position>]) -> TopicState {
        let own = last.iter().flatten().filter(|found| found.cluster == self.cluster);
        match own.max_by_key(|found| found.changes) {
            Some(found) if found.changes >= self.changes => TopicState::Current,
            Some(found) if found.shards != self.shards => TopicState::Unknown,
            None if last.iter().any(Option::is_some) => TopicState::OtherCluster,
            None if self.is_initial() => TopicState::Current,
            _ if last.contains(&None) => TopicState::Unknown,
            _ => TopicState::Behind,
        }
    }

    /// Returns the most advanced of the tokens that belong to this position's cluster.
    pub(crate) fn newest<'a>(&self, tokens: impl Iterator<Item = &'a Token>) -> Option<&'a Token> {
        let positions = tokens.filter_map(|token| Some((Position::of_token(token)?, token)));
        let own = positions.filter(|(position, _)| position.cluster == self.cluster);
        own.max_by_key(|(position, _)| position.changes).map(|(_, token)| token)
    }

    /// Returns whether `token` has changes beyond this position.
    pub(crate) fn is_behind(&self, token: &Token) -> bool {
        Position::of_token(token).is_some_and(|found| found.changes > self.changes)
    }

    /// Whether no change has been acknowledged yet.
    pub(crate) fn is_initial(&self) -> bool {
        self.changes == 0
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1/{}/{}/{}", self.cluster, self.shards, self.changes)
    }
}

fn acknowledged_seq(shard: &GroupShard) -> Option<u64> {
    let progress = shard.progress.as_ref().ok()?;
    Some(if progress.is_in_snapshot { 0 } else { progress.seq })
}

/// Returns whether the store has lost changes up to `published`.
pub(crate) async fn is_lost(store: &Client, published: &Token) -> anyhow::Result<bool> {
    let request = store.changes().from(published.clone()).without_bodies().until_now();
    match request.follow()?.try_next().await {
        Ok(_) => Ok(false),
        Err(Error::Refused(why)) => Ok(why.is(Code::TokenIncarnation) || why.is(Code::TokenFuture)),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether a listing that `is_owned` changed after `published` and within the acknowledged
/// offsets, which are the `shards` of the group's status.
pub(crate) async fn has_missed(
    store: &Client,
    published: &Token,
    shards: &[GroupShard],
    is_owned: impl Fn(&ListingId) -> bool,
) -> anyhow::Result<bool> {
    let offset = |shard: &GroupShard| Some((u64::from(shard.shard.0), acknowledged_seq(shard)?));
    let mut pending: HashMap<u64, u64> = shards.iter().filter_map(offset).collect();
    let request = store.changes().from(published.clone()).without_bodies().until_now();
    let mut events = request.follow()?;
    while !pending.is_empty() {
        let change = match events.try_next().await? {
            None => break,
            Some(Event::Change(change)) => change,
            // The token has expired, and a snapshot does not show deletes.
            Some(Event::StateBegin) => return Ok(true),
            Some(_) => continue,
        };
        let shard = u64::from(change.shard.0);
        let Some(&acknowledged) = pending.get(&shard) else { continue };
        if change.seq.0 <= acknowledged && is_owned(&change.id) {
            return Ok(true);
        }
        // State rows are not ordered by their sequence numbers.
        if change.seq.0 >= acknowledged && !change.is_state {
            pending.remove(&shard);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_format_is_stable() {
        let position = Position { cluster: "ab-1".into(), shards: 4, changes: 90 };
        assert_eq!(position.to_string(), "1/ab-1/4/90");
        assert_eq!(Position::parse("1/ab-1/4/90"), Some(position));
        assert_eq!(Position::parse("2/ab-1/4/90"), None);
    }

    #[test]
    fn the_newest_message_of_this_cluster_decides() {
        let cases: [(&str, &[&str], TopicState); 8] = [
            ("1/a/2/0", &[], TopicState::Current),
            ("1/a/2/9", &["1/a/2/3", "1/a/2/9", "1/b/2/50", ""], TopicState::Current),
            ("1/a/2/9", &["1/a/2/8", "1/b/2/50"], TopicState::Behind),
            ("1/a/2/9", &[], TopicState::Behind),
            ("1/a/2/0", &["1/b/2/50"], TopicState::OtherCluster),
            ("1/a/3/9", &["1/a/2/8"], TopicState::Unknown),
            ("1/a/2/9", &[""], TopicState::Unknown),
            ("1/a/2/9", &["1/a/2/8", ""], TopicState::Unknown),
        ];
        for (acknowledged, last, expected) in cases {
            let last: Vec<_> = last.iter().map(|header| Position::parse(header)).collect();
            assert_eq!(Position::parse(acknowledged).unwrap().compare(&last), expected, "{last:?}");
        }
    }
}

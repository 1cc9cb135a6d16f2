//! Lists that are distributed over all shards, read shard after shard, in key order.

use platbook_protocol::map::Shard;
use platbook_protocol::register::SuspectReason;
use platbook_protocol::rpc::{List, ListKind, ListPage, QuarantineRecord};
use platbook_protocol::{ListingId, ShardId, TimeMs, codec};
use tokio::time::Instant;

use super::cursor;
use crate::error::Failure;
use crate::nodes::Leaders;
use crate::nodes::lookup::look_up;
use crate::nodes::split::by_slot;

/// Maximum number of entries per call, chosen so that 1 MiB bodies fit in one response.
const PAGE_ENTRIES_MAX: usize = 32;

/// Where a page starts: in a shard, after a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListPosition {
    shard: ShardId,
    after: Option<String>,
}

impl ListPosition {
    /// The first position.
    pub(crate) fn start() -> ListPosition {
        ListPosition { shard: ShardId(0), after: None }
    }

    /// The position in a cursor.
    pub(crate) fn decode(text: &str) -> Option<ListPosition> {
        let text = cursor::decode(text)?;
        let (shard, after) = text.split_once(' ')?;
        let after = (!after.is_empty()).then(|| after.to_string());
        Some(ListPosition { shard: ShardId(shard.parse().ok()?), after })
    }

    /// The cursor of this position.
    pub(crate) fn encode(&self) -> String {
        let after = self.after.as_deref().unwrap_or_default();
        cursor::encode(format!("{} {after}", self.shard).as_bytes())
    }
}

/// One entry of either list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A message that could not be applied.
    Quarantined(String, QuarantineRecord),
    /// A listing ID that needs review, with the reason and the time of detection.
    Suspect(String, SuspectReason, TimeMs),
}

impl Entry {
    /// Message id or listing id.
    pub(crate) fn key(&self) -> &str {
        match self {
            Entry::Quarantined(key, _) | Entry::Suspect(key, _, _) => key,
        }
    }
}

/// Passes up to `limit` entries, starting at `from`, to `show` and returns the start of the next
/// page, if any. Entries are not collected because each may hold a 1 MiB message.
pub(crate) async fn list(
    leaders: &Leaders,
    kind: ListKind,
    from: ListPosition,
    limit: usize,
    deadline: Instant,
    mut show: impl FnMut(&Entry),
) -> Result<Option<ListPosition>, Failure> {
    let (mut left, mut position) = (limit, from);
    // A concurrent split moves entries to a higher-numbered shard, which is visited later.
    while let Some(shard) = shard_from(leaders, position.shard) {
        if shard.id != position.shard {
            position = ListPosition { shard: shard.id, after: None };
        }
        let wanted = left.min(PAGE_ENTRIES_MAX);
        if wanted == 0 {
            return Ok(Some(position));
        }
        let found = by_slot(deadline, || page(leaders, kind, &position, wanted, deadline)).await?;
        found.iter().for_each(&mut show);
        left -= found.len();
        match found.last() {
            Some(last) if found.len() == wanted => position.after = Some(last.key().to_string()),
            _ => position = ListPosition { shard: ShardId(shard.id.0 + 1), after: None },
        }
    }
    Ok(None)
}

/// Returns the first data shard in the current map whose ID is at least `first`.
fn shard_from(leaders: &Leaders, first: ShardId) -> Option<Shard> {
    let map = leaders.cluster_view().map()?;
    map.shards.iter().find(|shard| shard.slots.is_some() && shard.id >= first).cloned()
}

/// Finds one quarantined message.
pub(crate) async fn find_quarantined(
    leaders: &Leaders,
    message_id: &str,
    deadline: Instant,
) -> Result<Option<QuarantineRecord>, Failure> {
    let Ok(key) = ListingId::try_new(message_id) else { return Ok(None) };
    look_up(leaders, "quarantined", &key, deadline).await
}

async fn page(
    leaders: &Leaders,
    kind: ListKind,
    position: &ListPosition,
    limit: usize,
    deadline: Instant,
) -> Result<Vec<Entry>, Failure> {
    let slots = leaders.cluster_view().expected_slots(position.shard);
    let encode = |deadline_ms| {
        let ListPosition { shard, after } = position.clone();
        let limit = limit as u32;
        codec::encode(&List { shard, deadline_ms, kind, after, limit, slots }).into()
    };
    let listed: ListPage = leaders.read(position.shard, "list", deadline, encode).await?;
    Ok(match listed {
        ListPage::Quarantine(found) => {
            found.into_iter().map(|(key, record)| Entry::Quarantined(key, record)).collect()
        }
        ListPage::Suspects(found) => {
            found.into_iter().map(|(key, why, at)| Entry::Suspect(key, why, at)).collect()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_round_trips_through_its_cursor() {
        for position in [
            ListPosition { shard: ShardId(3), after: None },
            ListPosition { shard: ShardId(16), after: Some("a b/é".to_string()) },
        ] {
            assert_eq!(ListPosition::decode(&position.encode()), Some(position));
        }
        assert_eq!(ListPosition::decode(&cursor::encode(b"MLS-1")), None);
    }
}

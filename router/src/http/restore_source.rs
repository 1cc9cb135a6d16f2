//! The checkpoint that names the source of a restore, from format level 7 on.
//!
//! A restore that began at an earlier level keeps its source in the
//! [setting](super::restore_record), which therefore takes precedence.

use platbook_protocol::checkpoint::{Checkpoint, CheckpointChange};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::checkpoints;
use super::restore_record::RestoreRecord;
use crate::app::App;
use crate::problem::ApiError;

const NAME: &str = "restore.source";

/// The checkpoint's value.
#[derive(Serialize, Deserialize)]
struct Claim {
    /// The map's incarnation during the restore.
    incarnation: u64,
    source: String,
}

impl Claim {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a number and a string are valid JSON")
    }

    fn decode(checkpoint: &Checkpoint) -> Result<Claim, ApiError> {
        serde_json::from_slice(&checkpoint.value)
            .map_err(|error| ApiError::new(Code::Internal, format!("checkpoint {NAME}: {error}")))
    }

    /// Returns the source if its restore is in progress, or is the one that has led to `map`.
    fn source_at(self, map: &ShardMap) -> Option<String> {
        let restore = map.incarnation.saturating_sub(u64::from(!map.is_restoring()));
        (self.incarnation == restore).then_some(self.source)
    }
}

/// Returns the source of the current or last restore, wherever it is recorded.
pub(super) async fn read(
    app: &App,
    map: &ShardMap,
    record: &RestoreRecord,
    deadline: Instant,
) -> Result<Option<String>, ApiError> {
    let has_restore = map.is_restoring() || record.end.is_some();
    if record.source.is_some() || !has_restore {
        return Ok(record.source.clone());
    }
    let Some(stored) = checkpoints::read(app, NAME, deadline).await? else { return Ok(None) };
    Ok(Claim::decode(&stored)?.source_at(map))
}

/// Records `source` unless the restore in progress has one, and returns the recorded source.
pub(super) async fn claim(
    app: &App,
    map: &ShardMap,
    source: &str,
    deadline: Instant,
) -> Result<String, ApiError> {
    loop {
        let stored = checkpoints::read(app, NAME, deadline).await?;
        // A delayed request must not replace the claim of a later restore either.
        if let Some(claim) = stored.as_ref().map(Claim::decode).transpose()?
            && claim.incarnation >= map.incarnation
        {
            return Ok(claim.source);
        }
        let claim = Claim { incarnation: map.incarnation, source: source.to_string() };
        let change = CheckpointChange {
            name: NAME.to_string(),
            expected: stored.map(|stored| stored.version),
            next: Some(Checkpoint { version: rand::random(), value: claim.encode() }),
        };
        if checkpoints::compare_and_set(app, &change, deadline).await? {
            return Ok(claim.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::restore_record::tests::map;

    #[test]
    fn a_stored_claim_lasts_until_the_next_restore() {
        let stored = Checkpoint { version: 1, value: br#"{"incarnation":2,"source":"a"}"#.into() };
        let claim = || Claim::decode(&stored).unwrap();
        assert_eq!(claim().encode(), stored.value);
        for (incarnation, source) in [(2, Some("a")), (3, Some("a")), (4, None), (5, None)] {
            assert_eq!(claim().source_at(&map(incarnation)).as_deref(), source);
        }
    }
}

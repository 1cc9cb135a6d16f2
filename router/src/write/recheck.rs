//! Keeps a write from being acknowledged while a row that its register does not know defeats it.
//!
//! Such a row outlasts a delete that finds the listing deleted already, and outranks a resent
//! upsert. The feed rarely meets either situation, so only those writes have their rows examined.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_protocol::agreement::calls::{Doubted, Remedy};
use tokio::time::Instant;

use super::pending_write::PendingWrite;
use crate::nodes::Leaders;
use crate::nodes::agreement::realign;

/// A ZIP that a listing has left long ago must not hold up its delete for longer than this.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Has the rows of the doubtful writes repaired, and returns the writes that must start again.
pub(super) async fn recheck(
    leaders: &Leaders,
    writes: &mut [PendingWrite],
    deadline: Instant,
) -> Vec<usize> {
    let is_alone = writes.len() == 1;
    let doubt = |(at, write): (usize, &PendingWrite)| Some((at, write.doubt(is_alone)?));
    let (indices, doubted): (Vec<usize>, Vec<Doubted>) =
        writes.iter().enumerate().filter_map(doubt).unzip();
    if doubted.is_empty() {
        return Vec::new();
    }
    // The write protocol has completed, so without a known difference its verdict stands.
    let deadline = deadline.min(Instant::now() + TIMEOUT);
    let Ok(found) = Box::pin(realign(leaders, &doubted, deadline)).await else { return Vec::new() };
    let remedies: BTreeMap<String, Remedy> =
        found.into_iter().map(|one| (one.id, one.remedy)).collect();
    let starts_again = |at: &usize| {
        let write = &mut writes[*at];
        remedies.get(write.id().as_str()) == Some(&Remedy::Suspect) && write.start_again()
    };
    indices.into_iter().filter(starts_again).collect()
}

//! Divides the derived files and the watermark of a range, so that its pieces continue separately.

use std::collections::BTreeMap;

use platbook_protocol::SlotRange;

use super::Limits;
use super::catalog::Catalog;
use super::tables::{Tables, commit_contents};
use super::watermark::Watermark;
use crate::error::WarehouseError;
use crate::table::Table;

/// Replaces `range` with its `pieces` in one commit, unless another process changes it first. The
/// next round of any piece publishes the new files.
pub(super) async fn divide(
    changes: &Table,
    range: SlotRange,
    pieces: &[SlotRange],
    limits: Limits,
) -> Result<(), WarehouseError> {
    let mut tables = Tables::open(changes, range).await?;
    if !tables.has_range() {
        return Ok(());
    }
    tracing::info!(slots = %range, pieces = pieces.len(), "dividing the derived tables");
    let mut watermark = Watermark::of(&tables.state, range);
    let copy = async { Catalog::load(&tables, limits, watermark.is_some())?.divided(pieces).await };
    let files = match copy.await {
        Err(error) if error.is_data_loss() => {
            tracing::warn!(%error, "cannot divide the derived tables; each piece is rebuilt");
            watermark = None;
            BTreeMap::new()
        }
        files => files?,
    };
    let domains =
        pieces.iter().map(|piece| Watermark::domain(watermark.as_ref(), *piece)).collect();
    commit_contents(&mut tables.state, range, &files, &domains).await.map(drop)
}

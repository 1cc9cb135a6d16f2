//! Reads the states of many rows together, for a reload and for unconfirmed decisions.

use platbook_protocol::Zip;
use platbook_protocol::rpc::RowView;

use super::key::Key;
use super::shard::ShardStore;
use super::value::row::RowRecord;
use crate::error::StoreError;

/// Returns what [`ShardStore::row`] returns without a body, for each of `rows`. RocksDB sorts the
/// keys, and visits each table and block once for all that it holds. Blocks on disk I/O.
pub fn row_states(
    store: &ShardStore,
    rows: &[(Zip, String)],
) -> Result<Vec<Option<RowView>>, StoreError> {
    let keys: Vec<_> = rows.iter().map(|(zip, id)| Key::RowMetadata(*zip, id).encode()).collect();
    let found = rows.iter().zip(store.inner.db().get_many(&keys));
    let states = found.map(|((zip, id), metadata)| {
        // A row from before format level 4 may have no metadata.
        let Some(metadata) = metadata? else { return store.row(*zip, id, false) };
        let (record, _) = RowRecord::decode_metadata(&metadata)
            .map_err(|source| Key::RowMetadata(*zip, id).corrupt(source))?;
        Ok(Some(RowView { row: record.row, summary: Vec::new(), frame: Vec::new() }))
    });
    states.collect()
}

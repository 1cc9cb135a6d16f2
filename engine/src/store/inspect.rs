//! Read-only inspection of a stopped node's store. Writes that exist only in the log are not
//! visible.

use std::collections::BTreeMap;
use std::path::Path;

use platbook_protocol::register::Register;
use platbook_protocol::row::Row;
use platbook_protocol::{ShardId, TimeMs, Zip};

use super::db::{Access, Db};
use super::key::{self, Key};
use super::shard::read;
use super::value::register::RegisterRecord;
use super::value::row::RowRecord;
use crate::error::StoreError;

/// A description of one stored key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedKey {
    /// The kind of key, such as `register`, `row` or `state`.
    pub kind: &'static str,
    /// The shard of a shard-scoped key. Other keys belong to the shard that owns their slot.
    pub shard: Option<ShardId>,
    /// The rest of the key in human-readable form.
    pub text: String,
    /// Bytes of the key.
    pub key_bytes: usize,
    /// Bytes of the value.
    pub value_bytes: usize,
}

/// Statistics for one kind of key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyTotals {
    /// The number of keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
}

/// The register and rows of one listing ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedId {
    /// The listing's register.
    pub register: Register,
    /// The proposer's clock when the register last changed.
    pub touched: TimeMs,
    /// Rows and tombstones in the current ZIP and in ZIPs that await erasure.
    pub rows: Vec<(Zip, Row)>,
}

/// A store opened read-only.
#[derive(Clone, Debug)]
pub struct Inspection {
    db: Db,
}

impl Inspection {
    /// Opens the store at `path`, which must not be open for writing.
    pub fn open(path: &Path) -> Result<Inspection, StoreError> {
        Ok(Inspection { db: Db::open_to_read(&path.join(super::node::DB_DIR))? })
    }

    /// Calls `visit` for each key in order, until it returns `false`.
    pub fn keys(&self, mut visit: impl FnMut(InspectedKey) -> bool) -> Result<(), StoreError> {
        let all = key::everything();
        let mut cursor = self.db.cursor(&all.lower, &all.upper, Access::Bulk)?;
        while let Some((bytes, value)) = cursor.entry() {
            let stored = key::decode_stored(bytes)?;
            let (kind, shard, text) = shown(&stored);
            let (key_bytes, value_bytes) = (bytes.len(), value.len());
            if !visit(InspectedKey { kind, shard, text, key_bytes, value_bytes }) {
                break;
            }
            cursor.advance()?;
        }
        Ok(())
    }

    /// Keys and bytes by kind.
    pub fn totals(&self) -> Result<BTreeMap<&'static str, KeyTotals>, StoreError> {
        let mut totals: BTreeMap<&'static str, KeyTotals> = BTreeMap::new();
        self.keys(|key| {
            let of_kind = totals.entry(key.kind).or_default();
            of_kind.keys += 1;
            of_kind.bytes += (key.key_bytes + key.value_bytes) as u64;
            true
        })?;
        Ok(totals)
    }

    /// Looks up a listing ID. Returns `None` if this node has no register for it.
    pub fn id(&self, id: &str) -> Result<Option<InspectedId>, StoreError> {
        let Some(RegisterRecord { register, touched, .. }) =
            read(&self.db, &Key::Register(id), RegisterRecord::decode)?
        else {
            return Ok(None);
        };
        let upsert = register.upsert.map(|upsert| upsert.zip);
        let mut zips: Vec<Zip> =
            register.zip.into_iter().chain(upsert).chain(register.old.iter().copied()).collect();
        zips.sort_unstable();
        zips.dedup();
        let mut rows = Vec::new();
        for zip in zips {
            let row = |value: &[u8]| RowRecord::decode(value).map(|(record, _)| record.row);
            if let Some(row) = read(&self.db, &Key::Row(zip, id), row)? {
                rows.push((zip, row));
            }
        }
        Ok(Some(InspectedId { register, touched, rows }))
    }
}

fn shown(key: &Key<'_>) -> (&'static str, Option<ShardId>, String) {
    let none = String::new;
    match *key {
        Key::State(shard) => ("state", Some(shard), none()),
        Key::Membership(shard) => ("membership", Some(shard), none()),
        Key::Effects(shard, index) => ("effects", Some(shard), format!("index {index}")),
        Key::Journal(shard, index) => ("journal", Some(shard), format!("index {index}")),
        Key::JournalStart(shard) => ("journal", Some(shard), "start".to_string()),
        Key::Replica(shard) => ("replica", Some(shard), none()),
        Key::Due(shard, due) => ("due", Some(shard), format!("{due:?}")),
        Key::Swept(shard) => ("swept", Some(shard), none()),
        Key::Migration(shard) => ("migration", Some(shard), none()),
        Key::Unconfirmed(shard, index) => ("unconfirmed", Some(shard), format!("index {index}")),
        Key::Eras(shard) => ("eras", Some(shard), none()),
        Key::Fences(shard) => ("fences", Some(shard), none()),
        Key::Tenure(shard) => ("tenures", Some(shard), "latest".to_string()),
        Key::EarlierTenures(shard) => ("tenures", Some(shard), "earlier".to_string()),
        Key::Comparison(shard) => ("comparison", Some(shard), none()),
        Key::Witness(shard, zip) => ("witness", Some(shard), zip.to_string()),
        Key::Counted(shard) => ("ledger", Some(shard), "end".to_string()),
        Key::Tallies(shard, page) => ("ledger", Some(shard), format!("page {page}")),
        Key::Offset(shard, name) => ("offset", Some(shard), name.to_string()),
        Key::Map(shard) => ("map", Some(shard), none()),
        Key::Dictionary(shard, id) => ("dictionary", Some(shard), id.to_string()),
        Key::Setting(shard, name) => ("setting", Some(shard), name.to_string()),
        Key::Group(shard, name) => ("group", Some(shard), name.to_string()),
        Key::Checkpoint(shard, name) => ("checkpoint", Some(shard), name.to_string()),
        Key::Register(id) => ("register", None, id.to_string()),
        Key::Row(zip, id) => ("row", None, format!("{zip} {id}")),
        Key::RowMetadata(zip, id) => ("metadata", None, format!("{zip} {id}")),
        Key::Zip(zip) => ("zip", None, zip.to_string()),
        Key::Quarantine(id) => ("quarantine", None, id.to_string()),
        Key::Suspect(id) => ("suspect", None, id.to_string()),
        Key::Held(id) => ("held", None, id.to_string()),
    }
}

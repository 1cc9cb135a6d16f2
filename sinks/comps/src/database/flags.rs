//! The stored flags, which let a replica answer before it has fitted any market.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::Result;
use platbook_protocol::codec;
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Database, ROWS, decode};
use crate::board::Opportunity;
use crate::flag::Flags;
use crate::row::Key;

/// When each current flag appeared, in Unix milliseconds.
const TIMES: TableDefinition<'_, Key, u64> = TableDefinition::new("flags");
/// The asking price that was assessed, and its [`Flags`].
const SCORES: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("scores");
/// The record of which flags are current, as JSON.
const LEDGER: TableDefinition<'_, (), &[u8]> = TableDefinition::new("ledger");

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct StoredFlag {
    pub(crate) at: u64,
    pub(crate) price: u64,
    pub(crate) flags: Flags,
}

pub(super) fn create(write: &WriteTransaction) -> Result<()> {
    write.open_table(TIMES)?;
    write.open_table(SCORES)?;
    write.open_table(LEDGER)?;
    Ok(())
}

pub(super) fn forget_ledger(write: &WriteTransaction) -> Result<()> {
    write.open_table(LEDGER)?.remove(())?;
    Ok(())
}

impl Database {
    /// Returns the time of each flag, and its opportunity if the row still has the assessed price.
    pub(crate) fn flags(
        &self,
        keys: RangeInclusive<Key>,
    ) -> Result<Vec<(Key, u64, Option<Opportunity>)>> {
        self.read(|read| {
            let (scores, rows) = (read.open_table(SCORES)?, read.open_table(ROWS)?);
            let mut found = Vec::new();
            for entry in read.open_table(TIMES)?.range(keys)? {
                let (key, at) = entry.map(|(key, at)| (key.value(), at.value()))?;
                let mut opportunity = None;
                if let Some((score, row)) = scores.get(key)?.zip(rows.get(key)?) {
                    let (price, flags): (u64, Flags) = codec::decode(score.value())?;
                    // Flags are saved after their rows, so a crash can leave them behind.
                    let current = Opportunity::new(&decode(row.value())?, flags);
                    opportunity = current.filter(|one| one.price == price);
                }
                found.push((key, at, opportunity));
            }
            Ok(found)
        })
    }

    /// Records the flags that have changed, and those that have ended as `None`.
    pub(crate) fn save_flags(&self, changes: &BTreeMap<Key, Option<StoredFlag>>) -> Result<()> {
        self.write(|write| {
            let (mut times, mut scores) = (write.open_table(TIMES)?, write.open_table(SCORES)?);
            for (key, flag) in changes {
                if let Some(StoredFlag { at, price, flags }) = flag {
                    times.insert(key, at)?;
                    scores.insert(key, codec::encode(&(price, flags)).as_slice())?;
                } else {
                    times.remove(key)?;
                    scores.remove(key)?;
                }
            }
            Ok(())
        })
    }

    pub(crate) fn ledger<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        self.read(|read| {
            let table = read.open_table(LEDGER)?;
            Ok(table.get(())?.map(|json| serde_json::from_slice(json.value())).transpose()?)
        })
    }

    pub(crate) fn save_ledger(&self, ledger: &impl Serialize) -> Result<()> {
        self.write(|write| {
            write.open_table(LEDGER)?.insert((), serde_json::to_vec(ledger)?.as_slice())?;
            Ok(())
        })
    }
}

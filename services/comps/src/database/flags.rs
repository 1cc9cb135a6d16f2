//! The stored flags, which let a replica answer before it has fitted any market, and the stored
//! fits, with which it gives the same valuations after a restart.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::Result;
use platbook_protocol::codec;
use platbook_valuation::MarketId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::tables::Batch;
use super::{Database, keys};
use crate::board::Opportunity;
use crate::flag::Flags;
use crate::row::{Key, Tenure};

/// When a flag appeared, in Unix milliseconds, and the asking price with its assessment. A flag
/// from format 3 has only its time.
pub(super) type Record = (u64, Option<(u64, Flags)>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct StoredFlag {
    pub(crate) at: u64,
    pub(crate) price: u64,
    pub(crate) flags: Flags,
    pub(crate) has_suspect_words: bool,
}

impl Database {
    /// Returns the time of each flag, and its opportunity if the row still has the assessed price.
    pub(crate) fn flags(
        &self,
        range: RangeInclusive<Key>,
    ) -> Result<Vec<(Key, u64, Option<Opportunity>)>> {
        let [first, end] =
            [*range.start(), range.end() + 1].map(|at| keys::of_row(keys::FLAGS, at));
        let mut records = Vec::new();
        self.with(|tables| {
            tables.scan((&first, &end), usize::MAX, &mut |key, value| {
                records.push((keys::row_of(key), decode(value)?));
                Ok(())
            })
        })?;
        let mut found = Vec::new();
        for (key, ((at, score), has_suspect_words)) in records {
            let opportunity = score.zip(self.row(key)?).and_then(|((price, flags), row)| {
                // Flags are saved after their rows, so a crash can leave them behind.
                Opportunity::new(&row, flags, has_suspect_words).filter(|one| one.price == price)
            });
            found.push((key, at, opportunity));
        }
        Ok(found)
    }

    /// Records the flags that have changed, and those that have ended as `None`.
    pub(crate) fn save_flags(&self, changes: &BTreeMap<Key, Option<StoredFlag>>) -> Result<()> {
        let mut batch = Batch::default();
        for (key, flag) in changes {
            let key = keys::of_row(keys::FLAGS, *key);
            match *flag {
                Some(StoredFlag { at, price, flags, has_suspect_words }) => {
                    let record: Record = (at, Some((price, flags)));
                    batch.put(&key, &keys::value(&(record, has_suspect_words)));
                }
                None => batch.delete(&key),
            }
        }
        self.with(|tables| tables.write(batch))
    }

    pub(crate) fn ledger<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        self.with(|tables| tables.get(keys::LEDGER, |json| Ok(serde_json::from_slice(json)?)))
    }

    pub(crate) fn save_ledger(&self, ledger: &impl Serialize) -> Result<()> {
        let mut batch = Batch::default();
        batch.put(keys::LEDGER, &serde_json::to_vec(ledger)?);
        self.with(|tables| tables.write(batch))
    }

    pub(crate) fn fit(&self, tenure: Tenure, market: MarketId) -> Result<Option<Vec<u8>>> {
        self.with(|tables| tables.get(&keys::fit(tenure, market), |record| Ok(record.to_vec())))
    }

    pub(crate) fn save_fit(&self, tenure: Tenure, market: MarketId, record: &[u8]) -> Result<()> {
        let mut batch = Batch::default();
        batch.put(&keys::fit(tenure, market), record);
        self.with(|tables| tables.write(batch))
    }
}

/// Returns a record, and the mark of suspect words that follows it since format 6.
fn decode(bytes: &[u8]) -> Result<(Record, bool)> {
    let earlier = |_| codec::decode_borrowed(bytes).map(|record| (record, false));
    Ok(codec::decode_borrowed(bytes).or_else(earlier)?)
}

//! The stored fits, with which a restarted replica gives the same valuations as before.

use anyhow::Result;
use platbook_valuation::MarketId;

use super::tables::Batch;
use super::{Database, keys};
use crate::row::Tenure;

impl Database {
    pub(crate) fn fit(&self, tenure: Tenure, market: MarketId) -> Result<Option<Vec<u8>>> {
        self.with(|tables| tables.get(&keys::fit(tenure, market), |record| Ok(record.to_vec())))
    }

    pub(crate) fn save_fit(&self, tenure: Tenure, market: MarketId, record: &[u8]) -> Result<()> {
        let mut batch = Batch::default();
        batch.put(&keys::fit(tenure, market), record);
        self.with(|tables| tables.write(batch))
    }
}

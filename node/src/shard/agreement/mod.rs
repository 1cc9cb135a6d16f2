//! Compares a shard's rows with their registers, and its registers with their rows.
//!
//! The leader reads a page of its own keys, and looks up their counterparts in bulk. A write in
//! flight can make a pair look different, so this only selects listings for the leader of their
//! register, which [examines](examine) them exactly. Memory is bounded by the page.

mod examine;

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use platbook_engine::error::StoreError;
use platbook_engine::store::{ComparisonPage, ShardStore};
use platbook_protocol::agreement::calls::{ComparedRows, ComparisonCursor, DOUBTS_MAX, Doubted};
use platbook_protocol::agreement::is_stray;
use platbook_protocol::row::Row;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ShardId, Slot, Zip};
use platbook_server::blocking::blocking;
use tokio::time::Instant;

use super::Shard;

/// The keys in a page, which fit in one read of rows or registers.
const PAGE_KEYS: usize = 2_048;

impl Shard {
    /// Compares the page that begins at `cursor`, and repairs it unless `is_dry_run`.
    pub(crate) async fn compare_rows(
        &self,
        cursor: ComparisonCursor,
        is_dry_run: bool,
        deadline: Instant,
    ) -> Result<ComparedRows, RpcError> {
        self.barrier(Consistency::Linearizable, deadline).await?;
        let page = self.read_store(move |store| store.comparison_page(&cursor, PAGE_KEYS)).await?;
        let ComparisonPage { rows, expected, next } =
            page.ok_or(RpcError::Split { shard: self.id() })?;
        let live = rows.iter().filter(|(_, _, row)| row.is_live()).count() as u64;
        let mut doubted = self.stray_rows(rows).await?;
        let keys: Vec<_> = expected.iter().map(|(id, zip, _)| (*zip, id.as_str())).collect();
        for ((id, _, row), found) in expected.iter().zip(self.rows_anywhere(&keys).await?) {
            if found != Some(*row) {
                doubted.push(Doubted { id: id.clone(), zip: None, deleted_at: None });
            }
        }
        let mut differences = Vec::new();
        for (shard, doubted) in self.by_shard(doubted, |one| Slot::of_id(&one.id))? {
            for listings in doubted.chunks(DOUBTS_MAX) {
                differences.extend(self.client.realign(shard, listings, is_dry_run).await?);
            }
        }
        Ok(ComparedRows { rows: live, differences, next })
    }

    /// Returns the listings whose registers do not account for these rows.
    async fn stray_rows(&self, rows: Vec<(String, Zip, Row)>) -> Result<Vec<Doubted>, RpcError> {
        let mut calls = Vec::new();
        for (shard, rows) in self.by_shard(rows, |(id, ..)| Slot::of_id(id))? {
            calls.push(self.strays_among(shard, rows));
        }
        Ok(try_join_all(calls).await?.concat())
    }

    async fn strays_among(
        &self,
        shard: ShardId,
        rows: Vec<(String, Zip, Row)>,
    ) -> Result<Vec<Doubted>, RpcError> {
        let ids = rows.iter().map(|(id, ..)| id.as_str()).collect();
        let registers = self.client.read_registers(shard, ids).await?;
        let pairs = rows.into_iter().zip(registers);
        let strays = pairs.filter(|((_, zip, row), view)| is_stray(view.as_ref(), *zip, *row));
        Ok(strays
            .map(|((id, zip, _), _)| Doubted { id, zip: Some(zip), deleted_at: None })
            .collect())
    }

    /// Reads rows of any shards, and returns them in the order of `keys`.
    async fn rows_anywhere(&self, keys: &[(Zip, &str)]) -> Result<Vec<Option<Row>>, RpcError> {
        let groups = self.by_shard((0..keys.len()).collect(), |at| Slot::of_zip(&keys[*at].0))?;
        let (mut calls, mut places) = (Vec::new(), Vec::new());
        for (shard, group) in &groups {
            for chunk in group.chunks(PAGE_KEYS) {
                calls.push(
                    self.client.read_rows(*shard, chunk.iter().map(|at| keys[*at]).collect()),
                );
                places.extend_from_slice(chunk);
            }
        }
        let mut rows = vec![None; keys.len()];
        for (at, row) in places.into_iter().zip(try_join_all(calls).await?.concat()) {
            rows[at] = row;
        }
        Ok(rows)
    }

    fn by_shard<T>(
        &self,
        items: Vec<T>,
        slot_of: impl Fn(&T) -> Slot,
    ) -> Result<BTreeMap<ShardId, Vec<T>>, RpcError> {
        let mut groups: BTreeMap<ShardId, Vec<T>> = BTreeMap::new();
        for item in items {
            let owner = self.client.owner_of(slot_of(&item));
            groups
                .entry(owner.ok_or_else(|| self.refusal("no shard map yet"))?)
                .or_default()
                .push(item);
        }
        Ok(groups)
    }

    /// Runs a read on the blocking pool.
    pub(crate) async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ShardStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, RpcError> {
        let store = self.store().clone();
        let found = blocking(move || read(&store)).await;
        let found = found.map_err(|lost| self.refusal(&lost.to_string()))?;
        let found = found.map_err(|error| self.refusal(&error.to_string()))?;
        // The state of a departing replica is erased, which would look like missing keys.
        if self.stopped().is_cancelled() {
            return Err(self.refusal("the shard stopped"));
        }
        self.group().check_trusted().map(|()| found)
    }

    /// Orders a comparison in any data shard.
    pub(crate) async fn order_comparison(&self, shard: ShardId) -> Result<(), RpcError> {
        let order = platbook_protocol::repair::Repair::BeginComparison;
        self.client.repair(shard, vec![order]).await.map(drop)
    }
}

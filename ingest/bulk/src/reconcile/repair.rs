//! Writes missing and different listings, then deletes extra ones.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use platbook_client::Client;
use platbook_parser::Parser;
use platbook_program::screen::Screen;
use platbook_protocol::Digest;
use platbook_source::verbatim::as_upsert;
use serde_json::json;

use super::changes;
use super::differ::Difference;
use super::run::ReconcileArgs;
use super::sides;
use crate::input::Place;
use crate::load::{Batch, Loaded, Sending, Stored, keep_histories, load_batch, winning};

/// The number of listings per request.
const REPAIR_BATCH: usize = 500;

/// The parameters of a repair.
pub(super) struct Repair<'a> {
    pub(super) args: &'a ReconcileArgs,
    pub(super) client: &'a Client,
    pub(super) parser: &'a Parser,
    /// The timestamp and retry settings for repair messages.
    pub(super) sending: Sending,
    /// Hashes of the versions to write, and whether the store lacks the listing.
    pub(super) write: &'a HashMap<u64, bool>,
    /// The file that lists the differences.
    pub(super) changes: &'a Path,
    /// The number of listings to repair.
    pub(super) count: u64,
}

/// Shortens a digest to save memory. A collision only causes a redundant write.
pub(super) fn hash(digest: Digest) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&digest.0)
}

impl Repair<'_> {
    /// Applies all repairs.
    pub(super) async fn run(&self, screen: &mut Screen) -> anyhow::Result<Loaded> {
        let mut repaired = Loaded::default();
        let mut batch = Batch::default();
        let input = &self.args.input;
        let mut records =
            input.records(&self.args.files, platbook_source::Keys::Required, Arc::default())?;
        while let Some(record) = tokio::task::block_in_place(|| records.try_next())? {
            let Ok(line) = record.content else { continue };
            if let Some(message) = self.message(&line) {
                batch.push(record.place, &message);
                self.send(&mut batch, REPAIR_BATCH, &mut repaired, screen).await?;
            }
        }
        let deletes: Place = (self.args.files.len(), 0);
        for differing in changes::read(self.changes)? {
            let differing = differing?;
            if differing.difference == Difference::Extra {
                let message = json!({"op": "delete", "id": differing.id}).to_string();
                batch.push(deletes, message.as_bytes());
                self.send(&mut batch, REPAIR_BATCH, &mut repaired, screen).await?;
            }
        }
        self.send(&mut batch, 1, &mut repaired, screen).await?;
        Ok(repaired)
    }

    /// Returns the repair message for a record, if it needs one. A missing listing is stamped with
    /// the copy's time, so that it supersedes an earlier delete.
    fn message(&self, line: &Bytes) -> Option<Bytes> {
        if self.parser.key_only(line).is_some() {
            return None;
        }
        let digest = sides::digest(&sides::listing(self.parser, line)?);
        let is_missing = *self.write.get(&hash(digest))?;
        // A record that is no valid message has been recognized as a listing, or no repair runs.
        let line =
            &if self.parser.message(line).is_ok() { line.clone() } else { as_upsert(line).ok()? };
        match is_missing || self.args.copy_wins {
            true => winning(self.parser, line, self.sending.sent),
            false => Some(line.clone()),
        }
    }

    async fn send(
        &self,
        batch: &mut Batch,
        least: usize,
        repaired: &mut Loaded,
        screen: &mut Screen,
    ) -> anyhow::Result<()> {
        if batch.lines.len() < least {
            return Ok(());
        }
        let mut batch = std::mem::take(batch);
        let store = Stored::new(self.client.clone(), self.sending.timeout);
        keep_histories(&store, self.parser, &mut batch, self.sending.sent).await?;
        repaired.merge(load_batch(self.client, batch, &self.sending).await?);
        screen.progress(repaired.lines(), self.count, "repaired");
        Ok(())
    }
}

//! Finds the stored listings that have left `--filter`, which a filtered poll never sees.
//!
//! Before the poll, the keys of all changed records are read without the filter. A stored listing
//! that the poll then leaves outdated no longer matches. Its new version is stored, so that
//! consumers learn of a sale instead of a deletion, and is marked for the sweep.

use anyhow::Result;
use http::StatusCode;
use platbook_client::{ListingId, Revision};
use platbook_protocol::TimeMs;

use crate::cursor::Cursor;
use crate::journal::Priority;
use crate::position::{Purpose, Watermark};
use crate::provider::{Scan, status_of};
use crate::puller::Puller;
use crate::sweep::Row;

/// The number of stored listings that are in memory at once.
const READ_LISTINGS_MAX: usize = 400;

/// The stored listings of which the provider has a newer version, with its timestamp.
pub(crate) struct Outdated {
    keys: Vec<(String, TimeMs)>,
    /// What the position becomes once all of them are current.
    watermark: Watermark,
}

impl Puller {
    /// Returns `None` if no listing can leave the filter, or the provider cannot tell which have.
    pub(crate) async fn find_outdated(&mut self) -> Result<Option<Outdated>> {
        let position = &mut self.journal.position;
        position.all_changes.since = position.all_changes.since.or(position.listings.since);
        let mut watermark = position.all_changes;
        if !self.settings.is_partial || self.requires_filter || watermark.since.is_none() {
            return Ok(None);
        }
        let started = self.journal.now();
        let mut query = self.keys_query()?;
        query.filters = Vec::from_iter(self.settings.system_filter());
        let cursor = Cursor::new(self.features()?.paging, watermark.since);
        let mut scan = Scan::new(query, cursor, Priority::LISTINGS);
        let mut keys = Vec::new();
        loop {
            let page = match self.provider.next(&mut self.journal, &mut scan).await {
                Err(error) if status_of(&error).is_some_and(|s| s != StatusCode::UNAUTHORIZED) => {
                    tracing::warn!(%error, "listings that leave --filter must wait for a sweep");
                    self.requires_filter = true;
                    return Ok(None);
                }
                page => page?,
            };
            let Some(page) = page else { break };
            watermark.observe(&page);
            let changed = page.records.iter().filter_map(|one| one.key.clone().zip(one.time()));
            keys.extend(self.only_outdated(changed.collect()).await?);
        }
        watermark.finish(started, self.settings.overlap_ms);
        Ok(Some(Outdated { keys, watermark }))
    }

    /// Fetches the listings that the poll has not brought up to date.
    pub(crate) async fn fetch_departed(&mut self, outdated: Outdated) -> Result<()> {
        let departed = self.only_outdated(outdated.keys).await?;
        let mut keys: Vec<_> = departed.into_iter().map(|(key, _)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        self.refresh(&keys, Purpose::Departure).await?;
        self.journal.position.all_changes = outdated.watermark;
        Ok(())
    }

    async fn only_outdated(&self, changed: Vec<(String, TimeMs)>) -> Result<Vec<(String, TimeMs)>> {
        let mut outdated = Vec::new();
        for chunk in changed.chunks(READ_LISTINGS_MAX) {
            let (ids, changes): (Vec<ListingId>, Vec<_>) = (chunk.iter())
                .filter(|(key, _)| !self.writer.is_predicted(key))
                .filter_map(|change| Some((self.settings.id_of(&change.0)?, change)))
                .unzip();
            for ((key, stamp), stored) in changes.into_iter().zip(self.writer.read(&ids).await?) {
                let Some(stored) = stored else { continue };
                let body = std::str::from_utf8(stored.body())?;
                // The revision only protects a recent listing from a delete.
                let row = Row::of(&self.settings, key, body, Revision(0), self.journal.now());
                if row.is_own() && row.stamp < stamp.0 {
                    outdated.push((key.clone(), *stamp));
                }
            }
        }
        Ok(outdated)
    }
}

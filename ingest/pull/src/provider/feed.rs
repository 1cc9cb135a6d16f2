//! Checks that new credentials still lead to the feed from which the position was reached.
//!
//! A provider can serve every MLS at one URL, so that only the token selects the feed. Continuing
//! another feed from the position would skip its listings, and sweep away those of the first.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use http::StatusCode;
use xxhash_rust::xxh3::xxh3_64;

use super::{Kind, Provider, status_of};
use crate::cursor::{Cursor, Paging, Query, quoted};
use crate::journal::{Journal, Priority};
use crate::puller::{LOOKUP_KEYS_MAX, any_of};
use crate::record::SYSTEM_FIELD;
use crate::settings::{Fatal, Settings};

const SAMPLE_RECORDS: usize = 10;
/// Stands for the system of records that name none.
const UNNAMED: &str = "unnamed";

impl Provider {
    /// Reads the credentials for the next request, and checks the feed if they have changed.
    pub(crate) async fn check_feed(&mut self, journal: &mut Journal) -> Result<()> {
        journal.credential = self.credentials.reload(&self.origin)?;
        let Settings { url, originating_system, .. } = &*self.settings;
        let system = originating_system.as_deref().unwrap_or_default();
        let access = xxh3_64(format!("{} {url} {system}", journal.credential).as_bytes());
        let access = format!("{access:016x}");
        if journal.position.feed.access == access {
            return Ok(());
        }
        let known = journal.position.feed.systems.clone();
        if !known.is_empty()
            && let Some(other) = self.unrelated_system(journal, &known).await?
        {
            let Settings { source, accepted_system, .. } = &*self.settings;
            ensure!(
                accepted_system.as_ref().is_some_and(|name| other.contains(name)),
                Fatal(format!(
                    "the source {source} has listings of {:?}, but these credentials return \
                     listings of {:?}; give another MLS its own --source and id_prefix, or pass \
                     --accept-system {:?} if it replaces the first",
                    Vec::from_iter(&known).as_slice(),
                    Vec::from_iter(&other).as_slice(),
                    other.first().map_or(UNNAMED, String::as_str),
                ))
            );
            journal.start_over();
            journal.position.feed.systems.clear();
            journal.position.feed.access = access;
            journal.settle().await?;
            bail!(FeedReplaced);
        }
        journal.position.feed.access = access;
        Ok(())
    }

    /// Returns some systems of the feed, unless it still has one that is `known`.
    async fn unrelated_system(
        &mut self,
        journal: &mut Journal,
        known: &BTreeSet<String>,
    ) -> Result<Option<BTreeSet<String>>> {
        let sample = self.systems(journal, self.settings.system_filter()).await?;
        ensure!(!sample.is_empty(), "the new credentials return no listings; check their licence");
        if !sample.is_disjoint(known) {
            return Ok(None);
        }
        // A feed of several MLSs may begin with one that was added with the new credentials.
        if self.settings.originating_system.is_none() {
            for names in Vec::from_iter(known).chunks(LOOKUP_KEYS_MAX) {
                let filter = any_of(SYSTEM_FIELD, names.iter().map(|name| quoted(name)));
                let found = match self.systems(journal, Some(filter)).await {
                    Err(error) if status_of(&error) == Some(StatusCode::BAD_REQUEST) => break,
                    found => found?,
                };
                if !found.is_disjoint(known) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(sample))
    }

    async fn systems(
        &mut self,
        journal: &mut Journal,
        filter: Option<String>,
    ) -> Result<BTreeSet<String>> {
        let url = self.settings.listings_url();
        let filters = Vec::from_iter(filter);
        let query = Query { url, filters, top: SAMPLE_RECORDS, ..Query::default() };
        let url = Cursor::new(Paging::Links, None).url(&query);
        let page = self.collection(journal, &url, &query, Kind::Json, Priority::LISTINGS).await?;
        let systems = page.records.into_iter().map(|record| record.system);
        Ok(systems.map(|system| system.unwrap_or_else(|| UNNAMED.to_string())).collect())
    }
}

/// The operator has accepted another feed, so the round must start again.
#[derive(Debug, thiserror::Error)]
#[error("the source has another originating system now, and is copied again")]
pub(crate) struct FeedReplaced;

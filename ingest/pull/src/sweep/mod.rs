//! Compares all keys of the provider with the store, to find deleted and missed listings.
//!
//! The store is read first, so a listing that arrives later is never a candidate. Both sides are
//! joined through temporary files ([`rows`]). A list of keys can have holes while records change,
//! so each candidate is also looked up, and its delete is conditional on the revision that was
//! read. That also makes it safe to poll between any two steps. [`consent`] limits the deletes.
//!
//! Between two full sweeps, *key sweeps* look only for deletions. They keep the source's rows from
//! the previous sweep, and read only the store's changes since.

mod consent;
mod rows;

use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use http::StatusCode;
use platbook_client::changes::{ChangeOp, Event, Start};
use platbook_client::{Client, ListingId, Revision, Token};
use platbook_program::spill::{PARTITIONS, Spill, SpillWriter};
use platbook_protocol::TimeMs;
use platbook_protocol::problem::Code;
use tokio::time::Instant;

use self::consent::Evidence;
pub(crate) use self::consent::{Refusal, withheld};
use self::rows::{Differences, FORMER, ROW_BYTES, Standing, compare, current_rows};
pub(crate) use self::rows::{Row, is_marked};
use crate::cursor::{Cursor, Paging, Query};
use crate::journal::Priority;
use crate::position::Purpose;
use crate::provider::{Scan, status_of};
use crate::puller::{LOOKUP_KEYS_MAX, Puller};
use crate::record::{SYSTEM_FIELD, field, system_name};
use crate::saved::Superseded;

/// The pause after a failed sweep, during which polls continue.
const RETRY_PAUSE: Duration = Duration::from_secs(600);
/// Copying everything is cheaper than lookups once this many listings, and a tenth, are missed.
const RECOPY_LISTINGS_MIN: u64 = 1_000;

/// The source's stored listings at one point of the change stream.
pub(crate) struct OwnRows {
    rows: Spill<ROW_BYTES>,
    token: Token,
}

impl Puller {
    pub(crate) async fn sweep_if_due(&mut self) -> Result<()> {
        let Some(every_ms) = self.settings.sweep_every_ms else { return Ok(()) };
        let now = self.journal.now();
        let position = &self.journal.position;
        let key_sweep_every_ms = self.settings.key_sweep_every_ms;
        let are_keys_due = key_sweep_every_ms.is_some_and(|ms| position.are_keys_due(now, ms));
        // The operator may have restarted this process with a higher limit. Only a full sweep can
        // tell that no refused delete remains.
        let is_full = position.swept_at.is_none_or(|at| now.0.abs_diff(at.0) >= every_ms)
            || position.withheld_deletes > 0 && (are_keys_due || !self.has_swept);
        if !(is_full || are_keys_due) || Instant::now() < self.sweep_after {
            return Ok(());
        }
        // A failed sweep must not discard the poll before it.
        self.journal.settle().await?;
        let result = self.sweep(now, is_full).await;
        if result.as_ref().is_err_and(|error| !error.is::<Superseded>()) {
            self.sweep_after = Instant::now() + RETRY_PAUSE.min(Duration::from_millis(every_ms));
            if std::mem::replace(&mut self.has_sweep_failed, true) {
                self.status.state().sweep_failing_since.get_or_insert(self.journal.now());
            }
        }
        result.context("the sweep failed")?;
        self.has_sweep_failed = false;
        self.status.state().sweep_failing_since = None;
        if is_full {
            self.journal.position.swept_at = Some(now);
        } else {
            self.journal.position.key_sweep = Some((now, self.journal.now()));
        }
        self.has_swept = true;
        self.requires_filter = false;
        Ok(())
    }

    async fn sweep(&mut self, now: TimeMs, is_full: bool) -> Result<()> {
        let known = self.own_rows.take().filter(|_| !is_full);
        let (stored, token) = self.read_store(now, known).await?;
        let listed = self.read_keys(is_full).await?;
        let position = &self.journal.position;
        let mut evidence =
            Evidence::new((position.withheld_deletes > 0).then(|| position.refusal.clone()));
        let mut own = SpillWriter::create(&std::env::temp_dir())?;
        let mut keys = 0;
        let mut missed = 0;
        for partition in 0..PARTITIONS {
            for (key, row) in current_rows(&stored, partition)?.iter().filter(|r| r.1.is_own()) {
                if row.standing == Standing::Own {
                    evidence.add_stored(row.system);
                }
                if !key.starts_with(FORMER) {
                    own.push(key, row.encode())?;
                }
            }
            let found = self.differences(&stored, &listed, partition)?;
            keys += found.listed;
            missed += if is_full { found.missed.len() as u64 } else { 0 };
        }
        let deleted_before = self.status.deleted.get();
        self.begin_photo_slice();
        let candidates = self.select_deletes(&stored, &listed, &mut evidence).await?;
        let may_delete = self.judge_deletes(&evidence).await?;
        let recopies = missed >= RECOPY_LISTINGS_MIN && missed * 10 >= keys;
        let mut pending = Differences::default();
        for partition in 0..PARTITIONS {
            let extra = current_rows(&candidates, partition)?.into_iter();
            pending.extra.extend(extra.filter(|_| may_delete));
            if missed > 0 && !recopies {
                pending.missed.extend(self.differences(&stored, &listed, partition)?.missed);
            }
            // Partitions are small, so lookups are filled from several.
            let least = if partition + 1 == PARTITIONS { 1 } else { LOOKUP_KEYS_MAX };
            if pending.extra.len() >= least {
                self.delete(&std::mem::take(&mut pending.extra)).await?;
            }
            if pending.missed.len() >= least {
                self.refresh(&std::mem::take(&mut pending.missed), Purpose::Repair).await?;
            }
            self.poll_if_due().await?;
        }
        let deleted = self.status.deleted.get() - deleted_before;
        tracing::info!(keys, deleted, missed, is_full, "swept");
        self.own_rows = Some(OwnRows { rows: own.finish()?, token });
        if recopies {
            self.begin_pass(Purpose::Repair)?;
            self.poll().await?;
        }
        Ok(())
    }

    /// Compares one partition. In a dry run, the store lacks the effects of the poll.
    fn differences(
        &self,
        stored: &Spill<ROW_BYTES>,
        listed: &Spill<8>,
        partition: usize,
    ) -> Result<Differences> {
        let mut found = compare(stored, listed, partition)?;
        found.missed.retain(|key| !self.writer.is_predicted(key));
        found.extra.retain_mut(|(key, row)| match self.writer.prediction(key) {
            Some(Purpose::Departure) => {
                row.standing = Standing::Departed;
                true
            }
            prediction => prediction.is_none(),
        });
        Ok(found)
    }

    /// Returns the candidates for deletion, and adds those that count against the limit to the
    /// evidence. A listing that a poll has seen leave the filter does not count.
    async fn select_deletes(
        &mut self,
        stored: &Spill<ROW_BYTES>,
        listed: &Spill<8>,
        evidence: &mut Evidence,
    ) -> Result<Spill<ROW_BYTES>> {
        // A lookup by URL ignores the filter, so it finds the listings outside it, and they stay.
        let keeps_departed = self.settings.is_partial && !self.settings.preset.filters_by_key;
        let mut candidates = SpillWriter::create(&std::env::temp_dir())?;
        for partition in 0..PARTITIONS {
            for (key, row) in self.differences(stored, listed, partition)?.extra {
                let is_departed = row.standing == Standing::Departed;
                if keeps_departed && is_departed {
                    continue;
                }
                // Once the deletes are refused, further lookups would only use up the budget.
                let is_open = || evidence.allows(self.settings.max_deletes);
                if keeps_departed && !key.starts_with(FORMER) && is_open() {
                    let keys = std::slice::from_ref(&key);
                    let found = self.refresh(keys, Purpose::Departure).await?;
                    self.poll_if_due().await?;
                    if !found.is_empty() {
                        continue;
                    }
                }
                if !is_departed {
                    evidence.add_missing(&key, row.system);
                }
                candidates.push(&key, row.encode())?;
            }
        }
        candidates.finish()
    }

    /// Returns whether the sweep may delete, and saves a refusal.
    async fn judge_deletes(&mut self, evidence: &Evidence) -> Result<bool> {
        let limit = self.settings.max_deletes;
        let position = &mut self.journal.position;
        if evidence.allows(limit) {
            position.withheld_deletes = 0;
            position.refusal = Refusal::default();
            return Ok(true);
        }
        tracing::error!("{}", withheld(evidence.missing));
        position.withheld_deletes = evidence.missing;
        position.refusal = evidence.refusal(limit);
        // The missed listings are fetched next, and would make the deletes look fewer.
        self.journal.settle().await?;
        Ok(false)
    }

    /// Reads the rows of all listings, or the changes since the `known` ones.
    async fn read_store(
        &mut self,
        now: TimeMs,
        known: Option<OwnRows>,
    ) -> Result<(Spill<ROW_BYTES>, Token)> {
        let mut spill = SpillWriter::create(&std::env::temp_dir())?;
        let mut start = Start::Beginning;
        if let Some(known) = &known {
            start = Start::Token(known.token.clone());
            for partition in 0..PARTITIONS {
                for (key, row) in current_rows(&known.rows, partition)? {
                    spill.push(&key, row.encode())?;
                }
            }
        }
        // A position of release `61b3f478` does not name the systems.
        let learns_systems = self.journal.position.feed.systems.is_empty();
        let mut changes = self.client.changes().from(start).until_now().follow()?;
        let mut listings = 0;
        while let Some(event) = changes.try_next().await? {
            // The changes have expired, so some known rows may have been deleted unnoticed.
            if known.is_some() && matches!(event, Event::StateBegin) {
                drop((changes, spill));
                return Box::pin(self.read_store(now, None)).await;
            }
            let Event::Change(change) = event else { continue };
            let body = match &change.what {
                ChangeOp::Upsert(Some(listing)) => Some(std::str::from_utf8(listing.body())?),
                _ => None,
            };
            let id = change.id.as_str();
            let revision = change.revision;
            let row = |standing| Row { revision, standing, stamp: 0, system: 0 };
            let marked = || body.filter(|body| is_marked(body, &self.settings.source));
            if let Some(key) = id.strip_prefix(&self.settings.id_prefix) {
                let of = |body| Row::of(&self.settings, key, body, revision, now);
                spill.push(key, body.map_or(row(Standing::Deleted), of).encode())?;
            } else if marked().is_some() {
                spill.push(&format!("{FORMER}{id}"), row(Standing::Own).encode())?;
            }
            if learns_systems && let Some(body) = marked() {
                let system = field(body, SYSTEM_FIELD).and_then(system_name);
                self.journal.position.feed.learn(system.as_deref());
            }
            listings += 1;
            self.report("sweeping: reading the store", listings, None);
            self.poll_if_due().await?;
        }
        Ok((spill.finish()?, changes.token().context("the store sent no token")?))
    }

    /// Reads the provider's keys. Only a full sweep needs their timestamps.
    async fn read_keys(&mut self, is_full: bool) -> Result<Spill<8>> {
        let query = Query { is_by_key: true, ..self.keys_query()? };
        let needs_stamps = is_full || self.features()?.paging == Paging::Time;
        if let Some(top) = self.settings.preset.bare_key_page_size.filter(|_| !needs_stamps) {
            let options = vec![("$select", query.key_field.clone())];
            match self.list_keys(Query { options, top, ..query.clone() }).await {
                Err(error) if status_of(&error) == Some(StatusCode::BAD_REQUEST) => {}
                listed => return listed,
            }
        }
        self.list_keys(query).await
    }

    async fn list_keys(&mut self, query: Query) -> Result<Spill<8>> {
        let cursor = Cursor::new(self.features()?.paging, None);
        let mut scan = Scan::new(query, cursor, Priority::LISTINGS);
        let mut spill = SpillWriter::create(&std::env::temp_dir())?;
        while let Some(page) = self.provider.next(&mut self.journal, &mut scan).await? {
            for record in page.records.iter().filter(|record| !record.is_withdrawn) {
                let stamp = record.time().unwrap_or_default().0.to_le_bytes();
                record.key.as_ref().map_or(Ok(()), |key| spill.push(key, stamp))?;
            }
            self.report("sweeping: reading the provider's keys", scan.cursor.records, None);
            self.poll_if_due().await?;
        }
        spill.finish()
    }

    /// Deletes the candidates that a lookup does not find either.
    async fn delete(&mut self, candidates: &[(String, Row)]) -> Result<()> {
        for candidates in candidates.chunks(LOOKUP_KEYS_MAX) {
            let keys = candidates.iter().map(|(key, _)| key.clone());
            let keys: Vec<_> = keys.filter(|key| !key.starts_with(FORMER)).collect();
            // The journal removes only the photos of listings with the current prefix.
            self.journal.position.photos.may_have_orphans |= keys.len() < candidates.len();
            let found = self.refresh(&keys, Purpose::Poll).await?;
            let gone = candidates.iter().filter(|(key, _)| !found.contains(key));
            try_join_all(gone.map(|(key, row)| self.delete_key(key, row.revision))).await?;
            self.poll_if_due().await?;
        }
        Ok(())
    }

    async fn delete_key(&self, key: &str, revision: Revision) -> Result<()> {
        let current = format!("{}{key}", self.settings.id_prefix);
        let id = ListingId::try_new(key.strip_prefix(FORMER).unwrap_or(&current))?;
        if self.settings.is_dry_run || delete_unchanged(&self.client, &id, revision).await? {
            self.status.deleted.add(1);
        }
        Ok(())
    }
}

/// Deletes a listing, or returns `false` if it no longer has this revision.
pub(crate) async fn delete_unchanged(
    client: &Client,
    id: &ListingId,
    revision: Revision,
) -> Result<bool> {
    match client.delete(id).if_match(revision).await {
        Err(error) if error.problem().is_some_and(|p| p.is(Code::PreconditionFailed)) => Ok(false),
        deleted => deleted.map(|_| true).context("cannot delete a listing"),
    }
}

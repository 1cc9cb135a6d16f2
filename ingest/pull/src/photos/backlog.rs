//! Works on the outstanding photos between the polls.
//!
//! The URLs in a record expire, so a backlog is another pass over the provider's listings. There
//! is one for each [`Scope`], and those for offers ask the provider to leave out the rest.

use std::time::Duration;

use anyhow::Result;
use http::StatusCode;
use platbook_client::ListingId;
use platbook_protocol::TimeMs;

use super::Scope;
use super::download::unless_deferred;
use crate::cursor::{Cursor, quoted};
use crate::journal::Priority;
use crate::photo_files::Files;
use crate::position::Purpose;
use crate::provider::{Scan, status_of};
use crate::puller::{Puller, any_of};

/// The share of the budget for the backlog.
const BACKLOG_PERCENT: u64 = 70;
/// A page of the backlog is small, so that its URLs are used before they expire.
const BACKLOG_PAGE_SIZE: usize = 50;
/// Failed downloads are repeated after this many poll intervals, and at least hourly.
const RETRY_POLLS: u32 = 60;
const RETRY_PERIOD_MAX: Duration = Duration::from_secs(3_600);

impl Puller {
    /// Adapts the outstanding work to the settings and the time.
    pub(crate) fn plan_photos(&mut self) {
        let now = self.journal.now();
        let period = (self.settings.poll_every * RETRY_POLLS).min(RETRY_PERIOD_MAX);
        let work = &mut self.journal.position.photos;
        work.plan(self.settings.photo_scope);
        if now.0.abs_diff(work.retried_at.0) >= period.as_millis() as u64 {
            work.begin_retry_period(now);
        }
    }

    /// Works on the outstanding photos until the next poll is due.
    pub(crate) async fn work_on_photos(&mut self) -> Result<()> {
        let Some(files) = self.files.clone() else { return Ok(()) };
        // A failure of the bucket must not discard the poll before it.
        if self.journal.position.photos.has_backlog() {
            self.journal.settle().await?;
        }
        self.remove_unused(&files).await?;
        self.begin_photo_slice();
        let priority = self.photo_slice.priority(BACKLOG_PERCENT);
        unless_deferred(self.copy_outstanding(&files, priority).await)
    }

    async fn remove_unused(&mut self, files: &Files) -> Result<()> {
        let work = &mut self.journal.position.photos;
        while let Some(id) = work.untidy.last() {
            if !files.try_tidy(&self.client, &ListingId::try_new(id)?, None).await {
                // One protected file must not keep the others from being removed.
                work.untidy.rotate_right(1);
                return Ok(());
            }
            work.untidy.pop();
        }
        if work.may_have_orphans && files.try_remove_orphans(&self.client).await {
            work.may_have_orphans = false;
        }
        Ok(())
    }

    async fn copy_outstanding(&mut self, files: &Files, priority: Priority) -> Result<()> {
        // Most failures are permanent, so the covers that were never tried go first.
        if self.journal.position.photos.most_urgent() != Some(Scope::Covers) {
            self.retry_photos(files, priority).await?;
        }
        while let Some(scope) = self.journal.position.photos.most_urgent() {
            let is_filtered = scope < Scope::All && !self.offer_statuses.is_empty();
            match self.work_on_backlog(files, scope, priority).await {
                // Providers spell the statuses differently, and some cannot filter by them.
                Err(error) if is_filtered && is_unsupported(&error) => {
                    let count = usize::from(self.offer_statuses.len() > 1);
                    self.offer_statuses = &self.offer_statuses[..count];
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn retry_photos(&mut self, files: &Files, priority: Priority) -> Result<()> {
        loop {
            let due = self.journal.position.photos.retries.iter().filter(|retry| retry.1 > 0);
            let keys: Vec<_> = due.take(self.lookup_size()).map(|(key, _)| key.clone()).collect();
            if keys.is_empty() {
                return Ok(());
            }
            for page in self.look_up(&keys, Purpose::Poll, priority).await? {
                self.write_outstanding(files, page, self.current_scope(), priority).await?;
            }
            // Those that still lack a photo have been entered anew.
            let retries = &mut self.journal.position.photos.retries;
            retries.retain(|(key, periods)| *periods == 0 || !keys.contains(key));
        }
    }

    async fn work_on_backlog(
        &mut self,
        files: &Files,
        scope: Scope,
        priority: Priority,
    ) -> Result<()> {
        let paging = self.features()?.paging;
        let backlog = self.journal.position.photos.backlog(scope);
        let begin = || Cursor::new(paging, backlog.next.take().filter(|at| *at > TimeMs(0)));
        let cursor = backlog.cursor.get_or_insert_with(begin).clone();
        let mut query = self.listings_query(true)?;
        query.top = query.top.min(BACKLOG_PAGE_SIZE);
        if scope < Scope::All && !self.offer_statuses.is_empty() {
            let statuses = self.offer_statuses.iter().map(|status| quoted(status));
            query.filters.push(any_of("StandardStatus", statuses));
        }
        let mut scan = Scan::new(query, cursor, priority);
        while let Some(page) = self.provider.next(&mut self.journal, &mut scan).await? {
            self.write_outstanding(files, page, scope, priority).await?;
            let cursor = self.provider.savable(&scan.cursor);
            self.journal.position.photos.backlog(scope).cursor = Some(cursor);
            self.journal.checkpoint().await?;
            self.report("copying photos", scan.cursor.records, None);
        }
        self.journal.position.photos.backlog(scope).cursor = None;
        Ok(())
    }
}

fn is_unsupported(error: &anyhow::Error) -> bool {
    status_of(error).is_some_and(|status| status != StatusCode::UNAUTHORIZED)
}

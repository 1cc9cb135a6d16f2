//! Writes listings together with their photos.
//!
//! A listing links only to copies that exist. A polled one waits a moment for its photos, so that
//! it is usually written once, and an alert has its picture. Otherwise it is written again after
//! the downloads. What the budget has no room for is left to the backlog.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use platbook_protocol::TimeMs;
use platbook_storage::image_type;
use tokio::time::Instant;

use super::gallery::failure;
use super::{Link, Scope};
use crate::journal::{Deferred, Priority};
use crate::mapper::Mapped;
use crate::photo_files::Files;
use crate::position::Purpose;
use crate::provider::{Rejected, TooLarge, Unavailable};
use crate::puller::Puller;
use crate::record::{Page, Timing};

/// The share of the budget for the photos of polled listings.
const POLLED_PERCENT: u64 = 90;
/// The least time that a round gives to photos.
const SLICE_MIN: Duration = Duration::from_secs(10);
/// The time in each poll during which listings may wait for their photos.
const WAIT_MAX: Duration = Duration::from_secs(5);
const PHOTO_BYTES_MAX: usize = 32 << 20;
const CONCURRENT_LISTS: usize = 16;

/// The time that photos get before they must give way to the next poll.
#[derive(Clone, Copy)]
pub(crate) struct Slice {
    /// When listings stop waiting for their photos.
    wait_until: Instant,
    until: Instant,
}

impl Slice {
    pub(crate) fn starting_now(poll_every: Duration) -> Slice {
        let now = Instant::now();
        Slice { wait_until: now + WAIT_MAX, until: now + poll_every.max(SLICE_MIN) }
    }

    pub(super) fn priority(self, percent: u64) -> Priority {
        Priority { percent, deadline: Some(self.until), ..Priority::LISTINGS }
    }
}

/// Treats a lack of budget as success.
pub(super) fn unless_deferred(result: Result<()>) -> Result<()> {
    result.or_else(|error| if error.is::<Deferred>() { Ok(()) } else { Err(error) })
}

impl Puller {
    pub(crate) fn begin_photo_slice(&mut self) {
        self.photo_slice = Slice::starting_now(self.settings.poll_every);
    }

    /// Returns the photos that may be downloaded without overtaking a more urgent backlog.
    pub(super) fn current_scope(&self) -> Scope {
        self.journal.position.photos.most_urgent().unwrap_or(self.settings.photo_scope)
    }

    /// Writes polled records, and copies their photos or leaves them to the backlog.
    pub(crate) async fn write_polled(&mut self, page: Page, purpose: Purpose) -> Result<()> {
        let Some(files) = self.files.clone() else { return self.writer.write(page, purpose).await };
        let timing = page.timing;
        let scope = self.current_scope();
        let priority = self.photo_slice.priority(POLLED_PERCENT);
        let mut records = self.writer.map(page, purpose).await?;
        // Listings must stay current while the bucket is down. The backlog reports the failure.
        if let Err(error) = list_files(&files, &mut records).await {
            tracing::warn!("{error:#}");
        }
        let may_wait = Instant::now() < self.photo_slice.wait_until;
        let failed_before = self.failed_before();
        let work = &mut self.journal.position.photos;
        let (mut waiting, ready): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| {
            let lacks_photos = !record.gallery.due(scope, failed_before).is_empty();
            // If the listing is never stored, no delete would ever remove its copies.
            may_wait && lacks_photos && work.try_tidy_later(record.id.as_str())
        });
        let mut written = self.writer.store(ready, timing, purpose).await?;
        let mut result = Ok(());
        if !waiting.is_empty() {
            self.journal.settle().await?;
            let early = Priority { deadline: Some(self.photo_slice.wait_until), ..priority };
            result = self.download(&files, &mut waiting, scope, early).await;
            written.extend(self.writer.store(waiting, timing, purpose).await?);
        }
        unless_deferred(result)?;
        unless_deferred(self.complete(&files, &mut written, timing, scope, priority).await)?;
        for record in &written {
            if let Some(first) = record.gallery.untried() {
                self.journal.position.photos.postpone(first, record.stamp);
            }
        }
        Ok(())
    }

    /// Copies the photos of a page of the backlog. Fails with [`Deferred`] if some remain.
    pub(super) async fn write_outstanding(
        &mut self,
        files: &Files,
        mut page: Page,
        scope: Scope,
        priority: Priority,
    ) -> Result<()> {
        self.join_media(&mut page, priority).await?;
        let timing = page.timing;
        let mut records = self.writer.map(page, Purpose::Poll).await?;
        list_files(files, &mut records).await?;
        // The record may be newer than the stored listing, whose photos would then differ.
        let mut written = self.writer.store(records, timing, Purpose::Poll).await?;
        self.complete(files, &mut written, timing, scope, priority).await
    }

    /// Downloads the photos of stored listings, links them, and removes surplus copies.
    async fn complete(
        &mut self,
        files: &Files,
        records: &mut [Mapped],
        timing: Timing,
        scope: Scope,
        priority: Priority,
    ) -> Result<()> {
        let count = |record: &Mapped| record.gallery.files.iter().flatten().count();
        let before: Vec<_> = records.iter().map(count).collect();
        let result = self.download(files, records, scope, priority).await;
        let grown = records.iter().zip(before).filter(|(record, before)| count(record) > *before);
        let grown = grown.map(|(record, _)| record.clone()).collect();
        // This version must supersede the one without the links, and nothing newer.
        let timing = Timing { requested: TimeMs(timing.requested.0 + 1), ..timing };
        self.writer.store(grown, timing, Purpose::Poll).await?;
        let work = &mut self.journal.position.photos;
        for Mapped { id, key, stamp, gallery, .. } in &*records {
            if gallery.awaits_retry(self.settings.photo_scope) {
                work.retry(key, *stamp);
            }
            let surplus = gallery.surplus();
            if !surplus.is_empty() && !files.try_tidy(&self.client, id, Some(surplus)).await {
                work.tidy_later(id.as_str());
            }
        }
        result
    }

    /// Downloads what the records lack of `scope`, and all their covers before any gallery.
    async fn download(
        &mut self,
        files: &Files,
        records: &mut [Mapped],
        scope: Scope,
        priority: Priority,
    ) -> Result<()> {
        for part in Scope::IN_ORDER.into_iter().filter(|part| *part <= scope) {
            for record in &mut *records {
                for link in record.gallery.due(part, self.failed_before()) {
                    if !self.copy(files, record, &link, priority).await? {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Stores a photo or its failure. Returns `false` if the listing has been deleted.
    async fn copy(
        &mut self,
        files: &Files,
        record: &mut Mapped,
        link: &Link,
        priority: Priority,
    ) -> Result<bool> {
        let id = &record.id;
        let image = match self.provider.photo(&mut self.journal, &link.url, priority).await {
            Ok(image) if image_type(&image).is_some() && image.len() <= PHOTO_BYTES_MAX => {
                Ok(image)
            }
            Ok(_) => Err("it is not a JPEG, PNG, GIF, WebP or AVIF image of up to 32 MiB".into()),
            // An expired URL is rejected, and the next request for the record renews it.
            Err(e) if e.is::<TooLarge>() || e.is::<Rejected>() || e.is::<Unavailable>() => {
                Err(e.to_string())
            }
            Err(error) => return Err(error),
        };
        // The journal may have passed the listing's delete during the download. It cannot do so
        // between this check and the write.
        let is_tidied = self.journal.position.photos.untidy.iter().any(|one| one == id.as_str());
        if !is_tidied && self.client.get(id).await?.is_none() {
            return Ok(false);
        }
        let (name, content, counter) = match image {
            Ok(image) => (link.name.clone(), image, &self.status.photos_copied),
            Err(problem) => {
                tracing::warn!(%id, %problem, "cannot copy a photo");
                (failure(link, self.journal.now()), Vec::new(), &self.status.photos_failed)
            }
        };
        files.put(id, &name, content).await?;
        counter.add(1);
        record.gallery.files.get_or_insert_default().insert(name);
        Ok(true)
    }

    /// Returns the time before which a download must have failed to be repeated now.
    fn failed_before(&self) -> TimeMs {
        self.journal.position.photos.retried_at
    }
}

async fn list_files(files: &Files, records: &mut [Mapped]) -> Result<()> {
    for records in records.chunks_mut(CONCURRENT_LISTS) {
        let lists = join_all(records.iter().map(|record| files.names(&record.id))).await;
        for (record, names) in records.iter_mut().zip(lists) {
            record.gallery.files = Some(names?);
        }
    }
    Ok(())
}

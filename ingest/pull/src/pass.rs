//! The first copy and the polls, which read the records that changed after a timestamp.

use std::collections::{BTreeSet, HashSet, VecDeque};

use anyhow::Result;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_64;

use crate::cursor::{Cursor, Paging, Query};
use crate::journal::Priority;
use crate::photos::Scope;
use crate::position::{Pass, Purpose, Watermark};
use crate::probe::{MEDIA_CHANGED, PHOTOS_CHANGED};
use crate::provider::{Scan, Unavailable};
use crate::puller::{Puller, owner_of};
use crate::writer::PART_BYTES_MAX;

/// The limits on the pages that are being written while the next one is fetched.
const WRITING_PAGES_MAX: usize = 4;
const WRITING_BYTES_MAX: usize = 32 << 20;
const HANDLED_CHANGES_MAX: usize = 200_000;

/// A page that is being written, and the cursor after it.
struct Writing {
    task: AbortOnDropHandle<Result<()>>,
    cursor: Cursor,
    bytes: usize,
}

impl Puller {
    /// Finishes the pass that is under way, and reads everything that changed since.
    pub(crate) async fn poll(&mut self) -> Result<()> {
        let position = &self.journal.position;
        // Such a pass may have begun long ago, and does not see deletions.
        if position.pass.is_some() || position.polled_at.is_none() {
            self.pass().await?;
        }
        let outdated = self.find_outdated().await?;
        self.pass().await?;
        if let Some(outdated) = outdated {
            self.fetch_departed(outdated).await?;
        }
        self.status.note_position(&self.journal.position);
        self.status.polls.add(1);
        self.poll_photo_changes().await?;
        // Counting from the end leaves time for a sweep even if polls are slow.
        self.next_poll = Instant::now() + self.settings.poll_every;
        Ok(())
    }

    /// Polls in the middle of a long step, so that the step does not delay changes.
    pub(crate) async fn poll_if_due(&mut self) -> Result<()> {
        if Instant::now() >= self.next_poll {
            self.poll().await?;
            self.journal.checkpoint().await?;
        }
        Ok(())
    }

    /// Starts a pass. Only a poll leaves out the listings that have not changed.
    pub(crate) fn begin_pass(&mut self, purpose: Purpose) -> Result<Pass> {
        let paging = self.features()?.paging;
        let started = self.journal.now();
        let position = &mut self.journal.position;
        let since = position.listings.since.filter(|_| purpose == Purpose::Poll);
        Ok(position
            .pass
            .insert(Pass { purpose, started, cursor: Cursor::new(paging, since) })
            .clone())
    }

    async fn pass(&mut self) -> Result<()> {
        let position = &self.journal.position;
        let Pass { purpose, started, cursor } = match position.pass.clone() {
            Some(pass) => pass,
            None if position.polled_at.is_none() => self.begin_pass(Purpose::Copy)?,
            None => self.begin_pass(Purpose::Poll)?,
        };
        let is_whole = purpose != Purpose::Poll;
        let query = self.listings_query(is_whole)?;
        let mut total = None;
        if is_whole {
            total = self.count(&query).await?;
            tracing::info!(listings = cursor.records, total, "copying all listings");
        }
        self.begin_photo_slice();
        let mut scan = Scan::new(query, cursor, Priority::LISTINGS);
        let mut writing = VecDeque::new();
        // A wrong mapping must stop the copy at its first page.
        let mut pages_max = 0;
        while let Some(mut page) = self.provider.next(&mut self.journal, &mut scan).await? {
            self.join_media(&mut page, Priority::LISTINGS).await?;
            // The watermark moves only when the pass finishes.
            self.journal.position.listings.observe(&page);
            let feed = &mut self.journal.position.feed;
            page.records.iter().for_each(|record| feed.learn(record.system.as_deref()));
            let cursor = self.provider.savable(&scan.cursor);
            if is_whole || self.files.is_none() {
                let bytes = page.bytes();
                let writer = self.writer.clone();
                let task = tokio::spawn(async move { writer.write(page, purpose).await });
                writing.push_back(Writing { task: AbortOnDropHandle::new(task), cursor, bytes });
                self.commit(&mut writing, pages_max).await?;
                pages_max = WRITING_PAGES_MAX;
            } else {
                for part in page.split(PART_BYTES_MAX) {
                    self.write_polled(part, purpose).await?;
                }
                self.advance(cursor);
            }
            self.journal.checkpoint().await?;
            self.report(if is_whole { "copying" } else { "polling" }, scan.cursor.records, total);
        }
        self.commit(&mut writing, 0).await?;
        let position = &mut self.journal.position;
        position.pass = None;
        position.listings.finish(started, self.settings.overlap_ms);
        position.polled_at = Some(started);
        // A server that has proved not to sort would otherwise cost a page in every pass.
        if let Some(features) = position.features.as_mut().filter(|_| !scan.is_diverted) {
            features.paging = scan.cursor.paging;
        }
        if is_whole {
            position.photo_changes = Watermark::starting_at(position.listings.since);
            position.media_changes = position.photo_changes;
            if self.settings.copies_photos {
                position.photos.postpone(Scope::Covers, None);
            }
            self.report_copy(scan.cursor.records, total);
            self.journal.settle().await?;
            self.status.note_position(&self.journal.position);
        }
        Ok(())
    }

    /// Logs the end of a copy, and any sign that the settings do not suit the provider.
    fn report_copy(&self, listings: u64, total: Option<u64>) {
        self.writer
            .mapper
            .findings
            .warnings()
            .iter()
            .for_each(|warning| tracing::warn!("{warning}"));
        // Some listings are deleted during a long copy.
        if let Some(total) = total.filter(|total| listings < total - total / 20) {
            tracing::warn!(
                "the provider counts {total} listings but sent {listings}; it may limit its pages \
                 without saying so, so try a lower --page-size"
            );
        }
        if listings > 0 && self.journal.position.listings.since.is_none() {
            tracing::warn!(
                "no record has a past {}, so every poll reads all listings; check \
                 --timestamp-field",
                self.settings.timestamp_field
            );
        }
        if listings == 0 {
            tracing::warn!("no listing matches; check --originating-system and --filter");
        }
        tracing::info!(listings, "copied all listings");
    }

    /// Moves the position past the oldest pages that are written, and waits for them while there
    /// are more than `pages_max`.
    async fn commit(&mut self, writing: &mut VecDeque<Writing>, pages_max: usize) -> Result<()> {
        loop {
            let bytes: usize = writing.iter().map(|page| page.bytes).sum();
            let is_full = writing.len() > pages_max || bytes > WRITING_BYTES_MAX;
            let Some(page) = writing.pop_front_if(|page| is_full || page.task.is_finished()) else {
                return Ok(());
            };
            page.task.await??;
            self.advance(page.cursor);
        }
    }

    fn advance(&mut self, cursor: Cursor) {
        if let Some(pass) = &mut self.journal.position.pass {
            pass.cursor = cursor;
        }
    }

    /// Returns the number of listings, if the server tells it.
    async fn count(&mut self, query: &Query) -> Result<Option<u64>> {
        let options = vec![("$count", "true".to_string())];
        let query = Query { url: self.settings.listings_url(), options, top: 1, ..query.clone() };
        match self.attempt(&query, &Cursor::new(Paging::Links, None)).await {
            Err(error) if error.is::<Unavailable>() => Ok(None),
            page => Ok(page?.and_then(|page| page.count)),
        }
    }

    /// Refreshes the listings whose photos have changed without a new timestamp of their own.
    async fn poll_photo_changes(&mut self) -> Result<()> {
        let features = self.features()?;
        let mut handled = HashSet::new();
        if features.has_photo_changes {
            let options =
                vec![("$select", format!("{},{PHOTOS_CHANGED}", self.settings.key_field))];
            let query =
                Query { stamp_field: Some(PHOTOS_CHANGED.into()), options, ..self.plain_query() };
            let watermark = self.journal.position.photo_changes;
            self.journal.position.photo_changes =
                self.poll_changes(query, watermark, &mut handled).await?;
        }
        if features.has_media_changes {
            let query = Query { stamp_field: Some(MEDIA_CHANGED.into()), ..self.media_query() };
            let watermark = self.journal.position.media_changes;
            self.journal.position.media_changes =
                self.poll_changes(query, watermark, &mut handled).await?;
        }
        self.handled_changes = handled;
        Ok(())
    }

    async fn poll_changes(
        &mut self,
        query: Query,
        mut watermark: Watermark,
        handled: &mut HashSet<u64>,
    ) -> Result<Watermark> {
        let started = self.journal.now();
        let is_media = query.key_field != self.settings.key_field;
        let since = watermark.since.or(self.journal.position.listings.since);
        let cursor = Cursor::new(self.features()?.paging, since);
        let mut scan = Scan::new(query, cursor, Priority::LISTINGS);
        while let Some(page) = self.provider.next(&mut self.journal, &mut scan).await? {
            let mut keys = BTreeSet::new();
            for record in &page.records {
                // The overlap repeats each change in several polls.
                let change =
                    xxh3_64(format!("{is_media} {:?} {:?}", record.key, record.time()).as_bytes());
                if handled.len() < HANDLED_CHANGES_MAX {
                    handled.insert(change);
                }
                if !self.handled_changes.contains(&change) {
                    let owner = || owner_of(&record.json, &self.settings.resource);
                    keys.extend(if is_media { owner() } else { record.key.clone() });
                }
            }
            self.refresh(&Vec::from_iter(keys), Purpose::Poll).await?;
            watermark.observe(&page);
        }
        watermark.since = since;
        watermark.finish(started, self.settings.overlap_ms);
        Ok(watermark)
    }
}

//! Erases forgotten listings from the files of a backup.
//!
//! A file is replaced atomically, under its own name, by a copy in which the listing's rows have no
//! body and its quarantined messages are absent. Names, row counts and trailers stay the same. Any
//! mix of erased and original files is therefore a valid backup, for earlier releases too, and an
//! interrupted restore recognizes its files.
//!
//! # Races
//!
//! `forget` saves its record, and then lists the files. Every process that writes a file, including
//! `forget` itself, afterwards lists the records, and erases what the new ones cover. Whatever the
//! order, one of the two sees the other's file. If a writer dies between its two steps, its
//! successor takes the second.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use platbook_client::changes::{Change, ChangeOp};
use platbook_parser::{Parser, listing_of};
use platbook_protocol::backup::{OrderingRecord, SavedMessage};
use platbook_protocol::{Revision, TimeMs};
use platbook_storage::{ErasureError, Forgotten, is_outage};

use crate::archive::{Archive, READS_IN_FLIGHT, Replacement, Series};
use crate::lines::{self, Record};
use crate::name::Name;

/// What has happened to the files of a backup.
#[derive(Debug, Default)]
pub struct Erased {
    /// The number of files that were replaced.
    pub files: usize,
    /// Whether the bucket keeps the earlier version of such a file.
    pub is_versioned: bool,
    /// The files that may still have a forgotten listing, each with its cause.
    pub failures: Vec<anyhow::Error>,
}

impl Erased {
    fn add(&mut self, outcome: anyhow::Result<Option<Replacement>>) {
        match outcome {
            Ok(replacement) => {
                self.files += usize::from(replacement.is_some());
                self.is_versioned |= replacement == Some(Replacement::Versioned);
            }
            // Its series has expired since it was listed.
            Err(error) if is_not_found(&error) => {}
            Err(error) => self.failures.push(error),
        }
    }
}

fn is_not_found(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(object_store::Error::NotFound { .. }))
}

/// Applies the records of one backup, as far as it has read them.
#[derive(Clone)]
pub(crate) struct Eraser {
    root: Archive,
    forgotten: Arc<Forgotten>,
    parser: Arc<Parser>,
    has_reported_damage: bool,
}

impl Eraser {
    /// Reads the records. `root` must be the top of the location.
    pub(crate) async fn open(root: Archive) -> Result<Eraser, ErasureError> {
        let parser = Arc::new(platbook_listing::parser());
        let mut eraser =
            Eraser { root, forgotten: Arc::default(), parser, has_reported_damage: false };
        eraser.refresh().await?;
        Ok(eraser)
    }

    /// Reads the records that have been added. A damaged one must not stop the backup.
    async fn refresh(&mut self) -> Result<(), ErasureError> {
        match Arc::make_mut(&mut self.forgotten).load(self.root.storage()).await {
            Err(error @ ErasureError::Unreadable { .. }) => {
                if !std::mem::replace(&mut self.has_reported_damage, true) {
                    tracing::error!("{error}");
                }
                Ok(())
            }
            loaded => loaded.map(drop),
        }
    }

    fn covers(&self, id: &str, at: TimeMs, revision: Revision) -> bool {
        // A snapshot repeats old rows, and a revision can run ahead of the clock.
        self.forgotten.covers(id, at.min(revision.time()).0)
    }

    /// Removes the body of a forgotten version.
    pub(crate) fn erase_change(&self, change: &mut Change) {
        if matches!(change.what, ChangeOp::Upsert(Some(_)))
            && self.covers(change.id.as_str(), change.at, change.revision)
        {
            change.what = ChangeOp::Delete;
        }
    }

    /// Removes a quarantined message about a forgotten listing. Returns whether there was one.
    pub(crate) fn erase_message(&self, record: &mut OrderingRecord) -> bool {
        let OrderingRecord::Quarantine { message, .. } = record else { return false };
        let is_forgotten = |SavedMessage(saved): &mut SavedMessage| {
            self.forgotten.records() > 0
                && listing_of(&self.parser, &saved.body)
                    .is_some_and(|id| self.forgotten.covers(id.as_str(), saved.quarantined.0))
        };
        message.take_if(is_forgotten).is_some()
    }

    fn erase_record(&self, record: &mut Record<'_>) -> anyhow::Result<bool> {
        Ok(match record {
            Record::Row(line) => {
                self.covers(&line.id, line.at(), line.revision()?) && line.listing.take().is_some()
            }
            Record::Ordering(record) => self.erase_message(record),
        })
    }

    /// Returns the file without the forgotten listings, or `None` if it has none.
    async fn erased(&self, name: Name, content: Bytes) -> anyhow::Result<Option<Bytes>> {
        let eraser = self.clone();
        let rewrite = tokio::task::spawn_blocking(move || {
            lines::rewrite(&content, name.lines, |record| eraser.erase_record(record))
        });
        let rewritten = rewrite.await?.with_context(|| format!("cannot read {name}"))?;
        Ok(rewritten.map(Bytes::from))
    }

    /// Applies the records that have appeared while this process wrote a file. Its `content` must
    /// lack what the first `applied` records cover.
    async fn apply_new_records(
        &mut self,
        archive: &Archive,
        name: Name,
        mut content: Bytes,
        mut applied: usize,
    ) -> anyhow::Result<()> {
        loop {
            self.refresh().await?;
            if self.forgotten.records() == applied {
                return Ok(());
            }
            applied = self.forgotten.records();
            // Without a write, the next record's own command finds the file.
            let Some(erased) = self.erased(name, content).await? else { return Ok(()) };
            archive.replace(name, erased.clone()).await?;
            content = erased;
        }
    }

    /// Takes the second step of writing a file, whose `content` has passed through this eraser.
    /// Returns the eraser for the next file.
    pub(crate) async fn after_append(
        &self,
        archive: &Archive,
        name: Name,
        content: Bytes,
    ) -> anyhow::Result<Eraser> {
        let mut next = self.clone();
        match next.apply_new_records(archive, name, content, self.forgotten.records()).await {
            // The writer notices a missing file by itself.
            Err(error) if !is_not_found(&error) => Err(error),
            Ok(()) | Err(_) => Ok(next),
        }
    }

    /// Takes the second step for the last files of the previous writer, which may have died.
    pub(crate) async fn take_over(
        &mut self,
        archive: &Archive,
        found: &BTreeMap<u32, Series>,
    ) -> anyhow::Result<()> {
        if self.forgotten.records() == 0 {
            return Ok(());
        }
        let mut last: Vec<Name> = found.values().filter_map(Series::last).collect();
        let previous = last.iter().map(|name| name.writer).max();
        last.retain(|name| Some(name.writer) == previous);
        // A writer has at most two series at a time: the current one and its successor.
        let last = last.split_off(last.len().saturating_sub(2));
        let mut erased = Erased::default();
        self.erase_files(archive, last, &mut erased).await;
        for error in erased.failures {
            if is_outage(error.as_ref()) {
                return Err(error);
            }
            tracing::error!(error = format!("{error:#}"), "a file may keep a forgotten listing");
        }
        Ok(())
    }

    /// Erases from every file, including those that no restore would read.
    pub(crate) async fn erase_all(&mut self) -> anyhow::Result<Erased> {
        let mut erased = Erased::default();
        for partition in self.root.partitions().await? {
            let archive = self.root.partition(partition);
            for series in archive.series_numbers().await? {
                let mut sizes = archive.sizes(series).await?;
                sizes.retain(|_, size| *size > 0);
                self.erase_files(&archive, sizes.into_keys().collect(), &mut erased).await;
            }
        }
        Ok(erased)
    }

    async fn erase_files(&mut self, archive: &Archive, names: Vec<Name>, erased: &mut Erased) {
        let applied = self.forgotten.records();
        let reader = self.clone();
        let source = archive.clone();
        // Each read is a task, because it would otherwise stall while a file is replaced.
        let reads = stream::iter(names).map(move |name| {
            let reader = reader.clone();
            let source = source.clone();
            let read = async move { reader.erased(name, source.read(&name).await?).await };
            let read = tokio::spawn(read);
            async move { (name, read.await) }
        });
        let mut reads = reads.buffered(READS_IN_FLIGHT);
        while let Some((name, read)) = reads.next().await {
            let replace = async {
                let Some(content) = read?? else { return Ok(None) };
                let replacement = archive.replace(name, content.clone()).await?;
                self.apply_new_records(archive, name, content, applied).await?;
                Ok(Some(replacement))
            };
            erased.add(replace.await);
        }
    }
}

#[cfg(test)]
mod tests;

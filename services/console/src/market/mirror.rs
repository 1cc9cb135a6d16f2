//! A copy of one ZIP's figures, and the ways of bringing it up to date.
//!
//! A refresh takes the first of these that applies:
//!
//! 1. The ZIP is still at the mirror's version, so nothing is read.
//! 2. The change stream has marked every change since then, and only those listings are read.
//! 3. The ZIP's summaries show which revisions differ, and only those listings are read.
//! 4. Many listings differ, so the ZIP is read. Only the listings that differ are decompressed.
//!
//! The records are always what the store held at their revisions. They have a version only if they
//! are exactly the ZIP at that version. A refresh changes both in one step, so it can be cancelled.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::{Client, Error};
use platbook_protocol::{Revision, Zip};

use super::marks::{Changed, Marks};
use super::records::{Encoded, Records, Updates};
use super::version::{Head, Incarnation, Version};

/// A request for one listing costs about as much as this many compressed rows of a ZIP read.
const ROWS_PER_REQUEST: usize = 32;
const CONCURRENT_READS: usize = 8;

#[derive(Default)]
pub(super) struct Mirror {
    pub(super) incarnation: Option<Incarnation>,
    pub(super) version: Option<Version>,
    pub(super) records: Records,
}

/// The ZIP that a mirror copies.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) client: &'a Client,
    pub(super) marks: &'a Marks,
    pub(super) zip: Zip,
}

impl Source<'_> {
    pub(super) async fn head(self) -> Result<Head, Error> {
        self.marks.watch(self.zip);
        Head::read(self.client, self.zip).await
    }

    /// Returns the version of `before`, if the ZIP has not changed since then.
    async fn confirm(self, before: Head) -> Result<Option<Version>, Error> {
        let after = self.head().await?;
        Ok(before.version.filter(|_| after.is_at(before.version)))
    }

    /// Reads each listing by its ID. Returns `None` if one is not at the expected revision, as
    /// during a move or after a further write.
    async fn read_each(self, changed: Changed) -> Result<Option<Updates>, Error> {
        let read = async |(id, revision): (String, Option<Revision>)| {
            let Some(revision) = revision else { return Ok(Some((id, None))) };
            let found = self.client.get(id.as_str()).await?;
            let found = found.filter(|found| found.zip == self.zip && found.revision == revision);
            Ok::<_, Error>(found.map(|found| (id, Some(Encoded::of(found.body(), revision)))))
        };
        let reads = Vec::from_iter(changed.into_iter().map(read));
        let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        Ok(found.into_iter().collect())
    }

    /// Finds the listings that differ from `held`, without reading any.
    async fn compare(self, mut held: BTreeMap<&str, Revision>) -> Result<Changed, Error> {
        let mut changed = Changed::new();
        let mut rows = self.client.zip(self.zip).stream_summaries().await?;
        while let Some(row) = rows.try_next().await? {
            if held.remove(row.id.as_str()) != Some(row.revision) {
                changed.insert(row.id.to_string(), Some(row.revision));
            }
            tokio::task::consume_budget().await;
        }
        changed.extend(held.into_keys().map(|id| (id.to_string(), None)));
        Ok(changed)
    }

    /// Reads the ZIP, and returns the listings that differ from `held`.
    async fn read_all(self, mut held: BTreeMap<&str, Revision>) -> Result<Updates, Error> {
        let mut updates = Updates::new();
        let mut rows = self.client.zip(self.zip).stream_lazy().await?;
        while let Some(row) = rows.try_next().await? {
            if held.remove(row.id.as_str()) != Some(row.revision) {
                let encoded = Encoded::of(row.listing.decode()?.body(), row.revision);
                updates.insert(row.id.to_string(), Some(encoded));
            }
            tokio::task::consume_budget().await;
        }
        updates.extend(held.into_keys().map(|id| (id.to_string(), None)));
        Ok(updates)
    }
}

impl Mirror {
    /// Applies every change that has been acknowledged. Returns the number of listings that were
    /// replaced or removed.
    pub(super) async fn refresh(&mut self, source: Source<'_>) -> Result<usize, Error> {
        let head = source.head().await?;
        match self.advance(source, head).await {
            // The client does not resume a response that a split or a failover has cut short.
            Err(_) => self.advance(source, source.head().await?).await,
            replaced => replaced,
        }
    }

    async fn advance(&mut self, source: Source<'_>, head: Head) -> Result<usize, Error> {
        if head.is_at(self.version) {
            return Ok(0);
        }
        if head.incarnation.is_none() || head.incarnation != self.incarnation {
            // A restored or replaced store may have given the same revisions to other bodies.
            *self = Mirror { incarnation: head.incarnation, ..Mirror::default() };
        }
        let marked = self.marked(source, head);
        let is_marked = marked.is_some();
        let changed = match marked {
            Some(changed) => Some(changed),
            None if self.may_have_few_changes(head) => {
                Some(source.compare(self.records.revisions()).await?)
            }
            None => None,
        };
        let few = match changed.filter(|changed| self.is_few(changed.values().flatten().count())) {
            Some(changed) => source.read_each(changed).await?,
            None => None,
        };
        if let Some(updates) = few {
            let records = self.records.with(&updates);
            let version = if is_marked { head.version } else { source.confirm(head).await? };
            // A lagging stream can mark changes that a rewind has undone. The revisions have shown
            // that its upserts are real, and the count does so for its deletes.
            if !is_marked || head.count == Some(records.count() as u64) {
                *self = Mirror { version, records, ..*self };
                return Ok(updates.len());
            }
        }
        let updates = source.read_all(self.records.revisions()).await?;
        let version = source.confirm(head).await?;
        *self = Mirror { version, records: self.records.with(&updates), ..*self };
        Ok(updates.len())
    }

    fn marked(&self, source: Source<'_>, head: Head) -> Option<Changed> {
        let (own, current) = self.version.zip(head.version)?;
        if own.history != current.history {
            return None;
        }
        source.marks.between(source.zip, own.seq, current.seq)
    }

    /// Returns whether it is cheaper to read this many listings singly than the whole ZIP.
    fn is_few(&self, listings: usize) -> bool {
        listings <= self.records.count().div_ceil(ROWS_PER_REQUEST)
    }

    fn may_have_few_changes(&self, head: Head) -> bool {
        let added = (head.count.unwrap_or(0) as usize).saturating_sub(self.records.count());
        self.records.count() > 0 && self.is_few(added)
    }
}

//! Compares the topic with the store and repairs it.

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::changes::Filter;
use platbook_client::{Client, ListingId, Revision};
use platbook_runtime::verify::{self, Difference, Keep, Version, VersionWriter, Versions};
use platbook_server::Clock;
use platbook_server::blocking::blocking;

use crate::broker::{BrokerError, Isolation, Reader, TopicArgs};
use crate::layout::Part;
use crate::message::{Format, Kind, ListingUpdate, id_of};
use crate::peers::Peers;
use crate::publisher::Publisher;

/// The number of concurrent reads from the store.
pub(crate) const CONCURRENT_READS: usize = 64;
/// The number of listings that a repair holds in memory.
const REPAIR_BATCH: usize = 500;

/// The differences that a repair resolves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repair {
    All,
    /// Only listings that no longer exist, because a snapshot is about to resend all others.
    Deletes,
}

/// A topic, its message format and the store that it mirrors.
#[derive(Clone)]
pub(crate) struct Topic {
    pub(crate) args: TopicArgs,
    pub(crate) format: Format,
    pub(crate) store: Client,
}

impl Topic {
    pub(crate) fn peers(&self) -> Peers {
        Peers::new(&self.store, &self.args.topic)
    }

    /// Reads the last version of every listing in the partitions of `part`. Messages of other
    /// producers are ignored, so a repair never deletes their keys.
    pub(crate) async fn scan(&self, part: Part) -> anyhow::Result<Versions> {
        let Topic { args, format, .. } = self.clone();
        blocking(move || {
            let mut versions = VersionWriter::create()?;
            let reader = Reader::open(&args, Isolation::Committed)?;
            let mut spans = reader.spans()?;
            spans.retain(|span| part.owns(span.partition));
            reader.read(&spans, |record| {
                let Some(id) = id_of(format, record.key()) else { return Ok(()) };
                // A foreign message still replaces the listing's, so it counts as a delete.
                let is_live = record.has_value() && record.revision().is_some();
                let revision = Revision(record.revision().unwrap_or(0));
                versions.push(id.as_str(), Version { revision, is_live })
            })?;
            versions.finish(Keep::Last)
        })
        .await?
    }

    pub(crate) async fn scan_store(&self) -> anyhow::Result<Versions> {
        verify::scan_store(&self.store, Filter::new(), |change| change.id.to_string()).await
    }

    async fn current(&self, difference: &Difference) -> anyhow::Result<ListingUpdate> {
        let id = ListingId::try_new(&difference.key)?;
        let at = Clock::system().wall();
        let Some(found) = self.store.get(id.clone()).await? else {
            // The revision of the delete is unknown. This is its lower bound, and it differs from
            // the last upsert's, so consumers that deduplicate by revision do not drop the delete.
            let revision =
                Revision(difference.sink.map_or(0, |sink| sink.revision.0.saturating_add(1)));
            return Ok(ListingUpdate { id, kind: Kind::Deleted, revision, at, present: None });
        };
        let present = Some((found.zip, found.listing.into_body()));
        Ok(ListingUpdate { id, kind: Kind::Read, revision: found.revision, at, present })
    }
}

/// Makes the publisher's partitions equal to the store. Returns the number of listings sent.
pub(crate) async fn repair(publisher: &mut Publisher, scope: Repair) -> anyhow::Result<usize> {
    publisher.fence_rivals().await?;
    let topic = publisher.topic.clone();
    tracing::info!(topic = topic.args.topic, "comparing the topic with the store");
    let Some(messages) = if_readable(&topic.args, topic.scan(publisher.part).await)? else {
        return Ok(0);
    };
    if scope == Repair::Deletes && messages.is_empty() {
        return Ok(0);
    }
    let store = topic.scan_store().await?;
    let mut pending = Vec::new();
    let mut repaired = 0;
    for partition in 0..verify::PARTITIONS {
        let (_, mut differences) = verify::compare_partition(&store, &messages, partition)?;
        differences.retain(|difference| {
            (scope == Repair::All || difference.store.is_none())
                && ListingId::try_new(&difference.key).is_ok_and(|id| publisher.owns(&id))
        });
        repaired += differences.len();
        pending.append(&mut differences);
        if pending.len() >= REPAIR_BATCH {
            resend(publisher, &std::mem::take(&mut pending)).await?;
        }
    }
    resend(publisher, &pending).await?;
    tracing::info!(topic = topic.args.topic, repaired, "the comparison is complete");
    Ok(repaired)
}

/// Sends the current state of each differing listing. The publisher must own them.
pub(crate) async fn resend(
    publisher: &mut Publisher,
    differences: &[Difference],
) -> anyhow::Result<()> {
    publisher.fence_rivals().await?;
    let topic = publisher.topic.clone();
    for batch in differences.chunks(REPAIR_BATCH) {
        let reads: Vec<_> = batch.iter().map(|difference| topic.current(difference)).collect();
        let mut updates: Vec<_> =
            stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        updates.iter_mut().for_each(|update| publisher.recent.order_tombstone(update));
        publisher.send(&updates, None).await?;
    }
    Ok(())
}

/// Turns a missing read permission into a warning, so that a write-only bridge keeps running.
pub(crate) fn if_readable<T>(
    args: &TopicArgs,
    result: anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if error.downcast_ref().is_some_and(BrokerError::is_unreadable) => {
            tracing::warn!(
                "the bridge cannot read its topic, so it cannot detect or repair differences; \
                 after a gap, run `{}` with read access: {error:#}",
                args.repair_command()
            );
            Ok(None)
        }
        result => result.map(Some),
    }
}

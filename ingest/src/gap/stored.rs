//! Keeps the record of each queue in a checkpoint of the store.

use platbook_client::Client;
use platbook_client::internal::{CheckpointError, CheckpointVersion, Checkpoints};
use platbook_protocol::TimeMs;
use platbook_server::Clock;
use serde::{Deserialize, Serialize};

use super::record::{Gap, Record};

const FORMAT: u32 = 1;
/// Precedes the name of the source in that of its checkpoint.
const PREFIX: &str = "gap.";
/// How often an update is tried while other processes update the same record.
pub(crate) const ATTEMPTS_MAX: usize = 5;

/// Why the record of a queue cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum GapError {
    /// The store failed, or has no checkpoints.
    #[error(transparent)]
    Store(#[from] CheckpointError),
    /// A later release has written the record.
    #[error("the queue's record has format {0}, which needs a later release")]
    Format(u32),
    /// Every attempt lost against another process.
    #[error("other processes keep changing the queue's record; try again")]
    Contended,
    /// No ingester has stored a record under the name.
    #[error("no such queue is recorded; use the name that the finding gives")]
    UnknownSource,
}

/// The value of a checkpoint.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Stored {
    format: u32,
    /// The `id_prefix` of the queue's mapping, by which a copy is matched with the queue.
    id_prefix: String,
    pub(crate) record: Record,
}

impl Stored {
    pub(crate) fn new(id_prefix: &str, record: Record) -> Stored {
        Stored { format: FORMAT, id_prefix: id_prefix.to_string(), record }
    }
}

/// A full copy from which the store no longer differs.
#[derive(Clone, Copy, Debug)]
pub struct ComparedCopy<'a> {
    /// The `id_prefix` of its source, or `None` if it stands for every source.
    pub id_prefix: Option<&'a str>,
    /// When the copy was started.
    pub as_of: TimeMs,
}

impl ComparedCopy<'_> {
    fn covers(&self, stored: &Stored) -> bool {
        self.id_prefix.is_none_or(|prefix| prefix == stored.id_prefix)
            && stored.record.gap.is_some_and(|gap| gap.is_covered_by(self.as_of))
    }
}

pub(crate) async fn load(
    client: &Client,
    source: &str,
) -> Result<Option<(Stored, CheckpointVersion)>, GapError> {
    let saved = Checkpoints::new(client).get::<Stored>(&format!("{PREFIX}{source}")).await?;
    match saved {
        Some(saved) if saved.value.format != FORMAT => Err(GapError::Format(saved.value.format)),
        saved => Ok(saved.map(|saved| (saved.value, saved.version))),
    }
}

/// Returns `false` if the stored version is no longer the `expected` one.
pub(crate) async fn save(
    client: &Client,
    source: &str,
    stored: &Stored,
    expected: Option<CheckpointVersion>,
) -> Result<bool, GapError> {
    match Checkpoints::new(client).put(&format!("{PREFIX}{source}"), expected, stored).await {
        Ok(_) => Ok(true),
        Err(CheckpointError::Conflict) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Ends the gap of a queue at the operator's request, and returns it.
///
/// # Errors
///
/// Fails if the queue is unknown, or its record cannot be read or saved.
pub async fn dismiss_gap(client: &Client, source: &str) -> Result<Option<Gap>, GapError> {
    end(client, source, None).await
}

/// Ends the gaps that a copy covers, and returns them with the names of their queues.
///
/// # Errors
///
/// Fails if a record cannot be read or saved, unless the caller cannot use checkpoints at all.
pub async fn close_gaps(
    client: &Client,
    copy: ComparedCopy<'_>,
) -> Result<Vec<(String, Gap)>, GapError> {
    let names = match Checkpoints::new(client).names(PREFIX).await {
        // A caller without the `ingest` permission may compare a copy, but ends no finding.
        Err(CheckpointError::Unsupported) => Vec::new(),
        names => names?,
    };
    let mut closed = Vec::new();
    for source in names.iter().filter_map(|name| name.strip_prefix(PREFIX)) {
        let gap = end(client, source, Some(copy)).await?;
        closed.extend(gap.map(|gap| (source.to_string(), gap)));
    }
    Ok(closed)
}

/// Ends the gap, unless there is a `copy` that does not cover it.
async fn end(
    client: &Client,
    source: &str,
    copy: Option<ComparedCopy<'_>>,
) -> Result<Option<Gap>, GapError> {
    for _ in 0..ATTEMPTS_MAX {
        let (mut stored, version) = load(client, source).await?.ok_or(GapError::UnknownSource)?;
        if copy.is_some_and(|copy| !copy.covers(&stored)) {
            return Ok(None);
        }
        let gap = stored.record.end_gap(Clock::system().wall(), copy.map(|copy| copy.as_of));
        if gap.is_none() || save(client, source, &stored, Some(version)).await? {
            return Ok(gap);
        }
    }
    Err(GapError::Contended)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../tests/gap-1.json");

    #[test]
    fn the_stored_sample_is_read_and_written_unchanged() {
        let stored: Stored = serde_json::from_str(SAMPLE).unwrap();
        let written = serde_json::to_string(&Stored::new("metro-", stored.record)).unwrap();
        assert_eq!(written, SAMPLE.trim_end());
        let text = stored.record.gap.unwrap().to_string();
        assert!(text.contains("2026-12-01T00:00:00Z and 2026-12-02T00:00:00Z"), "{text}");
    }

    #[test]
    fn a_copy_covers_a_gap_of_its_own_source_that_precedes_it() {
        let stored: Stored = serde_json::from_str(SAMPLE).unwrap();
        let end_of_gap = 1_796_169_600_000;
        let covers = |id_prefix, ms| ComparedCopy { id_prefix, as_of: TimeMs(ms) }.covers(&stored);
        assert!(covers(Some("metro-"), end_of_gap) && covers(None, end_of_gap));
        assert!(!covers(Some("metro-"), end_of_gap - 1));
        assert!(!covers(Some(""), end_of_gap));
    }
}

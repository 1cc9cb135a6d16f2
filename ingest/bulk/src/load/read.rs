//! Chunks of records, read ahead on a separate thread.

use anyhow::Context;
use bytes::Bytes;
use platbook_client::answer::Rejection;
use platbook_parser::{Parsed, Parser};
use platbook_protocol::problem::Code;
use platbook_source::verbatim::as_listing;
use tokio::sync::{mpsc, oneshot};

use super::batch::rejection;
use super::repeats::{Superseded, VERSIONS_MAX, is_undated};
use super::survey::Survey;
use crate::input::{FileRecord, Place, Records};

/// The number of chunks to read ahead. Together with [`CHUNK_BYTES`], it bounds memory use.
const CHUNKS_AHEAD: usize = 4;
/// The size at which a chunk ends, regardless of its record count.
const CHUNK_BYTES: usize = 4 << 20;

/// A record that is to be sent.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) place: Place,
    pub(super) record: Bytes,
    /// The number of earlier versions of its key in this load.
    pub(super) version: u16,
}

/// Consecutive records of the input.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub(super) rows: Vec<Row>,
    pub(super) rejected: Vec<(Place, Rejection)>,
    /// The number of rows that are skipped in favour of a later one.
    pub(super) superseded: usize,
    /// Whether the input so far includes a table or a `$select` page.
    pub(super) has_fixed_columns: bool,
}

impl Chunk {
    fn count(&self) -> usize {
        self.rows.len() + self.rejected.len() + self.superseded
    }
}

/// The result of the reading thread.
pub(super) type ReadResult = oneshot::Receiver<anyhow::Result<Survey>>;

/// How to turn records into chunks.
#[derive(Clone)]
pub(super) struct Plan {
    /// Classifies records.
    pub(super) parser: Parser,
    /// The number of records already loaded by an interrupted run.
    pub(super) skip: u64,
    /// The maximum number of records per chunk.
    pub(super) batch: usize,
    /// Whether the columns of all listings are examined, and not only those of a sample.
    pub(super) surveys_all: bool,
    pub(super) superseded: Superseded,
}

/// Reads all records after the first `skip` ones, in chunks.
pub(super) fn start(
    records: Records,
    plan: Plan,
) -> anyhow::Result<(mpsc::Receiver<Chunk>, ReadResult)> {
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    let (done, ended) = oneshot::channel();
    std::thread::Builder::new()
        .name("load-read".to_string())
        .spawn(move || {
            let read = read(records, &plan, &sender);
            // The receiver is gone if the load has ended early.
            let _ = done.send(read);
        })
        .context("cannot start a thread")?;
    Ok((chunks, ended))
}

fn read(mut records: Records, plan: &Plan, chunks: &mpsc::Sender<Chunk>) -> anyhow::Result<Survey> {
    let brief = plan.parser.clone().without_summaries();
    let mut survey = Survey::default();
    let mut pending = Chunk::default();
    let mut bytes = 0;
    for number in 0.. {
        let record = records.try_next()?;
        let is_full = pending.count() >= plan.batch || bytes >= CHUNK_BYTES;
        if pending.count() > 0 && (is_full || record.is_none()) {
            bytes = 0;
            pending.has_fixed_columns = records.has_fixed_columns;
            if chunks.blocking_send(std::mem::take(&mut pending)).is_err() {
                break;
            }
        }
        let Some(FileRecord { place, content }) = record else { break };
        let row =
            content.map_err(|bad| rejection(bad.code.as_str(), bad.detail)).and_then(|record| {
                let version = examine(plan, &brief, &mut survey, number, &record)?;
                Ok(version.map(|version| Row { place, record, version }))
            });
        match row {
            // These are still examined, so that a resumed load numbers the versions alike.
            _ if number < plan.skip => {}
            Ok(Some(row)) => {
                bytes += row.record.len();
                pending.rows.push(row);
            }
            Ok(None) => pending.superseded += 1,
            Err(rejection) => pending.rejected.push((place, rejection)),
        }
    }
    for (column, field) in &records.mapped_columns {
        survey.note_mapping(column, field);
    }
    survey.completeness = std::mem::take(&mut records.completeness);
    Ok(survey)
}

/// Counts a record and returns its version, or `None` if a later row supersedes it. `brief` is the
/// plan's parser without the cost of warnings.
fn examine(
    plan: &Plan,
    brief: &Parser,
    survey: &mut Survey,
    number: u64,
    record: &[u8],
) -> Result<Option<u16>, Rejection> {
    let is_surveyed = plan.surveys_all || survey.needs_more();
    let parsed = if is_surveyed { &plan.parser } else { brief }.message(record);
    let has_price = match &parsed {
        Ok(Parsed::Upsert(upsert)) => survey.add(brief, upsert, is_surveyed),
        Ok(Parsed::Delete { id, .. }) => {
            survey.doubtful_deletes.add(brief, record, id);
            false
        }
        Ok(Parsed::Pointer { .. }) | Err(_) => false,
    };
    if !has_price && brief.key_only(record).is_some() {
        return Err(key_only());
    }
    // The router has the last word on a record that cannot be parsed with this configuration.
    let Ok(parsed) = parsed else {
        // The guard sends it as a listing if it equals the stored one, so it needs a version.
        let listing = as_listing(brief, record).map(Parsed::Upsert);
        return Ok(Some(listing.map_or(0, |one| survey.census.repeats.add(&one, Some(record)))));
    };
    let is_skipped = plan.superseded.contains(&parsed, number);
    let version = survey.census.repeats.add(&parsed, (!is_skipped).then_some(record));
    if version == VERSIONS_MAX && is_undated(&parsed) {
        let detail = format!(
            "the key has more than {VERSIONS_MAX} versions without a modification time; keep only \
             the last one"
        );
        return Err(rejection(Code::BadField.as_str(), detail));
    }
    Ok((!is_skipped).then_some(version))
}

fn key_only() -> Rejection {
    let detail = "the record contains only a key, so it cannot replace a listing; use \
                  `platbook reconcile FILE` to compare a list of keys with the store";
    rejection(Code::NoListing.as_str(), detail.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::input::InputArgs;

    #[tokio::test]
    async fn chunks_hold_every_record_after_the_skipped_ones_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.ndjson");
        let line = |n: u64| format!("{{\"ListingKey\":\"{n}\",\"ListPrice\":{n}}}\n");
        let mut text: String = (1..=10).map(line).collect();
        text.push_str("{\"ListingKey\":\"11\"}\n");
        std::fs::write(&path, text).unwrap();
        let parser = Parser::default();
        let records = InputArgs::default()
            .records(&[path], platbook_source::Keys::Required, Arc::default())
            .unwrap();
        let plan = Plan {
            parser,
            skip: 3,
            batch: 3,
            surveys_all: false,
            superseded: Superseded::default(),
        };
        let (mut chunks, ended) = start(records, plan).unwrap();
        let (mut found, mut rejected) = (Vec::new(), Vec::new());
        while let Some(chunk) = chunks.recv().await {
            assert!(chunk.count() <= 3);
            let lines = chunk.rows.iter().map(|row| String::from_utf8_lossy(&row.record) + "\n");
            found.push(lines.collect::<String>());
            rejected.extend(chunk.rejected.iter().map(|(place, _)| *place));
        }
        ended.await.unwrap().unwrap();
        let expected = [4..=6, 7..=9, 10..=10].map(|some| some.map(line).collect::<String>());
        assert_eq!(found, expected);
        assert_eq!(rejected, [(0, 11)], "a key-only record is rejected");
    }
}

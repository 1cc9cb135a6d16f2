//! Batches of messages, read ahead on a separate thread.

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use platbook_client::answer::Rejection;
use platbook_protocol::TimeMs;
use platbook_protocol::listing::{Parsed, Parser};
use platbook_protocol::problem::Code;
use tokio::sync::{mpsc, oneshot};

use super::survey::Survey;
use crate::input::{FileRecord, Place, Records};

/// The number of batches to read ahead. Together with [`BATCH_BYTES`], it bounds memory use.
const BATCHES_AHEAD: usize = 4;
/// The size at which a batch is sent, regardless of its record count.
const BATCH_BYTES: usize = 4 << 20;

/// Messages that are sent together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// One newline-terminated line per message.
    pub(crate) lines: Vec<Bytes>,
    /// The input location of each message.
    pub(crate) places: Vec<Place>,
    /// Records that are not sent, with the reason.
    pub(crate) unsent: Vec<(Place, Rejection)>,
}

/// The result of the reading thread.
pub(super) type ReadResult = oneshot::Receiver<anyhow::Result<Survey>>;

/// How to turn records into messages.
pub(super) struct Plan {
    /// Classifies records.
    pub(super) parser: Parser,
    /// The number of records already loaded by an interrupted run.
    pub(super) skip: u64,
    /// The maximum number of records per batch.
    pub(super) batch: usize,
    /// With `--copy-wins`, the minimum modification time assigned to listings.
    pub(super) wins_at: Option<TimeMs>,
}

/// Reads all records after the first `skip` ones, in batches.
pub(super) fn start(
    records: Records,
    plan: Plan,
) -> anyhow::Result<(mpsc::Receiver<Batch>, ReadResult)> {
    let (sender, batches) = mpsc::channel(BATCHES_AHEAD);
    let (done, ended) = oneshot::channel();
    std::thread::Builder::new()
        .name("load-read".to_string())
        .spawn(move || {
            let read = read(records, &plan, &sender);
            // The receiver is gone if the load has ended early.
            let _ = done.send(read);
        })
        .context("cannot start a thread")?;
    Ok((batches, ended))
}

fn read(
    mut records: Records,
    plan: &Plan,
    batches: &mpsc::Sender<Batch>,
) -> anyhow::Result<Survey> {
    let mut survey = Survey::default();
    let mut next_record = || {
        let record = records.try_next()?;
        let content = record.as_ref().and_then(|record| record.content.as_ref().ok());
        // The survey has read the record already, which usually saves a second pass.
        let is_key_only = content.is_some_and(|content| {
            !survey.sample(&plan.parser, content) && plan.parser.key_only(content).is_some()
        });
        anyhow::Ok((record, is_key_only))
    };
    for _ in 0..plan.skip {
        next_record()?;
    }
    let mut pending = Batch::default();
    let mut bytes = 0;
    loop {
        let (record, is_key_only) = next_record()?;
        let is_full = pending.count() >= plan.batch || bytes >= BATCH_BYTES;
        if pending.count() > 0 && (is_full || record.is_none()) {
            bytes = 0;
            if batches.blocking_send(std::mem::take(&mut pending)).is_err() {
                return Ok(survey);
            }
        }
        let Some(FileRecord { place, content }) = record else { return Ok(survey) };
        let message = match content {
            Ok(_) if is_key_only => Err(key_only()),
            Ok(record) => Ok(match plan.wins_at {
                Some(at) => winning(&plan.parser, &record, at).unwrap_or(record),
                None => record,
            }),
            Err(bad) => Err(rejection(bad.code, bad.detail)),
        };
        match message {
            Ok(message) => {
                bytes += message.len();
                pending.push(place, &message);
            }
            Err(rejection) => pending.unsent.push((place, rejection)),
        }
    }
}

/// Builds an upsert that supersedes any version modified before `at`. Returns `None` if the record
/// is not a listing.
pub(crate) fn winning(parser: &Parser, record: &[u8], at: TimeMs) -> Option<Bytes> {
    let Ok(Parsed::Upsert(listing)) = parser.message(record) else { return None };
    let own = listing.order.modified.or(listing.modified.map(|time| time.at));
    let modified = own.map_or(at, |own| own.max(at));
    let mut message = format!("{{\"op\":\"upsert\",\"modified\":{modified},").into_bytes();
    if let Some(sent) = listing.order.sent {
        message.extend_from_slice(format!("\"sent\":{sent},").as_bytes());
    }
    message.extend_from_slice(b"\"listing\":");
    message.extend_from_slice(&listing.body);
    message.push(b'}');
    Some(message.into())
}

pub(super) fn key_only() -> Rejection {
    let detail = "the record contains only a key, so it cannot replace a listing; use \
                  `platbook reconcile FILE` to compare a list of keys with the store";
    rejection(Code::NoListing.as_str(), detail.to_string())
}

fn rejection(code: &str, detail: String) -> Rejection {
    Rejection { line: 0, code: code.to_string(), detail }
}

impl Batch {
    /// Appends a message, which must not contain a line feed.
    pub(crate) fn push(&mut self, place: Place, message: &[u8]) {
        let mut line = BytesMut::with_capacity(message.len() + 1);
        line.extend_from_slice(message);
        line.extend_from_slice(b"\n");
        self.lines.push(line.freeze());
        self.places.push(place);
    }

    /// Returns the number of records, including those rejected locally.
    pub(super) fn count(&self) -> usize {
        self.lines.len() + self.unsent.len()
    }

    /// Concatenates the messages into a request body.
    pub(super) fn body(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(self.lines.iter().map(Bytes::len).sum());
        self.lines.iter().for_each(|line| body.extend_from_slice(line));
        body.freeze()
    }

    /// Returns a batch with only the given lines, numbered from 1.
    pub(super) fn only(&self, numbers: &[u64]) -> Batch {
        let chosen = || numbers.iter().filter_map(|number| usize::try_from(*number).ok());
        let index = |number: usize| number.checked_sub(1);
        let lines = chosen().filter_map(|n| self.lines.get(index(n)?).cloned()).collect();
        let places = chosen().filter_map(|n| self.places.get(index(n)?).copied()).collect();
        Batch { lines, places, unsent: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::input::InputArgs;

    #[tokio::test]
    async fn batches_hold_every_record_after_the_skipped_ones_once() {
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
        let plan = Plan { parser, skip: 3, batch: 3, wins_at: None };
        let (mut batches, ended) = start(records, plan).unwrap();
        let (mut found, mut unsent) = (Vec::new(), Vec::new());
        while let Some(batch) = batches.recv().await {
            assert!(batch.count() <= 3);
            found.push(String::from_utf8(batch.body().to_vec()).unwrap());
            assert_eq!(batch.only(&[1]).lines, batch.lines[..1]);
            unsent.extend(batch.unsent);
        }
        ended.await.unwrap().unwrap();
        let expected = [4..=6, 7..=9, 10..=10].map(|some| some.map(line).collect::<String>());
        assert_eq!(found, expected);
        assert_eq!((unsent.len(), unsent[0].0), (1, (0, 11)), "a key-only record is rejected");
    }

    #[test]
    fn selected_lines_keep_their_locations() {
        let mut batch = Batch::default();
        for (place, line) in [((0, 4), "a"), ((0, 6), "b"), ((1, 1), "c")] {
            batch.push(place, line.as_bytes());
        }
        let chosen = batch.only(&[3, 1, 9, 0]);
        assert_eq!(chosen.places, [(1, 1), (0, 4)]);
        assert_eq!(chosen.body(), "c\na\n");
    }

    #[test]
    fn copy_wins_raises_the_modification_time_to_the_load_time() {
        let parser = Parser::default();
        let message = |record: &str| winning(&parser, record.as_bytes(), TimeMs(1 << 41));
        let old = r#"{"ListingKey":"a","ListPrice":1,"ModificationTimestamp":"2024-05-06"}"#;
        let expected = format!(r#"{{"op":"upsert","modified":{},"listing":{old}}}"#, 1_u64 << 41);
        assert_eq!(message(old).unwrap(), expected);
        let later = r#"{"ListingKey":"a","ListPrice":1,"ModificationTimestamp":"2224-05-06Z"}"#;
        assert!(
            message(&later.replace('Z', "T00:00Z"))
                .unwrap()
                .starts_with(b"{\"op\":\"upsert\",\"modified\":8")
        );
        assert_eq!(message(r#"{"op":"delete","id":"a"}"#), None);
    }
}

//! Collects messages into batches and retries each batch until all its lines have a final outcome.
//!
//! There is no linger time: an idle sender sends a message immediately, and a busy one collects the
//! next batch while its requests are in flight. Only the unfinished lines are resent.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::BulkBuilder;
use super::report::{BulkReport, SharedReport};
use super::verdict::{Verdict, verdicts};
use crate::answer::BulkAnswer;
use crate::error::{AttemptError, WriteError, source};
use crate::post;
use crate::transport::{Failure, Retry, Stopped, span};

/// A message that waits for its outcome.
#[derive(Debug)]
pub(super) struct Entry {
    /// The 1-based push number.
    pub(super) number: u64,
    pub(super) line: Bytes,
    /// Reports the message's outcome. The receiver may have been dropped.
    pub(super) ended: oneshot::Sender<Result<(), WriteError>>,
    /// Its share of the limit on held bytes.
    pub(super) permit: OwnedSemaphorePermit,
}

/// An entry, and whether any attempt may have applied it.
struct Line {
    entry: Entry,
    may_have_applied: bool,
}

/// Sends batches until the channel closes, then returns the report.
pub(super) async fn run(bulk: BulkBuilder, mut entries: mpsc::Receiver<Entry>) -> BulkReport {
    let report = Arc::new(SharedReport::default());
    let places = Arc::new(Semaphore::new(bulk.in_flight));
    let mut batches = JoinSet::new();
    loop {
        let place = places.clone().acquire_owned().await.expect("the semaphore is never closed");
        let Some(first) = entries.recv().await else { break };
        let mut bytes = first.line.len();
        let mut batch = vec![first];
        while batch.len() < bulk.batch_lines
            && bytes < bulk.batch_bytes
            && let Ok(next) = entries.try_recv()
        {
            bytes += next.line.len();
            batch.push(next);
        }
        let (bulk, report) = (bulk.clone(), report.clone());
        let sending = async move {
            send(&bulk, &report, batch).await;
            drop(place);
        };
        batches.spawn(sending.in_current_span());
        while batches.try_join_next().is_some() {}
    }
    while batches.join_next().await.is_some() {}
    report.take()
}

async fn send(bulk: &BulkBuilder, report: &SharedReport, batch: Vec<Entry>) {
    let unsent = |entry| Line { entry, may_have_applied: false };
    let mut lines: Vec<Line> = batch.into_iter().map(unsent).collect();
    let mut retry = Retry::new(bulk.deadline);
    loop {
        let failure = match attempt(bulk, &lines, &retry).await {
            Ok(response) => {
                report.on_response(&response);
                lines = settle(report, lines, &response);
                if lines.is_empty() {
                    return;
                }
                Failure::again(AttemptError::Unfinished { lines: lines.len() })
            }
            Err(failure) => {
                lines
                    .iter_mut()
                    .for_each(|line| line.may_have_applied |= failure.may_have_applied());
                failure
            }
        };
        if let Err(stopped) = retry.pause(failure).await {
            return give_up(report, lines, &stopped);
        }
    }
}

async fn attempt(bulk: &BulkBuilder, lines: &[Line], retry: &Retry) -> Result<BulkAnswer, Failure> {
    let parts: Vec<&[u8]> = lines.iter().map(|line| &line.entry.line[..]).collect();
    let call = post::call(Bytes::from(parts.concat()), None, bulk.is_resent);
    let call = bulk.client.with_preference(call);
    let attempts = bulk.client.transport.attempts();
    let response = attempts.whole(&call, retry.until()).instrument(span(&call)).await?;
    let bad = |source| Failure::in_doubt(AttemptError::BadAnswer { source });
    let response: BulkAnswer =
        serde_json::from_slice(&response.body).map_err(|error| bad(source(error)))?;
    match response.covers(lines.len()) {
        true => Ok(response),
        false => Err(bad(source("the response does not account for every line"))),
    }
}

/// Reports the lines that have a final outcome and returns those to retry.
fn settle(report: &SharedReport, lines: Vec<Line>, response: &BulkAnswer) -> Vec<Line> {
    let verdicts = verdicts(response, lines.len());
    let mut left = Vec::new();
    for (mut line, verdict) in lines.into_iter().zip(verdicts) {
        match verdict {
            // If the caller dropped the `Ack`, it reads the failure from the report instead.
            Verdict::Done => drop(line.entry.ended.send(Ok(()))),
            Verdict::Retry { may_have_applied } => {
                line.may_have_applied |= may_have_applied;
                left.push(line);
            }
            Verdict::Refused(problem) => {
                fail(report, line, &Stopped::by_refusal(problem));
            }
        }
    }
    left
}

fn give_up(report: &SharedReport, lines: Vec<Line>, stopped: &Stopped) {
    lines.into_iter().for_each(|line| fail(report, line, stopped));
}

fn fail(report: &SharedReport, line: Line, stopped: &Stopped) {
    let error = stopped.of_one(line.may_have_applied);
    report.on_failure(error.is_unknown());
    let Entry { number, ended, permit, .. } = line.entry;
    if let Err(Err(error)) = ended.send(Err(error)) {
        report.on_unawaited(number, error);
    }
    drop(permit);
}

//! The totals of a bulk request, and its status.

use std::cmp::Reverse;

use platbook_protocol::coordination::Verdict;
use platbook_protocol::problem::Code;
use platbook_protocol::register::Label;
use serde_json::{Map, Value, json};

use super::pending_write::WriteResult;
use super::rejections::Rejections;
use crate::error::Failure;
use crate::problem::ApiError;

/// Counts, and the lines that are not durable.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    applied: u64,
    unchanged: u64,
    stale: u64,
    duplicate: u64,
    suspect: u64,
    busy: Vec<u64>,
    pub(crate) rejected: Rejections,
    retry_after_ms: u32,
    is_incomplete: bool,
}

impl Tally {
    /// Records the result of the message on `line`.
    pub(crate) fn on_result(&mut self, line: u64, ending: WriteResult) {
        match ending {
            WriteResult::Verdict(Verdict::Acknowledge { label, .. }) => match label {
                Label::Applied => self.applied += 1,
                Label::Unchanged => self.unchanged += 1,
                Label::Duplicate => self.duplicate += 1,
                Label::Stale => self.stale += 1,
                Label::Suspect => self.suspect += 1,
            },
            WriteResult::Verdict(Verdict::Busy) => self.busy.push(line),
            WriteResult::Verdict(Verdict::TooOld) => self.reject(line, too_old()),
            WriteResult::Verdict(Verdict::PreconditionFailed { revision }) => {
                let detail = format!("the current revision is {revision}");
                self.reject(line, ApiError::new(Code::PreconditionFailed, detail));
            }
            WriteResult::LiftsOptOut { .. } => self.reject(line, lifts_opt_out()),
            WriteResult::LostToFuture => self.reject(line, lost_to_future()),
            WriteResult::Failed(failure) => {
                if let Failure::Overloaded { retry_after_ms, .. } = failure {
                    self.retry_after_ms = self.retry_after_ms.max(retry_after_ms);
                }
                self.reject(line, failure.into());
            }
        }
    }

    /// Records the result of the message on `line`, or the error for which it was not written.
    pub(crate) fn on_settled(&mut self, line: u64, result: Result<WriteResult, ApiError>) {
        match result {
            Ok(result) => self.on_result(line, result),
            Err(error) => self.reject(line, error),
        }
    }

    /// Records that the results of a batch, including its line numbers, were lost.
    pub(crate) fn on_lost_batch(&mut self) {
        self.is_incomplete = true;
    }

    /// Records a rejected line.
    pub(crate) fn reject(&mut self, line: u64, error: ApiError) {
        self.rejected.push(line, error.code(), error.detail());
    }

    /// Builds the response, which has status 200 if any message succeeded.
    ///
    /// Otherwise it is the most severe service error or, failing that, the first message's error,
    /// so that a client that checks only the status is not misled. With `reads_lines`, a request
    /// that failed only because of invalid messages also returns 200.
    pub(crate) fn response(&mut self, reads_lines: bool) -> Result<Value, ApiError> {
        self.busy.sort_unstable();
        if self.is_incomplete {
            // Not `outcome_unknown`, which invites a retry that would hit the same bug.
            let detail = "internal router error; the outcome of some messages is unknown";
            let error = ApiError::new(Code::Internal, detail);
            return Err(error.with_members(self.fields()));
        }
        let done = self.applied + self.unchanged + self.stale + self.duplicate + self.suspect;
        let gravest =
            self.rejected.iter().min_by_key(|(line, code, _)| (Reverse(gravity(*code)), *line));
        match gravest.filter(|_| done == 0) {
            Some((_, code, detail)) if gravity(code) > 0 => {
                let retry_after_ms = self.retry_after_ms;
                let error = ApiError::new(code, detail).with_members(self.fields());
                Err(match retry_after_ms {
                    0 => error,
                    ms => error.with_retry_after_ms(ms),
                })
            }
            Some((line, code, detail)) if self.busy.is_empty() && !reads_lines => {
                let count = self.rejected.iter().len();
                let detail = format!("{count} rejected, 0 accepted; line {line}: {detail}");
                Err(ApiError::new(code, detail).with_members(self.fields()))
            }
            Some(_) | None => Ok(Value::Object(self.fields())),
        }
    }

    /// Returns the fields of the response body. [`Rejections::insert_into`] fills `rejected`.
    pub(crate) fn fields(&self) -> Map<String, Value> {
        let response = json!({
            "applied": self.applied,
            "unchanged": self.unchanged,
            "stale": self.stale,
            "duplicate": self.duplicate,
            "suspect": self.suspect,
            "busy": self.busy,
            "rejected": [],
        });
        match response {
            Value::Object(members) => members,
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_) => Map::new(),
        }
    }
}

/// Returns the error for a message that has an unknown ID and predates the retention horizon.
pub(crate) fn too_old() -> ApiError {
    let detail = "the listing is unknown and the message is older than the retention horizon";
    ApiError::new(Code::TooOld, detail)
}

/// Returns the error for [`WriteResult::LostToFuture`]. Its code is one for which the clients of
/// every release quarantine the message.
pub(crate) fn lost_to_future() -> ApiError {
    let detail = "the listing has a send time in the future, from a wrong clock; send the message \
                  again once that time has been lowered or has passed";
    ApiError::new(Code::TooOld, detail)
}

/// Returns the error for [`WriteResult::LiftsOptOut`].
pub(crate) fn lifts_opt_out() -> ApiError {
    let detail = "the record lacks a status, a ZIP or a price, and would lift the stored opt-out \
                  by omitting its display flag; send the whole listing";
    ApiError::new(Code::BadField, detail)
}

/// Service errors in increasing order of severity.
const FAULTS: [Code; 5] = [
    Code::Overloaded,
    Code::ShardUnavailable,
    Code::DiskFull,
    Code::Internal,
    Code::OutcomeUnknown,
];

/// Returns the severity of a service error, or 0 for any other code.
fn gravity(code: Code) -> usize {
    FAULTS.iter().position(|fault| *fault == code).map_or(0, |at| at + 1)
}

#[cfg(test)]
mod tests {
    use platbook_protocol::{Revision, ShardId};

    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn done() -> WriteResult {
        let revision = Revision(1);
        WriteResult::Verdict(Verdict::Acknowledge { label: Label::Applied, revision, is_own: true })
    }

    #[test]
    fn one_unknown_line_does_not_hide_successful_lines() {
        let mut tally = Tally::default();
        tally.on_result(
            2,
            WriteResult::Failed(Failure::Unknown { shard: SHARD, reason: "x".into() }),
        );
        tally.on_result(1, done());
        tally.on_result(3, WriteResult::Verdict(Verdict::Busy));
        let response = tally.response(false).expect("something was done");
        assert_eq!(response["applied"], 1);
        assert_eq!(response["busy"], json!([3]));
        assert!(matches!(tally.rejected.iter().next(), Some((2, Code::OutcomeUnknown, _))));
    }

    #[test]
    fn the_most_severe_error_is_returned_if_nothing_succeeded() {
        let mut tally = Tally::default();
        tally.on_result(1, WriteResult::Failed(Failure::DiskFull { shard: SHARD }));
        tally.on_result(
            2,
            WriteResult::Failed(Failure::Unknown { shard: SHARD, reason: "x".into() }),
        );
        assert_eq!(tally.response(true).unwrap_err().code(), Code::OutcomeUnknown);
        let mut tally = Tally::default();
        tally.on_result(
            1,
            WriteResult::Failed(Failure::Overloaded { shard: SHARD, retry_after_ms: 9 }),
        );
        assert_eq!(tally.response(true).unwrap_err().code(), Code::Overloaded);
    }

    #[test]
    fn a_lost_batch_fails_the_request_so_the_ingester_can_isolate_the_cause() {
        let mut tally = Tally::default();
        tally.on_result(1, done());
        tally.on_lost_batch();
        assert_eq!(tally.response(true).unwrap_err().code(), Code::Internal);
    }

    #[test]
    fn all_invalid_messages_are_an_error_unless_the_client_reads_each_line() {
        let tally = || {
            let mut tally = Tally::default();
            tally.on_result(2, WriteResult::Verdict(Verdict::TooOld));
            tally.reject(1, ApiError::new(Code::BadJson, "x"));
            tally
        };
        tally().response(true).expect("the request itself was fine");
        assert_eq!(tally().rejected.iter().len(), 2);
        assert_eq!(tally().response(false).unwrap_err().code(), Code::BadJson);
        let mut busy = tally();
        busy.on_result(3, WriteResult::Verdict(Verdict::Busy));
        assert!(busy.response(false).is_ok(), "it is recorded");
        assert!(Tally::default().response(false).is_ok(), "the request was empty");
    }
}

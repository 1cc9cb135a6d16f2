//! Decides how to handle each message based on the router's response.

use std::collections::BTreeSet;

use platbook_client::answer::{BulkAnswer, Rejection};
use platbook_client::error::chain;
use platbook_client::{Error, WriteError};
use platbook_protocol::problem::{Code, ErrorClass};

/// How to continue with one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is durable: delete it from the queue.
    Done,
    /// A newer message of the same listing is unfinished: retry soon.
    Busy,
    /// The store could not accept it, but the message is valid: retry.
    Later,
    /// It failed, and may be the cause: retry a limited number of times.
    Failed { code: String, detail: String },
    /// It is invalid: quarantine it.
    Refused { code: String, detail: String },
}

/// Returns verdicts for `count` lines in order, or `None` if the response is not from a router.
pub(super) fn from_response(response: &BulkAnswer, count: usize) -> Option<Vec<Verdict>> {
    response.covers(count).then(|| verdicts(response, count))
}

fn verdicts(response: &BulkAnswer, count: usize) -> Vec<Verdict> {
    let mut verdicts = vec![Verdict::Done; count];
    let mut put = |line: u64, verdict: Verdict| {
        let index = line.checked_sub(1).and_then(|index| usize::try_from(index).ok());
        if let Some(place) = index.and_then(|index| verdicts.get_mut(index)) {
            *place = verdict;
        }
    };
    response.busy.iter().for_each(|line| put(*line, Verdict::Busy));
    response.rejected.iter().for_each(|rejection| put(rejection.line, of_rejection(rejection)));
    verdicts
}

fn of_rejection(rejection: &Rejection) -> Verdict {
    let Rejection { code, detail, .. } = rejection.clone();
    match Code::try_parse(&code) {
        // This message may have triggered the internal error.
        Some(Code::Internal) | None => Verdict::Failed { code, detail },
        // The timestamp comes from the queue, so it is the router's clock that is wrong.
        Some(Code::SentInFuture) => Verdict::Later,
        Some(known) => match known.class() {
            ErrorClass::Message => Verdict::Refused { code, detail },
            ErrorClass::Service => Verdict::Later,
            ErrorClass::Request | ErrorClass::State => Verdict::Failed { code, detail },
        },
    }
}

/// Returns verdicts for a failed request if its error reports all `count` lines. In that case the
/// router is available and perhaps only one shard is not, so the batch must not block messages for
/// other shards.
pub(super) fn of_each_line(error: &WriteError, count: usize) -> Option<Vec<Verdict>> {
    let response = &error.problem()?.lines;
    let lines: BTreeSet<u64> =
        response.rejected.iter().map(|one| one.line).chain(response.busy.iter().copied()).collect();
    (count > 0 && lines.into_iter().eq(1..=count as u64)).then(|| verdicts(response, count))
}

/// How to handle a batch whose request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// Its messages are not the cause: send the same batch again.
    Retry,
    /// One of them may be the cause: send smaller batches.
    Suspicious { code: String, detail: String },
}

/// Distinguishes an unavailable or overloaded router from one that cannot handle the batch.
pub(super) fn of_error(error: &WriteError) -> Failure {
    let suspicious = |code: &str| Failure::Suspicious {
        code: if code.is_empty() { "internal".to_string() } else { code.to_string() },
        detail: chain(error),
    };
    match error {
        WriteError::NotDone(Error::Refused(problem)) => {
            match Code::try_parse(&problem.code).map(Code::class) {
                Some(ErrorClass::Service) => Failure::Retry,
                // Credentials, redirects and a router's clock are independent of the messages.
                _ if matches!(problem.status, 300..=399 | 401 | 403) => Failure::Retry,
                _ if problem.is(Code::SentInFuture) => Failure::Retry,
                Some(ErrorClass::Message | ErrorClass::Request | ErrorClass::State) | None => {
                    suspicious(&problem.code)
                }
            }
        }
        WriteError::Unknown(_) => match error.problem() {
            Some(problem) if problem.status == 500 => suspicious(&problem.code),
            // The router has refused the batch after it may have applied a part.
            Some(problem) if matches!(problem.status, 400 | 413) => suspicious(&problem.code),
            Some(_) | None => Failure::Retry,
        },
        WriteError::NotDone(_) => Failure::Retry,
    }
}

#[cfg(test)]
mod tests {
    use platbook_client::{AttemptError, Problem, UnknownOutcome};

    use super::*;

    fn rejection(line: u64, code: &str) -> Rejection {
        Rejection { line, code: code.into(), detail: "d".into() }
    }

    #[test]
    fn each_line_gets_its_own_verdict() {
        let rejected = ["too_old", "shard_unavailable", "internal", "sent_in_future", "new_code"];
        let rejected = rejected.iter().zip(3..).map(|(code, line)| rejection(line, code));
        let response = BulkAnswer {
            applied: 1,
            busy: vec![2],
            rejected: rejected.collect(),
            ..BulkAnswer::default()
        };
        let names: Vec<&str> = from_response(&response, 7)
            .expect("it accounts for all lines")
            .iter()
            .map(|verdict| match verdict {
                Verdict::Done => "done",
                Verdict::Busy => "busy",
                Verdict::Later => "later",
                Verdict::Failed { .. } => "failed",
                Verdict::Refused { .. } => "refused",
            })
            .collect();
        assert_eq!(names, ["done", "busy", "refused", "later", "failed", "later", "failed"]);
    }

    /// Regression test: any success status counted as done, and the messages were deleted.
    #[test]
    fn an_answer_that_does_not_account_for_every_line_is_not_from_a_router() {
        let response = |applied, busy: &[u64]| {
            let busy = busy.to_vec();
            from_response(&BulkAnswer { applied, busy, ..BulkAnswer::default() }, 3)
        };
        assert_eq!(response(0, &[]), None);
        assert_eq!(response(3, &[]), Some(vec![Verdict::Done; 3]));
        assert!(response(1, &[0, 99]).is_some(), "unknown line numbers are ignored");
    }

    #[test]
    fn a_router_that_accounts_for_each_line_is_available() {
        let failed = |lines: &[u64]| {
            let mut problem = Problem::new(503, "shard_unavailable", "");
            let rejected = lines.iter().map(|line| rejection(*line, "shard_unavailable"));
            problem.lines.rejected = rejected.collect();
            WriteError::Unknown(UnknownOutcome::new(1, AttemptError::Answered(Box::new(problem))))
        };
        assert_eq!(of_each_line(&failed(&[2, 1]), 2), Some(vec![Verdict::Later; 2]));
        assert_eq!(of_each_line(&failed(&[2]), 2), None, "the outcome of the first is unknown");
        assert_eq!(of_each_line(&failed(&[]), 2), None);
    }

    #[test]
    fn internal_errors_implicate_the_batch_but_timeouts_do_not() {
        let problem = |status, code: &str| Problem::new(status, code, "");
        let unknown = |status, code: &str| {
            let last = AttemptError::Answered(Box::new(problem(status, code)));
            WriteError::Unknown(UnknownOutcome::new(1, last))
        };
        assert_eq!(of_error(&unknown(504, "outcome_unknown")), Failure::Retry);
        assert!(matches!(of_error(&unknown(500, "internal")), Failure::Suspicious { .. }));
        assert!(matches!(of_error(&unknown(413, "body_too_large")), Failure::Suspicious { .. }));
        let refused = |status, code: &str| WriteError::NotDone(Error::from(problem(status, code)));
        assert_eq!(of_error(&refused(507, "disk_full")), Failure::Retry);
        assert_eq!(of_error(&refused(403, "forbidden")), Failure::Retry);
        assert_eq!(of_error(&refused(301, "")), Failure::Retry);
        assert_eq!(of_error(&refused(400, "sent_in_future")), Failure::Retry);
        assert!(matches!(of_error(&refused(400, "bad_json")), Failure::Suspicious { .. }));
    }
}

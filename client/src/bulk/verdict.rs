//! Classifies each line of a batch from the router's response.

use platbook_protocol::problem::Code;

use crate::answer::{BulkAnswer, Rejection};
use crate::problem::Problem;

/// The outcome of one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    /// Send it again.
    Retry {
        /// Whether the line may have been applied.
        may_have_applied: bool,
    },
    /// The line was permanently rejected.
    Refused(Problem),
}

/// Verdicts on `count` lines, in their order.
pub(super) fn verdicts(response: &BulkAnswer, count: usize) -> Vec<Verdict> {
    let mut verdicts = vec![Verdict::Done; count];
    let mut put = |line: u64, verdict: Verdict| {
        let index = line.checked_sub(1).and_then(|index| usize::try_from(index).ok());
        if let Some(place) = index.and_then(|index| verdicts.get_mut(index)) {
            *place = verdict;
        }
    };
    // The message is recorded and its row may exist. Only the newer message is unfinished.
    response.busy.iter().for_each(|line| put(*line, Verdict::Retry { may_have_applied: true }));
    response.rejected.iter().for_each(|rejection| put(rejection.line, of_rejection(rejection)));
    verdicts
}

fn of_rejection(rejection: &Rejection) -> Verdict {
    let Rejection { code, detail, .. } = rejection;
    let known = Code::try_parse(code);
    match known {
        Some(code) if code.retryable() => Verdict::Retry { may_have_applied: false },
        Some(Code::OutcomeUnknown | Code::Internal) => Verdict::Retry { may_have_applied: true },
        Some(_) | None => {
            Verdict::Refused(Problem::new(known.map_or(0, Code::status), code, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::problem::ErrorClass;

    use super::*;

    fn rejection(line: u64, code: &str) -> Rejection {
        Rejection { line, code: code.into(), detail: "d".into() }
    }

    #[test]
    fn each_line_gets_its_own_verdict() {
        let codes = ["no_id", "shard_unavailable", "outcome_unknown", "code_of_a_later_version"];
        let response = BulkAnswer {
            applied: 2,
            busy: vec![2, 0, 99],
            rejected: codes.iter().zip(3..).map(|(code, line)| rejection(line, code)).collect(),
            ..BulkAnswer::default()
        };
        let verdicts = verdicts(&response, 7);
        let again = |may_have_applied| Verdict::Retry { may_have_applied };
        assert_eq!(verdicts[..2], [Verdict::Done, again(true)]);
        assert!(matches!(&verdicts[2], Verdict::Refused(problem) if problem.is(Code::NoId)));
        assert_eq!(verdicts[3..5], [again(false), again(true)]);
        assert!(matches!(&verdicts[5], Verdict::Refused(problem) if problem.status == 0));
        assert_eq!(verdicts[6], Verdict::Done);
    }

    #[test]
    fn invalid_messages_are_never_retried() {
        for &code in Code::ALL {
            let verdict = of_rejection(&rejection(1, code.as_str()));
            let is_refused = matches!(verdict, Verdict::Refused(_));
            assert!(is_refused || code.class() == ErrorClass::Service, "{code}");
        }
    }
}

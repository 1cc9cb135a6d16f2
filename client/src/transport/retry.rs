//! Decides whether and when to retry a call.
//!
//! A failure is either permanent or retryable. Once any attempt may have applied a write, the write
//! can end only as successful or unknown, regardless of how later attempts fail.

use std::time::Duration;

use platbook_protocol::backoff::{Backoff, jitter};
use tokio::time::{Instant, sleep};

use crate::error::{AttemptError, Error, UnknownOutcome, WriteError};
use crate::limits;
use crate::problem::Problem;

/// How an attempt failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Sending it again would fail the same way.
    Final {
        error: Error,
        /// Whether a part of it may have been carried out.
        may_have_applied: bool,
    },
    /// Another attempt may succeed.
    Retry {
        last: AttemptError,
        /// Whether this one may have been carried out.
        may_have_applied: bool,
        /// The router's `Retry-After` delay.
        after: Option<Duration>,
    },
}

impl Failure {
    /// The attempt had no effect; another one may succeed.
    pub(crate) fn again(last: AttemptError) -> Failure {
        Failure::Retry { last, may_have_applied: false, after: None }
    }

    /// The attempt may have been carried out; another one may succeed.
    pub(crate) fn in_doubt(last: AttemptError) -> Failure {
        Failure::Retry { last, may_have_applied: true, after: None }
    }

    /// Whether it may have been carried out.
    pub(crate) fn may_have_applied(&self) -> bool {
        match self {
            Failure::Final { may_have_applied, .. } | Failure::Retry { may_have_applied, .. } => {
                *may_have_applied
            }
        }
    }
}

/// The final state of a call that did not succeed.
#[derive(Clone, Debug)]
pub(crate) struct Stopped {
    end: End,
    attempts: u32,
    /// Whether some attempt may have been carried out.
    may_have_applied: bool,
    deadline: Duration,
}

#[derive(Clone, Debug)]
enum End {
    Final(Error),
    OutOfTime(AttemptError),
}

impl Stopped {
    /// Creates the state of a call that was rejected on its first attempt.
    pub(crate) fn by_refusal(problem: Problem) -> Stopped {
        let end = End::Final(Error::Refused(Box::new(problem)));
        Stopped { end, attempts: 1, may_have_applied: false, deadline: Duration::ZERO }
    }

    /// Converts to the error of a read.
    pub(crate) fn of_read(self) -> Error {
        let Stopped { end, attempts, deadline, .. } = self;
        match end {
            End::Final(error) => error,
            End::OutOfTime(last) => Error::Unavailable { deadline, attempts, last },
        }
    }

    /// Converts to the error of a write.
    pub(crate) fn of_write(self) -> WriteError {
        let attempts = self.attempts;
        match (self.may_have_applied, self.end) {
            (true, End::OutOfTime(last)) => UnknownOutcome { attempts, last, write: None }.into(),
            // This rejection does not rule out that an earlier attempt was applied.
            (true, End::Final(Error::Refused(problem))) => {
                let last = AttemptError::Answered(problem);
                UnknownOutcome { attempts, last, write: None }.into()
            }
            (may_have_applied, end) => Stopped { may_have_applied, end, ..self }.of_read().into(),
        }
    }

    /// Converts to the error of one write in a batch. `may_have_applied` refers to that write.
    pub(crate) fn of_one(&self, may_have_applied: bool) -> WriteError {
        let Stopped { end, attempts, deadline, .. } = self.clone();
        Stopped { end, attempts, deadline, may_have_applied }.of_write()
    }
}

/// The retry state of one call.
#[derive(Debug)]
pub(crate) struct Retry {
    deadline: Duration,
    /// The time after which no new attempt starts.
    ends: Instant,
    attempts: u32,
    backoff: Backoff,
    may_have_applied: bool,
}

impl Retry {
    pub(crate) fn new(deadline: Duration) -> Retry {
        let ends = Instant::now() + deadline;
        let backoff = Backoff::new(limits::BACKOFF_MIN, limits::BACKOFF_MAX);
        Retry { deadline, ends, attempts: 0, backoff, may_have_applied: false }
    }

    /// Returns the time at which a running attempt times out.
    pub(crate) fn until(&self) -> Instant {
        self.ends + limits::RESPONSE_GRACE
    }

    /// Sleeps until the next attempt, or returns the final error if there will be none.
    pub(crate) async fn pause(&mut self, failure: Failure) -> Result<(), Stopped> {
        let pause = self.decide(failure, Instant::now(), rand::random())?;
        sleep(pause).await;
        Ok(())
    }

    /// Returns the delay before the next attempt. `random`, from 0 to 1, sets the jitter.
    fn decide(&mut self, failure: Failure, now: Instant, random: f64) -> Result<Duration, Stopped> {
        self.attempts += 1;
        let (last, after) = match failure {
            Failure::Final { error, may_have_applied } => {
                self.may_have_applied |= may_have_applied;
                return Err(self.stopped(End::Final(error)));
            }
            Failure::Retry { last, may_have_applied, after } => {
                self.may_have_applied |= may_have_applied;
                (last, after)
            }
        };
        let delay = self.backoff.next_delay(random);
        let pause = after.map_or(delay, |after| jitter(after.min(limits::BACKOFF_MAX), random));
        if now + pause >= self.ends {
            return Err(self.stopped(End::OutOfTime(last)));
        }
        let error = crate::error::chain(&last);
        tracing::debug!(attempt = self.attempts, ?pause, error, "retrying");
        Ok(pause)
    }

    fn stopped(&self, end: End) -> Stopped {
        let Retry { deadline, attempts, may_have_applied, .. } = *self;
        Stopped { end, attempts, may_have_applied, deadline }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn late() -> AttemptError {
        AttemptError::Late { endpoint: "http://a".to_string() }
    }

    fn refused() -> Failure {
        let error = Error::Refused(Box::default());
        Failure::Final { error, may_have_applied: false }
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_up_to_a_limit_with_jitter() {
        let mut retry = Retry::new(Duration::from_secs(3_600));
        let now = Instant::now();
        let mut pause =
            |random| retry.decide(Failure::again(late()), now, random).expect("no final error");
        assert_eq!(pause(1.0), limits::BACKOFF_MIN);
        assert_eq!(pause(0.0), limits::BACKOFF_MIN);
        assert_eq!(pause(1.0), limits::BACKOFF_MIN * 4);
        assert_eq!((0..20).map(|_| pause(1.0)).max(), Some(limits::BACKOFF_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_is_honoured_up_to_the_backoff_limit() {
        let mut retry = Retry::new(Duration::from_secs(3_600));
        let mut pause = |seconds| {
            let after = Some(Duration::from_secs(seconds));
            let failure = Failure::Retry { last: late(), may_have_applied: false, after };
            retry.decide(failure, Instant::now(), 1.0).expect("no final error")
        };
        assert_eq!(pause(1), Duration::from_secs(1));
        assert_eq!(pause(600), limits::BACKOFF_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn once_in_doubt_a_write_ends_as_unknown_and_a_read_does_not() {
        for is_out_of_time in [false, true] {
            let mut stops = (0..2).map(|_| {
                let mut retry = Retry::new(Duration::from_secs(1));
                let now = Instant::now();
                retry.decide(Failure::in_doubt(late()), now, 1.0).expect("no final error");
                let next = if is_out_of_time { Failure::again(late()) } else { refused() };
                let now = if is_out_of_time { now + Duration::from_secs(1) } else { now };
                retry.decide(next, now, 1.0).expect_err("stops")
            });
            let write = stops.next().expect("two").of_write();
            assert!(matches!(&write, WriteError::Unknown(unknown) if unknown.attempts == 2));
            let read = stops.next().expect("two").of_read();
            let expected = matches!(read, Error::Unavailable { attempts: 2, .. });
            assert_eq!(expected, is_out_of_time, "{read:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_is_definite_if_no_attempt_is_in_doubt() {
        let mut retry = Retry::new(Duration::from_secs(1));
        let now = Instant::now();
        retry.decide(Failure::again(late()), now, 1.0).expect("no final error");
        let stopped = retry.decide(refused(), now, 1.0).expect_err("stops");
        assert!(matches!(stopped.of_write(), WriteError::NotDone(Error::Refused(_))));
    }
}

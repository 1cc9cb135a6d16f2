//! The points that a series must reach, which no wrong clock can move for longer than it is wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use platbook_client::changes::Start;
use platbook_client::{Client, Seq, ShardId, Token};
use platbook_protocol::TimeMs;
use platbook_runtime::{SinkError, decode_token};

const TIMEOUT: Duration = Duration::from_secs(10);
const NEVER: TimeMs = TimeMs(u64::MAX);

/// The latest change of each shard at some moment.
#[derive(Clone, Debug)]
pub(crate) struct Newest(BTreeMap<ShardId, Seq>);

impl Newest {
    pub(crate) async fn fetch(client: &Client) -> Result<Newest, SinkError> {
        let request = client.changes().from(Start::Now).without_bodies().until_now();
        let mut changes = request.give_up_after(TIMEOUT).follow().map_err(SinkError::fatal)?;
        while changes.try_next().await?.is_some() {}
        let token = changes.token().as_ref().and_then(decode_token);
        let token = token.context("the store sent no position").map_err(SinkError::Transient)?;
        Ok(Newest(token.shards.iter().map(|(shard, at)| (*shard, at.seq())).collect()))
    }

    /// Returns whether a stream at `token` has delivered all these changes.
    pub(crate) fn is_covered_by(&self, token: &Token) -> bool {
        let Some(token) = decode_token(token) else { return false };
        self.0.iter().all(|(shard, seq)| {
            token.shards.get(shard).is_some_and(|at| at.cursor().is_none() && at.seq() >= *seq)
        })
    }
}

/// The point that a series must cover before its writer returns. It can be set during the run.
#[derive(Clone, Debug)]
pub(crate) struct Until {
    time: Arc<AtomicU64>,
    /// Whether the files must also hold the changes that the shards have when the writer starts.
    pub(crate) needs_newest: bool,
}

impl Default for Until {
    /// Never reached.
    fn default() -> Until {
        Until::at(NEVER)
    }
}

impl Until {
    pub(crate) fn at(time: TimeMs) -> Until {
        Until { time: Arc::new(AtomicU64::new(time.0)), needs_newest: false }
    }

    /// The shards' present sequence numbers, and the first cluster time that the writer learns.
    pub(crate) fn now() -> Until {
        Until { needs_newest: true, ..Until::at(TimeMs(NEVER.0 - 1)) }
    }

    pub(crate) fn set(&self, time: TimeMs) {
        self.time.store(time.0, Ordering::Relaxed);
    }

    pub(crate) fn is_reached(&self, time: TimeMs) -> bool {
        time.0 >= self.time.load(Ordering::Relaxed)
    }

    /// Returns whether a time has been set, and `time` is earlier.
    pub(crate) fn is_awaited(&self, time: TimeMs) -> bool {
        self.is_reached(TimeMs(NEVER.0 - 1)) && !self.is_reached(time)
    }

    /// Lowers an awaited time to the cluster time `now`. It is always a moment of the past.
    pub(crate) fn limit_to(&self, now: TimeMs) {
        if self.is_awaited(now) {
            self.set(now);
        }
    }
}

/// Whether current rows have replaced individual changes since the last restorable file. No time
/// between that file and the reading of the rows can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replaced {
    No,
    /// The rows have just been read.
    Recently,
    /// The rows were read before this cluster time.
    Before(TimeMs),
    /// The stream has passed that time, so the next file is restorable.
    Passed,
}

impl Replaced {
    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Replaced::Recently | Replaced::Before(_))
    }

    /// Takes a resolved time of the stream.
    pub(crate) fn resolve(&mut self, resolved: TimeMs) {
        if matches!(*self, Replaced::Before(time) if time <= resolved) {
            *self = Replaced::Passed;
        }
    }

    /// Takes the cluster time, which is later than all rows that have been read.
    pub(crate) fn limit_to(&mut self, now: TimeMs) {
        match *self {
            Replaced::Recently => *self = Replaced::Before(now),
            Replaced::Before(time) => *self = Replaced::Before(time.min(now)),
            Replaced::No | Replaced::Passed => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;
    use platbook_protocol::token::{self, Position};

    use super::*;

    #[test]
    fn times_that_a_wrong_clock_gave_are_not_awaited_after_its_correction() {
        let (mut replaced, until, never) = (Replaced::Recently, Until::now(), Until::default());
        for now in [86_400_000, 50, 60].map(TimeMs) {
            replaced.limit_to(now);
            until.limit_to(now);
            never.limit_to(now);
        }
        for (resolved, is_reached) in [(49, false), (50, true)] {
            replaced.resolve(TimeMs(resolved));
            assert_eq!(replaced == Replaced::Passed, is_reached);
            assert_eq!(until.is_reached(TimeMs(resolved)), is_reached);
            assert!(!never.is_reached(TimeMs(86_400_000)));
        }
    }

    #[test]
    fn the_newest_changes_are_covered_only_after_the_snapshot() {
        let newest = Newest([(ShardId(1), Seq(7))].into());
        for (position, is_covered) in [
            (Position::State { seq: Seq(7), cursor: Vec::new() }, false),
            (Position::Follow { seq: Seq(6) }, false),
            (Position::Follow { seq: Seq(7) }, true),
        ] {
            let shards = [(ShardId(1), position)].into();
            let token = token::Token { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards };
            assert_eq!(newest.is_covered_by(&token.encode().unwrap().into()), is_covered);
        }
    }
}

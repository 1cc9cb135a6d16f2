//! Model parameters: the messages for one ID, the allowed actions and the rule to disable.

use platbook_protocol::oracle::{FinalState, Oracle};
use platbook_protocol::register::{Message, Recreate, Upsert, Version};
use platbook_protocol::row::MARKER_RETENTION_MS;
use platbook_protocol::{Digest, TimeMs, Zip};

use crate::model::corrections::{corrected, is_future};

/// Maximum messages per configuration.
pub(crate) const MESSAGES_MAX: usize = 4;
/// The ZIPs in the model.
pub(crate) const ZIPS: [Zip; 3] =
    [Zip::Code(*b"00000"), Zip::Code(*b"00001"), Zip::Code(*b"00002")];
/// The clock step, which is long enough for every tombstone to expire.
pub(crate) const TICK_MS: u64 = 2 * MARKER_RETENTION_MS;
/// The initial time, high enough that a lagging clock stays above zero.
pub(crate) const START_MS: u64 = 100 * TICK_MS;
/// A small skew, so that timestamps a few milliseconds apart can exceed it.
pub(crate) const SKEW_MS: u64 = 5;
/// The register horizon after a register is collected.
pub(crate) const FRESH: TimeMs = TimeMs(1000);

/// One rule of the protocol, switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    /// A superseded message is acknowledged without checking the winner's row.
    StaleIsNotChecked,
    /// A row with the same body counts as written, regardless of its revision.
    SameBodyCountsAsWritten,
    /// An erase leaves no tombstone.
    EraseWithoutMarker,
    /// A tombstone exempts a write from the horizon.
    MarkerExempts,
    /// Writes never expire.
    NothingExpires,
    /// The other ZIPs are erased before the target is written.
    EraseBeforeWrite,
    /// A write that meets a newer row is acknowledged without its erases.
    SupersededIsNotErased,
    /// The revision is the proposer's clock alone.
    RevisionByClockAlone,
    /// A duplicate upsert is written even if the decision requires no write.
    RepeatObeysTheMessage,
    /// `Settle` does not check that its revision is current.
    SettleWithoutRevision,
    /// The reader ignores tombstones.
    ReaderIgnoresMarkers,
    /// The reader accepts a guessed row without comparing it with the register.
    GuessIsBelieved,
    /// The reader accepts a row from before the last delete.
    ReaderIgnoresDeath,
    /// An abandoned plain PUT is never completed.
    HeldIsNotFinished,
    /// A collected ID restarts below its previous revisions.
    FloorOfShardIsForgotten,
    /// A collected ID accepts messages of any age.
    NothingIsTooOld,
    /// An expired write is readmitted without raising its revision to the horizon.
    FloorIsForgotten,
    /// `Deliver` does not erase the previous ZIPs.
    OnlyTheTargetIsWritten,
    /// A row that keeps its body gets a new revision without a change event.
    SameBodyIsNoChange,
    /// A message that repeats the register's listing is acknowledged without checking the row.
    UnchangedIsNotChecked,
    /// The repair leaves future times in the register.
    FutureIsKept,
    /// The repair lowers future times below those of earlier messages.
    LoweredToThePast,
}

/// A message and its delivery mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sending {
    pub(crate) message: Message,
    /// A plain PUT: delivered once, its body held by the register.
    pub(crate) hold: bool,
}

/// The parameters of one exploration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) name: &'static str,
    pub(crate) sendings: Vec<Sending>,
    pub(crate) recreate: Recreate,
    pub(crate) routers: usize,
    /// The number of redeliveries of already acknowledged messages.
    pub(crate) copies: u8,
    pub(crate) ticks: u8,
    /// Whether a step's response may be lost, which causes a retry.
    pub(crate) repeats: bool,
    pub(crate) sweeper: bool,
    /// How many of the ZIPs are used.
    pub(crate) zips: usize,
    /// The number of leading ZIPs in the register's shard. Messages that affect only these can be
    /// delivered in one command.
    pub(crate) zips_here: usize,
    /// The register of a dead listing may be collected, once.
    pub(crate) collects: bool,
    /// Routers may crash.
    pub(crate) crashes: bool,
    /// The number of sequential reads by ID.
    pub(crate) reads: u8,
    /// Whether a read may fetch the row of any ZIP before the register.
    pub(crate) guesses: bool,
    /// Whether an upsert may also be delivered without its body.
    pub(crate) digests: bool,
    /// How far the clock of the register's shard lags behind the row shards.
    pub(crate) lag_ms: u64,
    pub(crate) mutation: Option<Mutation>,
    /// The expected final state for each bit set of admitted messages.
    pub(crate) final_states: Vec<FinalState>,
}

impl Config {
    /// Creates a configuration with two routers, one redelivery and one clock tick.
    pub(crate) fn new(name: &'static str, messages: &[Message]) -> Config {
        assert!(messages.len() <= MESSAGES_MAX);
        let sendings = messages.iter().map(|m| Sending { message: *m, hold: false }).collect();
        let mut config = Config {
            name,
            sendings,
            recreate: Recreate::BothClocks,
            routers: 2,
            copies: 1,
            ticks: 1,
            repeats: false,
            sweeper: false,
            zips: zips_of(messages),
            zips_here: 0,
            collects: false,
            crashes: true,
            reads: 0,
            guesses: false,
            digests: false,
            lag_ms: 0,
            mutation: None,
            final_states: Vec::new(),
        };
        config.foresee();
        config
    }

    pub(crate) fn copies(self, copies: u8) -> Config {
        Config { copies, ..self }
    }

    pub(crate) fn ticks(self, ticks: u8) -> Config {
        Config { ticks, ..self }
    }

    pub(crate) fn routers(self, routers: usize) -> Config {
        Config { routers, ..self }
    }

    pub(crate) fn reads(self, reads: u8) -> Config {
        Config { reads, ..self }
    }

    pub(crate) fn guesses(self) -> Config {
        Config { guesses: true, ..self }
    }

    pub(crate) fn digests(self) -> Config {
        Config { digests: true, ..self }
    }

    pub(crate) fn at_once(self, zips_here: usize) -> Config {
        Config { zips_here, ..self }
    }

    pub(crate) fn repeats(self) -> Config {
        Config { repeats: true, ..self }
    }

    pub(crate) fn steady(self) -> Config {
        Config { crashes: false, ..self }
    }

    pub(crate) fn collects(self) -> Config {
        Config { collects: true, ..self }
    }

    pub(crate) fn lag(self, ticks: u64) -> Config {
        Config { lag_ms: ticks * TICK_MS, ..self }
    }

    pub(crate) fn queue_time(self) -> Config {
        let mut config = Config { recreate: Recreate::QueueTime, ..self };
        config.foresee();
        config
    }

    /// The message with this index is a plain PUT or DELETE.
    pub(crate) fn hold(mut self, index: usize) -> Config {
        self.sendings[index].hold = true;
        self.sweeper = true;
        self
    }

    pub(crate) fn without(self, rule: Mutation) -> Config {
        Config { mutation: Some(rule), ..self }
    }

    pub(crate) fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(crate) fn may_send_digest(&self, index: usize) -> bool {
        let Sending { message, hold } = self.sendings[index];
        self.digests && !hold && matches!(message, Message::Upsert(_))
    }

    pub(crate) fn has_future_times(&self) -> bool {
        self.sendings.iter().any(|sending| is_future(sending.message))
    }

    fn foresee(&mut self) {
        let final_states = (0..1_usize << self.sendings.len()).map(|set| {
            let mut oracle = Oracle::new(SKEW_MS, self.recreate);
            for (index, sending) in self.sendings.iter().enumerate() {
                if set & (1 << index) != 0 {
                    oracle.observe("id", corrected(sending.message));
                }
            }
            oracle.final_state_of("id")
        });
        self.final_states = final_states.collect();
    }
}

fn zips_of(messages: &[Message]) -> usize {
    let last = messages.iter().filter_map(|message| match message {
        Message::Upsert(upsert) => ZIPS.iter().position(|zip| *zip == upsert.zip),
        Message::Delete { .. } => None,
    });
    last.max().map_or(0, |last| last + 1)
}

/// Builds an upsert. As in production, the digest covers the ZIP, `modified` and body.
pub(crate) fn upsert(modified: u64, sent: u64, zip: usize, body: u8) -> Message {
    let mut digest = [0; 16];
    digest[0] = body;
    digest[1] = zip as u8;
    digest[2] = modified as u8;
    let digest = Digest(digest);
    let version =
        Version { modified: TimeMs(modified), sent: TimeMs(sent), digest, zoneless: false };
    Message::Upsert(Upsert { version, zip: ZIPS[zip] })
}

/// A delete.
pub(crate) fn delete(sent: u64) -> Message {
    Message::Delete { sent: TimeMs(sent) }
}

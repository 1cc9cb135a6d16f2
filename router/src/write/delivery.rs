//! A message to write, and how it is to be admitted.

use bytes::Bytes;
use platbook_parser::Prepared;
use platbook_protocol::Revision;
use platbook_protocol::command::Condition;
use platbook_protocol::conditional::WriteKey;
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::vetting::{Policy, Vetting};

/// One message to write.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    /// The message.
    pub(crate) prepared: Prepared,
    /// The listing's JSON, if its frame is still empty. This requires `keep_body` to be unset.
    pub(crate) uncompressed: Option<Bytes>,
    /// The revision that the caller wants to replace.
    pub(crate) if_match: Option<Revision>,
    /// Whether the register keeps the body until the write is settled, because the caller might
    /// never send it again.
    pub(crate) keep_body: bool,
    /// Any special treatment.
    pub(crate) mode: Mode,
    /// Whether history may date the message by its send time.
    pub(crate) is_dated: bool,
    /// How an upsert is compared with the stored listing.
    pub(crate) vetting: Option<Vetting>,
    /// How far this router lets a send time be ahead, if that is further than shards assume.
    pub(crate) leeway_ms: Option<u64>,
}

/// How a message is admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Its timestamps decide.
    Plain,
    /// It is a conditional write, whose retries have this key.
    Keyed(WriteKey),
    /// The router chose its send time, which stands for "now". It must therefore follow every
    /// completed write, even one that a clock slightly ahead has stamped.
    Immediate,
    /// It repeats the stored listing, to give it at least this revision.
    Republish(Revision),
    /// It is an upsert without its body, and succeeds only if no row needs to be written.
    Digest,
}

impl Delivery {
    /// Creates an unconditional delivery of a compressed message.
    pub(crate) fn new(prepared: Prepared, keep_body: bool) -> Delivery {
        Delivery {
            prepared,
            uncompressed: None,
            if_match: None,
            keep_body,
            mode: Mode::Plain,
            is_dated: true,
            vetting: None,
            leeway_ms: None,
        }
    }

    /// Creates the delivery of an upsert that has no body.
    pub(crate) fn if_unchanged(prepared: Prepared) -> Delivery {
        let if_match = Some(Condition::Unchanged.to_if_match());
        Delivery { if_match, mode: Mode::Digest, ..Delivery::new(prepared, false) }
    }

    /// Adds the sketch of an upsert.
    pub(crate) fn vetted(self, sketch: Option<Sketch>, policy: Policy) -> Delivery {
        Delivery { vetting: sketch.map(|sketch| Vetting { sketch, policy }), ..self }
    }
}

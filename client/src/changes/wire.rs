//! Parses the NDJSON events and control lines of `GET /v1/changes`.

use platbook_protocol::{ListingId, Revision, Seq, ShardId, TimeMs, Zip};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::event::{Change, ChangeOp, FilterTransition, Late, ListingSummary};
use crate::error::{Source, source};
use crate::listing::Listing;
use crate::token::Token;

/// A parsed line.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Line {
    Change(Box<Change>),
    Late(Box<Late>),
    Control(Control),
}

/// A control line: the position of the reader, not a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// An inclusive range of changes that the filter excluded.
    Skip { shard: ShardId, first: Seq, last: Seq },
    /// The position after all delivered events, and the resolved timestamp if there is one.
    Token { token: Token, at: Option<TimeMs> },
    /// The snapshot is complete.
    StateEnd { token: Token },
    /// A snapshot begins.
    StateBegin { token: Option<Token> },
    /// A snapshot of one shard begins.
    ShardBegin { shard: ShardId },
    /// The snapshot of one shard is complete.
    ShardEnd { shard: ShardId },
    /// The stream is not live and has delivered its last change.
    End { token: Token },
    /// The group has assigned other shards to this member.
    Reassigned { token: Token },
    /// All changes of a shard up to this time are delivered.
    ShardResolved { shard: ShardId, at: TimeMs },
    /// Changes that the reader has not read will soon be deleted.
    TrimmingSoon { shard: ShardId },
    /// State rows replace this inclusive range of changes.
    CatchUp { shard: ShardId, first: Seq, last: Seq },
}

#[derive(Deserialize)]
struct Event<'a> {
    shard: ShardId,
    #[serde(deserialize_with = "decimal")]
    seq: u64,
    /// Absent from snapshot rows.
    #[serde(default, deserialize_with = "decimal")]
    prev: u64,
    op: Op,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    filter: Option<FilterTransition>,
    id: String,
    zip: String,
    #[serde(deserialize_with = "decimal")]
    revision: u64,
    #[serde(default)]
    at: u64,
    #[serde(default)]
    before: Option<ListingSummary>,
    #[serde(default)]
    changed: Vec<String>,
    #[serde(default)]
    moved_to: Option<String>,
    #[serde(default, borrow)]
    listing: Option<&'a RawValue>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Upsert,
    Delete,
}

/// Parses a line. Returns `None` for control lines that this version ignores or does not know.
pub(super) fn read(line: &[u8]) -> Result<Option<Line>, Source> {
    #[derive(Deserialize)]
    struct Kind {
        #[serde(default)]
        control: Option<String>,
    }
    let kind: Kind = serde_json::from_slice(line).map_err(source)?;
    match kind.control {
        None => read_event(line).map(Some),
        Some(name) => Ok(read_control(&name, line)?.map(Line::Control)),
    }
}

fn read_event(line: &[u8]) -> Result<Line, Source> {
    let event: Event<'_> = serde_json::from_slice(line).map_err(source)?;
    let zip = |text: String| Zip::try_from(text).map_err(source);
    let listing = |raw: &RawValue| Listing::new(raw.get().to_string().into());
    let what = match (event.op, event.moved_to) {
        (Op::Upsert, _) => ChangeOp::Upsert(event.listing.map(listing)),
        (Op::Delete, None) => ChangeOp::Delete,
        (Op::Delete, Some(to)) => ChangeOp::MovedTo(zip(to)?),
    };
    Ok(Line::Change(Box::new(Change {
        shard: event.shard,
        seq: Seq(event.seq),
        what,
        id: ListingId::try_from(event.id).map_err(source)?,
        zip: zip(event.zip)?,
        revision: Revision(event.revision),
        at: TimeMs(event.at),
        before: event.before,
        after: None,
        changed: event.changed,
        prev: Seq(event.prev),
        passage: event.filter,
        is_state: event.reason == "state",
        origin: None,
    })))
}

fn read_control(name: &str, line: &[u8]) -> Result<Option<Control>, Source> {
    #[derive(Deserialize)]
    struct Skipped {
        shard: ShardId,
        #[serde(deserialize_with = "decimal")]
        first: u64,
        #[serde(deserialize_with = "decimal")]
        last: u64,
    }
    #[derive(Deserialize)]
    struct ReportedPosition {
        #[serde(default)]
        token: Option<Token>,
        #[serde(default)]
        at: Option<TimeMs>,
        #[serde(default)]
        shard: Option<ShardId>,
    }
    if name == "skip" {
        let Skipped { shard, first, last } = serde_json::from_slice(line).map_err(source)?;
        return Ok(Some(Control::Skip { shard, first: Seq(first), last: Seq(last) }));
    }
    if name == "catch-up" {
        // The line's token is redundant: the preceding line carried the same one.
        let Skipped { shard, first, last } = serde_json::from_slice(line).map_err(source)?;
        return Ok(Some(Control::CatchUp { shard, first: Seq(first), last: Seq(last) }));
    }
    let ReportedPosition { token, at, shard } = serde_json::from_slice(line).map_err(source)?;
    if let Some(shard) = shard {
        return Ok(match (name, at) {
            ("resolved", Some(at)) => Some(Control::ShardResolved { shard, at }),
            ("resync-begin", _) => Some(Control::ShardBegin { shard }),
            ("state-end", _) => Some(Control::ShardEnd { shard }),
            ("trimming-soon", _) => Some(Control::TrimmingSoon { shard }),
            (_, _) => None,
        });
    }
    Ok(match (name, token) {
        ("end", Some(token)) => Some(Control::End { token }),
        ("reassigned", Some(token)) => Some(Control::Reassigned { token }),
        ("state-end", Some(token)) => Some(Control::StateEnd { token }),
        ("resync-begin", token) => Some(Control::StateBegin { token }),
        ("resolved", Some(token)) => Some(Control::Token { token, at }),
        ("heartbeat", Some(token)) => Some(Control::Token { token, at: None }),
        // The token in an unknown control line may not be a safe resume position.
        (_, _) => None,
    })
}

/// Deserializes a decimal string, which is used for numbers that can exceed 2^53.
fn decimal<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    std::borrow::Cow::<str>::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

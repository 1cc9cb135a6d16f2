//! Encodes events and control lines: as one JSON object each, in a line or a server-sent event, or
//! as records of the binary stream.

use std::sync::Arc;

use platbook_protocol::follow::{ChangeKind, FollowMessage};
use platbook_protocol::frame::{Decompressor, Dictionary, FrameError, FrameHead};
use platbook_protocol::late::stream::{Note, push_noted_record};
use platbook_protocol::records::{self, Record};
use platbook_protocol::summary::Summary;
use platbook_protocol::{Seq, ShardId, TimeMs};
use serde::Serialize;

use super::binary;
use super::late::{LateHead, MessageHead};
use super::select::FilterTransition;
use crate::read::fields::Fields;
use crate::read::summary::ListingSummary;

/// The format of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// One JSON object per line.
    Ndjson,
    /// Server-sent events. Each event's ID is the token that resumes after it.
    Sse,
    /// Records whose listings are still compressed, and the dictionaries that they need.
    Binary,
}

impl Format {
    /// Media type of the response.
    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Format::Ndjson => "application/x-ndjson",
            Format::Sse => "text/event-stream",
            Format::Binary => records::MEDIA_TYPE,
        }
    }
}

/// A control line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    /// A keep-alive.
    Heartbeat,
    /// Every change acknowledged before `at` has been delivered, for one shard or for all.
    Resolved { shard: Option<ShardId>, at: TimeMs },
    /// The snapshot of one shard, or of all shards, is complete.
    StateEnd { shard: Option<ShardId> },
    /// A new snapshot of one shard, or of all shards, begins. Any listing that the consumer holds
    /// and that the snapshot omits no longer exists.
    ResyncBegin { shard: Option<ShardId> },
    /// An inclusive range of changes that the filter excluded.
    Skip { shard: ShardId, first: Seq, last: Seq },
    /// An inclusive range of changes that is replaced by current rows.
    CatchUp { shard: ShardId, first: Seq, last: Seq },
    /// The consumer is close to `oldest`, the oldest retained change.
    TrimmingSoon { shard: ShardId, oldest: Seq },
    /// The next changes are no longer retained. Reconnecting reports where to resume.
    Gone,
    /// The stream is not live and has delivered its last change.
    End,
    /// The member's shard assignment has changed, and it must reconnect.
    Reassigned,
}

impl Control {
    fn name(self) -> &'static str {
        match self {
            Control::Heartbeat => "heartbeat",
            Control::Resolved { .. } => "resolved",
            Control::StateEnd { .. } => "state-end",
            Control::ResyncBegin { .. } => "resync-begin",
            Control::Skip { .. } => "skip",
            Control::CatchUp { .. } => "catch-up",
            Control::TrimmingSoon { .. } => "trimming-soon",
            Control::Gone => "gone",
            Control::End => "end",
            Control::Reassigned => "reassigned",
        }
    }

    fn write(self, token: Option<&str>, out: &mut Vec<u8>) {
        #[derive(Default, Serialize)]
        struct Object<'a> {
            control: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            shard: Option<u32>,
            #[serde(skip_serializing_if = "Option::is_none")]
            first: Option<String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            last: Option<String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            oldest: Option<String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            at: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            token: Option<&'a str>,
        }
        let mut object = Object { control: self.name(), token, ..Object::default() };
        match self {
            Control::Skip { shard, first, last } | Control::CatchUp { shard, first, last } => {
                object.shard = Some(shard.0);
                object.first = Some(first.0.to_string());
                object.last = Some(last.0.to_string());
            }
            Control::TrimmingSoon { shard, oldest } => {
                object.shard = Some(shard.0);
                object.oldest = Some(oldest.0.to_string());
            }
            Control::ResyncBegin { shard } | Control::StateEnd { shard } => {
                object.shard = shard.map(|shard| shard.0);
            }
            Control::Resolved { shard, at } => {
                object.shard = shard.map(|shard| shard.0);
                object.at = Some(at.0);
            }
            Control::Heartbeat | Control::Gone | Control::End | Control::Reassigned => {}
        }
        write_json(&object, out);
    }
}

/// Encodes the events of one response.
pub(crate) struct Encoder {
    format: Format,
    decompressor: Decompressor,
    fields: Option<Fields>,
    listing: Vec<u8>,
    projected: Vec<u8>,
    json: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder. If `fields` is set, listings are projected to those fields.
    pub(crate) fn new(format: Format, fields: Option<Fields>) -> Encoder {
        let decompressor = Decompressor::new();
        let (listing, projected, json) = (Vec::new(), Vec::new(), Vec::new());
        Encoder { format, decompressor, fields, listing, projected, json }
    }

    /// Appends the head of the response.
    pub(crate) fn start(&self, out: &mut Vec<u8>) {
        match self.format {
            Format::Binary => Record::Head.push(out),
            Format::Ndjson | Format::Sse => {}
        }
    }

    /// The dictionary that must be [added](Encoder::add) before this frame is written.
    pub(crate) fn missing(&self, frame: &[u8]) -> Option<u32> {
        let (head, _) = FrameHead::parse(frame).ok()?;
        (!self.decompressor.knows(head.dictionary)).then_some(head.dictionary)
    }

    /// Adds a dictionary to the decompressor; in the binary format, also to the response.
    pub(crate) fn add(&mut self, out: &mut Vec<u8>, dictionary: Arc<Dictionary>) {
        if self.format == Format::Binary {
            Record::Dictionary { id: dictionary.id(), bytes: dictionary.bytes() }.push(out);
        }
        self.decompressor.add(dictionary);
    }

    /// Appends a row, a change or a late report. `token` is the position after it, for formats
    /// that carry one.
    pub(crate) fn event(
        &mut self,
        out: &mut Vec<u8>,
        shard: ShardId,
        message: &FollowMessage<'_>,
        note: Option<&Note<'_>>,
        transition: Option<FilterTransition>,
        token: Option<&str>,
    ) -> Result<(), FrameError> {
        if self.format == Format::Binary {
            if let Some(report @ Note::Late(_)) = note {
                push_noted_record(None, report, out);
            }
            binary::with_record(shard, message, transition, |change| match note {
                Some(origin) => push_noted_record(Some(change), origin, out),
                None => Record::Change(*change).push(out),
            });
            return Ok(());
        }
        let frame = frame_of(message, note);
        let origin = match note {
            Some(Note::Late(late)) => {
                return self.json(out, "late", &LateHead::of(late), frame, token);
            }
            Some(Note::Origin(origin)) => Some(MessageHead::of(&origin.received)),
            None => None,
        };
        let Some(head) = head_of(shard, message, transition) else { return Ok(()) };
        self.json(out, "change", &Head { message: origin, ..head }, frame, token)
    }

    fn json(
        &mut self,
        out: &mut Vec<u8>,
        name: &str,
        head: &impl Serialize,
        frame: &[u8],
        token: Option<&str>,
    ) -> Result<(), FrameError> {
        if !frame.is_empty() {
            self.open(frame)?;
        }
        self.begin(out, name, token);
        write_json(head, out);
        if !frame.is_empty() {
            // Appends the listing without parsing it again.
            out.pop();
            out.extend_from_slice(b",\"listing\":");
            out.extend_from_slice(self.opened());
            out.push(b'}');
        }
        self.end(out);
        Ok(())
    }

    /// Appends a control line, with the reader's token if it marks a position.
    pub(crate) fn control(&mut self, out: &mut Vec<u8>, control: Control, token: Option<&str>) {
        if self.format == Format::Binary {
            self.json.clear();
            control.write(token, &mut self.json);
            return Record::Control(&self.json).push(out);
        }
        self.begin(out, control.name(), token);
        control.write(token, out);
        self.end(out);
    }

    fn open(&mut self, frame: &[u8]) -> Result<(), FrameError> {
        self.listing.clear();
        self.decompressor.decompress_into(frame, &mut self.listing)?;
        if let Some(fields) = &self.fields {
            self.projected.clear();
            fields.project(&self.listing, &mut self.projected);
        }
        Ok(())
    }

    fn opened(&self) -> &[u8] {
        if self.fields.is_some() { &self.projected } else { &self.listing }
    }

    fn begin(&self, out: &mut Vec<u8>, name: &str, token: Option<&str>) {
        if self.format != Format::Sse {
            return;
        }
        if let Some(token) = token {
            out.extend_from_slice(b"id: ");
            out.extend_from_slice(token.as_bytes());
            out.push(b'\n');
        }
        out.extend_from_slice(b"event: ");
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b"\ndata: ");
    }

    fn end(&self, out: &mut Vec<u8>) {
        // Listings are minified, so they contain no line breaks.
        out.extend_from_slice(if self.format == Format::Sse { b"\n\n" } else { b"\n" });
    }
}

/// Returns the compressed listing of an event, or nothing.
pub(super) fn frame_of<'a>(message: &FollowMessage<'a>, note: Option<&Note<'a>>) -> &'a [u8] {
    match (message, note) {
        (FollowMessage::Row { body, .. } | FollowMessage::Change { after: Some(body), .. }, _) => {
            body.frame
        }
        (_, Some(Note::Late(late))) => late.frame,
        _ => &[],
    }
}

/// All fields of an event except the listing, in serialization order.
#[derive(Serialize)]
struct Head<'a> {
    shard: u32,
    seq: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev: Option<String>,
    op: &'a str,
    reason: &'a str,
    id: &'a str,
    zip: String,
    revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u64>,
    before: Option<ListingSummary<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<Vec<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<MessageHead>,
}

/// Returns the event fields of a row or change, or `None` for other messages.
fn head_of<'a>(
    shard: ShardId,
    message: &FollowMessage<'a>,
    transition: Option<FilterTransition>,
) -> Option<Head<'a>> {
    let filter = transition.map(FilterTransition::as_str);
    match *message {
        FollowMessage::Row { zip, id, revision, seq, .. } => Some(Head {
            shard: shard.0,
            seq: seq.0.to_string(),
            prev: None,
            op: "upsert",
            reason: "state",
            id,
            zip: zip.to_string(),
            revision: revision.0.to_string(),
            at: None,
            before: None,
            changed: None,
            moved_to: None,
            filter,
            message: None,
        }),
        FollowMessage::Erased { zip, id, revision, seq, moved_to, .. } => Some(Head {
            shard: shard.0,
            seq: seq.0.to_string(),
            prev: None,
            op: "delete",
            reason: "state",
            id,
            zip: zip.to_string(),
            revision: revision.0.to_string(),
            at: None,
            before: None,
            changed: None,
            moved_to: moved_to.map(|zip| zip.to_string()),
            filter,
            message: None,
        }),
        FollowMessage::Change { seq, prev, kind, zip, id, revision, at, before, after } => {
            let (op, reason, moved_to) = match kind {
                ChangeKind::Created | ChangeKind::Updated => ("upsert", "feed", None),
                ChangeKind::Deleted => ("delete", "feed", None),
                ChangeKind::Moved { to } => ("delete", "moved", Some(to.to_string())),
            };
            let before = before.map(summary_of);
            let changed =
                before.zip(after).map(|(was, body)| was.changed(&summary_of(body.summary)));
            Some(Head {
                shard: shard.0,
                seq: seq.0.to_string(),
                prev: Some(prev.0.to_string()),
                op,
                reason,
                id,
                zip: zip.to_string(),
                revision: revision.0.to_string(),
                at: Some(at.0),
                before: before.map(ListingSummary::of),
                changed,
                moved_to,
                filter,
                message: None,
            })
        }
        _ => None,
    }
}

/// Decodes a summary. A corrupt summary is treated as empty so that it cannot end the stream.
fn summary_of(bytes: &[u8]) -> Summary<'_> {
    Summary::decode(bytes).unwrap_or_default()
}

fn write_json(value: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value)
        .expect("serializing strings and numbers to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use platbook_protocol::frame::Compressor;
    use platbook_protocol::op::Body;
    use platbook_protocol::{Revision, Zip};
    use serde_json::{Value, json};

    use super::*;

    const ZIP: Zip = Zip::Code(*b"98103");

    fn summary(price: u64) -> Vec<u8> {
        Summary { price: Some(price), status: Some("Active"), ..Summary::default() }.encode()
    }

    fn written(format: Format, fields: Option<&str>, kind: ChangeKind) -> String {
        let frame = Compressor::try_new(None).expect("a compressor").compress(br#"{"a":1,"b":2}"#);
        let (frame, before, after) = (frame.expect("a frame"), summary(9), summary(8));
        let is_there = matches!(kind, ChangeKind::Created | ChangeKind::Updated);
        let message = FollowMessage::Change {
            seq: Seq(5),
            prev: Seq(3),
            kind,
            zip: ZIP,
            id: "A\"1",
            revision: Revision(1 << 60),
            at: TimeMs(7),
            before: Some(&before),
            after: is_there.then_some(Body { summary: &after, frame: &frame }),
        };
        let mut encoder = Encoder::new(format, fields.map(Fields::parse));
        let mut out = Vec::new();
        let written = encoder.event(
            &mut out,
            ShardId(2),
            &message,
            None,
            Some(FilterTransition::Update),
            Some("T"),
        );
        written.expect("the frame is valid");
        String::from_utf8(out).expect("JSON")
    }

    #[test]
    fn an_event_has_all_documented_fields() {
        let line = written(Format::Ndjson, None, ChangeKind::Updated);
        let event: Value = serde_json::from_str(&line).expect("one object");
        let expected = json!({"shard": 2, "seq": "5", "prev": "3", "op": "upsert",
            "reason": "feed", "id": "A\"1", "zip": "98103", "revision": (1u64 << 60).to_string(),
            "at": 7, "before": {"price": 9, "status": "Active"}, "changed": ["price"],
            "filter": "update", "listing": {"a": 1, "b": 2}});
        assert_eq!(event, expected);
        assert!(line.ends_with(",\"listing\":{\"a\":1,\"b\":2}}\n"), "as stored: {line}");
        let some = written(Format::Ndjson, Some("b"), ChangeKind::Created);
        assert!(some.ends_with(",\"listing\":{\"b\":2}}\n"), "{some}");
        let moved = written(Format::Ndjson, None, ChangeKind::Moved { to: Zip::Code(*b"98107") });
        let moved: Value = serde_json::from_str(&moved).expect("one object");
        let message = (&moved["op"], &moved["reason"], &moved["moved_to"], &moved["listing"]);
        assert_eq!(message, (&json!("delete"), &json!("moved"), &json!("98107"), &Value::Null));
    }

    #[test]
    fn a_server_sent_event_has_its_token_as_id() {
        let event = written(Format::Sse, None, ChangeKind::Updated);
        assert!(event.starts_with("id: T\nevent: change\ndata: {"), "{event}");
        assert!(event.ends_with("}\n\n") && event.lines().count() == 4, "{event}");
    }

    #[test]
    fn control_lines_carry_positions_and_tokens() {
        let mut encoder = Encoder::new(Format::Ndjson, None);
        let mut out = Vec::new();
        let skip = Control::Skip { shard: ShardId(1), first: Seq(2), last: Seq(4) };
        for (control, token) in [
            (Control::Heartbeat, Some("T")),
            (Control::Resolved { shard: None, at: TimeMs(5) }, Some("T")),
            (Control::Resolved { shard: Some(ShardId(3)), at: TimeMs(6) }, None),
            (skip, None),
            (Control::TrimmingSoon { shard: ShardId(1), oldest: Seq(2) }, Some("T")),
            (Control::Gone, None),
        ] {
            encoder.control(&mut out, control, token);
        }
        let expected = "{\"control\":\"heartbeat\",\"token\":\"T\"}\n\
            {\"control\":\"resolved\",\"at\":5,\"token\":\"T\"}\n\
            {\"control\":\"resolved\",\"shard\":3,\"at\":6}\n\
            {\"control\":\"skip\",\"shard\":1,\"first\":\"2\",\"last\":\"4\"}\n\
            {\"control\":\"trimming-soon\",\"shard\":1,\"oldest\":\"2\",\"token\":\"T\"}\n\
            {\"control\":\"gone\"}\n";
        assert_eq!(String::from_utf8(out).expect("JSON"), expected);
    }
}

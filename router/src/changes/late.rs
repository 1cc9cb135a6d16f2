//! The JSON form of late reports, and of the messages that they and changes name.

use platbook_protocol::Zip;
use platbook_protocol::late::Received;
use platbook_protocol::late::stream::LateEvent;
use serde::Serialize;

/// A message without its body.
#[derive(Serialize)]
pub(super) struct MessageHead {
    op: &'static str,
    sent: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modified: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    zoneless: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
}

impl MessageHead {
    pub(super) fn of(received: &Received) -> MessageHead {
        let (upsert, sequence) = (received.upsert(), received.sequence());
        MessageHead {
            op: if upsert.is_some() { "upsert" } else { "delete" },
            sent: received.sent.0,
            sequence: sequence.map(|sequence| sequence.to_string()),
            modified: upsert.filter(|_| sequence.is_none()).map(|upsert| upsert.version.modified.0),
            zoneless: upsert.is_some_and(|upsert| upsert.version.zoneless),
            zip: upsert.map(|upsert| upsert.zip.to_string()),
            digest: upsert.map(|upsert| format!("{:?}", upsert.version.digest)),
        }
    }
}

/// All fields of a report except the listing. It has no `op`, so that a consumer cannot mistake it
/// for a change.
#[derive(Serialize)]
pub(super) struct LateHead<'a> {
    shard: u32,
    seq: String,
    reason: &'static str,
    id: &'a str,
    zips: Vec<&'a str>,
    at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<MessageHead>,
    withheld: Vec<MessageHead>,
    uncertain: bool,
}

impl<'a> LateHead<'a> {
    pub(super) fn of(event: &'a LateEvent<'_>) -> LateHead<'a> {
        let report = &event.report;
        LateHead {
            shard: event.shard.0,
            seq: event.seq.0.to_string(),
            reason: "late",
            id: event.id,
            zips: report.zips.iter().map(Zip::as_str).collect(),
            at: event.at.0,
            message: report.late.as_ref().map(MessageHead::of),
            withheld: report.withheld.iter().map(MessageHead::of).collect(),
            uncertain: report.is_uncertain,
        }
    }
}

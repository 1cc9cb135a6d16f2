//! Tests of the changes produced by `Deliver` operations.

use platbook_protocol::command::Submission;
use platbook_protocol::register::{Admission, Message, Upsert, Version};

use super::*;

fn push(list: &mut OpList, message: Message, frame: Option<&[u8]>) {
    let queued_at = message.sent();
    let (floor, if_match, keep_body) = (Revision(0), None, false);
    let admission = Admission { message, queued_at, floor, if_match, keep_body };
    let body = frame.map(|frame| Body { summary: b"summary", frame });
    list.push(&Operation::Deliver(Submission::new("a", admission, body)));
}

fn upsert(sent: u64, zip: Zip, body: u8) -> Message {
    let (time, digest) = (TimeMs(sent), Digest([body; 16]));
    let version = Version { modified: time, sent: time, digest, zoneless: false };
    Message::Upsert(Upsert { version, zip })
}

#[test]
fn one_operation_may_change_two_rows_and_a_reader_may_stop_between_them() {
    let mut f = Fixture::new();
    let sent = f.clock;
    let mut list = OpList::default();
    push(&mut list, upsert(sent, ZIPS[0], 1), Some(b"1"));
    push(&mut list, upsert(sent + 1, ZIPS[1], 2), Some(b"2"));
    push(&mut list, Message::Delete { sent: TimeMs(sent + 2) }, None);
    f.ops(&list);
    let seen = |after| -> Vec<(ChangeKind, Zip, Option<Bytes>)> {
        let changes = f.changes(after, 1 << 20).into_iter();
        changes.map(|c| (c.change.kind, c.change.zip, c.body.map(|body| body.frame))).collect()
    };
    let bytes = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    let all = [
        (ChangeKind::Created, ZIPS[0], bytes("1")),
        (ChangeKind::Created, ZIPS[1], bytes("2")),
        (ChangeKind::Moved { to: ZIPS[1] }, ZIPS[0], None),
        (ChangeKind::Deleted, ZIPS[1], None),
    ];
    for after in 0..all.len() {
        assert_eq!(seen(after as u64), all[after..], "after {after}");
    }
}

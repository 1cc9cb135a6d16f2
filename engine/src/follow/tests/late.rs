//! Tests of origins and late reports.

use platbook_protocol::command::{Header, Operation, Outcome, Submission};
use platbook_protocol::history::Era;
use platbook_protocol::late::{Dating, Purpose, Received};
use platbook_protocol::level::Level;
use platbook_protocol::register::{Admission, Message, Upsert, Version};

use super::*;
use crate::store::Reply;

fn upsert(sent: u64, body: u8) -> Received {
    let sent = TimeMs(sent);
    let version = Version { modified: sent, sent, digest: Digest([body; 16]), zoneless: false };
    Received { sent, message: Message::Upsert(Upsert { version, zip: ZIPS[0] }) }
}

fn deliveries(messages: &[(Received, Option<&[u8]>)]) -> OpList {
    let mut list = OpList::default();
    for &(received, frame) in messages {
        let (Received { sent: queued_at, message }, floor) = (received, Revision(0));
        let admission = Admission { message, queued_at, floor, if_match: None, keep_body: false };
        let body = frame.map(|frame| Body { summary: b"summary", frame });
        let dating = Some(Dating { received, purpose: Purpose::Ordinary });
        let submission = Submission { dating, ..Submission::new("a", admission, body) };
        list.push(&Operation::Deliver(submission));
    }
    list
}

#[test]
fn a_late_version_is_reported_with_its_body_and_leaves_the_row_alone() {
    let mut f = Fixture::new();
    let (first, cut, back) = (upsert(10, 1), upsert(20, 2), upsert(30, 1));
    f.ops(&deliveries(&[(first, Some(b"500")), (back, None)]));
    let (rows, register) = (f.rows(), f.store.register("a").unwrap());
    let refused = f.ops(&deliveries(&[(cut, None)]));
    assert_eq!(refused, [Reply::Outcomes(vec![Outcome::BodyNeeded])]);
    assert_eq!(f.store.applied().seq, Seq(1));
    f.ops(&deliveries(&[(cut, Some(b"480"))]));
    assert_eq!((f.rows(), f.store.register("a").unwrap()), (rows, register));

    let events = read_events(&f.store, &f.log, Seq(0), usize::MAX).unwrap().unwrap();
    let [Event::Change(_, Some(origin)), Event::Late(late)] = &events[..] else {
        panic!("{events:?}")
    };
    assert_eq!((origin.received, late.seq, &late.frame[..]), (first, Seq(2), &b"480"[..]));
    assert_eq!((late.report.late, &late.report.withheld[..]), (Some(cut), &[first, back][..]));
}

#[test]
fn only_an_entry_of_level_8_reports_a_version_that_was_published_late() {
    let mut late = upsert(30, 1);
    if let Message::Upsert(upsert) = &mut late.message {
        upsert.version.modified = TimeMs(10);
    }
    let list = deliveries(&[(upsert(20, 2), Some(b"480")), (late, Some(b"500"))]);
    let batch = |level, stamp| {
        Header { level, stamp, marker_retention_ms: 0, era: Era(1) }.encode_batch(&[list.bytes()])
    };
    let mut f = Fixture::new();
    f.stamped(|stamp| batch(Level(7), stamp));
    assert_eq!(f.store.applied().seq, Seq(1));
    let (rows, register) = (f.rows(), f.store.register("a").unwrap());
    f.stamped(|stamp| batch(Level(8), stamp));
    assert_eq!((f.rows(), f.store.register("a").unwrap()), (rows, register));
    let events = read_events(&f.store, &f.log, Seq(1), usize::MAX).unwrap().unwrap();
    let [Event::Late(found)] = &events[..] else { panic!("{events:?}") };
    assert_eq!((found.report.late, &found.frame[..]), (Some(late), &b"500"[..]));
}

#[test]
fn a_reader_of_changes_passes_over_reports() {
    let mut f = Fixture::new();
    f.ops(&deliveries(&[(upsert(20, 2), Some(b"2"))]));
    f.ops(&deliveries(&[(upsert(10, 1), Some(b"1"))]));
    assert_eq!(f.read(1, 1), Reading::Not(CatchUpPlan::UpToDate));
    f.ops(&deliveries(&[(upsert(11, 3), Some(b"3")), (upsert(30, 4), Some(b"4"))]));
    assert_eq!(seqs(&f.changes(1, 1)), [4]);
}

//! The outcomes that share their bytes, so that only their operations tell them apart.

use platbook_protocol::command::{Carrier, Operation, Outcome, Response, Submission};
use platbook_protocol::late::{Dating, Purpose, Received};
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::vetting::{Policy, Vetting};

use super::*;

#[test]
fn a_proposer_decodes_the_outcomes_that_the_shard_has_produced() {
    let submission = |sent, content: &[u8], sketch, body| {
        let (message, queued_at, floor) = (upsert(ZIP_A, sent, content), TimeMs(sent), Revision(0));
        let admission = Admission { message, queued_at, floor, if_match: None, keep_body: false };
        let dating =
            Some(Dating { received: Received::of(&admission), purpose: Purpose::Ordinary });
        let vetting = Some(Vetting { sketch, policy: Policy::Check });
        Submission { dating, vetting, ..Submission::new("a", admission, body) }
    };
    let body = Some(Body { summary: b"summary", frame: b"frame" });
    let essentials = Sketch::ZIP | Sketch::PRICE | Sketch::STATUS;
    let whole = Sketch { members: 20, filled: 20, essentials, ..Sketch::default() };
    let hidden = Sketch { denied: Sketch::LISTING, flagged: Sketch::LISTING, ..whole };
    let opt_out = submission(NOW, b"opt-out", hidden, body);
    let fragment = submission(NOW + 1, b"fragment", Sketch::default(), body);
    let admission = opt_out.admission();
    let carrier = Carrier { admission, vetting: None, is_delivery: false };
    let mut list = OpList::default();
    for operation in [
        Operation::Deliver(opt_out),
        Operation::Admit(fragment),
        Operation::Deliver(fragment),
        Operation::Admit(submission(NOW - 1, b"late", whole, None)),
        Operation::Report { id: "a", received: Received::of(&admission), body, carrier },
        Operation::MigrateRows,
    ] {
        list.push(&operation);
    }
    let f = Fixture::new();
    let body = batch_at(Level::NEWEST.0, 1, stamp(NOW), &list);
    let entry = Entry { position: Position { term: 1, index: 0 }, body };
    let replies = f.shard.apply(&[entry]).unwrap();
    let [Reply::Outcomes(outcomes)] = &replies[..] else { panic!("{replies:?}") };
    let revision = Revision::at(TimeMs(NOW));
    let expected = [
        Outcome::Protected { revision, is_delivery: false },
        Outcome::Protected { revision, is_delivery: true },
        Outcome::BodyNeeded,
        Outcome::Reported,
        Outcome::Migrated { more: false },
    ];
    assert_eq!(outcomes[1..], expected);
    assert_eq!(&Response::new(outcomes.clone()).into_outcomes([list.bytes()]), outcomes);
}

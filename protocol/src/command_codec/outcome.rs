//! The bytes of outcomes, which a shard's leader sends to the proposer.

use bincode::{Decode, Encode};

use crate::Revision;
use crate::command::{Operation, Outcome};
use crate::coordination::Verdict;
use crate::group::OffsetOutcome;
use crate::level::Level;
use crate::op::next_encoded;
use crate::register::{Admitted, Decision, Label, Settled};
use crate::row::WriteOutcome;

/// The response to a proposal. It has one outcome per operation, in request order.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Response(Vec<Sent>);

/// An outcome as it is sent. A new one is added at the end.
#[derive(Clone, Debug, Encode, Decode)]
enum Sent {
    Admitted(Admitted),
    Written(WriteOutcome),
    Erased,
    Settled(Settled),
    Swept { collected: u32, more: bool },
    Noted,
    WrongShard,
    QuarantineFull,
    Offset(OffsetOutcome),
    Delivered { label: Label, verdict: Verdict },
    LostToFuture { revision: Revision },
}

impl Response {
    /// Creates the response with these outcomes.
    pub fn new(outcomes: Vec<Outcome>) -> Response {
        Response(outcomes.into_iter().map(Sent::of).collect())
    }

    /// Returns the outcomes of the operations in `lists`, which were proposed in this order.
    /// Repairs need no list.
    pub fn into_outcomes<'a>(self, lists: impl IntoIterator<Item = &'a [u8]>) -> Vec<Outcome> {
        let split = |mut list: &'a [u8]| std::iter::from_fn(move || next_encoded(&mut list)?.ok());
        let mut asked = lists.into_iter().flat_map(split);
        self.0.into_iter().map(|sent| sent.into_outcome(asked.next())).collect()
    }
}

impl Sent {
    fn of(outcome: Outcome) -> Sent {
        match outcome {
            Outcome::Admitted(admitted) => Sent::Admitted(admitted),
            Outcome::Delivered { label, verdict } => Sent::Delivered { label, verdict },
            Outcome::Protected { revision, is_delivery: false } => {
                Sent::Admitted(Admitted::refused(revision))
            }
            Outcome::Protected { revision, is_delivery: true } => {
                let verdict = Verdict::PreconditionFailed { revision };
                Sent::Delivered { label: Label::Stale, verdict }
            }
            Outcome::LostToFuture { revision } => Sent::LostToFuture { revision },
            Outcome::BodyNeeded => Sent::Settled(Settled::NotCurrent),
            Outcome::Reported => Sent::Settled(Settled::Done),
            Outcome::Written(written) => Sent::Written(written),
            Outcome::Erased => Sent::Erased,
            Outcome::Settled(settled) => Sent::Settled(settled),
            Outcome::Swept { collected, more } => Sent::Swept { collected, more },
            Outcome::Migrated { more } => Sent::Swept { collected: 0, more },
            Outcome::Offset(offset) => Sent::Offset(offset),
            Outcome::Noted => Sent::Noted,
            Outcome::QuarantineFull => Sent::QuarantineFull,
            Outcome::WrongShard => Sent::WrongShard,
        }
    }

    /// Reverses [`Sent::of`], given the bytes of the operation that was answered.
    fn into_outcome(self, operation: Option<&[u8]>) -> Outcome {
        // The usual outcomes of the feed have one meaning, so their operations are not decoded.
        let asked = || Operation::decode(operation?, Level::NEWEST).ok();
        let is_unconditional = || match asked() {
            Some(Operation::Admit(one) | Operation::Deliver(one)) => one.condition.is_none(),
            _ => false,
        };
        match self {
            Sent::Admitted(Admitted {
                decision: Decision::PreconditionFailed { revision },
                ..
            }) if is_unconditional() => Outcome::Protected { revision, is_delivery: false },
            Sent::Admitted(admitted) => Outcome::Admitted(admitted),
            Sent::Delivered { verdict: Verdict::PreconditionFailed { revision }, .. }
                if is_unconditional() =>
            {
                Outcome::Protected { revision, is_delivery: true }
            }
            Sent::Delivered { label, verdict } => Outcome::Delivered { label, verdict },
            Sent::Settled(settled) => match (settled, asked()) {
                (Settled::Done, Some(Operation::Report { .. })) => Outcome::Reported,
                (
                    Settled::NotCurrent,
                    Some(Operation::Admit(_) | Operation::Deliver(_) | Operation::Report { .. }),
                ) => Outcome::BodyNeeded,
                _ => Outcome::Settled(settled),
            },
            Sent::Swept { more, .. } if asked() == Some(Operation::MigrateRows) => {
                Outcome::Migrated { more }
            }
            Sent::Swept { collected, more } => Outcome::Swept { collected, more },
            Sent::LostToFuture { revision } => Outcome::LostToFuture { revision },
            Sent::Written(written) => Outcome::Written(written),
            Sent::Erased => Outcome::Erased,
            Sent::Offset(offset) => Outcome::Offset(offset),
            Sent::Noted => Outcome::Noted,
            Sent::QuarantineFull => Outcome::QuarantineFull,
            Sent::WrongShard => Outcome::WrongShard,
        }
    }
}

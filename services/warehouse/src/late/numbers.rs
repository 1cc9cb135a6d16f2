//! Ranks the steps of a live history by the provider's sequence numbers, so that an archive can be
//! [joined](super::join) with them. This module performs no I/O.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::fact::{Action, Fact};
use super::record::Record;
use super::replay::Step;

struct Numbered {
    sequence: u64,
    /// The index of the step.
    step: usize,
    /// The hash of its body, or `None` for a deletion.
    content: Option<i64>,
}

/// The steps whose number is known. Both their numbers and their indices ascend.
pub(super) struct Numbers(Vec<Numbered>);

impl Numbers {
    pub(super) fn of(facts: &[Fact<'_>], record: &Record, live: &[Step<'_>]) -> Numbers {
        let stored = facts.iter().filter_map(|fact| Some(fact.origin?.received));
        let deletes = stored.chain(record.messages.keys().copied());
        let deletes: BTreeSet<u64> =
            deletes.filter(|it| it.upsert().is_none()).filter_map(|it| it.sequence()).collect();
        let mut known: Vec<Numbered> = Vec::new();
        for (index, step) in live.iter().enumerate().filter(|(_, step)| !step.is_astray) {
            let fact = &facts[step.row];
            let (sequence, content) = match step.action {
                Action::Upsert => (fact.sequence, Some(fact.content)),
                // The step of a deletion can refer to any row. The first delete after a version
                // has ended it.
                Action::Delete => {
                    let ended = known.last().filter(|last| last.content.is_some());
                    (ended.and_then(|last| deletes.range(last.sequence..).next().copied()), None)
                }
                Action::MovedTo(_) => continue,
            };
            let Some(sequence) = sequence else { continue };
            // A forced row can undo higher numbers.
            known.truncate(known.partition_point(|other| other.sequence <= sequence));
            if known.last().is_none_or(|last| last.sequence < sequence) {
                known.push(Numbered { sequence, step: index, content });
            }
        }
        Numbers(known)
    }

    /// Returns the index of the step that has the number and the body of an archived row.
    pub(super) fn copy(&self, fact: &Fact<'_>) -> Option<usize> {
        let found = self.0.binary_search_by_key(&fact.sequence?, |it| it.sequence).ok()?;
        let Numbered { step, content, .. } = self.0[found];
        (content == fact.is_live().then_some(fact.content)).then_some(step)
    }

    /// Returns the indices of the steps before which a row with this number can be inserted.
    pub(super) fn room(&self, sequence: u64) -> RangeInclusive<usize> {
        let lower = self.0[..self.0.partition_point(|it| it.sequence < sequence)].last();
        let higher = self.0.get(self.0.partition_point(|it| it.sequence <= sequence));
        lower.map_or(0, |it| it.step + 1)..=higher.map_or(usize::MAX, |it| it.step)
    }
}

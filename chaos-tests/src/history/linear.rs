//! A linearizability checker for the history of one listing. It searches for a total order in which
//! each call takes effect between its invocation and its response, and each response matches the
//! register's state at that point.

use std::collections::HashSet;

use super::{Call, Operation, WriteAnswer};

/// Maximum number of search states to visit before giving up.
const TRIED_MAX: usize = 2_000_000;

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable.
    Violated {
        /// The length of the longest linearizable prefix.
        explained: usize,
        /// The earliest call that cannot extend that prefix.
        stuck: Call,
    },
    /// The search exceeded its state limit.
    Undecided,
}

/// The register, as readers see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// Greatest stamp so far.
    stamp: u64,
    is_alive: bool,
}

impl State {
    /// Returns the state after an operation, or `None` if its response is impossible in this state.
    fn after(self, what: &Operation) -> Option<State> {
        match *what {
            Operation::Read { seen: None } => (!self.is_alive).then_some(self),
            Operation::Read { seen: Some(seen) } => {
                (self.is_alive && self.stamp == seen.stamp).then_some(self)
            }
            Operation::Write { stamp, deletes, answer: response } => {
                let is_newer = stamp > self.stamp;
                let written = State { stamp, is_alive: !deletes };
                match response {
                    WriteAnswer::Done { .. } | WriteAnswer::Nothing => is_newer.then_some(written),
                    // A stale write may have been briefly visible: if a response is lost, the
                    // router's retry sees only the newer write.
                    WriteAnswer::Stale => Some(if is_newer { written } else { self }),
                    WriteAnswer::Refused { .. } => Some(self),
                }
            }
        }
    }
}

/// A partial linearization. Completed calls are mostly linearized in invocation order, so the set
/// is stored as a prefix plus a few exceptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Linearization {
    state: State,
    /// All completed calls before this index are linearized.
    prefix: usize,
    /// Sorted indexes of the other linearized calls. Calls with an unknown outcome are numbered
    /// after the completed ones.
    others: Vec<usize>,
}

impl Linearization {
    fn has(&self, at: usize) -> bool {
        at < self.prefix || self.others.binary_search(&at).is_ok()
    }

    fn with(&self, at: usize, completed: usize, state: State) -> Linearization {
        let mut next = Linearization { state, ..self.clone() };
        if let Err(place) = next.others.binary_search(&at) {
            next.others.insert(place, at);
        }
        while next.prefix < completed && next.others.first() == Some(&next.prefix) {
            next.others.remove(0);
            next.prefix += 1;
        }
        next
    }

    fn completed_taken(&self, completed: usize) -> usize {
        self.prefix + self.others.iter().filter(|at| **at < completed).count()
    }
}

/// Checks whether the history of one initially absent listing is linearizable.
pub fn check(calls: &[Call]) -> Verdict {
    let (mut completed, incomplete): (Vec<Call>, Vec<Call>) =
        calls.iter().partition(|call| call.ended.is_some());
    completed.sort_by_key(|call| call.began);
    let count = completed.len();
    let mut all = completed;
    all.extend(incomplete.into_iter().filter(|call| matters(call, calls)));

    if let Some(stuck) = calls.iter().find(|call| is_wrongly_stale(call, calls)) {
        return Verdict::Violated { explained: 0, stuck: *stuck };
    }
    let mut tried: HashSet<Linearization> = HashSet::new();
    let mut open = vec![Linearization::default()];
    let mut best = 0;
    let mut stuck = all.first().copied();
    while let Some(taken) = open.pop() {
        if taken.prefix == count {
            return Verdict::Linearizable;
        }
        if tried.len() > TRIED_MAX {
            return Verdict::Undecided;
        }
        let explained = taken.completed_taken(count);
        if explained >= best {
            best = explained;
            stuck = Some(all[taken.prefix]);
        }
        for (at, call) in candidates(&all, count, &taken) {
            if let Some(state) = taken.state.after(&call.what) {
                let next = taken.with(at, count, state);
                if tried.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
    }
    match stuck {
        Some(stuck) => Verdict::Violated { explained: best, stuck },
        None => Verdict::Linearizable,
    }
}

/// Returns whether a write was reported as stale although no newer write had been sent.
fn is_wrongly_stale(call: &Call, calls: &[Call]) -> bool {
    let Operation::Write { stamp, answer: WriteAnswer::Stale, .. } = call.what else {
        return false;
    };
    let ended = call.ended.unwrap_or(u64::MAX);
    !calls.iter().any(|other| match other.what {
        Operation::Write { answer: WriteAnswer::Refused { .. }, .. } => false,
        Operation::Write { stamp: newer, .. } => newer > stamp && other.began <= ended,
        Operation::Read { .. } => false,
    })
}

/// Returns the calls that may be linearized next: those invoked before any remaining call
/// completed. The earliest to complete is tried first, since it is usually correct.
fn candidates<'a>(
    all: &'a [Call],
    completed: usize,
    taken: &Linearization,
) -> Vec<(usize, &'a Call)> {
    let left = |at: &usize| !taken.has(*at);
    let first_end = (taken.prefix..completed)
        .filter(left)
        .filter_map(|at| all[at].ended)
        .min()
        .unwrap_or(u64::MAX);
    let begun = (taken.prefix..completed)
        .take_while(|at| all[*at].began <= first_end)
        .filter(left)
        .map(|at| (at, &all[at]));
    let incomplete = (completed..all.len())
        .filter(left)
        .map(|at| (at, &all[at]))
        .filter(|(_, call)| call.began <= first_end);
    let mut next: Vec<(usize, &Call)> = incomplete.chain(begun).collect();
    // The last one is tried first.
    next.sort_by_key(|(_, call)| std::cmp::Reverse(call.ended.unwrap_or(u64::MAX)));
    next
}

/// Returns whether any call could have observed a write with an unknown outcome. An unobserved
/// write can be omitted without changing the verdict.
fn matters(incomplete: &Call, calls: &[Call]) -> bool {
    let Operation::Write { stamp, deletes, .. } = incomplete.what else { return false };
    calls.iter().any(|call| match call.what {
        Operation::Read { seen: Some(seen) } => seen.stamp == stamp,
        Operation::Read { seen: None } => deletes,
        Operation::Write { stamp: other, answer: WriteAnswer::Stale, .. } => other < stamp,
        Operation::Write { .. } => false,
    })
}

#[cfg(test)]
mod tests {
    use super::super::script::{NEVER, delete, none, put, read, refused, stale};
    use super::*;

    fn is_linearizable(calls: &[Call]) -> bool {
        // The order of the calls in a history is irrelevant.
        let mut reversed = calls.to_vec();
        reversed.reverse();
        let verdicts = [check(calls), check(&reversed)].map(|v| v == Verdict::Linearizable);
        assert_eq!(verdicts[0], verdicts[1]);
        verdicts[0]
    }

    #[test]
    fn a_single_client_reads_its_own_writes() {
        assert!(is_linearizable(&[]));
        assert!(is_linearizable(&[none((0, 1)), put((2, 3), 1), read((4, 5), 1)]));
        assert!(is_linearizable(&[put((2, 3), 1), delete((4, 5), 2), none((6, 7))]));
        assert!(!is_linearizable(&[put((2, 3), 1), none((4, 5))]), "a lost write");
        assert!(!is_linearizable(&[read((4, 5), 1)]), "a value that was never written");
        assert!(!is_linearizable(&[put((2, 3), 1), delete((4, 5), 2), read((6, 7), 1)]), "back");
    }

    #[test]
    fn calls_at_the_same_time_may_take_either_order() {
        for seen in [1, 2] {
            let together = [put((0, 10), 1), put((0, 10), 2), read((5, 6), seen)];
            assert!(is_linearizable(&together), "{seen}");
        }
        let settled = [put((0, 10), 1), put((0, 10), 2), read((11, 12), 1)];
        assert!(!is_linearizable(&settled), "the greater stamp stays");
        let back = [put((0, 9), 1), put((0, 9), 2), read((1, 2), 2), read((3, 4), 1)];
        assert!(!is_linearizable(&back), "a read went back");
        assert!(is_linearizable(&[put((0, 9), 1), read((1, 2), 1), read((3, 4), 1)]));
        assert!(!is_linearizable(&[put((0, 9), 1), read((1, 2), 1), none((3, 4))]));
    }

    #[test]
    fn a_stale_write_needs_a_newer_one() {
        assert!(is_linearizable(&[put((0, 1), 5), stale((2, 3), 4), read((4, 5), 5)]));
        assert!(!is_linearizable(&[stale((2, 3), 4)]), "nothing was newer");
        assert!(!is_linearizable(&[stale((0, 1), 4), put((2, 3), 5)]), "not yet");
        assert!(is_linearizable(&[put((0, NEVER), 5), stale((2, 3), 4)]), "it may have happened");
        assert!(!is_linearizable(&[put((0, 1), 4), put((2, 3), 3)]), "an older one was applied");
        assert!(!is_linearizable(&[refused((0, 9), 5), stale((0, 9), 4)]), "it never happened");
        assert!(is_linearizable(&[put((0, 1), 1), refused((2, 3), 5), read((4, 5), 1)]));
        assert!(!is_linearizable(&[put((0, 1), 1), refused((2, 3), 5), read((4, 5), 5)]));
        let seen = [put((0, 9), 5), stale((0, 9), 4), read((1, 2), 4), read((10, 11), 5)];
        assert!(is_linearizable(&seen), "an attempt without an answer was carried out");
        assert!(!is_linearizable(&[put((0, 9), 5), stale((0, 9), 4), read((10, 11), 4)]));
    }

    #[test]
    fn an_unknown_write_applies_at_most_once_and_only_after_it_starts() {
        assert!(is_linearizable(&[put((0, NEVER), 1), none((2, 3)), none((4, 5))]));
        assert!(is_linearizable(&[put((0, NEVER), 1), none((2, 3)), read((4, 5), 1)]), "late");
        assert!(!is_linearizable(&[put((0, NEVER), 1), read((2, 3), 1), none((4, 5))]), "gone");
        assert!(!is_linearizable(&[read((0, 1), 1), put((2, NEVER), 1)]), "before it began");
        let over = [put((0, NEVER), 1), put((0, 1), 2), read((2, 3), 2), read((4, 5), 1)];
        assert!(!is_linearizable(&over), "an older write over a newer one");
        assert!(is_linearizable(&[put((0, 1), 1), delete((2, NEVER), 2), none((5, 6))]));
        assert!(!is_linearizable(&[
            put((0, 1), 1),
            delete((2, NEVER), 2),
            none((5, 6)),
            read((7, 8), 1)
        ]));
    }

    #[test]
    fn the_conflicting_call_is_reported() {
        let calls = [put((0, 1), 1), put((2, 3), 2), read((4, 5), 1), read((6, 7), 2)];
        let Verdict::Violated { explained, stuck } = check(&calls) else { panic!("it fits") };
        assert_eq!((explained, stuck), (2, calls[2]));
    }

    /// Histories generated from an atomic register must pass. Most must fail once a read is
    /// replaced by a stale one.
    #[test]
    fn generated_histories_pass_and_corrupted_ones_fail() {
        let mut detected = 0;
        for seed in 0..60 {
            let mut rng = crate::operator::Chance::new(seed, "history");
            let (mut state, mut calls, mut moment) = (State::default(), Vec::new(), 0);
            for number in 1..=200_u64 {
                moment += 1 + rng.below(4);
                let (began, ended) = (moment.saturating_sub(rng.below(12)), moment);
                let ended = ended + rng.below(12);
                // Stamps must be unique.
                let late = rng.below(4) == 0;
                let stamp = if late { 2 * number + 5 } else { 2 * number + 10 };
                let what = match rng.below(3) {
                    0 => Operation::Write {
                        stamp,
                        deletes: rng.below(4) == 0,
                        answer: WriteAnswer::Nothing,
                    },
                    _ => Operation::Read { seen: seen(state) },
                };
                let call = match what {
                    Operation::Write { stamp, deletes, .. } => {
                        let is_newer = stamp > state.stamp;
                        if is_newer {
                            state = State { stamp, is_alive: !deletes };
                        }
                        let response = match (rng.below(10), is_newer) {
                            (0, _) => WriteAnswer::Nothing,
                            (_, true) => WriteAnswer::Done { revision: stamp },
                            (_, false) => WriteAnswer::Stale,
                        };
                        let ended = (response != WriteAnswer::Nothing).then_some(ended);
                        let what = Operation::Write { stamp, deletes, answer: response };
                        Call { client: 0, began, ended, what }
                    }
                    read @ Operation::Read { .. } => {
                        Call { client: 0, began, ended: Some(ended), what: read }
                    }
                };
                calls.push(call);
            }
            assert_eq!(check(&calls), Verdict::Linearizable, "seed {seed}");
            let late =
                calls.iter_mut().rev().find(|call| matches!(call.what, Operation::Read { .. }));
            late.expect("a read").what = Operation::Read {
                seen: Some(super::super::ObservedVersion { stamp: 2, revision: 2 }),
            };
            detected += u32::from(matches!(check(&calls), Verdict::Violated { .. }));
        }
        assert!(detected > 50, "only {detected} of 60 corrupt histories were found");
    }

    fn seen(state: State) -> Option<super::super::ObservedVersion> {
        let State { stamp, is_alive } = state;
        is_alive.then_some(super::super::ObservedVersion { stamp, revision: stamp })
    }
}

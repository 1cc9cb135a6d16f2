//! The periods that may lack a version, because its place in the provider's order is unknown.
//!
//! They are domains of `listing_changes`. They name no listing, since `forget` cannot erase a log.

use platbook_delta::action::{Action, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{SlotRange, TimeMs};

use crate::ranges;

/// Domain key whose value is `[[FROM,UNTIL],...]`, in milliseconds since 1970.
const DOMAIN: &str = "platbook.unplaced";
/// The most periods in one domain. Beyond that, the nearest ones are joined.
const SPANS_MAX: usize = 64;

/// A period, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    /// The start of the version that precedes the unplaced one.
    pub(crate) from: TimeMs,
    /// The start of the first version that is known to follow it.
    pub(crate) until: TimeMs,
}

fn decode(text: &str) -> Vec<Span> {
    // A damaged record must not make the history look complete.
    let all = || vec![(0, crate::history::OPEN_END.0)];
    let pairs: Vec<(u64, u64)> = serde_json::from_str(text).unwrap_or_else(|_| all());
    pairs
        .into_iter()
        .map(|(from, until)| Span { from: TimeMs(from), until: TimeMs(until) })
        .collect()
}

fn encode(spans: &[Span]) -> String {
    let pairs = spans.iter().map(|span| (span.from.0, span.until.0));
    serde_json::to_string(&Vec::from_iter(pairs)).expect("the values are numbers")
}

/// Sorts periods and joins them, until they fit in a domain.
pub(crate) fn joined(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable();
    let join = |spans: &mut Vec<Span>, distance: u64| {
        spans.dedup_by(|next, last| {
            let is_near = next.from.0 <= last.until.0.saturating_add(distance);
            last.until = if is_near { last.until.max(next.until) } else { last.until };
            is_near
        });
    };
    join(&mut spans, 0);
    let mut distances: Vec<u64> = spans.windows(2).map(|it| it[1].from.0 - it[0].until.0).collect();
    distances.sort_unstable();
    if let Some(index) = distances.len().checked_sub(SPANS_MAX) {
        join(&mut spans, distances[index]);
    }
    spans
}

/// Returns the periods of all ranges, in order. `changes` is a version of `listing_changes`.
pub(crate) fn unplaced_periods(changes: &Snapshot) -> Vec<Span> {
    let domains = changes.domains.iter().filter(|(key, _)| key.starts_with(DOMAIN));
    joined(domains.flat_map(|(_, text)| decode(text)).collect())
}

/// Returns the action that adds periods, unless they are recorded. It must be committed with the
/// fence of `range`.
pub(crate) fn record_unplaced(
    changes: &Snapshot,
    range: SlotRange,
    new: &[Span],
) -> Option<Action> {
    record(changes, ranges::domain(DOMAIN, range), new)
}

/// Like [`record_unplaced`], for the merge of an archive. It has a domain of its own, because it
/// does not change the fences.
pub(crate) fn record_unordered(changes: &Snapshot, new: &[Span]) -> Option<Action> {
    record(changes, format!("{DOMAIN}-archive"), new)
}

fn record(changes: &Snapshot, domain: String, new: &[Span]) -> Option<Action> {
    let old = changes.domains.get(&domain).map_or(Vec::new(), |text| decode(text));
    let all = joined([&old, new].concat());
    let domain = Domain { domain, configuration: encode(&all), removed: false };
    (all != old).then_some(Action::DomainMetadata(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_keep_their_bytes_and_are_joined_without_losing_any() {
        let stored = include_str!("../../tests/stored/unplaced-1.json").trim();
        assert_eq!(encode(&joined(decode("[[30,40],[10,20],[12,15],[40,45]]"))), stored);
        assert_eq!(decode(stored)[1], Span { from: TimeMs(30), until: TimeMs(45) });
        assert_eq!(decode("[[1,")[0].from, TimeMs(0));
        let instant = |at: u64| Span { from: TimeMs(at * at), until: TimeMs(at * at) };
        let all = joined((0..200).map(instant).collect());
        assert_eq!((all.len(), all[0].until), (SPANS_MAX, instant(200 - SPANS_MAX as u64).until));
    }
}

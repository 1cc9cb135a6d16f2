//! Decides from listing summaries which changes a consumer receives. Performs no I/O.

use platbook_protocol::follow::{ChangeKind, FollowMessage};
use platbook_protocol::rpc::Filter;
use platbook_protocol::summary::Matcher;

/// The filter of a reader.
pub(crate) struct Selection {
    matcher: Matcher,
    upserts: bool,
    deletes: bool,
}

/// Whether the reader receives a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Deliver the change, along with its effect on the filtered set if there is a filter.
    Deliver(Option<FilterTransition>),
    /// Skip the change.
    Skip,
}

/// How a change affects the set of listings that pass a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FilterTransition {
    /// The listing enters the set.
    Enter,
    /// The listing stays in the set.
    Update,
    /// The listing leaves the set, or is deleted.
    Leave,
}

impl FilterTransition {
    /// The name in an event.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            FilterTransition::Enter => "enter",
            FilterTransition::Update => "update",
            FilterTransition::Leave => "leave",
        }
    }
}

impl Selection {
    /// Selects the changes that match `filter` and are of an enabled kind.
    pub(crate) fn new(filter: &Filter, upserts: bool, deletes: bool) -> Selection {
        Selection { matcher: Matcher::new(filter), upserts, deletes }
    }

    /// Rewrites a catch-up row that a later change supersedes. An unfiltered consumer skips it. A
    /// filtered consumer may or may not hold the listing, so it receives a delete, and the later
    /// change restores the listing if it matches.
    pub(crate) fn adapt<'a>(&self, message: FollowMessage<'a>) -> FollowMessage<'a> {
        match message {
            FollowMessage::Later { cursor, .. } if self.matcher.passes_all() => {
                FollowMessage::Passed { cursor }
            }
            FollowMessage::Later { cursor, zip, id, revision, seq } => {
                FollowMessage::Erased { cursor, zip, id, revision, seq, moved_to: None }
            }
            message => message,
        }
    }

    /// Filters a row or change; other messages are always delivered. During a catch-up the previous
    /// version is unknown, so a non-matching listing is assumed to have matched before.
    pub(crate) fn choose(&self, message: &FollowMessage<'_>, is_catch_up: bool) -> Choice {
        let (before, after, is_upsert) = match message {
            FollowMessage::Row { body, .. } => (None, Some(body.summary), true),
            FollowMessage::Erased { .. } => (None, None, false),
            FollowMessage::Change { before, after, kind, .. } => {
                let is_upsert = matches!(kind, ChangeKind::Created | ChangeKind::Updated);
                (*before, after.map(|body| body.summary), is_upsert)
            }
            _ => return Choice::Deliver(None),
        };
        let is_wanted = if is_upsert { self.upserts } else { self.deletes };
        if !is_wanted {
            return Choice::Skip;
        }
        if self.matcher.passes_all() {
            return Choice::Deliver(None);
        }
        let passed = before.is_some_and(|summary| self.matcher.matches(summary));
        let passes = after.is_some_and(|summary| self.matcher.matches(summary));
        match (passed, passes) {
            (false, false) if is_catch_up => Choice::Deliver(Some(FilterTransition::Leave)),
            (false, false) => Choice::Skip,
            (false, true) => Choice::Deliver(Some(FilterTransition::Enter)),
            (true, true) => Choice::Deliver(Some(FilterTransition::Update)),
            (true, false) => Choice::Deliver(Some(FilterTransition::Leave)),
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::op::Body;
    use platbook_protocol::summary::Summary;
    use platbook_protocol::{Revision, Seq, TimeMs, Zip};

    use super::*;

    const ZIP: Zip = Zip::Code(*b"98103");

    fn summary(price: u64) -> Vec<u8> {
        Summary { price: Some(price), ..Summary::default() }.encode()
    }

    fn choose(filter: &Filter, before: Option<u64>, after: Option<u64>) -> Choice {
        let (before, after) = (before.map(summary), after.map(summary));
        let kind = match (&before, &after) {
            (None, _) => ChangeKind::Created,
            (Some(_), Some(_)) => ChangeKind::Updated,
            (Some(_), None) => ChangeKind::Deleted,
        };
        let message = FollowMessage::Change {
            seq: Seq(2),
            prev: Seq(1),
            kind,
            zip: ZIP,
            id: "a",
            revision: Revision(2),
            at: TimeMs(0),
            before: before.as_deref(),
            after: after.as_deref().map(|summary| Body { summary, frame: &[] }),
        };
        Selection::new(filter, true, true).choose(&message, false)
    }

    #[test]
    fn a_filter_delivers_listings_that_enter_change_in_or_leave_its_set() {
        let filter = Filter { max_price: Some(10), ..Filter::default() };
        let tell = |transition| Choice::Deliver(Some(transition));
        assert_eq!(choose(&filter, None, Some(9)), tell(FilterTransition::Enter));
        assert_eq!(choose(&filter, Some(11), Some(9)), tell(FilterTransition::Enter));
        assert_eq!(choose(&filter, Some(8), Some(9)), tell(FilterTransition::Update));
        assert_eq!(choose(&filter, Some(8), Some(11)), tell(FilterTransition::Leave));
        assert_eq!(choose(&filter, Some(8), None), tell(FilterTransition::Leave));
        for (before, after) in [(None, Some(11)), (Some(12), Some(11)), (Some(11), None)] {
            assert_eq!(choose(&filter, before, after), Choice::Skip);
        }
        assert_eq!(choose(&Filter::default(), Some(11), None), Choice::Deliver(None));
    }

    #[test]
    fn upserts_or_deletes_can_be_excluded() {
        let body = Body { summary: &summary(1), frame: &[] };
        let (seq, revision) = (Seq(1), Revision(1));
        let row = FollowMessage::Row { cursor: b"k", zip: ZIP, id: "a", revision, seq, body };
        let of = |upserts, deletes| Selection::new(&Filter::default(), upserts, deletes);
        assert_eq!(of(true, false).choose(&row, false), Choice::Deliver(None));
        assert_eq!(of(false, true).choose(&row, false), Choice::Skip);
        assert_eq!(of(false, true).choose(&FollowMessage::End, false), Choice::Deliver(None));
    }

    #[test]
    fn non_matching_catch_up_rows_leave_the_filtered_set() {
        let (seq, revision, cursor) = (Seq(1), Revision(1), &b"k"[..]);
        let summary = summary(5);
        let body = Body { summary: &summary, frame: &[] };
        let row = FollowMessage::Row { cursor, zip: ZIP, id: "a", revision, seq, body };
        let erased =
            FollowMessage::Erased { cursor, zip: ZIP, id: "a", revision, seq, moved_to: None };
        let choose = |max_price: Option<u64>, message: &FollowMessage<'_>| {
            let filter = Filter { max_price, ..Filter::default() };
            Selection::new(&filter, true, true).choose(message, true)
        };
        assert_eq!(choose(Some(9), &row), Choice::Deliver(Some(FilterTransition::Enter)));
        assert_eq!(choose(Some(4), &row), Choice::Deliver(Some(FilterTransition::Leave)));
        assert_eq!(choose(Some(9), &erased), Choice::Deliver(Some(FilterTransition::Leave)));
        assert_eq!(choose(None, &erased), Choice::Deliver(None));
    }

    #[test]
    fn a_listing_that_changes_after_a_catch_up_is_deleted_for_readers_with_a_filter() {
        let (seq, revision, cursor) = (Seq(1), Revision(1), &b"k"[..]);
        let later = FollowMessage::Later { cursor, zip: ZIP, id: "a", revision, seq };
        let adapted = |max_price: Option<u64>| {
            let filter = Filter { max_price, ..Filter::default() };
            Selection::new(&filter, true, true).adapt(later)
        };
        assert_eq!(adapted(None), FollowMessage::Passed { cursor });
        let erased =
            FollowMessage::Erased { cursor, zip: ZIP, id: "a", revision, seq, moved_to: None };
        assert_eq!(adapted(Some(9)), erased);
    }
}

//! The photos that remain to be copied or removed, and their order. This module performs no I/O.

use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use crate::cursor::Cursor;
use crate::position::is_default;

/// The total size of the keys whose photos await another attempt.
const RETRY_BYTES_MAX: usize = 32 << 10;
/// The total size of the IDs whose copies must be compared with the store.
const UNTIDY_BYTES_MAX: usize = 1_500;

/// A set of photos. Each includes the ones before it, and is copied after them.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scope {
    /// The first photo of each listing that is on the market
    Covers,
    /// All photos of those listings
    Offers,
    /// All photos, including those of pending and past sales
    All,
}

impl Scope {
    pub(super) const IN_ORDER: [Scope; 3] = [Scope::Covers, Scope::Offers, Scope::All];
}

/// The passes over the listings that may lack photos of one scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backlog {
    /// The pass that is under way.
    #[serde(rename = "backlog")]
    pub(super) cursor: Option<Cursor>,
    /// The timestamp at which the next pass starts. Zero stands for all listings.
    #[serde(rename = "next_backlog")]
    pub(super) next: Option<TimeMs>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PhotoWork {
    #[serde(flatten)]
    all: Backlog,
    /// Keys with failed downloads, and the retry periods that have begun since their last attempt.
    pub(super) retries: Vec<(String, u8)>,
    /// When the current retry period began.
    pub(super) retried_at: TimeMs,
    /// Whether deletes may have been missed, so that all copies must be compared with the store.
    pub(crate) may_have_orphans: bool,
    #[serde(skip_serializing_if = "is_default")]
    covers: Backlog,
    #[serde(skip_serializing_if = "is_default")]
    offers: Backlog,
    /// The `--photo-scope` for which the backlogs were planned.
    #[serde(skip_serializing_if = "is_default")]
    scope: Option<Scope>,
    /// The earliest timestamp among the failed listings for which `retries` had no room.
    #[serde(skip_serializing_if = "is_default")]
    retry_since: Option<TimeMs>,
    /// The IDs of listings that may have copies which they do not show.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) untidy: Vec<String>,
}

fn lower(time: &mut Option<TimeMs>, to: Option<TimeMs>) {
    let to = to.unwrap_or_default();
    *time = Some(time.map_or(to, |known| known.min(to)));
}

impl PhotoWork {
    pub(super) fn backlog(&mut self, scope: Scope) -> &mut Backlog {
        match scope {
            Scope::Covers => &mut self.covers,
            Scope::Offers => &mut self.offers,
            Scope::All => &mut self.all,
        }
    }

    pub(crate) fn cursors(&mut self) -> impl Iterator<Item = &mut Cursor> {
        [&mut self.covers, &mut self.offers, &mut self.all].into_iter().flat_map(|b| &mut b.cursor)
    }

    /// Returns the narrowest scope that has a backlog.
    pub(super) fn most_urgent(&self) -> Option<Scope> {
        let mut backlogs = Scope::IN_ORDER.into_iter().zip([&self.covers, &self.offers, &self.all]);
        backlogs.find(|(_, backlog)| !is_default(*backlog)).map(|(scope, _)| scope)
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.most_urgent().is_some()
    }

    /// Adapts the backlogs to `--photo-scope`.
    pub(crate) fn plan(&mut self, wanted: Scope) {
        let planned = self.scope.replace(wanted);
        // Release `61b3f478` had only the last backlog, which may be far from the offers.
        let is_unordered = planned.is_none() && self.has_backlog();
        for scope in Scope::IN_ORDER {
            let is_added = planned.map_or(is_unordered && scope < Scope::All, |old| scope > old);
            if scope > wanted {
                *self.backlog(scope) = Backlog::default();
            } else if is_added {
                lower(&mut self.backlog(scope).next, None);
            }
        }
    }

    /// Notes that a listing with this timestamp lacks photos of `first`, and so of wider scopes.
    pub(crate) fn postpone(&mut self, first: Scope, stamp: Option<TimeMs>) {
        let scopes = first..=self.scope.unwrap_or(Scope::All);
        for scope in Scope::IN_ORDER.into_iter().filter(|scope| scopes.contains(scope)) {
            lower(&mut self.backlog(scope).next, stamp);
        }
    }

    /// Notes that a listing has a failed download that may be repeated.
    pub(super) fn retry(&mut self, key: &str, stamp: Option<TimeMs>) {
        self.retries.retain(|(known, _)| known != key);
        if self.retries.iter().map(|(key, _)| key.len() + 8).sum::<usize>() < RETRY_BYTES_MAX {
            self.retries.push((key.to_string(), 0));
        } else {
            lower(&mut self.retry_since, stamp);
        }
    }

    /// Makes the retries due.
    pub(super) fn begin_retry_period(&mut self, now: TimeMs) {
        self.retried_at = now;
        self.retries.iter_mut().for_each(|(_, periods)| *periods = periods.saturating_add(1));
        // A pass for the sake of failed photos must not delay those that were never tried.
        if !self.has_backlog()
            && let Some(since) = self.retry_since.take()
        {
            self.postpone(self.scope.unwrap_or(Scope::All), Some(since));
        }
    }

    /// Notes that a listing's copies must be compared with the store, if there is room for it.
    pub(super) fn try_tidy_later(&mut self, id: &str) -> bool {
        if self.untidy.iter().any(|known| known == id) {
            return true;
        }
        let has_room = self.untidy.iter().map(|id| id.len() + 3).sum::<usize>() < UNTIDY_BYTES_MAX;
        self.untidy.extend(has_room.then(|| id.to_string()));
        has_room
    }

    /// Like [`PhotoWork::try_tidy_later`], but falls back on a comparison of all copies.
    pub(crate) fn tidy_later(&mut self, id: &str) {
        self.may_have_orphans |= !self.try_tidy_later(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_backlog_gives_way_to_the_covers_and_keeps_its_place() {
        let mut work: PhotoWork = serde_json::from_str(r#"{"next_backlog":5}"#).unwrap();
        work.plan(Scope::All);
        assert_eq!((work.most_urgent(), work.all.next), (Some(Scope::Covers), Some(TimeMs(5))));
    }

    #[test]
    fn a_wider_scope_adds_passes_and_a_narrower_one_drops_them() {
        let mut work = PhotoWork::default();
        for (scope, urgent) in
            [(Scope::Covers, None), (Scope::All, Some(Scope::Offers)), (Scope::Covers, None)]
        {
            work.plan(scope);
            assert_eq!(work.most_urgent(), urgent);
        }
        work.postpone(Scope::Offers, None);
        assert!(!work.has_backlog());
    }

    #[test]
    fn too_many_failures_start_one_pass_in_the_next_retry_period() {
        let mut work = PhotoWork::default();
        (0..500).for_each(|key| work.retry(&format!("{key:0100}"), Some(TimeMs(7))));
        assert!(!work.has_backlog() && work.retries.len() == RETRY_BYTES_MAX.div_ceil(108));
        work.begin_retry_period(TimeMs(9));
        assert_eq!((work.all.next, work.retry_since), (Some(TimeMs(7)), None));
    }
}

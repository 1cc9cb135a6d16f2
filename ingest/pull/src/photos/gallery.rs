//! Compares the photos that a record shows with its listing's files. This module performs no I/O.
//!
//! A failed download leaves an empty file `NAME.failed.TIME`. The attempts of any number of photos
//! therefore outlast the process, come with the list of copies, and go with their listing.

use std::collections::HashSet;

use platbook_protocol::TimeMs;

use super::{Link, Scope};
use crate::photo_files::{FAILED, shown};

/// The first attempt and five retries.
const ATTEMPTS_MAX: usize = 6;

/// The public photos of one record, in their order, and the files in the listing's directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gallery {
    pub(super) links: Vec<Link>,
    is_offer: bool,
    /// `None` if the directory has not been listed.
    pub(super) files: Option<HashSet<String>>,
}

/// Returns the name of the file that records a failed download.
pub(super) fn failure(link: &Link, at: TimeMs) -> String {
    format!("{}{FAILED}{}", link.name, at.0)
}

impl Gallery {
    /// `body` has the paths of all `links`.
    pub(crate) fn of(body: &[u8], links: &[Link]) -> Gallery {
        if links.is_empty() {
            return Gallery::default();
        }
        let link = |path: &String| links.iter().find(|link| link.path == *path).cloned();
        let links = shown(body).iter().filter_map(link).collect();
        Gallery { links, is_offer: platbook_listing::read(body).is_offer(), files: None }
    }

    /// Returns whether the listing may link to `path`. If the files are unknown, the links of the
    /// `stored` version prove which exist.
    pub(crate) fn has_copy(&self, path: &str, stored: &str) -> bool {
        let link = self.links.iter().find(|link| link.path == path);
        link.is_some_and(|link| match &self.files {
            Some(files) => files.contains(&link.name),
            None => stored.contains(path),
        })
    }

    /// Returns the photos of `scope` to download. A failed one must be older than `failed_before`.
    pub(super) fn due(&self, scope: Scope, failed_before: TimeMs) -> Vec<Link> {
        let is_due = |link: &&Link| self.failures(link).all(|at| at < failed_before);
        self.lacking(scope).filter(|_| self.files.is_some()).filter(is_due).cloned().collect()
    }

    /// Returns the narrowest scope with a photo that has never been tried.
    pub(super) fn untried(&self) -> Option<Scope> {
        let is_untried = |link| self.failures(link).next().is_none();
        Scope::IN_ORDER.into_iter().find(|scope| self.lacking(*scope).any(is_untried))
    }

    /// Returns whether a photo of `scope` has failed, and has attempts left.
    pub(super) fn awaits_retry(&self, scope: Scope) -> bool {
        self.lacking(scope).any(|link| self.failures(link).next().is_some())
    }

    /// Returns the files that the record has no use for.
    pub(super) fn surplus(&self) -> Vec<String> {
        let is_shown = |name: &str| self.links.iter().any(|link| link.name == name);
        let is_needed = |file: &String| match file.split_once(FAILED) {
            Some((name, _)) => is_shown(name) && !self.has_file(name),
            None => is_shown(file),
        };
        self.files.iter().flatten().filter(|file| !is_needed(file)).cloned().collect()
    }

    /// Returns the photos of `scope` that are neither copied nor given up.
    fn lacking(&self, scope: Scope) -> impl Iterator<Item = &Link> {
        let count = match scope {
            Scope::Covers | Scope::Offers if !self.is_offer => 0,
            Scope::Covers => 1,
            Scope::Offers | Scope::All => usize::MAX,
        };
        // If the cover is given up, the next photo takes its place.
        let is_alive =
            |link: &&Link| self.has_file(&link.name) || self.failures(link).count() < ATTEMPTS_MAX;
        self.links.iter().filter(is_alive).take(count).filter(|link| !self.has_file(&link.name))
    }

    fn has_file(&self, name: &str) -> bool {
        self.files.as_ref().is_some_and(|files| files.contains(name))
    }

    fn failures(&self, link: &Link) -> impl Iterator<Item = TimeMs> {
        let files = self.files.iter().flatten();
        let times = files.filter_map(|file| file.strip_prefix(&link.name)?.strip_prefix(FAILED));
        times.filter_map(|time| time.parse().ok().map(TimeMs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gallery(is_offer: bool, files: &[&str]) -> Gallery {
        let link = |name: &str| Link { name: name.into(), path: name.into(), url: String::new() };
        let files = Some(files.iter().map(ToString::to_string).collect());
        Gallery { links: vec![link("a"), link("b")], is_offer, files }
    }

    fn due(gallery: &Gallery, scope: Scope, failed_before: u64) -> String {
        gallery.due(scope, TimeMs(failed_before)).into_iter().map(|link| link.name).collect()
    }

    #[test]
    fn only_an_offer_has_photos_in_the_narrow_scopes() {
        assert_eq!(Scope::IN_ORDER.map(|s| due(&gallery(true, &[]), s, 0)), ["a", "ab", "ab"]);
        assert_eq!(Scope::IN_ORDER.map(|s| due(&gallery(false, &[]), s, 0)), ["", "", "ab"]);
        assert_eq!(gallery(true, &["a"]).untried(), Some(Scope::Offers));
    }

    #[test]
    fn a_dead_cover_is_retried_five_times_and_then_replaced() {
        let mut gallery = gallery(true, &[]);
        for at in 1..=6 {
            assert_eq!(due(&gallery, Scope::Covers, at), "a");
            let file = failure(&gallery.links[0], TimeMs(at));
            gallery.files.as_mut().unwrap().insert(file);
            assert_eq!(due(&gallery, Scope::All, at), "b");
            assert_eq!(gallery.awaits_retry(Scope::All), at < 6);
        }
        assert_eq!(due(&gallery, Scope::Covers, 99), "b");
    }

    #[test]
    fn failures_are_kept_only_while_their_photo_is_lacking() {
        let mut surplus =
            gallery(true, &["a", "a.failed.1", "b.failed.1", "c", "c.failed.1"]).surplus();
        surplus.sort();
        assert_eq!(surplus, ["a.failed.1", "c", "c.failed.1"]);
    }
}

//! Compares a batch of events with the searches in the index.
//!
//! A [`Scan`] reads only the buckets for the listings' locations, one page at a time. The ranges
//! and conditions in the index reject most searches, and decide most of the others. Only the
//! remainder is loaded, and no search stays in memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::backend::Database;
use crate::database::Result;
use crate::database::notifications::Match;
use crate::model::history::Event;
use crate::model::index::{self, Bucket, BucketQuery, Cursor, IndexEntry, PAGE_ENTRIES, Probe};
use crate::model::notification::Comparison;
use crate::model::rule::Rule;

/// The number of distinct conditions that a scan keeps in parsed form.
const PARSED_MAX: usize = 10_000;
/// A page ends early once it has this many pairs of a search and a listing.
pub(crate) const PAGE_PAIRS: usize = 10_000;

/// An event of a listing, with its parsed versions.
pub(crate) struct Subject<'a> {
    pub(crate) id: &'a str,
    pub(crate) event: &'a Event,
    pub(crate) parsed: &'a Comparison<'a>,
}

impl Subject<'_> {
    fn matched(&self, search: u64, rule: &Arc<Rule>) -> Option<Match> {
        let notification = self.event.notify(self.parsed, rule)?;
        Some(Match { search, rule: rule.clone(), listing: self.id.to_string(), notification })
    }
}

/// A resumable pass over the index.
pub(crate) struct Scan<'a> {
    subjects: Vec<Subject<'a>>,
    parsed: HashMap<String, Arc<Rule>>,
    /// The subjects in each bucket, by their position.
    probes: BTreeMap<Bucket, Vec<(usize, Probe)>>,
    /// The last entry that was visited, or `None` at the end.
    cursor: Option<Cursor>,
}

impl<'a> Scan<'a> {
    /// Starts a scan after `cursor`. The default cursor precedes all entries.
    pub(crate) fn new(subjects: Vec<Subject<'a>>, cursor: Cursor) -> Scan<'a> {
        let cursor = (!subjects.is_empty()).then_some(cursor);
        let mut scan =
            Scan { subjects: Vec::new(), parsed: HashMap::new(), probes: BTreeMap::new(), cursor };
        for subject in subjects {
            let (zip, listing) = &subject.parsed.after;
            let mut buckets = index::buckets(*zip, listing);
            buckets.push(index::listing_bucket(subject.id));
            scan.add(subject, &buckets);
        }
        scan
    }

    /// Adds an event for the searches in `buckets`. The scan must not have advanced.
    pub(crate) fn add(&mut self, subject: Subject<'a>, buckets: &[Bucket]) {
        let probe = Probe::new(&subject.parsed.after.1);
        for bucket in buckets {
            self.probes.entry(*bucket).or_default().push((self.subjects.len(), probe));
        }
        self.subjects.push(subject);
    }

    /// Returns the position from which a new scan would continue, or `None` at the end.
    pub(crate) fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    /// Returns the matches of the next page, which may be empty before the end.
    pub(crate) async fn next_page(&mut self, database: &Database) -> Result<Vec<Match>> {
        let Some(cursor) = self.cursor else { return Ok(Vec::new()) };
        let mut queries = self.queries(cursor);
        // The bucket after those that fit into the query is where the next page starts.
        let mut next = queries.get(PAGE_ENTRIES).map(|query| (query.bucket, 0));
        queries.truncate(PAGE_ENTRIES);
        let entries = database.index_page(queries).await?;
        if self.parsed.len() > PARSED_MAX {
            self.parsed.clear();
        }
        let mut matches = Vec::new();
        let mut undecided: HashMap<u64, Vec<usize>> = HashMap::new();
        let mut pairs = 0;
        for (number, entry) in entries.into_iter().enumerate() {
            let IndexEntry { key: (bucket, search), ranges, conditions } = entry;
            let probes = self.probes[&bucket].iter();
            let mut probes = probes.filter(|(_, it)| ranges.may_match(*it)).peekable();
            // Parsing is the largest cost of an entry, and the ranges reject most of them.
            let rule = conditions.filter(|_| probes.peek().is_some()).map(|text| {
                &*self.parsed.entry(text).or_insert_with_key(|text| Arc::new(Rule::parse(text)))
            });
            for (at, _) in probes {
                let subject = &self.subjects[*at];
                let (zip, listing) = &subject.parsed.after;
                // Only the search itself knows whether it includes the listing's previous ZIP.
                if let Some(rule) =
                    rule.filter(|it| it.is_complete() && !subject.parsed.has_moved())
                {
                    matches.extend(subject.matched(search, rule));
                } else if rule.is_none_or(|it| it.filter.matches_ignoring_status(*zip, listing)) {
                    undecided.entry(search).or_default().push(*at);
                    pairs += 1;
                }
            }
            if pairs + matches.len() >= PAGE_PAIRS || number + 1 == PAGE_ENTRIES {
                next = Some((bucket, search));
                break;
            }
        }
        if !undecided.is_empty() {
            for (search, saved) in
                database.load_searches(undecided.keys().copied().collect()).await?
            {
                // The search may have changed since its index entry was read.
                let Some(rule) = Rule::of(saved).map(Arc::new) else { continue };
                let subjects = undecided[&search].iter().map(|at| &self.subjects[*at]);
                matches.extend(subjects.filter_map(|subject| subject.matched(search, &rule)));
            }
        }
        self.cursor = next;
        Ok(matches)
    }

    fn queries(&self, (first, after): Cursor) -> Vec<BucketQuery> {
        let query = |(bucket, probes): (&Bucket, &Vec<(usize, Probe)>)| BucketQuery {
            bucket: *bucket,
            after: if *bucket == first { after } else { 0 },
            price: probes.iter().fold((u16::MAX, 0), |(min, max), (_, probe)| {
                (min.min(probe.price), max.max(probe.price))
            }),
            beds_max: probes.iter().map(|(_, probe)| probe.beds).max().unwrap_or(0),
        };
        self.probes.range(first..).take(PAGE_ENTRIES + 1).map(query).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::embedded::{Embedded, State, searches};
    use crate::model::notification::Versions;
    use crate::model::profile::Profile;
    use crate::model::rule::conditions;
    use crate::users::saved::SavedSearch;

    fn search(number: usize, random: &mut StdRng) -> SavedSearch {
        let mut pairs = Vec::new();
        let mut add = |name: &str, value: String| pairs.push((name.to_string(), value));
        if random.random_bool(0.8) {
            for _ in 0..random.random_range(1..4) {
                add("zip", format!("{:05}", random.random_range(10_000..10_020)));
            }
        } else if random.random_bool(0.3) {
            add("city", format!("Saint {}", random.random_range(0..30)));
        } else {
            let lat = random.random_range(40.0..43.0);
            let lon = random.random_range(-80.0..-75.0);
            add("near", format!("{lat},{lon}"));
            add("km", random.random_range(1..60).to_string());
        }
        let price = random.random_range(1..15) * 100_000;
        add("min_price", price.to_string());
        add("max_price", (price + random.random_range(1..5) * 100_000).to_string());
        if random.random_bool(0.5) {
            add("min_beds", random.random_range(1..5).to_string());
        }
        let body = br#"{"zip":"98103","email":"a@b.c"}"#;
        let saved = SavedSearch::parse(&number.to_string(), "home", body).expect("valid");
        SavedSearch { criteria: pairs, is_confirmed: true, link: number.to_string(), ..saved }
    }

    fn body(random: &mut StdRng) -> Vec<u8> {
        let body = serde_json::json!({
            "ListPrice": random.random_range(50_000..2_500_000),
            "BedroomsTotal": random.random_bool(0.9).then(|| random.random_range(1..7)),
            "Latitude": random.random_range(40.0..43.0),
            "Longitude": random.random_range(-80.0..-75.0),
            "PostalCode": random.random_range(10_000..10_020),
            "City": format!("St. {}", random.random_range(0..30)),
        });
        body.to_string().into_bytes()
    }

    /// Returns a new listing, or one whose values have all changed except for its ZIP.
    fn event(random: &mut StdRng) -> Event {
        let bodies = [body(random), body(random)];
        let [before, after] = bodies.each_ref().map(|body| platbook_listing::read(body));
        let previous = random.random_bool(0.5).then(|| Profile::new(after.zip(), &before));
        Event::Changed { previous, current: Profile::new(after.zip(), &after), at: 1 }
    }

    #[test]
    fn complete_conditions_decide_as_their_search_does() {
        let mut random = StdRng::seed_from_u64(10);
        let events: Vec<_> = (0..200).map(|_| event(&mut random)).collect();
        let versions: Vec<_> = events.iter().map(Event::versions).collect();
        let parsed: Vec<_> = versions.iter().map(Versions::compare).collect();
        let places = parsed.iter().map(|one| index::buckets(one.after.0, &one.after.1));
        let places: Vec<_> = places.collect();
        let mut matched = 0;
        for saved in (0..300).map(|number| search(number, &mut random)) {
            let (buckets, _) = index::index_entries(&saved).unwrap();
            let indexed = Rule::parse(&conditions(&saved).unwrap());
            let whole = Rule::of(saved).unwrap();
            for at in (0..200).filter(|at| places[*at].iter().any(|it| buckets.contains(it))) {
                let expected = events[at].notify(&parsed[at], &whole);
                assert_eq!(events[at].notify(&parsed[at], &indexed), expected);
                matched += usize::from(expected.is_some());
            }
        }
        assert!(matched > 100, "{matched}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_scan_that_restarts_after_every_page_agrees_with_testing_all_pairs() -> Result<()> {
        let mut random = StdRng::seed_from_u64(9);
        let dir = tempfile::tempdir()?;
        let state = State::open(&dir.path().join("state"))?;
        let all: Vec<_> = (1..=2_000).map(|number| search(number, &mut random)).collect();
        let rules: Vec<_> = all.iter().cloned().map(|saved| Rule::of(saved).unwrap()).collect();
        let save = |write: &redb::WriteTransaction| {
            all.into_iter().try_for_each(|saved| searches::save(write, saved).map(drop))?;
            let mut deleted = (7..=2_000).step_by(7);
            deleted.try_for_each(|user| searches::delete(write, &user.to_string(), None).map(drop))
        };
        state.write(save).await?;
        let database = Database::Embedded(Embedded::new(state));
        assert_eq!(database.active_searches().await?, 2_000 - 2_000 / 7);
        let events: Vec<_> = (0..500).map(|at| (format!("{at:03}"), event(&mut random))).collect();
        let versions: Vec<_> = events.iter().map(|(_, event)| event.versions()).collect();
        let parsed: Vec<_> = versions.iter().map(Versions::compare).collect();
        let subjects = || {
            events.iter().zip(&parsed).map(|((id, event), parsed)| Subject { id, event, parsed })
        };
        let mut expected = Vec::new();
        for (search, rule) in (1..).zip(&rules).filter(|(search, _)| search % 7 != 0) {
            let matched = subjects().filter(|one| one.event.notify(one.parsed, rule).is_some());
            expected.extend(matched.map(|one| (search, one.id.to_string())));
        }
        let mut found = Vec::new();
        let mut pages = 0;
        let mut next = Some(Cursor::default());
        while let Some(cursor) = next {
            let mut scan = Scan::new(subjects().collect(), cursor);
            let page = scan.next_page(&database).await?;
            found.extend(page.into_iter().map(|one| (one.search, one.listing)));
            pages += 1;
            next = scan.cursor();
        }
        found.sort_unstable();
        assert!(pages > 2 && found.len() > 2_500, "{} pairs in {pages} pages", found.len());
        assert_eq!(found, expected);
        Ok(())
    }
}

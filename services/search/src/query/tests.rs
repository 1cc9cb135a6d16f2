//! Tests that need no index. `tests/typed` checks the results of queries in both engines.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{Interpretation, Options, Vocabulary, literal, parse};
use crate::text::{names, words};

/// Lines of the form `QUERY | QUERY => LABEL; LABEL`.
const EXAMPLES: &str = include_str!("examples.txt");
/// Midnight on 2026-10-01.
const NOW_MS: u64 = 1_790_812_800_000;

fn resolve(query: &str, options: Options, mut exists: impl FnMut() -> bool) -> Interpretation {
    let mut vocabulary = Vocabulary::default();
    loop {
        let interpretation = parse(query, options, &vocabulary);
        let lookups = vocabulary.take_pending();
        if lookups.is_empty() {
            return interpretation;
        }
        vocabulary.extend(lookups.into_iter().map(|lookup| (lookup, exists())));
    }
}

#[test]
fn phrasings_have_the_expected_labels_and_valid_parameters() {
    let mut failures = Vec::new();
    for (queries, expected) in EXAMPLES.lines().map(|line| line.split_once(" => ").unwrap()) {
        for query in queries.split(" | ") {
            let options = Options { now_ms: NOW_MS, ..Options::default() };
            let terms = resolve(query, options, || false).0;
            let labels: Vec<_> = terms.iter().map(|term| term.label.as_str()).collect();
            if labels.join("; ") != expected {
                failures.push(format!("{query}: {labels:?}, expected {expected}"));
            }
            let params = terms.into_iter().flat_map(|term| term.params).collect();
            assert!(crate::request::SearchRequest::parse(params).is_ok(), "{query}");
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// `QUERIES` sets the number of seeds.
#[test]
fn arbitrary_text_yields_ordered_terms_without_panicking() {
    const SIGNS: &str = "\" “ ' ’ ʻ - — + # $ / , . .. ( (s) < = ≥ ½ ⑴ ² é İ ß \u{301} 東京 🏠 \0 \n \
        \u{a0} 0 000 1e9 nan inf 999999999999 99999999999999999999 98103 981031234 N.E. s no mls";
    let pools: [Vec<&str>; 2] = [EXAMPLES.split_whitespace().collect(), SIGNS.split(' ').collect()];
    for seed in 0..std::env::var("QUERIES").map_or(1_000, |count| count.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut query = String::new();
        for _ in 0..random.random_range(0..10) {
            query += ["", " ", " "].choose(&mut random).unwrap();
            query += pools[usize::from(random.random_bool(0.4))].choose(&mut random).unwrap();
        }
        let options = Options {
            is_prefix: random.random(),
            is_rental: random.random(),
            now_ms: seed,
            has_only_closing_years: seed % 2 == 0,
        };
        let check = std::panic::AssertUnwindSafe(|| {
            names::push_address(&query, &mut words::joined(&query));
            let density = *[0.0, 0.2, 0.8].choose(&mut random).unwrap();
            let parsed = resolve(&query, options, || random.random_bool(density));
            for Interpretation(terms) in [parsed, literal(&query, true)] {
                assert!(terms.windows(2).all(|pair| pair[0].span.end <= pair[1].span.start));
                for term in &terms {
                    assert!(!query[term.span.clone()].is_empty() && term.group < terms.len());
                    assert_ne!(term.remove_from(&query), query);
                }
            }
        });
        assert!(std::panic::catch_unwind(check).is_ok(), "seed {seed}: {query:?}");
    }
}

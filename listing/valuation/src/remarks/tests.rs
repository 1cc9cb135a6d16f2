//! The reader against model-labelled remarks, and its behaviour on arbitrary text.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::suspicion::{WordCounts, WordWeights};
use super::vocabulary::Words;
use super::*;

/// A language model wrote and labelled these without seeing the phrases, which were then extended
/// to cover them.
const LABELLED: &str = include_str!("labelled.ndjson");
/// More of the same kind. They measure the phrases, so never add a phrase because of them.
const HELD_OUT: &str = include_str!("held-out.ndjson");

#[derive(serde::Deserialize)]
struct Labelled {
    labels: Vec<Caveat>,
    text: String,
}

#[test]
fn precision_and_recall_are_at_least_90_percent() {
    check_accuracy(HELD_OUT, 90);
    check_accuracy(LABELLED, 98);
}

fn check_accuracy(lines: &str, percent: usize) {
    let [mut right, mut reported, mut stated] = [0; 3];
    for line in lines.lines() {
        let Labelled { labels, text } = serde_json::from_str(line).unwrap();
        let found = Remarks::read(&text).caveats();
        right += found.iter().filter(|caveat| labels.contains(caveat)).count();
        reported += found.iter().count();
        stated += labels.len();
    }
    assert!(
        stated > 200 && 100 * right >= percent * reported.max(stated),
        "{right} {reported} {stated}"
    );
}

#[test]
fn statements_are_quoted_unless_they_are_denied() {
    for (text, expected) in [
        ("Café! FIRE-DAMAGED, sold as-is.", "FIRE-DAMAGED|sold as-is"),
        ("NOT A SHORT SALE Sold as is", "Sold as is"),
        ("Not a short sale, foreclosure or auction.", ""),
        ("Not a foreclosure, but it needs some\nwork.", "needs some\nwork"),
        ("It isn&#39;t bank owned and needs no work.", ""),
        ("Don't miss this fixer-upper", "fixer-upper"),
        ("Want a fixer? Not here. Short sale: no", ""),
        ("Ready to finish basement; roof stripped in 2019.", ""),
        ("The water damage was professionally repaired.", ""),
        ("No HOA dues or land lease. No HOA, lot rent or tax. A non-distressed sale.", ""),
        ("No HOA low space rent. No FHA, fixer or teardown", "fixer|teardown|space rent"),
        ("A non-refundable short sale fee. Rent it for maximum annual income.", "short sale"),
        ("Maximum household income is $80,000", "Maximum household income"),
        ("Do not disturb / conveyed in the current condition", "conveyed in the current condition"),
        ("A project for a handy man; the garage suits a contractor.", "project for a handy"),
        ("Posted as unfit for occupancy.", "unfit for occupancy"),
        ("In the sought-after 55+ community.", "55+ community"),
        ("On the market after 55+ happy years.", ""),
        ("Update it or build anew", "Update it or build"),
        ("Split level home with knock-down texture, bright, as is the den.", ""),
    ] {
        let remarks = Remarks::read(text);
        let quotes: Vec<_> = Caveat::ALL.iter().filter_map(|one| remarks.quote(*one)).collect();
        assert_eq!(quotes.join("|"), expected, "{text}");
    }
}

#[test]
fn people_neighbourhoods_and_prices_imply_nothing() {
    let text = "Motivated seller, divorce forces sale! Priced below appraisal, a bargain in an \
                up-and-coming, affordable area. Ideal for seniors or young families. Top schools.";
    let remarks = Remarks::read(text);
    assert_eq!((remarks.caveats(), remarks.condition()), (Caveats::default(), Condition::Average));
}

#[test]
fn any_text_gives_short_quotes() {
    let vocabulary: Vec<&str> = include_str!("phrases.txt").split([' ', '|', '\n']).collect();
    let separators =
        [" ", " ", " ", "", "? ", ", ", "’", "&#39;", "\n\n", "İ", "1/", &"_".repeat(99)];
    let mut random = StdRng::seed_from_u64(1);
    // The last text would take minutes if the time were quadratic.
    let lengths: Vec<usize> = (0..2_000).map(|_| random.random_range(0..30)).collect();
    for length in lengths.into_iter().chain([100_000]) {
        let mut pick = |from: &[&str]| (*from.choose(&mut random).unwrap()).to_string();
        let text: String = (0..length).map(|_| pick(&vocabulary) + &pick(&separators)).collect();
        let remarks = Remarks::read(&text);
        let mut quotes = Caveat::ALL.iter().filter_map(|one| remarks.quote(*one));
        assert!(quotes.all(|quote| (1..=QUOTE_BYTES_MAX).contains(&quote.len())), "{text}");
    }
}

#[test]
fn a_market_learns_to_suspect_the_words_around_its_caveats_but_never_people_or_places() {
    let read = |text: &str| {
        let caveats = Remarks::read(text).caveats();
        (Words::read(text, caveats), caveats)
    };
    let mut block = WordCounts::default();
    let problem = "A fixer in Eastside with potential. Cash. Tenants and immigrants welcome.";
    let sound = "Gorgeous granite kitchen in Westside.";
    for (words, caveats) in [[problem; 25], [sound; 25], [sound; 25]].concat().into_iter().map(read)
    {
        block.add(words, caveats);
    }
    assert!(WordWeights::fit(&block).is_none(), "too few examples");
    let mut market = block.clone();
    market.merge(&block);
    let weights = WordWeights::fit(&market).unwrap();
    let suspects = |text: &str| weights.suspects(read(text).0, read(text).1);
    let hidden = "So much POTENTIAL, and potential for cash";
    assert!(suspects(hidden));
    assert_eq!(weights.worst(hidden, Caveats::default()), ["POTENTIAL", "cash"]);
    for text in [problem, sound, "Eastside tenants and immigrants", "Vacant shell", "Cash. Granite"]
    {
        assert!(!suspects(text), "{text}");
    }
}

#[test]
fn the_stored_positions_of_the_vocabulary_are_stable() {
    let entries: Vec<&str> = vocabulary::entries().collect();
    assert!(entries.len() <= vocabulary::CAPACITY);
    assert_eq!(crate::Identity::hash(&entries[..260].join(" ")), 10_516_714_295_696_706_343);
}

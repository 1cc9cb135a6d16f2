//! Splits column names into words and compares them with phrases.

use std::collections::HashMap;
use std::sync::LazyLock;

use platbook_listing::{usps, without_accents};

use super::fields::PHRASES;

/// Each entry is a word followed by its abbreviations and synonyms.
const SYNONYMS: &str = "\
    sale sales sold selling sell close closed closing settle settled settlement coe transfer \
    transaction resale deed conveyance|list listing listed ask asking lst|price prc prices|\
    amount amt|date dt|year yr|month mo|built blt build constructed construction|\
    living liv livable heated htd finished fin interior habitable|\
    sqft sf sqf sqfeet footage ft2|square sq|feet ft foot|sqm m2|meters metres m|\
    beds bed bedroom bedrooms bd bds br brs bdrm bdrms bedrm bedrms|\
    baths bath bathroom bathrooms ba bth bths|total tot ttl|approx apx apprx aprx est|\
    number no num nbr nr|address addr|street str|zip zipcode zip5 postcode postal|\
    property prop home|building bldg bld|latitude lat lattitude|longitude lon lng long longtitude|\
    status stat sts|original orig|acres acre acreage ac|lot land plot|parcel apn pin parid folio|\
    hoa association assoc assn|fee fees dues|mls ml|id identifier ref reference|city town suburb|\
    modified modification updated update|description desc|stories story storeys floors|\
    unit apt apartment|url urls link href src permalink|half partial|suffix sfx|current curr|\
    photo photos image images img picture pictures|min minimum";
/// Words that do not change the meaning of a name.
const NEUTRAL: &str = "\
    total approx actual number of the in on at property code name amount value count \
    text string usd raw unformatted mls list site situs physical address geo location full \
    description info details attributes properties data rooms size sqft sqm acres yn is l lm p";
/// Words that make a column mean something else.
const CONTRARY: &str = "\
    per ratio percent pct tax taxes assessed appraised assessment zestimate estimate \
    estimated original previous prev prior change changed reduction reduced min max low high \
    median average avg mean rent rental lot garage basement bsmt source units unit month year \
    open school range history nearby id key url type date price days fee hoa sale deposit log \
    first second upper lower main master level pool porch deck effective projected expected by \
    cumulative flood occupancy loan mortgage photo image baths beds half living built \
    rank index score rating trend growth drop cut discount increase diff difference delta band \
    bracket tier population income distance commission insurance currency flag";
/// Words that mark a column about people, or one that is not for the public.
const PRIVATE: &str = "\
    private priv confidential internal agent agt realtor broker office owner seller \
    buyer grantor grantee mail mailing email phone contact showing lockbox member non";
/// Further words that occur in the names of fees and taxes, even without spaces.
const COSTS: &str = "annual annually yearly monthly quarterly frequency freq period condo";

static VOCABULARY: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let lists = [SYNONYMS, NEUTRAL, CONTRARY, PRIVATE, COSTS]
        .into_iter()
        .chain(PHRASES.iter().map(|entry| entry.1));
    let words = lists.flat_map(|list| list.split([' ', '|', '='])).map(|word| (word, word));
    words.chain(usps::spellings(&[SYNONYMS])).collect()
});

pub(super) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

/// The words of a name in one spelling: `ApxLivSqFt` is `approx living sqft`.
#[derive(Clone, Debug)]
pub(super) struct Words(Vec<String>);

impl Words {
    pub(super) fn of(name: &str) -> Words {
        let name = without_accents(name)
            .replace('#', " number ")
            .replace('$', " price ")
            .replace('²', "2");
        // A hint such as `(MM/DD/YYYY)` or `(Y/N)` describes the values, and is not a ratio.
        let is_hint = |hint: &str| hint.bytes().all(|byte| b"mdynMDYN/-.) ".contains(&byte));
        let name =
            name.split_once('(').filter(|(_, hint)| is_hint(hint)).map_or(&*name, |parts| parts.0);
        let name = name.replace("3/4", " threequarter ");
        let name = name.replace("1/2", " half ").replace('/', " per ").replace('%', " percent ");
        let parts = name.split(|sign: char| !sign.is_alphanumeric());
        let spaced: Vec<_> =
            parts.map(|part| platbook_listing::words(part).to_lowercase()).collect();
        let words = spaced.iter().flat_map(|part| part.split_whitespace());
        let words: Vec<&str> =
            words.flat_map(|word| segment(word, 4).unwrap_or_else(|| vec![word])).collect();
        let text = words
            .join(" ")
            .replace("square feet", "sqft")
            .replace("square sqft", "sqft")
            .replace("square meters", "sqm");
        Words(text.split_whitespace().map(String::from).collect())
    }

    /// Returns whether the name has one of the space-separated words.
    pub(super) fn has_any(&self, words: &str) -> bool {
        self.0.iter().any(|word| is_in(words, word))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub(super) fn is_private(&self) -> bool {
        self.has_any(PRIVATE)
    }

    /// Returns how loosely the name matches the best of the `|`-separated phrases, where earlier
    /// ones are better. A phrase tolerates one unknown word, unless it starts with `=`.
    pub(super) fn distance(&self, phrases: &str) -> Option<usize> {
        let distance = |(rank, phrase): (usize, &str)| {
            let unknown_max = usize::from(!phrase.starts_with('='));
            let phrase = phrase.trim_start_matches('=');
            let extra = || self.0.iter().filter(|word| !is_in(phrase, word));
            let unknown = extra().filter(|word| !is_in(NEUTRAL, word)).count();
            let is_match = phrase.split(' ').all(|word| self.has_any(word))
                && unknown <= unknown_max
                && !extra().any(|word| is_in(CONTRARY, word));
            is_match.then(|| 40 * unknown + 3 * rank + extra().count())
        };
        phrases.split('|').enumerate().filter_map(distance).min()
    }
}

/// Splits a word such as `saleprice` into at most `count` known ones.
fn segment(word: &str, count: usize) -> Option<Vec<&'static str>> {
    if let Some(known) = VOCABULARY.get(word) {
        return Some(vec![known]);
    }
    if let Some(known) = word.strip_suffix(['1', '2']).and_then(|stem| VOCABULARY.get(stem)) {
        return Some(vec![known, if word.ends_with('1') { "1" } else { "2" }]);
    }
    let ends = (2..word.len().saturating_sub(1).min(14)).rev().filter(|_| count > 1);
    ends.into_iter().find_map(|end| {
        let first = VOCABULARY.get(word.get(..end)?)?;
        Some([vec![*first], segment(&word[end..], count - 1)?].concat())
    })
}

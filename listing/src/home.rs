//! Recognizes the records of one home that have different listing IDs.
//!
//! Merging two homes would hide one of them, whereas missing a duplicate only repeats it. Records
//! are therefore the same home only if an identifier agrees and no known fact disagrees.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use xxhash_rust::xxh3::xxh3_64;

use crate::names::{contains_any, is_any};
use crate::{Field, Listing, usps, without_accents};

/// How much two areas may differ, in percent, if both the parcel and the address agree.
const AREA_PERCENT_WIDE: u64 = 10;
/// The same if only one of them is known.
const AREA_PERCENT_NARROW: u64 = 2;
/// The number of records with one parcel or address that a lookup compares. It keeps the work
/// linear if a feed gives thousands of homes the same value.
const COMPARED_MAX: usize = 64;

/// The words with which an address that has no house number singles out a home.
const PLOTS: &str = "lot|lots|homesite|site|tract|parcel|block|blk|space|spc|unit|plan|residence";
/// The words that stand for a missing house number.
const NO_NUMBER: &str = "tbd|tba|nhn|nna|x|xx|xxx|xxxx";
/// The bit of a partial address that singles out a home, as `Lot 2 Cedar Ct` does.
const NAMES_PLOT: u32 = 1;

static SPELLINGS: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    usps::spellings(&[usps::SUFFIXES, usps::DIRECTIONALS, usps::OTHERS]).collect()
});

/// What identifies a home within a ZIP or a neighbourhood. Zero stands for an unknown value.
///
/// Services store these values, so the hashes must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HomeIdentity {
    /// The hash of the parcel number.
    pub parcel: u32,
    /// The hash of the house number and unit in the upper half, and of the line in the lower half.
    /// The upper half is 0 for a *partial* address, which can only tell homes apart.
    pub address: u32,
    /// The living area in square feet.
    pub area: u32,
}

/// Ignores punctuation, case and leading zeros, and returns 0 for placeholders such as `000-000`,
/// `99999` and `Undisclosed`.
fn parcel_hash(text: &str) -> u32 {
    let letters = text.chars().filter(|letter| letter.is_alphanumeric());
    let key: String = letters.skip_while(|c| *c == '0').flat_map(char::to_lowercase).collect();
    let is_real = key.contains(|c| matches!(c, '1'..='9')) && key.contains(|c| c != '9');
    // A spreadsheet rounds long numbers to a form such as 1.23E+13, which many parcels share.
    if is_real && !text.contains("E+") { xxh3_64(key.as_bytes()) as u32 | 1 } else { 0 }
}

fn address_hash(line: &str) -> u32 {
    // A unit without a designator, as in `5 Elm St B`, is one of the street's words.
    let is_door = |word: &&str| {
        word.len() == 1 || word.contains(|letter: char| letter == '#' || letter.is_ascii_digit())
    };
    let door: Vec<&str> = line.split(' ').filter(is_door).map(|w| w.trim_matches('#')).collect();
    let [door, line] = [door.join(" "), line.replace('#', "")]
        .map(|text| u32::from(xxh3_64(text.as_bytes()) as u16));
    (door << 16 | line).max(1)
}

fn plain(word: &str) -> String {
    let word = without_accents(word);
    word.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Returns an address without the words that sources omit: `2 Alder Ln Apt 2` is `2 alder 2`.
///
/// Alder Lane and Alder Court share a stem, so it only confirms a match by something else.
pub fn address_stem(line: &str) -> String {
    static OPTIONAL: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        usps::SUFFIXES.split(['|', ' ']).chain(usps::DESIGNATORS.split('|')).collect()
    });
    let words = line.split([' ', '#', ',']).map(plain).filter(|word| !word.is_empty());
    // The word after the number is a name, even in `5 Park Ave`.
    let kept = words.enumerate().filter(|(at, word)| *at < 2 || !OPTIONAL.contains(word.as_str()));
    let spelled = |word: String| SPELLINGS.get(word.as_str()).map_or(word, ToString::to_string);
    kept.map(|(_, word)| spelled(word)).collect::<Vec<_>>().join(" ")
}

/// Adds a street line that is no [`Listing::home_address`], such as `Lot 2 Cedar Ct`.
pub fn with_partial_address(home: HomeIdentity, line: &str) -> HomeIdentity {
    if home.address != 0 || contains_any(line, "disclosed|withheld|available|request") {
        return home;
    }
    let is_missing = |word: &&str| is_any(word, NO_NUMBER) || word.bytes().all(|byte| byte == b'0');
    let words: Vec<&str> = line.split_whitespace().skip_while(is_missing).collect();
    let Some(first) = words.first() else { return home };
    // The flats of a building are told apart by other means, unless they share a parcel.
    if home.parcel == 0 && first.bytes().all(|byte| byte.is_ascii_digit()) {
        return home;
    }
    let names_plot = words.iter().any(|word| word.starts_with('#') || is_any(word, PLOTS));
    let hash = u32::from(xxh3_64(address_stem(&words.join(" ")).as_bytes()) as u16);
    HomeIdentity { address: (hash & !NAMES_PLOT).max(2) | u32::from(names_plot), ..home }
}

impl HomeIdentity {
    /// Builds an identity from a parcel number, a [`Listing::home_address`] and a living area.
    pub fn new(parcel: Option<&str>, address: Option<&str>, area: Option<u32>) -> HomeIdentity {
        HomeIdentity {
            parcel: parcel.map_or(0, parcel_hash),
            address: address.map_or(0, address_hash),
            area: area.unwrap_or(0),
        }
    }

    /// Returns whether two nearby records describe the same home, or `None` if they have too little
    /// in common to tell.
    pub fn is_same(&self, other: &HomeIdentity) -> Option<bool> {
        let compare = |a: u32, b: u32| (a != 0 && b != 0).then_some(a == b);
        let areas_agree = |percent: u64| {
            let limit = u64::from(self.area.max(other.area)) * percent / 100;
            compare(self.area, other.area)
                .map(|_| u64::from(self.area.abs_diff(other.area)) <= limit)
        };
        let addresses = match (self.door(), other.door(), compare(self.address, other.address)) {
            (Some(_), Some(_), addresses) | (.., addresses @ None) => addresses,
            // Many homes share a partial address.
            (.., Some(true)) => None,
            (None, None, Some(false)) => return Some(false),
            // The name of a street alone does not contradict a house number.
            (.., Some(false)) if self.address.min(other.address) & NAMES_PLOT == 0 => None,
            (.., Some(false)) => return Some(false),
        };
        match (compare(self.parcel, other.parcel), addresses) {
            (Some(false), _) | (None, Some(false)) => Some(false),
            (Some(true), Some(true)) => areas_agree(AREA_PERCENT_WIDE).or(Some(true)),
            // The units of a building may share a parcel, but sources also spell streets their way.
            (Some(true), Some(false)) if self.address >> 16 != other.address >> 16 => Some(false),
            (Some(true), _) | (None, Some(true)) => areas_agree(AREA_PERCENT_NARROW),
            (None, None) => None,
        }
    }

    /// Returns whether two nearby offers at these prices are for the same home. Feeds omit units,
    /// so without a common parcel, clearly different prices mean different homes.
    pub fn is_same_offer(&self, other: &HomeIdentity, [one, another]: [u64; 2]) -> bool {
        let has_parcels = self.parcel != 0 && other.parcel != 0;
        self.is_same(other) == Some(true)
            && (has_parcels || one.abs_diff(another) <= one.max(another) / 20)
    }

    /// Returns the hash of the house number and unit, which does not depend on the street's name.
    pub(crate) fn door(&self) -> Option<u32> {
        Some(self.address >> 16).filter(|door| *door != 0)
    }

    fn keys(&self) -> impl Iterator<Item = u32> {
        [self.door().map_or(0, |_| self.address), self.parcel].into_iter().filter(|key| *key != 0)
    }
}

/// Finds the values that were added for the same home.
#[derive(Debug, Default)]
pub struct HomeIndex<T> {
    by_key: HashMap<u32, Vec<(HomeIdentity, T)>>,
}

impl<T: Copy> HomeIndex<T> {
    /// Adds a record.
    pub fn insert(&mut self, home: HomeIdentity, value: T) {
        for key in home.keys() {
            self.by_key.entry(key).or_default().push((home, value));
        }
    }

    /// Returns the values of the records of `home`. A value may be repeated.
    pub fn get(&self, home: &HomeIdentity) -> impl Iterator<Item = T> {
        let lists = home.keys().filter_map(|key| self.by_key.get(&key));
        let records = lists.flat_map(|records| records.iter().rev().take(COMPARED_MAX));
        records.filter(|(other, _)| home.is_same(other) == Some(true)).map(|(_, value)| *value)
    }
}

impl Listing<'_> {
    /// Returns the identity of the home. It includes a withheld address, unless
    /// [`Listing::into_public`] has removed it.
    pub fn home(&self) -> HomeIdentity {
        let parcel = self.text(Field::ParcelNumber);
        let address = self.home_address();
        let home = HomeIdentity::new(parcel.as_deref(), address.as_deref(), self.living_area());
        let partial = address.is_none().then(|| self.address().street_line()).flatten();
        partial.map_or(home, |line| with_partial_address(home, &line))
    }

    /// Returns the street address in one spelling, such as `88 southwest tamarack avenue #4b`.
    /// Returns `None` if it names only a street, or only the building of a flat.
    pub fn home_address(&self) -> Option<String> {
        let address = self.address();
        let number = address.number.filter(|number| number.contains(|c| matches!(c, '1'..='9')))?;
        let mut line = plain(&number);
        for word in address.street?.split_whitespace().map(plain).filter(|word| !word.is_empty()) {
            line.extend([" ", SPELLINGS.get(word.as_str()).copied().unwrap_or(&word)]);
        }
        if let Some(unit) = address.unit {
            line.extend([" #", &plain(&unit)]);
        } else if self.sub_type().is_some_and(|name| contains_any(&name, "condo|coop|apartment")) {
            return None;
        }
        Some(line)
    }
}

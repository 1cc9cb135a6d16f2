//! Builds an address from RESO components or from one line of text.

use std::borrow::Cow;
use std::fmt;

use platbook_protocol::Zip;
use unicode_normalization::UnicodeNormalization;

use crate::names::{is_any, same};
use crate::{Field, Listing, states};

const STREET: [Field; 4] =
    [Field::StreetDirPrefix, Field::StreetName, Field::StreetSuffix, Field::StreetDirSuffix];
/// The USPS unit designators that `#` can replace without losing information.
const DESIGNATORS: &str = "#|apt|apartment|unit|ste|suite";
/// The words that name a home on a shared street or site.
const PLOTS: &str = "lot|lots|homesite|site|space|spc|tract|trailer|trlr";

/// A postal address. It displays as `88 SW Tamarack Ave #4B, Portland, OR 97031`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Address {
    /// The house number.
    pub number: Option<String>,
    /// The street with its directionals and suffix, abbreviated as the provider wrote it.
    pub street: Option<String>,
    /// The unit, without a designator such as `Apt`.
    pub unit: Option<String>,
    /// The city.
    pub city: Option<String>,
    /// The USPS code of the state, or the provider's text for other regions.
    pub state: Option<String>,
    /// The five-digit ZIP, or the provider's text for other postal codes.
    pub postal_code: Option<String>,
}

/// Removes the accents from a name, so that `Cañon City` can be compared with `Canon City`.
pub fn without_accents(name: &str) -> Cow<'_, str> {
    if name.is_ascii() {
        return name.into();
    }
    // The marks of other scripts distinguish letters, so only these diacritics are dropped.
    name.nfd().filter(|letter| !matches!(letter, '\u{300}'..='\u{36f}')).nfc().collect()
}

fn join(parts: impl IntoIterator<Item = impl AsRef<str>>, separator: &str) -> Option<String> {
    let mut joined = String::new();
    for part in parts {
        if !joined.is_empty() {
            joined.push_str(separator);
        }
        joined.push_str(part.as_ref());
    }
    Some(joined).filter(|joined| !joined.is_empty())
}

fn starts_unit(word: &str) -> bool {
    word.starts_with('#') || is_any(word, DESIGNATORS)
}

/// Returns whether a part of a line is like `Lot 12` or `Homesite B`, and not like `Tract Hills`.
fn is_plot(segment: &str) -> bool {
    segment.split_once(' ').is_some_and(|(word, name)| {
        is_any(word, PLOTS) && (name.len() == 1 || name.contains(char::is_numeric))
    })
}

fn starts_with_digit(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_digit())
}

/// Returns the first run of digits in `text`, without leading zeros.
fn digits(text: &str) -> Option<&str> {
    let mut runs = text.split(|letter: char| !letter.is_ascii_digit());
    runs.find(|run| !run.is_empty()).map(|run| run.trim_start_matches('0'))
}

fn bare_unit<'w>(words: impl Iterator<Item = &'w str>) -> Option<String> {
    let words = words.skip_while(|word| is_any(word, DESIGNATORS));
    join(words.map(|word| word.trim_start_matches('#')), " ")
}

impl Address {
    /// Returns the first line, such as `88 SW Tamarack Ave #4B`.
    pub fn street_line(&self) -> Option<String> {
        self.street.as_ref()?;
        let unit = self.unit.as_ref().map(|unit| format!("#{unit}"));
        join([&self.number, &self.street, &unit].into_iter().flatten(), " ")
    }

    /// Returns whether `text` may reveal the address. A street has many spellings, such as `5th`
    /// and `Fifth`, so the house number alone is enough. Without a number, the street counts.
    pub(crate) fn is_quoted_in(&self, text: &str) -> bool {
        let words = || text.split(|letter: char| !letter.is_alphanumeric());
        let Some(number) = self.number.as_deref().and_then(digits) else {
            let parts = self.street.iter().flat_map(|street| street.split(' ')).take(8);
            // The longest word is the name rather than a direction or a suffix.
            let name = parts.max_by_key(|part| part.len());
            return name.is_some_and(|name| words().any(|word| same(word, name)));
        };
        // `77B` and `77-79` are quoted as `77`, and the other way round.
        words().any(|word| starts_with_digit(word) && digits(word) == Some(number))
            || self.number.as_ref().is_some_and(|whole| words().any(|word| same(word, whole)))
    }

    /// Takes the number and street from a line, and any other part that is still missing.
    fn parse_line(&mut self, line: &str) {
        let mut segments = line.split([',', '\n']).map(str::trim).filter(|part| !part.is_empty());
        let mut words: Vec<&str> = segments.next().unwrap_or_default().split_whitespace().collect();
        let mut rest: Vec<&str> = segments.collect();
        let continues =
            |next: &&str| next.split(' ').next().is_some_and(starts_unit) || is_plot(next);
        if !rest.is_empty() && words.first().is_some_and(|word| starts_unit(word)) {
            words.splice(..0, rest.remove(0).split_whitespace());
        } else if rest.first().is_some_and(continues) {
            words.extend(rest.remove(0).split_whitespace());
        } else if rest.is_empty() {
            self.strip_locality(&mut words);
        }
        // A designator directly after the house number is part of the name: `5 Ste Marie St`.
        if let Some(at) = words.iter().skip(2).position(|word| starts_unit(word)) {
            self.unit = self.unit.take().or(bare_unit(words.drain(at + 2..)));
        } else if words.len() > 3 && words.last().copied() == self.unit.as_deref() {
            words.pop();
        }
        if words.len() > 1 && starts_with_digit(words[0]) {
            self.number = Some(words.remove(0).to_string());
        }
        self.street = join(words, " ");
        let is_postal = |letter: char| letter.is_numeric() || letter == '-';
        if let [.., city, region] = rest[..]
            && let Some((code, _)) = states::find(region.trim_end_matches(is_postal))
        {
            self.city.get_or_insert_with(|| city.to_string());
            self.state.get_or_insert_with(|| code.to_string());
        }
    }

    /// Removes the city, state and ZIP from the end of a line that has no commas.
    fn strip_locality(&self, words: &mut Vec<&str>) {
        let Some(city) = &self.city else { return };
        let has_zip = words.last().is_some_and(|word| word.len() >= 5 && starts_with_digit(word));
        let Some((state, head)) = words[..words.len() - usize::from(has_zip)].split_last() else {
            return;
        };
        let start = head.len().saturating_sub(city.split_whitespace().count());
        let is_state = self.state.as_ref().map_or(has_zip, |known| same(known, state));
        if start >= 2 && is_state && same(&head[start..].concat(), city) {
            words.truncate(start);
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let region = join([&self.state, &self.postal_code].into_iter().flatten(), " ");
        let line = join([&self.street_line(), &self.city, &region].into_iter().flatten(), ", ");
        f.write_str(&line.unwrap_or_default())
    }
}

impl Listing<'_> {
    /// Returns the address. Call [`Listing::into_public`] first to omit a withheld street address.
    pub fn address(&self) -> Address {
        let owned = |field| self.text(field).map(Cow::into_owned);
        let state = self.text(Field::StateOrProvince);
        let mut address = Address {
            number: owned(Field::StreetNumber),
            street: join(STREET.into_iter().filter_map(|field| self.text(field)), " "),
            unit: self.text(Field::UnitNumber).and_then(|unit| bare_unit(unit.split_whitespace())),
            city: owned(Field::City),
            state: state.map(|text| states::find(&text).map_or(&*text, |found| found.0).into()),
            postal_code: match self.zip() {
                Zip::Unknown => owned(Field::PostalCode),
                zip => Some(zip.to_string()),
            },
        };
        let is_complete = address.number.is_some() && self.text(Field::StreetName).is_some();
        if !is_complete && let Some(line) = self.text(Field::UnparsedAddress) {
            address.parse_line(&line);
        }
        address
    }
}

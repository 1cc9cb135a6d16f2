//! Normalizes addresses and the names of places.

use std::collections::HashMap;
use std::sync::LazyLock;

use platbook_listing::usps;

use super::words;

/// Marks the house number in the address field, so that `45 Main St` differs from `45th St`.
pub(crate) const HOUSE_MARK: char = '#';
/// Marks a unit in the address field.
pub(crate) const UNIT_MARK: char = '@';

const ORDINALS: &str = "1 first|2 second|3 third|4 fourth|5 fifth|6 sixth|7 seventh|8 eighth|\
    9 ninth|10 tenth|11 eleventh|12 twelfth|13 thirteenth|14 fourteenth|15 fifteenth|\
    16 sixteenth|17 seventeenth|18 eighteenth|19 nineteenth|20 twentieth|30 thirtieth|\
    40 fortieth|50 fiftieth|60 sixtieth|70 seventieth|80 eightieth|90 ninetieth";
const TENS: [&str; 8] =
    ["twenty", "thirty", "forty", "fifty", "sixty", "seventy", "eighty", "ninety"];

static SPELLINGS: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let tables = [usps::SUFFIXES, usps::DIRECTIONALS, usps::OTHERS, ORDINALS];
    usps::spellings(&tables).chain([("mlk", "martin luther king")]).collect()
});

/// Appends the terms of a name, each followed by a space. Ordinals become plain numbers.
pub(crate) fn push_terms(text: &str, out: &mut String) {
    let mut previous = out.len();
    for word in words::split(text) {
        let start = out.len();
        words::push_folded(word, out);
        let digits = out[start..].bytes().take_while(u8::is_ascii_digit).count();
        if digits > 0 {
            if matches!(&out[start + digits..], "st" | "nd" | "rd" | "th") {
                out.truncate(start + digits);
            }
        } else if let Some(term) = SPELLINGS.get(&out[start..]).copied() {
            out.truncate(start);
            out.push_str(term);
        }
        let before = out[previous..start].trim_end();
        if matches!((before, &out[start..]), ("north" | "south", "east" | "west")) {
            out.remove(start - 1);
        } else if let [b'1'..=b'9'] = out.as_bytes()[start..]
            && let Some(tens) = TENS.iter().position(|tens| *tens == before)
        {
            out.replace_range(previous..start, &(tens + 2).to_string());
        } else {
            previous = start;
        }
        out.push(' ');
    }
}

pub(crate) fn terms(text: &str) -> Vec<String> {
    let mut out = String::new();
    push_terms(text, &mut out);
    out.split_whitespace().map(str::to_string).collect()
}

/// Returns the terms of a name without spaces, so that `Sea Tac` equals `SeaTac`.
pub(crate) fn key(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    push_terms(text, &mut out);
    out.retain(|letter| letter != ' ');
    out
}

/// Returns whether a word introduces a unit, as `Apt` does.
pub(crate) fn is_designator(word: &str) -> bool {
    static ALL: LazyLock<Vec<&str>> = LazyLock::new(|| usps::DESIGNATORS.split('|').collect());
    ALL.iter().any(|designator| designator.eq_ignore_ascii_case(word))
}

/// Returns whether a term is a compass direction.
pub(crate) fn is_directional(term: &str) -> bool {
    usps::DIRECTIONALS.split('|').any(|entry| entry.split(' ').next() == Some(term))
}

/// Returns the term of a unit. `4-B`, `Apt 4B` and `#04B` are the same unit.
pub(crate) fn unit_term(unit: &str) -> String {
    let parts = words::split(unit).filter(|word| !is_designator(word));
    let unit: String = parts.map(words::fold).collect();
    format!("{UNIT_MARK}{}", unit.trim_start_matches('0'))
}

/// Appends the term of a unit, and of each part of one such as `Bldg 2 Apt 5`.
pub(crate) fn push_unit(unit: &str, out: &mut String) {
    for part in std::iter::once(unit).chain(unit.split(' ').filter(|part| *part != unit)) {
        out.extend([unit_term(part).as_str(), "\n"]);
    }
}

/// Appends the terms of an address line, marking its house number and any unit.
pub(crate) fn push_address(line: &str, out: &mut String) {
    if line.starts_with(|first: char| first.is_ascii_digit()) && !starts_with_ordinal(line) {
        out.push(HOUSE_MARK);
    }
    push_terms(line.split('#').next().unwrap_or_default(), out);
    out.push('\n');
    let mut offset = 0;
    for word in line.split_inclusive(' ') {
        if word.contains('#') || is_designator(word.trim_end_matches([' ', '.'])) {
            return push_unit(&line[offset + word.find('#').unwrap_or(0)..], out);
        }
        offset += word.len();
    }
    // Some feeds append the unit without a designator: `12 Main St 4B`.
    if let Some(unit) =
        line.split(' ').skip(3).last().filter(|last| last.contains(char::is_numeric))
    {
        push_unit(unit, out);
    }
}

/// Returns whether the first word is a number such as `45th`.
pub(crate) fn starts_with_ordinal(text: &str) -> bool {
    let word = &text[..words::length(text)];
    let ending = word.trim_start_matches(|sign: char| sign.is_ascii_digit());
    ending != word && ["st", "nd", "rd", "th"].iter().any(|one| one.eq_ignore_ascii_case(ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_name_have_the_same_terms() {
        for (one, other) in [
            ("N.E. 45th St.", "North East Forty-Fifth Street"),
            ("Mt St Helens Pkwy", "Mount Saint Helen's Parkway"),
            ("MLK Jr Wy S", "Martin Luther King Junior Way South"),
            ("Ft Worth Tpke", "FORT WORTH TURNPIKE"),
        ] {
            assert_eq!(terms(one), terms(other));
        }
        assert_ne!(terms("Williams St"), terms("William St"));
        assert_eq!(unit_term("Apt. 04-B"), unit_term("#4b"));
    }
}

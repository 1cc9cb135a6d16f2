//! Parses numbers with locale-specific separators and currency formatting.

use crate::options::Decimal;

/// Lowercase placeholders that denote a missing number.
const NOTHING: [&str; 9] = ["n/a", "na", "#n/a", "nan", "null", "none", "-", "--", "?"];

/// The interpretation of a cell in a numeric column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// A JSON number.
    Number(String),
    /// A number whose value depends on which decimal separator is used.
    Ambiguous,
    /// A number whose decimal separator differs from the table's.
    Other,
    /// A placeholder for a missing value.
    Nothing,
    /// Non-numeric text.
    Text,
}

/// The evidence that a number gives about the decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// None, because it contains only digits.
    Whole,
    /// The number is valid only with this separator.
    Proves(Decimal),
    Ambiguous,
}

/// Returns the decimal separator that a number implies. Degrees have no thousands separator.
pub(super) fn proof(text: &str, is_degrees: bool) -> Option<Decimal> {
    match form_of(text, &plain(text)?, is_degrees)? {
        Form::Proves(decimal) => Some(decimal),
        Form::Whole | Form::Ambiguous => None,
    }
}

/// Parses a number using the table's decimal separator, if it is known.
pub(super) fn read(text: &str, is_degrees: bool, decimal: Option<Decimal>) -> Reading {
    if let Some(number) = scientific(text) {
        return Reading::Number(number);
    }
    let Some(plain) = plain(text) else {
        let is_nothing = text.len() <= 4 && NOTHING.contains(&&*text.to_ascii_lowercase());
        return if is_nothing { Reading::Nothing } else { Reading::Text };
    };
    let decimal = match (form_of(text, &plain, is_degrees), decimal) {
        (None, _) => return Reading::Text,
        (Some(Form::Whole), _) => Decimal::Point,
        (Some(Form::Proves(found)), Some(decimal)) if found != decimal => return Reading::Other,
        (Some(Form::Proves(found)), _) => found,
        (Some(Form::Ambiguous), Some(decimal)) => decimal,
        (Some(Form::Ambiguous), None) => return Reading::Ambiguous,
    };
    let point = separator(decimal);
    let (whole, fraction) = plain.split_once(point).unwrap_or((&plain, ""));
    let (sign, whole) = match whole.strip_prefix('-') {
        Some(whole) => ("-", whole),
        None => ("", whole),
    };
    let digits: String = whole.chars().filter(char::is_ascii_digit).collect();
    let digits = match digits.trim_start_matches('0') {
        "" => "0",
        digits => digits,
    };
    Reading::Number(match fraction {
        "" => format!("{sign}{digits}"),
        fraction => format!("{sign}{digits}.{fraction}"),
    })
}

/// Converts text such as `1.234,5 €` to a JSON number, if it is valid with this decimal separator.
pub fn number_in(text: &str, decimal: Decimal) -> Option<String> {
    match read(text, false, Some(decimal)) {
        Reading::Number(number) => Some(number),
        Reading::Ambiguous | Reading::Other | Reading::Nothing | Reading::Text => None,
    }
}

fn separator(decimal: Decimal) -> char {
    match decimal {
        Decimal::Point => '.',
        Decimal::Comma => ',',
    }
}

/// Converts a full-width character, as East Asian input methods write them, to ASCII.
fn narrow(sign: char) -> char {
    const OFFSET: u32 = '\u{ff01}' as u32 - '!' as u32;
    match sign {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(sign) - OFFSET).unwrap_or(sign),
        _ => sign,
    }
}

/// Strips currency symbols, a plus sign and grouping spaces or apostrophes. The accounting forms
/// `(5)` and `5-` become -5. Returns `None` if other characters remain.
fn plain(text: &str) -> Option<String> {
    if !text.is_ascii() && text.contains(|sign| narrow(sign) != sign) {
        return plain(&text.chars().map(narrow).collect::<String>());
    }
    let is_currency = |c: char| matches!(c, '$' | '€' | '£') || c.is_whitespace();
    let text = text.trim_matches(is_currency);
    let is_minus = |c: char| matches!(c, '-' | '\u{2212}');
    let in_brackets = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
    let positive = in_brackets.or(text.strip_suffix(is_minus)).or(text.strip_prefix(is_minus));
    let sign = if positive.is_some() { "-" } else { "" };
    let text = match positive {
        Some(positive) => positive.trim_matches(is_currency),
        None => text.strip_prefix('+').unwrap_or(text),
    };
    let is_gap = |c: char| c.is_whitespace() || matches!(c, '\'' | '\u{2019}');
    let mut parts = text.split(is_gap);
    let mut number = format!("{sign}{}", parts.next()?);
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        if digits != 3 || number.contains(['.', ',']) {
            return None;
        }
        number.push_str(part);
    }
    let digits = number.strip_prefix('-').unwrap_or(&number);
    let is_number = digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b','));
    (is_number && digits.bytes().any(|b| b.is_ascii_digit())).then_some(number)
}

/// Like [`form`], but uses the currency of `text`: in `$450,000`, the comma groups thousands.
fn form_of(text: &str, plain: &str, is_degrees: bool) -> Option<Form> {
    let has_english_currency = text.trim_start().starts_with(['$', '£']);
    match form(plain, is_degrees)? {
        Form::Ambiguous if has_english_currency && plain.contains(',') => {
            Some(Form::Proves(Decimal::Point))
        }
        form => Some(form),
    }
}

/// Classifies a number's separators. Returns `None` if their placement is invalid.
fn form(plain: &str, is_degrees: bool) -> Option<Form> {
    let number = plain.strip_prefix('-').unwrap_or(plain);
    let Some(last) = number.rfind(['.', ',']) else { return Some(Form::Whole) };
    let (whole, fraction) = (&number[..last], &number[last + 1..]);
    let (decimal, other) = match number.as_bytes()[last] {
        b'.' => (Decimal::Point, Decimal::Comma),
        _ => (Decimal::Comma, Decimal::Point),
    };
    if whole.contains(separator(decimal)) {
        // A repeated separator, as in `1.234.567`, must be the thousands separator.
        return is_grouped(number, separator(decimal)).then_some(Form::Proves(other));
    }
    if whole.contains(separator(other)) {
        return is_grouped(whole, separator(other)).then_some(Form::Proves(decimal));
    }
    let may_be_thousand =
        fraction.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0');
    Some(if may_be_thousand && !is_degrees { Form::Ambiguous } else { Form::Proves(decimal) })
}

/// Returns whether the digits are in groups of three.
fn is_grouped(number: &str, separator: char) -> bool {
    let mut groups = number.split(separator);
    let first = groups.next().unwrap_or_default();
    let is_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    (1..=3).contains(&first.len())
        && is_digits(first)
        && groups.all(|group| group.len() == 3 && is_digits(group))
}

/// Converts a number in scientific notation to JSON syntax.
fn scientific(text: &str) -> Option<String> {
    let (number, exponent) = text.trim().split_once(['e', 'E'])?;
    let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    let number = number.replace(',', ".");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_whole = is_digits(whole) && (whole.len() == 1 || !whole.starts_with('0'));
    let is_number = is_whole && is_digits(fraction) && is_digits(digits) && digits.len() <= 2;
    is_number.then(|| format!("{number}e{exponent}"))
}

/// Returns whether a spreadsheet has rounded a long ID to scientific notation, losing digits.
pub(super) fn is_shortened(id: &str) -> bool {
    id.contains(['e', 'E']) && id.contains('+') && scientific(id).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Reading {
        Reading::Number(text.to_string())
    }

    #[test]
    fn an_unambiguous_number_needs_no_option() {
        let cases = [
            ("512500", "512500"),
            ("1480.5", "1480.5"),
            ("1480,5", "1480.5"),
            ("1,234,567", "1234567"),
            ("1.234.567", "1234567"),
            ("1,234.50", "1234.50"),
            ("1.234,50", "1234.50"),
            ("$450,000", "450000"),
            ("$450,000.00", "450000.00"),
            ("1 250 000 €", "1250000"),
            ("1\u{a0}250,5", "1250.5"),
            ("1'250'000", "1250000"),
            ("-122.3421", "-122.3421"),
            ("\u{2212}5", "-5"),
            ("(1,234.50)", "-1234.50"),
            ("122.3421-", "-122.3421"),
            ("007", "7"),
            ("0,125", "0.125"),
            (".5", "0.5"),
            ("5.", "5"),
            ("4.5E+05", "4.5e+05"),
        ];
        for (text, expected) in cases {
            assert_eq!(read(text, false, None), number(expected), "{text}");
        }
    }

    #[test]
    fn three_digits_after_a_single_separator_are_ambiguous() {
        for (text, point, comma) in [("1.234", "1.234", "1234"), ("450,000", "450000", "450.000")] {
            assert_eq!(read(text, false, None), Reading::Ambiguous, "{text}");
            assert_eq!(read(text, false, Some(Decimal::Point)), number(point), "{text}");
            assert_eq!(read(text, false, Some(Decimal::Comma)), number(comma), "{text}");
        }
        assert_eq!(read("$450.000", false, None), Reading::Ambiguous);
        assert_eq!(read("47.671", true, None), number("47.671"));
        assert_eq!(read("1480,5", false, Some(Decimal::Point)), Reading::Other);
        assert_eq!(proof("1480,5", false), Some(Decimal::Comma));
        assert_eq!(proof("1,480", false), None);
    }

    #[test]
    fn non_numeric_cells_stay_text() {
        for text in ["3+", "1,23,4", "12 34", "", ".", "1480 sqft", "1.2,3.4", "1e5x", "((5))"] {
            assert_eq!(read(text, false, None), Reading::Text, "{text}");
        }
    }

    #[test]
    fn placeholders_are_missing_values() {
        for text in ["N/A", "-", "NaN", "null"] {
            assert_eq!(read(text, false, None), Reading::Nothing, "{text}");
        }
    }

    #[test]
    fn a_rounded_id_is_detected_by_its_exponent() {
        assert!(is_shortened("8.05E+11") && is_shortened("8,05E+11") && is_shortened("8E+11"));
        assert!(!is_shortened("8E11") && !is_shortened("K+E1") && !is_shortened("805"));
    }
}

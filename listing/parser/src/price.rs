//! Parses prices from numbers and human-readable strings.

use super::scan::Value;

/// The exclusive upper bound on prices.
const PRICE_END: f64 = 1e18;

/// The result of parsing a listing's price.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Price {
    /// The price, truncated to whole currency units.
    pub(super) amount: Option<u64>,
    /// Whether a value is present but is not a valid price.
    pub(super) is_unreadable: bool,
    /// Whether releases up to 0.1 parsed it differently, so that a stored listing must be
    /// rewritten.
    pub(super) is_corrected: bool,
}

impl Price {
    /// Parses a number or a string such as `$450,000`, `450,000.00` or `450 000 USD`. The string
    /// `450.000` could mean 450 or 450,000 and is rejected.
    pub(super) fn read(value: Option<Value<'_>>) -> Price {
        let Some(value) = value.filter(|value| !value.is_null()) else { return Price::default() };
        let text = value.text();
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            return Price::default();
        }
        let released = match &text {
            Some(text) => text.trim().parse().ok(),
            None if value.is_number() => value.raw.parse().ok(),
            None => None,
        };
        let released = released.and_then(whole);
        let amount = match &text {
            Some(text) => amount_of(text).and_then(whole),
            None => released,
        };
        Price { amount, is_unreadable: amount.is_none(), is_corrected: amount != released }
    }
}

fn whole(number: f64) -> Option<u64> {
    (0.0..PRICE_END).contains(&number).then_some(number as u64)
}

/// Parses a string such as `$450,000` to whole currency units. Returns `None` if it is invalid or
/// ambiguous.
pub fn parse_price(text: &str) -> Option<u64> {
    amount_of(text).and_then(whole)
}

/// Currency codes and symbols, longest first.
const CURRENCIES: [&str; 9] = ["USD", "CAD", "EUR", "GBP", "US$", "C$", "$", "€", "£"];

/// Parses an amount with an optional currency prefix or suffix.
pub(super) fn amount_of(text: &str) -> Option<f64> {
    let mut number = text.trim();
    if let Some(rest) = CURRENCIES.iter().find_map(|sign| number.strip_prefix(sign)) {
        number = rest.trim_start();
    }
    if let Some(rest) = CURRENCIES.iter().find_map(|sign| number.strip_suffix(sign)) {
        number = rest.trim_end();
    }
    if !number.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let signs: Vec<char> = number.chars().filter(|sign| !sign.is_ascii_digit()).collect();
    let Some((last, others)) = signs.split_last() else { return number.parse().ok() };
    if signs.contains(&'e') || signs.contains(&'E') {
        return number.parse().ok();
    }
    let (head, tail) = number.rsplit_once(*last)?;
    let has_fraction = match (others, last, tail.len()) {
        ([], '.', 3) => return None,
        ([], '.', _) => true,
        ([], ',', 0..=2) => true,
        (_, '.' | ',', _) => !others.is_empty() && !others.contains(last),
        (_, _, _) => false,
    };
    let (whole, fraction) = if has_fraction { (head, tail) } else { (number, "") };
    format!("{}.{fraction}0", ungrouped(whole)?).parse().ok()
}

/// Removes thousands separators, which must be consistent and delimit groups of three digits.
fn ungrouped(number: &str) -> Option<String> {
    let signs: Vec<char> = number.chars().filter(|sign| !sign.is_ascii_digit()).collect();
    let Some(first) = signs.first() else { return Some(number.to_string()) };
    let is_known = matches!(first, ',' | '.' | ' ' | '\u{a0}' | '\u{202f}' | '\'');
    if !is_known || signs.iter().any(|sign| sign != first) {
        return None;
    }
    let mut groups = number.split(*first);
    let is_head = groups.next().is_some_and(|group| (1..=3).contains(&group.len()));
    (is_head && groups.all(|group| group.len() == 3)).then(|| number.replace(*first, ""))
}

#[cfg(test)]
mod tests {
    use super::super::plan::Plan;
    use super::super::scan::scan;
    use super::*;

    fn read(json: &str) -> Price {
        let mut plan = Plan::empty();
        plan.add(["p"], 0);
        let json = format!("{{\"p\":{json}}}");
        Price::read(scan(json.as_bytes(), &plan).unwrap().found.get(0))
    }

    #[test]
    fn common_price_formats_are_parsed() {
        for json in [
            "450000",
            "450000.00",
            "4.5E5",
            r#""450000""#,
            r#""450000.00""#,
            r#"" 450000 ""#,
            r#""4.5e5""#,
        ] {
            let expected = Price { amount: Some(450_000), ..Price::default() };
            assert_eq!(read(json), expected, "{json}");
        }
        for json in [
            r#""450,000""#,
            r#""$450,000""#,
            r#""$450,000.00""#,
            r#""$ 450000""#,
            r#""450,000 USD""#,
            r#""US$450,000""#,
            r#""450.000,00 €""#,
            r#""450 000""#,
            r#""450 000,50""#,
            r#""450'000""#,
            r#""450\u00a0000""#,
        ] {
            let expected =
                Price { amount: Some(450_000), is_corrected: true, is_unreadable: false };
            assert_eq!(read(json), expected, "{json}");
        }
        assert_eq!(read(r#""$1,250,000""#).amount, Some(1_250_000));
        assert_eq!(read(r#""1.250.000""#).amount, Some(1_250_000));
        assert_eq!(read("null"), Price::default());
        assert_eq!(read(r#"" ""#), Price::default());
    }

    #[test]
    fn invalid_or_ambiguous_prices_are_unreadable() {
        for json in [
            r#""450.000""#,
            r#""call""#,
            r#""450K""#,
            r#""400,000-500,000""#,
            r#""45,0000""#,
            r#""1,23,000""#,
            r#""$""#,
            r#""-5""#,
            r#""inf""#,
            r#""NaN""#,
            "-1",
            "1e300",
            "{}",
            "true",
        ] {
            let price = read(json);
            assert_eq!((price.amount, price.is_unreadable), (None, true), "{json}");
        }
        assert!(read(r#""450.000""#).is_corrected, "it was 450");
        assert!(!read(r#""call""#).is_corrected);
    }
}

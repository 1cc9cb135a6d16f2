//! Parses and formats quantities with units: `200M`, `166667/s`, `800TB`, `8GiB`.

/// Unit prefixes and their multipliers, longest first.
const UNITS: [(&str, f64); 10] = [
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
    ("k", 1e3),
    ("K", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
];
const VALUE_MAX: f64 = 1e18;

/// Parses a number with an optional unit prefix and an optional `suffix`.
fn parse(text: &str, suffix: &str) -> Option<f64> {
    let text = text.trim();
    let text = text.strip_suffix(suffix).unwrap_or(text).trim_end();
    let unit = UNITS.iter().find(|(name, _)| text.ends_with(name));
    let (number, factor) = match unit {
        Some((name, factor)) => (text.strip_suffix(name)?, *factor),
        None => (text, 1.0),
    };
    let is_plain = |sign: char| sign.is_ascii_digit() || sign == '.';
    let number: f64 = without_separators(number.trim_end(), unit.is_some())?.parse().ok()?;
    let is_usual = text.chars().next().is_some_and(is_plain) && (0.0..=VALUE_MAX).contains(&number);
    Some(number * factor).filter(|value| is_usual && (0.0..=VALUE_MAX).contains(value))
}

/// Removes the separators between groups of digits. Returns `None` if a comma may be a decimal one,
/// as in `2,5M`.
fn without_separators(number: &str, has_unit: bool) -> Option<String> {
    let mantissa = number.split(['e', 'E']).next()?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let groups = whole.split(',').skip(1).flat_map(|group| group.split('_'));
    let sizes: Vec<usize> = groups.map(str::len).collect();
    let is_scaled = has_unit || mantissa != number;
    let is_grouped = match sizes[..] {
        [] => true,
        // `125,0000` counts in ten thousands, but `1,2500M` probably has four decimal places.
        [only] => only == 3 || (only == 4 && !is_scaled),
        // Groups can differ in size, as in the Indian `12,50,000`, but the last is never short.
        [.., last] => last >= 3,
    };
    let is_usual = is_grouped && !whole.starts_with("0,") && !fraction.contains(',');
    is_usual.then(|| number.replace([',', '_'], ""))
}

/// Describes what is expected instead of `text`.
fn expected(text: &str, example: &str) -> String {
    let hint = if text.contains(',') { "; a comma can only separate thousands" } else { "" };
    format!("expected {example}{hint}")
}

/// Parses a count.
pub(crate) fn count(text: &str) -> Result<f64, String> {
    parse(text, "").ok_or_else(|| match parse(&text.to_uppercase(), "") {
        Some(_) => format!("the unit must be a capital letter, as in {}", text.to_uppercase()),
        None => expected(text, "a number such as 500k, 200M or 1G"),
    })
}

/// Parses a whole number of dollars, with or without its sign.
pub(crate) fn dollars(text: &str) -> Result<u32, String> {
    let number = without_separators(text.strip_prefix('$').unwrap_or(text), false);
    let dollars = number.and_then(|number| number.parse().ok());
    dollars.ok_or_else(|| expected(text, "whole dollars, such as 1000"))
}

/// Parses dollars with any number of decimal places, with or without their sign.
pub(crate) fn price(text: &str) -> Result<f64, String> {
    let number = text.strip_prefix('$').unwrap_or(text);
    number.parse().map_err(|_| "expected dollars, such as 0.023".to_string())
}

/// Parses a rate per second.
pub(crate) fn rate(text: &str) -> Result<f64, String> {
    parse(text, "/s").ok_or_else(|| expected(text, "a rate per second, such as 16667/s"))
}

/// Parses a size in bytes.
pub(crate) fn bytes(text: &str) -> Result<f64, String> {
    parse(text, "B").ok_or_else(|| expected(text, "a size such as 10KB or 64GB, in capitals"))
}

/// Parses bytes per second.
pub(crate) fn throughput(text: &str) -> Result<f64, String> {
    let size = text.trim().strip_suffix("/s").unwrap_or(text);
    parse(size, "B").ok_or_else(|| expected(text, "bytes (not bits) per second, such as 500MB/s"))
}

/// Parses a whole percentage, with or without its sign.
pub(crate) fn percent(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number.filter(|number| *number <= 100).ok_or("expected a whole number from 0 to 100".into())
}

/// Formats a value with an SI prefix.
pub(crate) fn short(value: f64) -> String {
    let unit = [("P", 1e15), ("T", 1e12), ("G", 1e9), ("M", 1e6), ("k", 1e3)];
    let (name, factor) = unit.into_iter().find(|(_, of)| value >= *of).unwrap_or(("", 1.0));
    // Keep up to three decimal places, without trailing zeros.
    let number = format!("{:.3}", value / factor);
    let number = number.trim_end_matches('0').trim_end_matches('.');
    format!("{number} {name}").trim_end().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_can_be_grouped_by_any_convention() {
        for text in ["12,50,000", "12,50,000.0", "125,0000", "1250,000", "1,250_000", "1,250e3"] {
            assert_eq!(count(text), Ok(1_250_000.0), "{text}");
        }
        assert_eq!(count("2,0000,0000"), Ok(2e8));
        assert_eq!(rate("1,66,667/s"), Ok(166_667.0));
        assert_eq!(bytes("1,00,000GB"), Ok(1e14));
    }

    #[test]
    fn a_price_can_have_a_dollar_sign_and_separators() {
        assert_eq!(["1200", "$1,200"].map(dollars), [Ok(1_200), Ok(1_200)]);
        assert_eq!(["0.023", "$0.023"].map(price), [Ok(0.023), Ok(0.023)]);
        assert!(dollars("12.50").is_err() && dollars("-1").is_err());
    }

    #[test]
    fn quantities_accept_units_and_separators() {
        assert_eq!(count("200M"), Ok(2e8));
        assert_eq!(count("200,000,000"), Ok(2e8));
        assert_eq!(count("1.5 k"), Ok(1_500.0));
        assert_eq!(rate("166667/s"), Ok(166_667.0));
        assert_eq!(rate("20"), Ok(20.0));
        assert_eq!(bytes("800TB"), Ok(8e14));
        assert_eq!(bytes("8 GiB"), Ok(8.0 * 1_073_741_824.0));
        assert_eq!(count("1,234.5k"), Ok(1_234_500.0));
        assert_eq!(["500M", "500M/s", "500 MB/s"].map(throughput), [const { Ok(5e8) }; 3]);
        assert_eq!(["2", "2%"].map(percent), [Ok(2), Ok(2)]);
        assert!(throughput("10Gbps").is_err() && percent("101").is_err());
        for text in
            ["2,5M", "0,125", "1.000,5", "1,", "12,50", "3,14159", "1,250,00", "1,2500M", "2,5e6"]
        {
            assert!(count(text).is_err_and(|error| error.contains("comma")), "{text}");
        }
        for text in ["", "M", "-1", "inf", "NaN", "1e99", "12 apples", "9999999P"] {
            assert!(count(text).is_err(), "{text}");
        }
        let shown = [8e14, 2.4e12, 166_667.0, 100.0, 0.4, 0.0].map(short);
        assert_eq!(shown, ["800 T", "2.4 T", "166.667 k", "100", "0.4", "0"]);
    }
}

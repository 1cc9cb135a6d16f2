//! Parses postal codes, including forms mangled by manual entry or spreadsheets.

use super::scan::Value;
use platbook_protocol::Zip;

/// States whose ZIPs have a leading zero, which numbers and spreadsheets drop. Each entry has an
/// inclusive range of three-digit prefixes.
const LEADING_ZEROS: [(&str, &str, u16, u16); 14] = [
    ("NY", "NEW YORK", 5, 5),
    ("PR", "PUERTO RICO", 6, 7),
    ("VI", "VIRGIN ISLANDS", 8, 8),
    ("PR", "PUERTO RICO", 9, 9),
    ("MA", "MASSACHUSETTS", 10, 27),
    ("RI", "RHODE ISLAND", 28, 29),
    ("NH", "NEW HAMPSHIRE", 30, 38),
    ("ME", "MAINE", 39, 49),
    ("VT", "VERMONT", 50, 59),
    ("MA", "MASSACHUSETTS", 55, 55),
    ("CT", "CONNECTICUT", 60, 69),
    ("NY", "NEW YORK", 63, 63),
    ("NJ", "NEW JERSEY", 70, 89),
    ("AE", "ARMED FORCES EUROPE", 90, 98),
];

/// Converts a string or number to a ZIP. Leading zeros are restored if the result belongs to
/// `state`. Without a state, they are restored only for numbers, which cannot retain them.
pub(super) fn zip_of(code: Option<Value<'_>>, state: Option<Value<'_>>) -> Zip {
    let Some(code) = code else { return Zip::Unknown };
    let state = state.and_then(|state| state.text()).map(|state| state.trim().to_uppercase());
    let state = state.as_deref().filter(|state| !state.is_empty());
    let found = match code.text() {
        Some(text) => of_text(&text, state),
        None if code.is_number() => of_number(code.raw, state),
        None => None,
    };
    found.unwrap_or(Zip::Unknown)
}

fn of_number(number: &str, state: Option<&str>) -> Option<Zip> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !fraction.bytes().all(|digit| digit == b'0') {
        return None;
    }
    of_digits(whole, state, true)
}

fn of_text(text: &str, state: Option<&str>) -> Option<Zip> {
    let text = text.trim().trim_start_matches('\'');
    if let Some(zip) = Zip::try_parse(text) {
        return Some(zip);
    }
    // Accept a full or partial +4 suffix with any separator. This also covers a number converted to
    // text, such as `98103.0`.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (code, rest) = text.split_at(digits);
    let more = rest.trim_start_matches(|sign: char| !sign.is_alphanumeric());
    let is_more = more.len() <= 4 && more.bytes().all(|byte| byte.is_ascii_digit());
    is_more.then(|| of_digits(code, state, false))?
}

fn of_digits(digits: &str, state: Option<&str>, is_number: bool) -> Option<Zip> {
    let whole = match digits.len() {
        3..=5 => format!("{digits:0>5}"),
        7..=9 => format!("{digits:0>9}"),
        _ => return None,
    };
    let has_lost = whole.len() > digits.len();
    if has_lost && !may_begin_with_zero(&whole, state, is_number) {
        return None;
    }
    Zip::try_parse(&whole[..5])
}

fn may_begin_with_zero(zip: &str, state: Option<&str>, is_number: bool) -> bool {
    let Ok(area) = zip[..3].parse::<u16>() else { return false };
    let mut here = LEADING_ZEROS.iter().filter(|(_, _, from, to)| (*from..=*to).contains(&area));
    match state {
        Some(state) => here.any(|(short, long, _, _)| state == *short || state == *long),
        None => is_number && here.next().is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::Plan;
    use super::super::scan::scan;
    use super::*;

    fn zip(code: &str, state: &str) -> String {
        let mut plan = Plan::empty();
        plan.add(["z"], 0);
        plan.add(["s"], 1);
        let json = format!("{{\"z\":{code},\"s\":{state}}}");
        let scanned = scan(json.as_bytes(), &plan).unwrap();
        zip_of(scanned.found.get(0), scanned.found.get(1)).to_string()
    }

    #[test]
    fn common_postal_code_formats_are_parsed() {
        let cases = [
            (r#""94110""#, "94110"),
            (r#"" 94110 ""#, "94110"),
            (r#""\u00394110""#, "94110"),
            (r#""'94110""#, "94110"),
            (r#""94110-1234""#, "94110"),
            (r#""94110 1234""#, "94110"),
            (r#""94110 - 1234""#, "94110"),
            (r#""94110–1234""#, "94110"),
            (r#""94110+1234""#, "94110"),
            (r#""94110-""#, "94110"),
            (r#""94110.0""#, "94110"),
            (r#""941101234""#, "94110"),
            ("94110", "94110"),
            ("94110.00", "94110"),
            ("941101234", "94110"),
            ("2139", "02139"),
            ("21391234", "02139"),
            ("501", "00501"),
            ("9411", "09411"),
            ("1", "unknown"),
            ("94110.5", "unknown"),
            ("9.411e4", "unknown"),
            ("-94110", "unknown"),
            (r#""2139""#, "unknown"),
            (r#""94110-12345""#, "unknown"),
            (r#""94110-12a4""#, "unknown"),
            (r#""9411o""#, "unknown"),
            (r#""L6A 1P9""#, "unknown"),
            (r#""٣٣٣٣٣""#, "unknown"),
            (r#""""#, "unknown"),
            ("null", "unknown"),
            (r#"["94110"]"#, "unknown"),
        ];
        for (code, expected) in cases {
            assert_eq!(zip(code, "null"), expected, "{code}");
        }
    }

    #[test]
    fn leading_zeros_are_restored_for_matching_states() {
        for (code, state, expected) in [
            (r#""2139""#, r#""MA""#, "02139"),
            (r#""2139-1234""#, r#"" ma ""#, "02139"),
            (r#""2139.0""#, r#""Massachusetts""#, "02139"),
            ("2139", r#""MA""#, "02139"),
            ("2139", r#""WA""#, "unknown"),
            (r#""9810""#, r#""WA""#, "unknown"),
            (r#""7302""#, r#""NJ""#, "07302"),
            ("6390", r#""NY""#, "06390"),
            (r#""926""#, r#""PR""#, "00926"),
            ("98103", r#""MA""#, "98103"),
        ] {
            assert_eq!(zip(code, state), expected, "{code} in {state}");
        }
    }
}

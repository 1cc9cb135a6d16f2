//! Reads numbers as people type them: `$1.2M`, `2 1/2`, `half a million`.

use super::lexer::Tokens;

const SMALL: &str = "zero|one|two|three|four|five|six|seven|eight|nine|ten|eleven|twelve|\
    thirteen|fourteen|fifteen|sixteen|seventeen|eighteen|nineteen";
const TENS: &str = "twenty|thirty|forty|fifty|sixty|seventy|eighty|ninety";
const FRACTIONS: [(&str, f64); 4] = [
    ("half|a half|one half|1 / 2|½", 0.5),
    ("quarter|a quarter|1 / 4", 0.25),
    ("a third|1 / 3", 1.0 / 3.0),
    ("three quarter|3 / 4", 0.75),
];
const MULTIPLIERS: [(&str, f64); 2] = [("k|thousand|grand", 1e3), ("m|mm|mil|mill|million", 1e6)];

#[derive(Clone, Copy, Debug)]
pub(super) struct Amount {
    /// The value, including the multiplier.
    pub(super) value: f64,
    pub(super) multiplier: f64,
    pub(super) has_currency: bool,
    /// The position of the next token.
    pub(super) end: usize,
}

impl Amount {
    pub(super) fn read(tokens: &Tokens<'_>, at: usize) -> Option<Amount> {
        let start = tokens.skip(at, "$|usd");
        let (end, value) = number(tokens, start)?;
        let (end, multiplier) = tokens.find_in(end, &MULTIPLIERS).unwrap_or((end, 1.0));
        let is_next_price = tokens.is(end, "$") && tokens.number(end + 1).is_some();
        let after = if is_next_price { end } else { tokens.skip(end, "$|dollar|usd|buck") };
        let has_currency = start > at || after > end;
        Some(Amount { value: value * multiplier, multiplier, has_currency, end: after })
    }

    pub(super) fn is_money(self) -> bool {
        self.has_currency || self.multiplier > 1.0
    }
}

fn number(tokens: &Tokens<'_>, at: usize) -> Option<(usize, f64)> {
    if let Some((end, fraction)) = tokens.find_in(at, &FRACTIONS) {
        let end = tokens.skip(end, "a|an|of a|of an|-");
        // Elsewhere, `3/4` is a pair of numbers.
        if tokens.is(end, "acre|ac|million|mil") {
            return Some((end, fraction));
        }
    }
    if tokens.is(at, "a million|a mil|a thousand|an acre") {
        return Some((at + 1, 1.0));
    }
    let digits = tokens.number(at).map(|value| (at + 1, value));
    let (mut end, mut value) = digits.or_else(|| below_hundred(tokens, at))?;
    if tokens.is(end, "hundred") {
        let rest = below_hundred(tokens, tokens.skip(end + 1, "and")).unwrap_or((end + 1, 0.0));
        end = rest.0;
        value = value * 100.0 + rest.1;
    }
    while tokens.text(end) == "000" && value < 1e9 {
        end += 1;
        value *= 1e3;
    }
    let fraction = tokens.find_in(tokens.skip(tokens.skip(end, "-"), "and|&"), &FRACTIONS);
    match fraction.filter(|_| value < 20.0 && !tokens.is(end, "half")) {
        Some((end, fraction)) => Some((end, value + fraction)),
        None => Some((end, value)),
    }
}

fn below_hundred(tokens: &Tokens<'_>, at: usize) -> Option<(usize, f64)> {
    let position = |list: &str, at| list.split('|').position(|word| word == tokens.text(at));
    let Some(tens) = position(TENS, at) else { return Some((at + 1, position(SMALL, at)? as f64)) };
    let next = tokens.skip(at + 1, "-");
    let (end, ones) = position(SMALL, next).map_or((at + 1, 0), |ones| (next + 1, ones));
    Some((end, (20 + 10 * tens + ones) as f64))
}

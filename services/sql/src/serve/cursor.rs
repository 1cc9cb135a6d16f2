//! The syntax of `DECLARE`, `FETCH` and `MOVE`. A cursor is a named portal, and only moves forward.

use datafusion::sql::sqlparser::ast::Ident;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::dialect::names::folded;
use super::statement::is_word;
use super::{Failure, code};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Declaration {
    pub(super) name: String,
    /// Whether the cursor outlives its transaction.
    pub(super) is_held: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fetch {
    pub(super) name: String,
    pub(super) rows_max: usize,
    /// Whether the rows are skipped instead of being sent.
    pub(super) is_move: bool,
}

pub(super) fn name(token: &Token) -> Option<String> {
    let Token::Word(word) = token else { return None };
    let mut name = Ident::new(&word.value);
    name.quote_style = word.quote_style;
    Some(folded(&name))
}

/// Reads the tokens after `DECLARE`, and returns the cursor's query.
pub(super) fn declare(tokens: &[Token]) -> Result<(Vec<Token>, Declaration), Failure> {
    let read = || {
        let (first, rest) = tokens.split_first()?;
        let at = rest.iter().position(|token| is_word(token, "for"))?;
        let words: Vec<_> = rest[..at].iter().map(name).collect::<Option<_>>()?;
        let options = words.join(" ").replace("no scroll ", "");
        let is_held = match options.trim_start_matches("insensitive ") {
            "cursor" | "cursor without hold" => false,
            "cursor with hold" => true,
            _ => return None,
        };
        Some((rest[at + 1..].to_vec(), Declaration { name: name(first)?, is_held }))
    };
    let message = "only DECLARE name [NO SCROLL] CURSOR [WITH HOLD] FOR query is supported";
    read().ok_or_else(|| Failure::new(code::UNSUPPORTED, message))
}

/// Reads the tokens after `FETCH` or `MOVE`.
pub(super) fn fetch(tokens: &[Token], is_move: bool) -> Result<Fetch, Failure> {
    let read = || {
        let (last, direction) = tokens.split_last()?;
        let is_noise =
            |token| ["forward", "next", "from", "in"].iter().any(|it| is_word(token, it));
        let rows_max =
            match direction.iter().filter(|token| !is_noise(*token)).collect::<Vec<_>>()[..] {
                [] => 1,
                [all] if is_word(all, "all") => usize::MAX,
                // A count of zero asks for the previous row again.
                [Token::Number(count, _)] => count.parse().ok().filter(|count| *count > 0)?,
                _ => return None,
            };
        Some(Fetch { name: name(last)?, rows_max, is_move })
    };
    let message = "a cursor only moves forward: use NEXT, a positive count or ALL";
    read().ok_or_else(|| Failure::new(code::UNSUPPORTED, message))
}

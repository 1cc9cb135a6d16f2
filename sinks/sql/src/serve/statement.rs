//! Splits a client's text into statements, and separates queries from the commands with which
//! drivers set up a session. This module performs no I/O.

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use super::{Failure, absent, catalog, code};
use crate::query::Query;

/// The number of names and operators in a statement, which bounds the planner's recursion.
const TERMS_MAX: usize = 2_000;
/// The size of all parameters, counted once for each use.
const BOUND_BYTES_MAX: usize = 4 << 20;
/// Settings that cannot change a result, and are therefore accepted without effect.
const HARMLESS: &str = "application_name extra_float_digits search_path client_min_messages \
    characteristics transaction default_transaction_read_only default_transaction_isolation jit";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Statement {
    Empty,
    /// A command without effect on the data: its tag, and whether a transaction is then open.
    Command(&'static str, Option<bool>),
    /// Drops one prepared statement, or all.
    Deallocate(Option<String>),
    Query(Vec<Token>),
}

pub(super) fn tokenize(sql: &str) -> Result<Vec<Token>, Failure> {
    let tokens = Tokenizer::new(&GenericDialect, sql).tokenize();
    let mut tokens = tokens.map_err(|error| Failure::new(code::SYNTAX, error))?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    Ok(tokens)
}

/// Returns at least one statement.
pub(super) fn split(sql: &str) -> Result<Vec<Statement>, Failure> {
    if Query::is_predefined(sql) {
        return Ok(vec![predefined(sql)?]);
    }
    let tokens = catalog::simplify(&tokenize(sql)?);
    let parts = tokens.split(|token| *token == Token::SemiColon).filter(|part| !part.is_empty());
    let statements: Vec<Statement> = parts.map(classify).collect::<Result<_, _>>()?;
    Ok(if statements.is_empty() { vec![Statement::Empty] } else { statements })
}

/// Expands a query such as `@market 98103 '2026-11-01 12:00'`.
fn predefined(sql: &str) -> Result<Statement, Failure> {
    let pieces = sql.trim().trim_end_matches(';').split('\'').enumerate();
    let mut words =
        pieces.flat_map(
            |(at, piece)| {
                if at % 2 == 0 { piece.split_whitespace().collect() } else { vec![piece] }
            },
        );
    let query = Query::of(words.next().unwrap_or_default(), words.map(String::from).collect());
    let Query { sql, values } = query.map_err(|error| Failure::new(code::INVALID, error))?;
    let values: Vec<_> =
        values.into_iter().map(|text| vec![Token::SingleQuotedString(text)]).collect();
    Statement::Query(tokenize(&sql)?).bind(&values)
}

fn classify(tokens: &[Token]) -> Result<Statement, Failure> {
    let word = |token: &Token| token.to_string().trim_matches(['\'', '"']).to_string();
    let words: Vec<String> =
        tokens.iter().take(8).map(|token| word(token).to_lowercase()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Ok(match words[..] {
        ["begin" | "start", ..] => Statement::Command("BEGIN", Some(true)),
        ["commit" | "end", ..] => Statement::Command("COMMIT", Some(false)),
        ["rollback" | "abort", ..] => Statement::Command("ROLLBACK", Some(words.contains(&"to"))),
        ["savepoint", ..] => Statement::Command("SAVEPOINT", None),
        ["release", ..] => Statement::Command("RELEASE", None),
        ["reset", ..] => Statement::Command("RESET", None),
        ["close", "all"] => Statement::Command("CLOSE CURSOR ALL", None),
        ["unlisten", ..] => Statement::Command("UNLISTEN", None),
        ["deallocate" | "discard", .., "all"] => Statement::Deallocate(None),
        ["deallocate", ..] => Statement::Deallocate(tokens.last().map(word)),
        ["set", "session" | "local", ..] => set(&words[2..])?,
        ["set", ..] => set(&words[1..])?,
        ["show", ..] if catalog::setting(&words[1..].join("_")).is_some() => {
            let name = words[1..].join("_");
            Statement::Query(tokenize(&format!("SELECT current_setting('{name}') AS {name}"))?)
        }
        _ => {
            let is_term = |token: &&Token| {
                !matches!(
                    token,
                    Token::Comma
                        | Token::Number(..)
                        | Token::SingleQuotedString(_)
                        | Token::Placeholder(_)
                )
            };
            if tokens.iter().filter(is_term).count() > TERMS_MAX {
                return Err(Failure::new(
                    code::LIMIT,
                    format!("a query can have at most {TERMS_MAX} names and operators"),
                ));
            }
            Statement::Query(tokens.to_vec())
        }
    })
}

fn set(words: &[&str]) -> Result<Statement, Failure> {
    match words {
        [name, ..] if HARMLESS.split(' ').any(|harmless| harmless == *name) => {}
        ["time" | "timezone", .., "utc" | "etc/utc" | "gmt" | "default"]
        | ["client_encoding" | "names", .., "utf8" | "utf-8" | "unicode"]
        | ["standard_conforming_strings", .., "on"] => {}
        ["datestyle", _, style, ..] if style.starts_with("iso") => {}
        _ => {
            let message =
                "this setting cannot be changed; sessions use UTC, UTF-8 and the server's limits";
            return Err(Failure::new(code::UNSUPPORTED, message));
        }
    }
    Ok(Statement::Command("SET", None))
}

/// Returns the index of a parameter such as `$1`.
fn parameter(token: &Token) -> Option<usize> {
    let Token::Placeholder(name) = token else { return None };
    usize::from(name.strip_prefix('$')?.parse::<u16>().ok()?).checked_sub(1)
}

impl Statement {
    pub(super) fn tokens(&self) -> &[Token] {
        if let Statement::Query(tokens) = self { tokens } else { &[] }
    }

    pub(super) fn parameters(&self) -> usize {
        self.tokens().iter().filter_map(parameter).max().map_or(0, |last| last + 1)
    }

    /// Replaces the parameters with tokens. A value is one token, so it is never read as SQL.
    pub(super) fn bind(&self, values: &[Vec<Token>]) -> Result<Statement, Failure> {
        let Statement::Query(tokens) = self else { return Ok(self.clone()) };
        let mut bound = Vec::new();
        let mut bytes = 0;
        for token in tokens {
            let value = parameter(token).and_then(|at| values.get(at));
            bytes += value.map_or(0, |value| size(value));
            if bytes > BOUND_BYTES_MAX {
                return Err(Failure::new(code::LIMIT, "the parameters take more than 4 MiB"));
            }
            bound.extend_from_slice(value.map_or(std::slice::from_ref(token), Vec::as_slice));
        }
        Ok(Statement::Query(bound))
    }
}

/// Returns the approximate memory use of tokens.
pub(super) fn size(tokens: &[Token]) -> usize {
    tokens.iter().map(|token| size_of::<Token>() + token.to_string().len()).sum()
}

/// Parses a query, and refuses every other kind of statement.
pub(super) fn parse(tokens: &[Token]) -> Result<ast::Statement, Failure> {
    use ast::Statement::{Explain, ExplainTable, Query, ShowColumns, ShowFunctions, ShowTables};
    let mut parser = Parser::new(&GenericDialect).with_tokens(tokens.to_vec());
    let parsed =
        parser.parse_statement().and_then(|found| parser.expect_token(&Token::EOF).map(|_| found));
    match parsed.map_err(|error| Failure::new(code::SYNTAX, error))? {
        found @ (Query(_)
        | Explain { .. }
        | ExplainTable { .. }
        | ShowTables { .. }
        | ShowColumns { .. }
        | ShowFunctions { .. }) => match absent::replacement(&found) {
            Some(sql) => parse(&tokenize(&sql)?),
            None => Ok(found),
        },
        _ => Err(Failure::new(
            code::READ_ONLY,
            "this server is read-only, and runs only SELECT, EXPLAIN, DESCRIBE and SHOW",
        )),
    }
}

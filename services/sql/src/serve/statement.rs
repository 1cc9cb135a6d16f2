//! Splits a client's text into statements, and separates queries from the commands with which
//! drivers set up a session. This module performs no I/O.

use std::time::Duration;

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, PostgreSqlDialect};
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use super::cursor::{self, Declaration, Fetch};
use super::{Failure, catalog, code, copy, system};
use crate::query::{NOW, Query};
use crate::remedies::with_remedy;

/// The number of names and operators in a statement, which bounds the planner's recursion.
const TERMS_MAX: usize = 2_000;
/// The size of all parameters, counted once for each use.
const BOUND_BYTES_MAX: usize = 4 << 20;
/// Settings that cannot change a result, and are therefore accepted without effect.
const HARMLESS: &str = "application_name extra_float_digits search_path client_min_messages \
    characteristics transaction default_transaction_read_only default_transaction_isolation jit \
    lock_timeout idle_in_transaction_session_timeout";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Statement {
    Empty,
    /// A command without effect on the data: its tag, and its effect on the transaction.
    Command(&'static str, Transaction),
    /// Drops one prepared statement, or all.
    Deallocate(Option<String>),
    /// Returns the session to its initial state.
    Discard,
    Timeout(Timeout),
    Query(Vec<Token>, Form),
    Fetch(Fetch),
    /// Closes one cursor, or all.
    Close(Option<String>),
}

/// The state of the session's transaction after a command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Transaction {
    Open,
    Ended,
    Unchanged,
}

/// How a query was stated, which decides where its rows go.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Form {
    Rows,
    /// A query such as `@trends`, which has the same result as in `platbook sql`.
    Predefined(Query),
    Copy(copy::Options),
    Cursor(Declaration),
}

/// A change of `statement_timeout`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Timeout {
    pub(super) tag: &'static str,
    /// Zero selects the server's limit, which no session can exceed.
    pub(super) limit: Duration,
    /// Whether the change ends with the transaction.
    pub(super) is_local: bool,
}

pub(super) fn is_word(token: &Token, name: &str) -> bool {
    matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case(name))
}

pub(super) fn tokenize(sql: &str) -> Result<Vec<Token>, Failure> {
    let tokens = Tokenizer::new(&GenericDialect, sql).tokenize();
    let mut tokens = tokens.map_err(|error| Failure::new(code::SYNTAX, error))?;
    // The parser would read `1_000` as the number 1 with an alias.
    if tokens.windows(2).any(|pair| matches!(pair, [Token::Number(..), Token::Word(_)])) {
        return Err(Failure::new(code::SYNTAX, "trailing junk after a numeric constant"));
    }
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
    expand(query.map_err(|error| Failure::new(code::INVALID, error))?)
}

/// Binds the parameters of a predefined query.
pub(super) fn expand(query: Query) -> Result<Statement, Failure> {
    let token = |text: &String| vec![Token::SingleQuotedString(text.clone())];
    let values: Vec<_> = query.values.iter().map(token).collect();
    Statement::Query(tokenize(&query.sql)?, Form::Predefined(query)).bind(&values)
}

fn classify(tokens: &[Token]) -> Result<Statement, Failure> {
    let word = |token: &Token| token.to_string().trim_matches(['\'', '"']).to_string();
    let words: Vec<String> =
        tokens.iter().take(8).map(|token| word(token).to_lowercase()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Ok(match words[..] {
        ["begin" | "start", ..] => Statement::Command("BEGIN", Transaction::Open),
        ["commit" | "end", ..] => Statement::Command("COMMIT", Transaction::Ended),
        ["rollback" | "abort", ..] if words.contains(&"to") => {
            Statement::Command("ROLLBACK", Transaction::Open)
        }
        ["rollback" | "abort", ..] => Statement::Command("ROLLBACK", Transaction::Ended),
        ["savepoint", ..] => Statement::Command("SAVEPOINT", Transaction::Unchanged),
        ["release", ..] => Statement::Command("RELEASE", Transaction::Unchanged),
        ["reset", "all" | "statement_timeout"] => {
            Statement::Timeout(Timeout { tag: "RESET", limit: Duration::ZERO, is_local: false })
        }
        ["reset", ..] => Statement::Command("RESET", Transaction::Unchanged),
        ["close", "all"] => Statement::Close(None),
        ["close", _] => Statement::Close(Some(cursor::name(&tokens[1]).unwrap_or_default())),
        [verb @ ("fetch" | "move"), ..] => {
            Statement::Fetch(cursor::fetch(&tokens[1..], verb == "move")?)
        }
        ["declare", ..] => {
            let (rows, declaration) = cursor::declare(&tokens[1..])?;
            query(rows, Form::Cursor(declaration))?
        }
        ["copy", ..] => {
            let (rows, options) = copy::parse(&tokens[1..])?;
            query(rows, Form::Copy(options))?
        }
        ["discard", "all"] => Statement::Discard,
        ["unlisten", ..] => Statement::Command("UNLISTEN", Transaction::Unchanged),
        ["deallocate", .., "all"] => Statement::Deallocate(None),
        ["deallocate", ..] => Statement::Deallocate(tokens.last().map(word)),
        ["set", scope @ ("session" | "local"), ..] => set(&words[2..], scope == "local")?,
        ["set", ..] => set(&words[1..], false)?,
        ["show", ..] if system::setting(&words[1..].join("_")).is_some() => {
            let name = words[1..].join("_");
            query(tokenize(&format!("SELECT current_setting('{name}') AS {name}"))?, Form::Rows)?
        }
        _ => query(tokens.to_vec(), Form::Rows)?,
    })
}

fn query(tokens: Vec<Token>, form: Form) -> Result<Statement, Failure> {
    let is_term = |token: &&Token| {
        !matches!(
            token,
            Token::Comma | Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_)
        )
    };
    if tokens.iter().filter(is_term).count() > TERMS_MAX {
        let message = format!("a query can have at most {TERMS_MAX} names and operators");
        return Err(Failure::new(code::LIMIT, message));
    }
    Ok(Statement::Query(tokens, form))
}

/// Reads a duration such as `500` or `30s`.
fn duration(text: &str) -> Option<Duration> {
    let text = if text == "default" { "0" } else { text };
    let (count, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit_ms = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    Some(Duration::from_millis(u64::from(count.parse::<u32>().ok()?) * unit_ms))
}

fn set(words: &[&str], is_local: bool) -> Result<Statement, Failure> {
    match words {
        [name, ..] if HARMLESS.split(' ').any(|harmless| harmless == *name) => {}
        ["statement_timeout", _, value] => {
            let invalid =
                || Failure::new(code::DATA, "statement_timeout takes a value such as '30s'");
            let limit = duration(value).ok_or_else(invalid)?;
            return Ok(Statement::Timeout(Timeout { tag: "SET", limit, is_local }));
        }
        ["intervalstyle", _, "postgres"]
        | ["time" | "timezone", .., "utc" | "etc/utc" | "gmt" | "default"]
        | ["client_encoding" | "names", .., "utf8" | "utf-8" | "unicode"]
        | ["standard_conforming_strings", .., "on"] => {}
        ["datestyle", _, style, ..] if style.starts_with("iso") => {}
        _ => {
            let message =
                "this setting cannot be changed; sessions use UTC, UTF-8 and the server's limits";
            return Err(Failure::new(code::UNSUPPORTED, message));
        }
    }
    Ok(Statement::Command("SET", Transaction::Unchanged))
}

/// Returns the index of a parameter such as `$1`.
fn parameter(token: &Token) -> Option<usize> {
    let Token::Placeholder(name) = token else { return None };
    usize::from(name.strip_prefix('$')?.parse::<u16>().ok()?).checked_sub(1)
}

impl Statement {
    pub(super) fn tokens(&self) -> &[Token] {
        if let Statement::Query(tokens, _) = self { tokens } else { &[] }
    }

    /// Returns what a session must know of the query.
    pub(super) fn for_session(&self) -> Query {
        if let Statement::Query(_, Form::Predefined(query)) = self {
            return query.clone();
        }
        // The session needs only the names. Any time gives `listings_at` the same columns.
        let names = self.tokens().iter().filter(|token| matches!(token, Token::Word(_)));
        Query {
            sql: names.map(Token::to_string).collect::<Vec<_>>().join(" "),
            values: vec![NOW.to_string(); self.parameters()],
        }
    }

    /// Returns whether the statement answers with a description and rows.
    pub(super) fn returns_rows(&self) -> bool {
        matches!(
            self,
            Statement::Query(_, Form::Rows | Form::Predefined(_))
                | Statement::Fetch(Fetch { is_move: false, .. })
        )
    }

    pub(super) fn parameters(&self) -> usize {
        self.tokens().iter().filter_map(parameter).max().map_or(0, |last| last + 1)
    }

    /// Replaces the parameters with tokens. A value is one token, so it is never read as SQL.
    pub(super) fn bind(&self, values: &[Vec<Token>]) -> Result<Statement, Failure> {
        let Statement::Query(tokens, form) = self else { return Ok(self.clone()) };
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
        Ok(Statement::Query(bound, form.clone()))
    }
}

/// Returns the approximate memory use of tokens.
pub(super) fn size(tokens: &[Token]) -> usize {
    tokens.iter().map(|token| size_of::<Token>() + token.to_string().len()).sum()
}

/// Parses a query, and refuses every other kind of statement.
pub(super) fn parse(tokens: &[Token]) -> Result<ast::Statement, Failure> {
    use ast::Statement::{Explain, ExplainTable, Query, ShowColumns, ShowFunctions, ShowTables};
    let parse_as = |dialect: &dyn Dialect| {
        let mut parser = Parser::new(dialect).with_tokens(tokens.to_vec());
        parser.parse_statement().and_then(|found| parser.expect_token(&Token::EOF).map(|_| found))
    };
    let mut parsed = parse_as(&PostgreSqlDialect {});
    // DataFusion's extensions, such as `* EXCLUDE`, need its dialect, in which `^` is no power.
    if parsed.is_err() && !tokens.contains(&Token::Caret) {
        parsed = parse_as(&GenericDialect).or(parsed);
    }
    let invalid = |text: String| Failure::new(code::SYNTAX, with_remedy(&text).unwrap_or(text));
    match parsed.map_err(|error| invalid(error.to_string()))? {
        found @ (Query(_)
        | Explain { .. }
        | ExplainTable { .. }
        | ShowTables { .. }
        | ShowColumns { .. }
        | ShowFunctions { .. }) => Ok(found),
        _ => Err(Failure::new(
            code::READ_ONLY,
            "this server is read-only, and runs only SELECT, EXPLAIN, DESCRIBE and SHOW",
        )),
    }
}

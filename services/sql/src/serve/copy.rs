//! `COPY ... TO STDOUT`: its syntax, and its text, CSV and binary formats.

use bytes::{BufMut, Bytes};
use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::api::results::FieldInfo;

use super::statement::{is_word, tokenize};
use super::types::{self, Cells};
use super::{Failure, code};

/// The signature, the flags and the length of the header's extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Format {
    Text,
    Csv,
    Binary,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Options {
    pub(super) format: Format,
    has_header: bool,
    delimiter: u8,
    null: String,
}

/// Reads the tokens after `COPY`, and returns the query whose rows are copied.
pub(super) fn parse(tokens: &[Token]) -> Result<(Vec<Token>, Options), Failure> {
    let is_target = |pair: &[Token]| is_word(&pair[0], "to") && is_word(&pair[1], "stdout");
    let Some(at) = tokens.windows(2).rposition(is_target) else {
        let message = "this server is read-only, and copies only TO STDOUT";
        return Err(Failure::new(code::READ_ONLY, message));
    };
    let query = match &tokens[..at] {
        [Token::LParen, query @ .., Token::RParen] => query.to_vec(),
        source => {
            let start = source.iter().position(|token| *token == Token::LParen);
            let (table, columns) = match source.split_at(start.unwrap_or(source.len())) {
                (table, [Token::LParen, columns @ .., Token::RParen]) => (table, columns),
                _ => (source, &[Token::Mul][..]),
            };
            [&tokenize("SELECT")?[..], columns, &tokenize("FROM")?[..], table].concat()
        }
    };
    let message =
        "COPY supports the options FORMAT (text, csv or binary), HEADER, DELIMITER and NULL";
    let options =
        options(&tokens[at + 2..]).ok_or_else(|| Failure::new(code::UNSUPPORTED, message))?;
    Ok((query, options))
}

/// Reads both `(FORMAT csv, HEADER true)` and the older `CSV HEADER`.
fn options(tokens: &[Token]) -> Option<Options> {
    let is_noise = |token: &Token| {
        matches!(token, Token::LParen | Token::RParen | Token::Comma)
            || ["with", "as", "format"].iter().any(|word| is_word(token, word))
    };
    let text = |token: &Token| match token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text.clone(),
        Token::Word(word) => word.value.to_lowercase(),
        other => other.to_string(),
    };
    let mut words = tokens.iter().filter(|token| !is_noise(token)).map(text).peekable();
    let mut format = Format::Text;
    let mut has_header = false;
    let mut delimiter = None;
    let mut null = None;
    while let Some(word) = words.next() {
        match word.as_str() {
            "text" => format = Format::Text,
            "csv" => format = Format::Csv,
            "binary" => format = Format::Binary,
            "header" => {
                has_header =
                    words.next_if(|word| ["false", "off", "0"].contains(&&**word)).is_none();
                words.next_if(|word| ["true", "on", "1"].contains(&&**word));
            }
            "delimiter" => match words.next()?.as_bytes() {
                &[byte] if !byte.is_ascii_alphanumeric() && !b"\r\n\\\".".contains(&byte) => {
                    delimiter = Some(byte);
                }
                _ => return None,
            },
            "null" => null = Some(words.next().filter(|text| text.len() <= 64)?),
            _ => return None,
        }
    }
    let is_csv = format == Format::Csv;
    Some(Options {
        format,
        has_header,
        delimiter: delimiter.unwrap_or(if is_csv { b',' } else { b'\t' }),
        null: null.unwrap_or_else(|| if is_csv { "" } else { "\\N" }.to_string()),
    })
}

impl Options {
    /// Returns what precedes the rows.
    pub(super) fn header(&self, fields: &[FieldInfo]) -> Result<Bytes, Failure> {
        match self.format {
            Format::Binary => Ok(Bytes::from_static(BINARY_HEADER)),
            _ if !self.has_header => Ok(Bytes::new()),
            _ => self.row(&fields.iter().map(|field| Some(field.name().into())).collect()),
        }
    }

    /// Returns what follows the rows.
    pub(super) fn trailer(&self) -> Bytes {
        Bytes::from_static(if self.format == Format::Binary { b"\xff\xff" } else { b"" })
    }

    pub(super) fn row(&self, cells: &Cells) -> Result<Bytes, Failure> {
        let mut out = Vec::new();
        if self.format == Format::Binary {
            out.put_i16(cells.len().try_into()?);
            types::put_cells(&mut out, cells)?;
            return Ok(out.into());
        }
        for (at, cell) in cells.iter().enumerate() {
            out.extend((at > 0).then_some(self.delimiter));
            match cell {
                None => out.put_slice(self.null.as_bytes()),
                Some(text) if self.format == Format::Csv => self.put_quoted(&mut out, text),
                Some(text) => self.put_escaped(&mut out, text),
            }
        }
        out.push(b'\n');
        Ok(out.into())
    }

    fn put_quoted(&self, out: &mut Vec<u8>, text: &[u8]) {
        let is_special = |byte: &u8| *byte == self.delimiter || b"\"\r\n".contains(byte);
        // Without quotes, a reader would take these for a null or for the end of the data.
        if text != self.null.as_bytes() && text != b"\\." && !text.iter().any(is_special) {
            return out.put_slice(text);
        }
        out.push(b'"');
        for &byte in text {
            out.extend((byte == b'"').then_some(byte));
            out.push(byte);
        }
        out.push(b'"');
    }

    fn put_escaped(&self, out: &mut Vec<u8>, text: &[u8]) {
        for &byte in text {
            match byte {
                8..=13 => out.extend([b'\\', b"btnvfr"[usize::from(byte - 8)]]),
                _ if byte == b'\\' || byte == self.delimiter => out.extend([b'\\', byte]),
                _ => out.push(byte),
            }
        }
    }
}

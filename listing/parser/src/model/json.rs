//! Iterates over JSON text without building a tree.
//!
//! The router has validated every stored body, so these functions only locate the ends of values.
//! They terminate without panicking on any other input.

use std::borrow::Cow;

use super::{skip_plain, unescape};

/// Calls `visit` with the name and JSON text of each field. Returns `None` if `json` is not a
/// complete object.
pub fn fields<'a>(json: &'a str, mut visit: impl FnMut(&str, &'a str)) -> Option<()> {
    sequence(json, b'{', b'}', |cursor| {
        let name = string(cursor.value()?)?;
        cursor.take(b':')?;
        visit(&name, cursor.value()?);
        Some(())
    })
}

/// Calls `visit` with the JSON text of each element. Returns `None` if `json` is not a complete
/// array.
pub fn elements<'a>(json: &'a str, mut visit: impl FnMut(&'a str)) -> Option<()> {
    sequence(json, b'[', b']', |cursor| cursor.value().map(&mut visit))
}

/// Decodes a JSON string. Returns `None` for any other value.
pub fn string(json: &str) -> Option<Cow<'_, str>> {
    Some(unescape(json.strip_prefix('"')?.strip_suffix('"')?))
}

fn sequence<'a>(
    json: &'a str,
    open: u8,
    close: u8,
    mut read_item: impl FnMut(&mut Cursor<'a>) -> Option<()>,
) -> Option<()> {
    let mut cursor = Cursor { json, at: 0 };
    cursor.take(open)?;
    if cursor.peek()? != close {
        read_item(&mut cursor)?;
        while cursor.take(b',').is_some() {
            read_item(&mut cursor)?;
        }
    }
    cursor.take(close)?;
    cursor.peek().is_none().then_some(())
}

struct Cursor<'a> {
    json: &'a str,
    at: usize,
}

impl<'a> Cursor<'a> {
    fn byte(&self) -> Option<u8> {
        self.json.as_bytes().get(self.at).copied()
    }

    /// Skips whitespace and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while self.byte()?.is_ascii_whitespace() {
            self.at += 1;
        }
        self.byte()
    }

    fn take(&mut self, expected: u8) -> Option<()> {
        (self.peek()? == expected).then(|| self.at += 1)
    }

    fn value(&mut self) -> Option<&'a str> {
        let first = self.peek()?;
        let start = self.at;
        match first {
            b'"' => self.skip_string()?,
            b'{' | b'[' => self.skip_container()?,
            _ => {
                while !matches!(self.byte()?, b',' | b'}' | b']' | b'"' | ..=b' ') {
                    self.at += 1;
                }
            }
        }
        self.json.get(start..self.at).filter(|value| !value.is_empty())
    }

    fn skip_string(&mut self) -> Option<()> {
        self.at += 1;
        while self.at < self.json.len() {
            self.at = skip_plain(self.json.as_bytes(), self.at);
            let stop = self.byte()?;
            self.at += if stop == b'\\' { 2 } else { 1 };
            if stop == b'"' {
                return Some(());
            }
        }
        None
    }

    fn skip_container(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            match self.byte()? {
                b'"' => {
                    self.skip_string()?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            self.at += 1;
            if depth == 0 {
                return Some(());
            }
        }
    }
}

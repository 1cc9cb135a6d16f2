//! A single-pass JSON scanner that validates, minifies and extracts the values in a plan.

use std::borrow::Cow;
use std::ops::Range;

use super::minify::{JsonError, JsonProblem};
use super::plan::{Node, Plan, SLOTS_MAX};
use super::{DEPTH_MAX, outline, string};

/// The listing depth limit plus one level for an envelope.
const SCAN_DEPTH_MAX: usize = DEPTH_MAX + 1;

/// The result of scanning a valid document.
#[derive(Debug)]
pub(super) struct Scanned<'a> {
    /// The minified document, borrowed if the value had no whitespace to remove.
    pub(super) minified: Cow<'a, [u8]>,
    /// The number of fields or items in the root value.
    pub(super) members: usize,
    /// The offset of the first value nested one level beyond [`DEPTH_MAX`]. Deeper nesting is an
    /// error.
    pub(super) beyond_depth: Option<usize>,
    pub(super) found: Found<'a>,
}

/// The extracted values by slot. If a field is repeated, the last value wins.
#[derive(Debug)]
pub(super) struct Found<'a> {
    present: u64,
    values: [Value<'a>; SLOTS_MAX],
    /// The names and raw values of a bare listing and of an enveloped one.
    pub(super) lists: [Vec<(Cow<'a, str>, &'a str)>; 2],
}

/// A raw JSON value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Value<'a> {
    /// The original text, including the quotes of a string.
    pub(super) raw: &'a str,
    start: usize,
    end: usize,
}

impl<'a> Found<'a> {
    /// The value in `slot`.
    pub(super) fn get(&self, slot: usize) -> Option<Value<'a>> {
        (self.present >> slot & 1 == 1).then(|| self.values[slot])
    }

    pub(super) fn put(&mut self, mut slots: u64, value: Value<'a>) {
        self.present |= slots;
        while slots != 0 {
            self.values[slots.trailing_zeros() as usize] = value;
            slots &= slots - 1;
        }
    }
}

impl<'a> Value<'a> {
    /// Wraps JSON text whose position in the minified document is not needed.
    pub(super) fn detached(raw: &'a str) -> Value<'a> {
        Value { raw, ..Value::default() }
    }

    /// Returns the value's byte range in the minified document.
    pub(super) fn minified(&self) -> Range<usize> {
        self.start..self.end
    }

    /// Returns the unescaped text if the value is a string.
    pub(super) fn text(&self) -> Option<Cow<'a, str>> {
        let inside = self.raw.strip_prefix('"')?.strip_suffix('"')?;
        Some(string::unescape(inside))
    }

    /// Returns whether the value is a number.
    pub(super) fn is_number(&self) -> bool {
        self.raw.starts_with(|first: char| first == '-' || first.is_ascii_digit())
    }

    /// Whether it is null.
    pub(super) fn is_null(&self) -> bool {
        self.raw == "null"
    }

    /// Whether it is an object.
    pub(super) fn is_object(&self) -> bool {
        self.raw.starts_with('{')
    }
}

/// Validates `raw` against RFC 8259 and extracts the values in `plan`.
pub(super) fn scan<'a>(raw: &'a [u8], plan: &Plan) -> Result<Scanned<'a>, JsonError> {
    let text = simdutf8::compat::from_utf8(raw)
        .map_err(|e| JsonError { offset: e.valid_up_to(), problem: JsonProblem::Utf8 })?;
    let mut scan = Scan::new(text);
    scan.space();
    let members = scan.value(Some(&plan.root), 0)?;
    let end = scan.at;
    let trailing = raw[end..].iter().position(|&byte| !is_space(byte));
    if let Some(found) = trailing {
        return Err(JsonError { offset: end + found, problem: JsonProblem::Trailing });
    }
    let last = &raw[scan.copied..end];
    let minified = if scan.out.is_empty() {
        Cow::Borrowed(last)
    } else {
        scan.out.extend_from_slice(last);
        Cow::Owned(scan.out)
    };
    Ok(Scanned { minified, members, beyond_depth: scan.beyond_depth, found: scan.found })
}

/// Like [`scan`] for a valid and minified object, but validates only the names of its fields and
/// the values in `plan`. Returns `None` for other text that it notices, and for an object with at
/// most `few` fields.
pub(super) fn skim<'a>(text: &'a str, plan: &Plan, few: usize) -> Option<Scanned<'a>> {
    let ends = outline::field_ends::<true>(text.as_bytes()).filter(|ends| ends.len() > few)?;
    let (mut scan, mut fields) = (Scan::new(text), Vec::with_capacity(ends.len()));
    for &end in &ends {
        // This is the opening brace, or the comma that ends the previous field.
        scan.at += 1;
        scan.peek().filter(|byte| *byte == b'"')?;
        let (name, escaped) = scan.string().ok()?;
        scan.peek().filter(|byte| *byte == b':')?;
        scan.at += 1;
        let raw = text.get(scan.at..end).filter(|raw| !raw.is_empty())?;
        if let Some(node) = plan.root.member(name, escaped) {
            scan.value(Some(node), 1).ok().filter(|_| scan.at == end)?;
        }
        fields.push((if escaped { string::unescape(name) } else { Cow::Borrowed(name) }, raw));
        scan.at = end;
    }
    let Scan { mut found, beyond_depth, .. } = scan;
    found.lists[plan.root.list?] = fields;
    let minified = Cow::Borrowed(text.as_bytes());
    Some(Scanned { minified, members: ends.len(), beyond_depth, found })
}

#[inline(always)]
fn is_space(byte: u8) -> bool {
    byte <= b' ' && matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

struct Scan<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    /// All input before this offset has been copied to `out` or was whitespace.
    copied: usize,
    out: Vec<u8>,
    beyond_depth: Option<usize>,
    found: Found<'a>,
}

impl<'a> Scan<'a> {
    fn new(text: &'a str) -> Scan<'a> {
        let values = [Value::default(); SLOTS_MAX];
        let found = Found { present: 0, values, lists: Default::default() };
        let bytes = text.as_bytes();
        Scan { text, bytes, at: 0, copied: 0, out: Vec::new(), beyond_depth: None, found }
    }

    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn fail<T>(&self, problem: JsonProblem) -> Result<T, JsonError> {
        Err(JsonError { offset: self.at, problem })
    }

    fn expected<T>(&self, expected: &'static str) -> Result<T, JsonError> {
        match self.peek() {
            Some(_) => self.fail(JsonProblem::Expected { expected }),
            None => self.fail(JsonProblem::End),
        }
    }

    fn minified_bytes(&self) -> usize {
        self.out.len() + self.at - self.copied
    }

    /// Skips whitespace. Most documents have none.
    #[inline(always)]
    fn space(&mut self) {
        if self.peek().is_some_and(is_space) {
            self.drop_space();
        }
    }

    #[inline(never)]
    fn drop_space(&mut self) {
        let start = self.at;
        while self.peek().is_some_and(is_space) {
            self.at += 1;
        }
        if self.copied < start {
            if self.out.is_empty() {
                self.out.reserve(self.bytes.len() - self.copied);
            }
            self.out.extend_from_slice(&self.bytes[self.copied..start]);
        }
        self.copied = self.at;
    }

    /// Scans any value and returns its number of fields or items.
    fn value(&mut self, node: Option<&Node>, depth: usize) -> Result<usize, JsonError> {
        let node = node.filter(|node| node.below != 0);
        if let Some(node) = node {
            self.found.present &= !node.below;
        }
        let (start, minified_start) = (self.at, self.minified_bytes());
        let members = match self.peek() {
            Some(b'"') => self.string().map(|_| 0)?,
            Some(b'{') => {
                let depth = self.deeper(depth)?;
                self.object(node, depth)?
            }
            Some(b'[') => {
                let depth = self.deeper(depth)?;
                self.array(node, depth)?
            }
            Some(b'-' | b'0'..=b'9') => self.number()?,
            Some(b't') => self.literal("true")?,
            Some(b'f') => self.literal("false")?,
            Some(b'n') => self.literal("null")?,
            _ => return self.expected("a value"),
        };
        if let Some(node) = node.filter(|node| node.here != 0) {
            let raw = &self.text[start..self.at];
            let value = Value { raw, start: minified_start, end: self.minified_bytes() };
            self.found.put(node.here, value);
        }
        Ok(members)
    }

    fn deeper(&mut self, depth: usize) -> Result<usize, JsonError> {
        if depth >= DEPTH_MAX && self.beyond_depth.is_none() {
            self.beyond_depth = Some(self.at);
        }
        if depth >= SCAN_DEPTH_MAX {
            return self.fail(JsonProblem::TooDeep);
        }
        Ok(depth + 1)
    }

    fn object(&mut self, node: Option<&Node>, depth: usize) -> Result<usize, JsonError> {
        let list = node.and_then(|node| node.list);
        if let Some(list) = list {
            self.found.lists[list].clear();
            // Growing the list in steps would cost more than filling it.
            self.found.lists[list].reserve((self.bytes.len() / 32).min(512));
        }
        self.at += 1;
        self.space();
        if self.peek() == Some(b'}') {
            self.at += 1;
            return Ok(0);
        }
        let mut members = 0;
        loop {
            if self.peek() != Some(b'"') {
                return self.expected("a field name");
            }
            let (name, escaped) = self.string()?;
            self.space();
            if self.peek() != Some(b':') {
                return self.expected("a colon");
            }
            self.at += 1;
            self.space();
            let start = self.at;
            self.value(node.and_then(|node| node.member(name, escaped)), depth)?;
            if let Some(list) = list {
                let name = if escaped { string::unescape(name) } else { Cow::Borrowed(name) };
                self.found.lists[list].push((name, &self.text[start..self.at]));
            }
            members += 1;
            self.space();
            match self.peek() {
                Some(b',') => self.at += 1,
                Some(b'}') => {
                    self.at += 1;
                    return Ok(members);
                }
                _ => return self.expected("a comma or the end of the object"),
            }
            self.space();
        }
    }

    fn array(&mut self, node: Option<&Node>, depth: usize) -> Result<usize, JsonError> {
        self.at += 1;
        self.space();
        if self.peek() == Some(b']') {
            self.at += 1;
            return Ok(0);
        }
        let mut items = 0;
        loop {
            self.value(node.and_then(|node| node.item(items)), depth)?;
            items += 1;
            self.space();
            match self.peek() {
                Some(b',') => self.at += 1,
                Some(b']') => {
                    self.at += 1;
                    return Ok(items);
                }
                _ => return self.expected("a comma or the end of the array"),
            }
            self.space();
        }
    }

    /// Scans a string. Returns the text between its quotes and whether it contains escapes.
    #[inline(always)]
    fn string(&mut self) -> Result<(&'a str, bool), JsonError> {
        let start = self.at + 1;
        let mut escaped = false;
        self.at = start;
        loop {
            self.at = string::skip_plain(self.bytes, self.at);
            match self.peek() {
                Some(b'"') => {
                    let inside = &self.text[start..self.at];
                    self.at += 1;
                    return Ok((inside, escaped));
                }
                Some(b'\\') => {
                    escaped = true;
                    self.at = string::escape_end(self.bytes, self.at)
                        .map_err(|(offset, problem)| JsonError { offset, problem })?;
                }
                Some(_) => return self.fail(JsonProblem::Control),
                None => return self.fail(JsonProblem::End),
            }
        }
    }

    fn number(&mut self) -> Result<usize, JsonError> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        if self.peek() == Some(b'0') {
            self.at += 1;
        } else {
            self.digits()?;
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        let has_exponent = matches!(self.peek(), Some(b'e' | b'E'));
        if has_exponent {
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        // Without an exponent, up to 308 digits always fit the range of a double.
        let is_long = has_exponent || self.at - start > 308;
        if is_long && self.text[start..self.at].parse().is_ok_and(f64::is_infinite) {
            return Err(JsonError { offset: start, problem: JsonProblem::Range });
        }
        Ok(0)
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        if start == self.at { self.expected("a digit") } else { Ok(()) }
    }

    fn literal(&mut self, word: &'static str) -> Result<usize, JsonError> {
        if !self.bytes[self.at..].starts_with(word.as_bytes()) {
            return self.fail(JsonProblem::Expected { expected: word });
        }
        self.at += word.len();
        Ok(0)
    }
}

//! Parses a queue message as an upsert, a delete or a pointer to an S3 object.

use std::borrow::Cow;

use super::bookkeeping::is_bookkeeping;
use super::envelope::{self, ID, LISTING, MODIFIED, OP, SENT, SEQUENCE};
use super::extract::{
    FIELD_SLOTS, Field, FieldMap, FieldMapError, Fields, adopt_id, bad_field, id_of, shown,
};
use super::minify::{JsonError, JsonProblem};
use super::model::{Mapping, Record, json, names};
use super::plan::Plan;
use super::scan::{Found, Scanned, Value, scan, skim};
use super::time::WrittenTime;
use super::warning::Warning;
use super::{LISTING_BYTES_MAX, ListingError, MESSAGE_BYTES_MAX, Notification, Order, digest};
use super::{operation, resource, unavailable};
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::{Digest, ListingId, TimeMs, Zip};

/// The first plan slot for a listing at the document root.
const BARE: usize = 0;
/// The first plan slot for a listing in an envelope.
const ENVELOPED: usize = BARE + FIELD_SLOTS;
const _: () =
    assert!(ENVELOPED + FIELD_SLOTS <= envelope::SLOTS, "the slot ranges must not overlap");

/// Maximum size of a key-only message, in bytes.
const KEY_ONLY_BYTES_MAX: usize = 2 << 10;
/// A message with more fields than this is assumed to have content and skips the key-only check.
const KEY_ONLY_MEMBERS_MAX: usize = 12;
/// Fields that identify a listing without describing it.
const KEYS: [&str; 5] = ["ListingKey", "ListingKeyNumeric", "ListingId", "id", "sent"];

/// Describes a listing, given the names and JSON of its fields.
pub(crate) type Sketcher = fn(Record<'_>, &[(Cow<'_, str>, &str)]) -> Sketch;

/// A parsed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// Create or update.
    Upsert(Listing<'a>),
    /// Delete.
    Delete {
        /// The listing ID.
        id: ListingId,
        /// Explicit ordering fields from a bulk request line.
        order: Order,
    },
    /// The message is stored in S3. Fetch and parse that object instead.
    Pointer {
        /// S3 bucket.
        bucket: String,
        /// S3 key.
        key: String,
    },
}

/// A parsed listing, with every value that the store needs from its JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing<'a> {
    /// The MLS provider's listing key.
    pub id: ListingId,
    /// The ZIP under which the listing is stored.
    pub zip: Zip,
    /// The MLS provider's modification time, or `None` if it is missing or invalid.
    pub modified: Option<WrittenTime>,
    /// Explicit ordering fields from a bulk request line.
    pub order: Order,
    /// Encoded [`super::Summary`].
    pub summary: Vec<u8>,
    /// The JSON as sent, minified.
    pub body: Cow<'a, [u8]>,
    /// Warnings for values that could not be interpreted.
    pub warnings: Vec<Warning>,
    /// The JSON of `modified`, as sent.
    raw_modified: Cow<'a, [u8]>,
    /// Whether releases up to 0.1 parsed the price differently.
    is_corrected: bool,
    /// The location of an unclear display flag that withholds the listing from the public.
    pub withholding_flag: Option<String>,
    /// The sketch of the listing, if its parser makes them.
    pub sketch: Option<Sketch>,
}

impl Parsed<'_> {
    /// Copies any data borrowed from the message.
    pub fn into_owned(self) -> Parsed<'static> {
        match self {
            Parsed::Upsert(listing) => Parsed::Upsert(listing.into_owned()),
            Parsed::Delete { id, order } => Parsed::Delete { id, order },
            Parsed::Pointer { bucket, key } => Parsed::Pointer { bucket, key },
        }
    }
}

impl Listing<'_> {
    /// Copies any data borrowed from the message.
    pub fn into_owned(self) -> Listing<'static> {
        let [body, raw_modified] =
            [self.body, self.raw_modified].map(|bytes| Cow::Owned(bytes.into_owned()));
        Listing { body, raw_modified, ..self }
    }

    /// Computes the content digest. The result is not cached.
    pub fn digest(&self) -> Digest {
        digest::digest(&self.zip, &self.raw_modified, &self.body, self.is_corrected)
    }
}

/// A message parser, which is built once from the configuration and can be shared.
#[derive(Clone, Debug)]
pub struct Parser {
    fields: FieldMap,
    mapping: Mapping,
    has_summaries: bool,
    sketcher: Option<Sketcher>,
    plan: Plan,
}

impl Default for Parser {
    fn default() -> Parser {
        Parser::try_new(FieldMap::default()).expect("the default fields are JSON pointers")
    }
}

impl Parser {
    /// Creates a parser that finds the ID, ZIP and modification time at the given pointers.
    pub fn try_new(fields: FieldMap) -> Result<Parser, FieldMapError> {
        let mut plan = Plan::empty();
        fields.add_to(&mut plan, None, BARE)?;
        fields.add_to(&mut plan, Some("listing"), ENVELOPED)?;
        envelope::add_to(&mut plan);
        Ok(Parser {
            fields,
            mapping: Mapping::default(),
            has_summaries: true,
            sketcher: None,
            plan,
        })
    }

    /// Uses `mapping` for the fields of the summary.
    pub fn with_mapping(self, mapping: Mapping) -> Parser {
        Parser { mapping, ..self }
    }

    /// Leaves the summary and the warnings of every listing empty. The parser accepts and rejects
    /// the same messages, so this suits a caller that only validates and forwards them.
    pub fn without_summaries(self) -> Parser {
        Parser { has_summaries: false, ..self }
    }

    /// Sketches each listing in the same pass as its summary.
    pub fn with_sketcher(self, sketcher: Sketcher) -> Parser {
        Parser { sketcher: Some(sketcher), ..self }
    }

    /// Returns a hash of everything that determines the IDs, ZIPs and digests that it finds.
    pub fn fingerprint(&self) -> u64 {
        let FieldMap { id, zip, modified } = &self.fields;
        platbook_protocol::slot::hash(
            [env!("CARGO_PKG_VERSION"), id, zip, modified].join("\0").as_bytes(),
        )
    }

    /// Returns the last token of the ID's JSON pointer.
    pub fn id_name(&self) -> &str {
        self.fields.id.rsplit('/').next().unwrap_or_default()
    }

    /// Reads a queue message or a line of a bulk request. An SNS envelope around it is unwrapped.
    pub fn message<'a>(&self, raw: &'a [u8]) -> Result<Parsed<'a>, ListingError> {
        self.delivery(raw).map(|(parsed, _)| parsed)
    }

    /// Like `message`, but may also accept a listing that is not valid JSON. Its body is then the
    /// whole text, so its digest is not that of any stored listing.
    pub(crate) fn unvalidated_message<'a>(
        &self,
        text: &'a str,
    ) -> Result<Parsed<'a>, ListingError> {
        let trimmed = text.trim_end_matches(['\r', '\n']);
        // An envelope has few fields, and its listing would be read twice.
        let skimmed = skim(trimmed, &self.plan, KEY_ONLY_MEMBERS_MAX).filter(|scanned| {
            text.len() <= MESSAGE_BYTES_MAX && Notification::of(&scanned.found).is_none()
        });
        match skimmed.map(|scanned| self.understand(trimmed.as_bytes(), scanned)) {
            Some(Ok(Parsed::Upsert(listing))) if listing.body.len() == trimmed.len() => {
                Ok(Parsed::Upsert(listing))
            }
            _ => self.message(text.as_bytes()),
        }
    }

    /// Like `message`, but also returns the metadata of the SNS envelope, if any.
    pub fn delivery<'a>(
        &self,
        raw: &'a [u8],
    ) -> Result<(Parsed<'a>, Option<Notification>), ListingError> {
        let raw = without_mark(raw);
        let scanned = self.scan(raw)?;
        match Notification::of(&scanned.found) {
            None => Ok((self.understand(raw, scanned)?, None)),
            Some((inner, notification)) => {
                let inner = inner.as_bytes();
                let parsed = self.understand(inner, self.scan(inner)?)?.into_owned();
                Ok((parsed, Some(notification)))
            }
        }
    }

    /// Returns the message and the metadata in an SNS envelope, without parsing the message.
    pub fn notification<'a>(&self, raw: &'a [u8]) -> Option<(Cow<'a, str>, Notification)> {
        Notification::of(&self.scan(without_mark(raw)).ok()?.found)
    }

    /// Returns the ID if the line contains only keys, timestamps and the name of its source, as in
    /// an exported list of keys.
    pub fn key_only(&self, line: &[u8]) -> Option<ListingId> {
        if line.len() > KEY_ONLY_BYTES_MAX || self.has_content(line) {
            return None;
        }
        let members: serde_json::Map<String, serde_json::Value> =
            serde_json::from_slice(line).ok()?;
        let is_respelled = !members.contains_key(self.id_name());
        let is_key = |name: &str| {
            let is_named = |key: &str| key == name || is_respelled && names::same(key, name);
            let is_at = |field: &str| field.strip_prefix('/').is_some_and(is_named);
            let is_ours = is_at(&self.fields.id) || is_at(&self.fields.modified);
            is_ours || KEYS.into_iter().any(is_named) || name.starts_with('@')
        };
        let says_nothing = |(name, value): (&String, &serde_json::Value)| {
            value.is_null()
                || (is_key(name) && !value.is_object() && !value.is_array())
                || is_bookkeeping(name, &value.to_string())
        };
        if !members.iter().all(says_nothing) {
            return None;
        }
        let scanned = self.scan(line).ok()?;
        let found = &scanned.found;
        let key = found.get(BARE + Field::Id as usize).or_else(|| found.get(ID));
        let key = key.or_else(|| Fields { found, base: BARE }.respelled_id(&self.fields.id));
        id_of(key, &self.fields.id).ok()
    }

    /// Returns whether a line clearly has more than keys, without allocating its fields.
    fn has_content(&self, line: &[u8]) -> bool {
        let own = [&self.fields.id, &self.fields.modified].map(|pointer| &pointer[1..]);
        let mut has_content = false;
        json::fields(std::str::from_utf8(line).unwrap_or_default(), |name, raw| {
            let is_key = || own.iter().chain(&KEYS).any(|key| names::same(key, name));
            has_content = has_content
                || raw != "null"
                    && !name.starts_with('@')
                    && !is_key()
                    && !is_bookkeeping(name, raw);
        });
        has_content
    }

    /// Parses a single listing for a request about `id`. If the listing has an ID, it must match.
    pub fn listing<'a>(&self, raw: &'a [u8], id: &ListingId) -> Result<Listing<'a>, ListingError> {
        self.new_listing(without_mark(raw), self.scan_listing(raw, id)?, id.clone())
    }

    /// Like [`Parser::listing`], but accepts every body that an earlier release could store.
    pub fn stored_listing<'a>(
        &self,
        raw: &'a [u8],
        id: &ListingId,
    ) -> Result<Listing<'a>, ListingError> {
        bare(without_mark(raw), self.scan_listing(raw, id)?, id.clone(), self)
    }

    fn new_listing<'a>(
        &self,
        raw: &[u8],
        scanned: Scanned<'a>,
        id: ListingId,
    ) -> Result<Listing<'a>, ListingError> {
        let fields = Fields { found: &scanned.found, base: BARE };
        resource::check(&fields, &self.mapping)?;
        unavailable::check(&fields, &self.mapping)?;
        bare(raw, scanned, id, self)
    }

    fn scan_listing<'a>(&self, raw: &'a [u8], id: &ListingId) -> Result<Scanned<'a>, ListingError> {
        let raw = without_mark(raw);
        let mut scanned = self.scan(raw)?;
        if !raw.trim_ascii_start().starts_with(b"{") {
            return Err(not_an_object(raw));
        }
        let fields = Fields { found: &scanned.found, base: BARE };
        if fields.get(Field::Id).is_some_and(|value| !value.is_null()) {
            let found = id_of(fields.get(Field::Id), &self.fields.id)?;
            if found != *id {
                return Err(ListingError::IdMismatch {
                    field: self.fields.id.clone(),
                    expected: id.to_string(),
                    found: found.to_string(),
                });
            }
        }
        if let Some(key) = fields.respelled_id(&self.fields.id)
            && id_of(Some(key), &self.fields.id).is_ok_and(|found| found == *id)
        {
            adopt_id(&mut scanned.found, BARE, key, &self.mapping);
        }
        Ok(scanned)
    }

    /// Returns the ID of the listing at `base`, in the configured spelling or another one.
    fn find_id<'a>(&self, found: &mut Found<'a>, base: usize) -> Option<Value<'a>> {
        let respelled = Fields { found, base }.respelled_id(&self.fields.id);
        if let Some(key) = respelled {
            adopt_id(found, base, key, &self.mapping);
        }
        found.get(base + Field::Id as usize)
    }

    fn scan<'a>(&self, raw: &'a [u8]) -> Result<Scanned<'a>, ListingError> {
        check_size("message", raw.len(), MESSAGE_BYTES_MAX)?;
        scan(raw, &self.plan).map_err(|error| match is_base64(raw) {
            true => ListingError::Base64,
            false => error.into(),
        })
    }

    fn understand<'a>(
        &self,
        raw: &'a [u8],
        mut scanned: Scanned<'a>,
    ) -> Result<Parsed<'a>, ListingError> {
        match raw.trim_ascii_start().first() {
            Some(b'[') => return envelope::pointer(raw, &scanned),
            Some(b'{') => {}
            Some(_) | None => return Err(not_an_object(raw)),
        }
        let found = &scanned.found;
        let key = found.get(BARE + Field::Id as usize);
        if found.get(OP).is_none() && key.is_none() {
            if let Some(other) = envelope::other(found) {
                return other;
            }
            if let Some(inner) = envelope::wrapped(found) {
                let inner = inner.raw.as_bytes();
                let mut scanned = self.scan(inner)?;
                let id = id_of(self.find_id(&mut scanned.found, BARE), &self.fields.id)?;
                operation::check(&Fields { found, base: BARE }, &self.mapping, false)?;
                return self.implicit_upsert(inner, scanned, id);
            }
        }
        if let Some(op) = found.get(OP) {
            let text = op.text().ok_or_else(|| bad_field("/op", op, "a string"))?;
            return match &*text {
                "upsert" => self.enveloped(scanned).map(Parsed::Upsert),
                "delete" => self.delete(found),
                other => Err(ListingError::UnknownOp { found: shown(other) }),
            };
        }
        let is_there = |slot| usize::from(found.get(slot).is_some());
        let named = is_there(SENT) + is_there(SEQUENCE) + 1;
        let is_key_only = key.is_some() && self.fields.id_is_direct();
        if scanned.members == named && (found.get(ID).is_some() || is_key_only) {
            return self.delete(found);
        }
        let key = self.find_id(&mut scanned.found, BARE);
        let found = &scanned.found;
        if key.is_none() && found.get(ID).is_some() {
            operation::check(&Fields { found, base: BARE }, &self.mapping, false)?;
        }
        let id = id_of(key, &self.fields.id).map_err(|error| envelope::with_hint(error, found))?;
        self.implicit_upsert(raw, scanned, id)
    }

    /// Takes a message without an `op` for a listing, unless it appears to be something else.
    fn implicit_upsert<'a>(
        &self,
        raw: &[u8],
        scanned: Scanned<'a>,
        id: ListingId,
    ) -> Result<Parsed<'a>, ListingError> {
        if scanned.members <= KEY_ONLY_MEMBERS_MAX && self.key_only(raw).is_some() {
            return Err(ListingError::KeyOnly);
        }
        operation::check(&Fields { found: &scanned.found, base: BARE }, &self.mapping, true)?;
        self.new_listing(raw, scanned, id).map(Parsed::Upsert)
    }

    fn delete<'a>(&self, found: &Found<'_>) -> Result<Parsed<'a>, ListingError> {
        let id = match (found.get(ID), found.get(BARE + Field::Id as usize)) {
            (None, Some(key)) => id_of(Some(key), &self.fields.id)?,
            (id, _) => id_of(id, "/id")?,
        };
        Ok(Parsed::Delete { id, order: order(found)? })
    }

    fn enveloped<'a>(&self, mut scanned: Scanned<'a>) -> Result<Listing<'a>, ListingError> {
        let value = scanned.found.get(LISTING).ok_or(ListingError::NoListing)?;
        if !value.is_object() {
            return Err(bad_field("/listing", value, "an object"));
        }
        check_size("listing", value.raw.len(), LISTING_BYTES_MAX)?;
        let key = self.find_id(&mut scanned.found, ENVELOPED);
        let fields = Fields { found: &scanned.found, base: ENVELOPED };
        let id = id_of(key, &format!("/listing{}", self.fields.id))?;
        resource::check(&fields, &self.mapping)?;
        unavailable::check(&fields, &self.mapping)?;
        let order = order(&scanned.found)?;
        let range = value.minified();
        let body = match scanned.minified {
            Cow::Borrowed(bytes) => Cow::Borrowed(&bytes[range]),
            Cow::Owned(mut bytes) => {
                bytes.truncate(range.end);
                bytes.drain(..range.start);
                Cow::Owned(bytes)
            }
        };
        Ok(take_apart(&fields, id, order, body, self))
    }
}

/// Strips the UTF-8 byte order mark, which Windows tools add and JSON does not allow.
pub fn without_mark(raw: &[u8]) -> &[u8] {
    match encoding_rs::Encoding::for_bom(raw) {
        Some((encoding, mark_bytes)) if encoding == encoding_rs::UTF_8 => &raw[mark_bytes..],
        Some(_) | None => raw,
    }
}

/// Detects base64-encoded JSON by prefixes that cannot start valid JSON.
fn is_base64(raw: &[u8]) -> bool {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-_\r\n".contains(byte);
    let begins = [&b"eyJ"[..], b"eyAi", b"ewo", b"ew0K", b"W3si"];
    begins.iter().any(|begin| raw.starts_with(begin)) && raw.iter().all(is_digit)
}

/// Builds a listing that has no envelope.
fn bare<'a>(
    raw: &[u8],
    scanned: Scanned<'a>,
    id: ListingId,
    parser: &Parser,
) -> Result<Listing<'a>, ListingError> {
    check_size("listing", raw.trim_ascii().len(), LISTING_BYTES_MAX)?;
    if let Some(offset) = scanned.beyond_depth {
        return Err(JsonError { offset, problem: JsonProblem::TooDeep }.into());
    }
    let fields = Fields { found: &scanned.found, base: BARE };
    Ok(take_apart(&fields, id, Order::default(), scanned.minified, parser))
}

fn take_apart<'a>(
    fields: &Fields<'_, 'a>,
    id: ListingId,
    order: Order,
    body: Cow<'a, [u8]>,
    parser: &Parser,
) -> Listing<'a> {
    let zip = fields.zip();
    let price = fields.price();
    let modified = fields.modified();
    let (mut withholding_flag, mut sketch) = (None, None);
    let mapping = parser.has_summaries.then_some(&parser.mapping);
    let (summary, warnings) = mapping.map_or_else(Default::default, |mapping| {
        let record = fields.record(mapping);
        let flag = record.display_flags().iter().find(|flag| flag.withholds());
        withholding_flag = flag.map(|flag| flag.pointer.clone());
        let summary = record.stored_summary().encode();
        let warnings = fields.warnings(&zip, modified, &price, &record);
        sketch = parser.sketcher.map(|sketcher| sketcher(record, fields.members()));
        (summary, warnings)
    });
    let raw_modified = fields.raw_modified().into();
    let is_corrected = price.is_corrected;
    Listing {
        id,
        zip,
        modified,
        order,
        summary,
        body,
        warnings,
        raw_modified,
        is_corrected,
        withholding_flag,
        sketch,
    }
}

fn order(found: &Found<'_>) -> Result<Order, ListingError> {
    let number = |slot, field, wanted| match found.get(slot).filter(|value| !value.is_null()) {
        None => Ok(None),
        Some(value) => value.raw.parse().map(Some).map_err(|_| bad_field(field, value, wanted)),
    };
    Ok(Order {
        sent: number(SENT, "/sent", "a whole number of milliseconds")?.map(TimeMs),
        sequence: number(SEQUENCE, "/sequence", "a whole number")?,
        modified: number(MODIFIED, "/modified", "a whole number of milliseconds")?.map(TimeMs),
    })
}

pub(super) fn not_an_object(raw: &[u8]) -> ListingError {
    ListingError::BadField {
        field: "/".to_string(),
        found: shown(&String::from_utf8_lossy(raw.trim_ascii())),
        expected: "an object",
    }
}

fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<(), ListingError> {
    if bytes > limit { Err(ListingError::TooLarge { what, bytes, limit }) } else { Ok(()) }
}

#[cfg(test)]
mod tests;

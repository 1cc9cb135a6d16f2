//! Turns the provider's records into listings and deletes, by the rules that every way into the
//! store shares. This module performs no I/O.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use platbook_client::ListingId;
use platbook_parser::{Parsed, Parser, minify};
use platbook_protocol::TimeMs;
use platbook_protocol::problem::Code;
use platbook_source::check::ValueFindings;
use platbook_source::source::{OnContradiction, collect_findings};
use platbook_source::unclear_flags::check_flags_of;
use platbook_source::{Keys, Source, SourceArgs, SourceMapping};
use xxhash_rust::xxh3::xxh3_64;

use crate::photos::{Gallery, Link, retain_links, rewrite};
use crate::position::Purpose;
use crate::record::{Record, field, text, with_field};
use crate::settings::{Fatal, Settings};

/// The annotation in which a listing names the source that it was pulled from.
pub(crate) const SOURCE_FIELD: &str = "@platbook.source";
/// The annotation of a listing that no longer matches `--filter`.
pub(crate) const DEPARTED_FIELD: &str = "@platbook.outside_filter";

/// A record that is ready to be written.
#[derive(Clone)]
pub(crate) struct Mapped {
    pub(crate) id: ListingId,
    pub(crate) key: String,
    pub(crate) stamp: Option<TimeMs>,
    /// The listing, with the path of every photo. For a delete, the provider's record.
    pub(crate) body: Bytes,
    pub(crate) gallery: Gallery,
    pub(crate) is_withdrawn: bool,
}

/// A record that cannot be stored.
pub(crate) struct Rejection {
    pub(crate) key: String,
    pub(crate) code: String,
    pub(crate) detail: String,
    pub(crate) body: Bytes,
    /// Whether the mapping has been applied to `body`.
    pub(crate) is_mapped: bool,
}

/// The result of the mapping for one record, or the code and detail of its error.
type Output = Result<Bytes, (&'static str, String)>;

/// What a record asks for.
enum Meaning {
    Upsert(ListingId, Bytes),
    Delete(ListingId),
    OnlyKey,
    Unclear(&'static str, String),
}

pub(crate) struct Mapper {
    settings: Arc<Settings>,
    parser: Parser,
    /// The mapping for the first copy, and for later records, which must not stop replication.
    strict: Source,
    lenient: Source,
    mapping: Option<SourceMapping>,
    pub(crate) findings: ValueFindings,
    has_checked_flags: AtomicBool,
}

impl Mapper {
    pub(crate) fn new(settings: Arc<Settings>, reading: &SourceArgs) -> Result<Mapper> {
        let mut reading = reading.clone();
        collect_findings(&mut reading, OnContradiction::Continue);
        let lenient = reading.open(Keys::Required)?;
        let findings = collect_findings(&mut reading, OnContradiction::Stop);
        Ok(Mapper {
            settings,
            parser: platbook_listing::parser().without_summaries(),
            strict: reading.open(Keys::Required)?,
            lenient,
            mapping: reading.mapping().map(SourceMapping::open).transpose()?,
            findings,
            has_checked_flags: AtomicBool::new(false),
        })
    }

    pub(crate) fn has_mapping(&self) -> bool {
        self.mapping.is_some()
    }

    /// Returns whether the store would accept a body, which may have grown beyond its limit.
    pub(crate) fn accepts(&self, body: &[u8]) -> bool {
        self.parser.message(body).is_ok()
    }

    /// Applies the mapping and its checks. Blocks.
    pub(crate) fn map(
        &self,
        records: Vec<Record>,
        purpose: Purpose,
    ) -> Result<(Vec<Mapped>, Vec<Rejection>)> {
        let Settings { source, key_field, copies_photos, preset, .. } = &*self.settings;
        let mut mapped = Vec::new();
        let mut rejections = Vec::new();
        let mut pending = Vec::new();
        for Record { mut json, key, stamp, is_withdrawn, .. } in records {
            let id = key.as_ref().and_then(|key| self.settings.id_of(key));
            let (Some(key), Some(id)) = (key, id) else {
                let detail = format!("the record has no usable {key_field}");
                let name = xxh3_64(json.as_bytes()).to_string();
                rejections.push(self.unmapped(name, Code::NoId.as_str(), detail, json.as_bytes()));
                continue;
            };
            let mut links = Vec::new();
            if *copies_photos || !preset.allows_linking {
                (json, links) = rewrite(json, id.as_str(), copies_photos.then_some(source));
            }
            let stamp = stamp.map(|stamp| stamp.at);
            let gallery = Gallery::default();
            let record = Mapped { id, key, stamp, body: json.into(), gallery, is_withdrawn };
            if is_withdrawn {
                mapped.push(record);
            } else {
                pending.push((record, links));
            }
        }
        if !pending.is_empty() {
            let listings = self.interpret(pending, purpose, &mut rejections);
            let is_copy = purpose == Purpose::Copy;
            let stop = |error| if is_copy { anyhow!(Fatal(format!("{error:#}"))) } else { error };
            mapped.extend(listings.map_err(stop)?);
        }
        Ok((mapped, rejections))
    }

    fn interpret(
        &self,
        pending: Vec<(Mapped, Vec<Link>)>,
        purpose: Purpose,
        rejections: &mut Vec<Rejection>,
    ) -> Result<Vec<Mapped>> {
        let is_first = purpose == Purpose::Copy && !self.has_checked_flags.load(Ordering::Relaxed);
        let bodies: Vec<_> = pending.iter().map(|(record, _)| record.body.clone()).collect();
        let meanings = self.read(bodies, purpose, is_first)?;
        let mut mapped = Vec::with_capacity(pending.len());
        for ((record, links), meaning) in pending.into_iter().zip(meanings) {
            let (code, detail) = match meaning {
                // Deletes and lookups derive the ID from the key, so the mapping must do the same.
                Meaning::Upsert(id, _) | Meaning::Delete(id) if id != record.id => {
                    let detail = format!(
                        "the record whose {} is {:?} gets the ID {:?}; --key-field must name the \
                         field from which the ID is read",
                        self.settings.key_field,
                        record.key,
                        id.as_str()
                    );
                    ensure!(!(is_first && mapped.is_empty()), detail);
                    (Code::BadId.as_str(), detail)
                }
                Meaning::Upsert(_, json) => {
                    if is_first {
                        check_flags_of(&json)?;
                    }
                    let body = self.annotate(&json, purpose)?;
                    mapped.push(Mapped { gallery: Gallery::of(&body, &links), body, ..record });
                    continue;
                }
                Meaning::Delete(_) => {
                    mapped.push(Mapped { is_withdrawn: true, ..record });
                    continue;
                }
                // Its body is left out, because a retry from the quarantine would be a delete.
                Meaning::OnlyKey => {
                    let detail = "the record has only its key".to_string();
                    let code = Code::NoListing.as_str();
                    rejections.push(self.unmapped(record.key, code, detail, b""));
                    continue;
                }
                Meaning::Unclear(code, detail) => (code, detail),
            };
            rejections.push(self.unmapped(record.key, code, detail, &record.body));
        }
        self.has_checked_flags.fetch_or(is_first, Ordering::Relaxed);
        Ok(mapped)
    }

    /// Reads the records like a file.
    fn read(&self, bodies: Vec<Bytes>, purpose: Purpose, is_first: bool) -> Result<Vec<Meaning>> {
        let mut array = Vec::with_capacity(bodies.iter().map(|body| body.len() + 2).sum());
        for body in &bodies {
            array.push(if array.is_empty() { b'[' } else { b',' });
            array.extend_from_slice(body);
        }
        array.push(b']');
        let source = if purpose == Purpose::Copy { &self.strict } else { &self.lenient };
        let mut records = match source.read(Path::new("-"), array.as_slice()) {
            Err(error) if !is_first => return self.read_without_listings(bodies).ok_or(error),
            records => records?,
        };
        let mut meanings = Vec::with_capacity(bodies.len());
        for _ in &bodies {
            let record = records.try_next()?.context("the page has lost a record")?;
            meanings
                .push(self.meaning(record.content.map_err(|bad| (bad.code.as_str(), bad.detail))));
        }
        if is_first {
            records.take_notes().iter().for_each(|note| tracing::warn!("{note}"));
        }
        Ok(meanings)
    }

    /// Reads a page that has only deletes and fragments. A file would be refused for lacking the
    /// mapping's columns, but a poll can consist of any few records.
    fn read_without_listings(&self, bodies: Vec<Bytes>) -> Option<Vec<Meaning>> {
        let mapping = self.mapping.as_ref()?;
        let outputs = bodies.into_iter().map(|body| mapping.apply(body));
        let meanings =
            outputs.map(|json| self.meaning(json.map_err(|bad| (bad.code.as_str(), bad.detail))));
        meanings.map(|one| (!matches!(one, Meaning::Upsert(..))).then_some(one)).collect()
    }

    fn meaning(&self, output: Output) -> Meaning {
        let json = match output {
            Ok(json) => json,
            Err((code, detail)) => return Meaning::Unclear(code, detail),
        };
        let message = std::str::from_utf8(&json).ok().filter(|json| json.contains("\"op\""));
        let op = message.and_then(|message| field(message, "op")).and_then(text);
        match self.parser.message(&json) {
            Ok(Parsed::Delete { id, .. }) if op.is_some() => Meaning::Delete(id),
            _ if self.parser.key_only(&json).is_some() => Meaning::OnlyKey,
            Ok(Parsed::Upsert(listing)) => {
                let inner = op.and(message).and_then(|message| field(message, "listing"));
                let body = inner.map_or(json.clone(), |inner| json.slice_ref(inner.as_bytes()));
                Meaning::Upsert(listing.id, body)
            }
            Ok(_) => Meaning::OnlyKey,
            Err(error) => Meaning::Unclear(error.code().as_str(), error.to_string()),
        }
    }

    fn annotate(&self, json: &[u8], purpose: Purpose) -> Result<Bytes> {
        let mut marks = format!(",\"{SOURCE_FIELD}\":\"{}\"", self.settings.source);
        if purpose == Purpose::Departure {
            marks.push_str(&format!(",\"{DEPARTED_FIELD}\":true"));
        }
        // The store keeps no white space, and the body is compared with the stored one.
        let json = minify(json).unwrap_or(Cow::Borrowed(json));
        let open = json.trim_ascii_end().strip_suffix(b"}").context("expected an object")?;
        Ok([open, marks.as_bytes(), b"}"].concat().into())
    }

    /// Rejects a record in the provider's form, which a corrected mapping can read again. The
    /// annotation lets sweeps find the listing that such a retry stores.
    fn unmapped(&self, key: String, code: &str, detail: String, record: &[u8]) -> Rejection {
        let source = &self.settings.source;
        let mut body = retain_links(&String::from_utf8_lossy(record), source, |_| false);
        if body.starts_with('{') {
            body = with_field(&body, SOURCE_FIELD, Some(&format!("\"{source}\"")));
        }
        Rejection { key, code: code.to_string(), detail, body: body.into(), is_mapped: false }
    }
}

//! The first step of an import: reads the files of one part, and stages their versions.

use std::fs::File;

use anyhow::Context;
use platbook_input::Record;
use platbook_listing::Field;
use platbook_parser::{Listing, Parsed, Parser, read_time};
use platbook_protocol::TimeMs;
use platbook_protocol::vetting::sketch::Sketch;
use platbook_source::Source;
use platbook_source::unclear_flags::check_flags_of;
use platbook_source::verbatim::is_verbatim;
use platbook_storage::Forgotten;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Pace;
use super::files::ArchiveFile;
use super::staged::{Content, Entry, Item, Message, Objects, Packed, Packer, Position, Writer};
use super::ties::{Direction, FileTrend};
use crate::calendar::Calendar;
use crate::changes::digest;
use crate::import::{BARE_KEY, POINTER, REASONS_MAX};
use crate::table::Table;

/// The start of 1971. An earlier time is a placeholder, or a number of seconds.
const EARLIEST: TimeMs = TimeMs(365 * 24 * 60 * 60 * 1_000);

/// The totals for the report.
#[derive(Debug, Default, Serialize)]
pub(super) struct ReadCounts {
    pub(super) files: usize,
    pub(super) raw_bytes: usize,
    /// The upserts and deletes, including repeats.
    pub(super) versions: usize,
    pub(super) forgotten: usize,
    pub(super) rejected: usize,
}

pub(super) struct Reader<'a> {
    source: &'a Source,
    parser: Parser,
    calendar: Calendar,
    now: TimeMs,
    forgotten: Forgotten,
    writer: Writer,
    packer: Packer,
    /// A hash of the records, by which a repeated part is recognized.
    hash: u64,
    counts: ReadCounts,
    position: Position,
    trend: FileTrend,
    directions: Vec<(u64, Direction)>,
    /// The files of one archive have the same notes, which are shown once.
    last_notes: Vec<String>,
    pace: Pace,
}

/// Returns whether `forget` covers a version, whenever it was sent.
pub(super) fn is_forgotten(forgotten: &Forgotten, id: &str, message: &Message) -> bool {
    forgotten.get(id).is_some_and(|erasure| {
        message.sent.min(message.modified.unwrap_or(message.sent)).0 <= erasure.until
            || message.content.as_ref().is_some_and(|it| erasure.digests.contains(&it.digest))
    })
}

impl<'a> Reader<'a> {
    pub(super) async fn new(
        changes: &Table,
        source: &'a Source,
        writer: Writer,
    ) -> anyhow::Result<Reader<'a>> {
        let mut forgotten = Forgotten::default();
        forgotten.load(&**changes.storage()).await?;
        Ok(Reader {
            source,
            parser: platbook_listing::parser().with_sketcher(platbook_listing::sketch::sketch),
            calendar: Calendar::of(changes)?,
            now: changes.clock().wall(),
            forgotten,
            writer,
            packer: Packer::default(),
            hash: 0,
            counts: ReadCounts::default(),
            position: Position::default(),
            trend: FileTrend::default(),
            directions: Vec::new(),
            last_notes: Vec::new(),
            pace: Pace::new(),
        })
    }

    pub(super) async fn read(&mut self, index: u32, file: &ArchiveFile) -> anyhow::Result<()> {
        let unique = u64::from(index) << u32::BITS | u64::from(rand::random::<u32>());
        self.position = Position { file: unique, row: 0 };
        let name = &file.shown;
        let failed = || format!("cannot read {name}");
        let local = file.fetch().await.with_context(failed)?;
        let content = File::open(&local.path).with_context(failed)?;
        let mut records = self.source.read(&local.path, content).with_context(failed)?;
        while let Some(Record { line, content, .. }) = records.try_next().with_context(failed)? {
            let json = content.as_deref().map_err(ToString::to_string);
            if let Ok(json) = json {
                self.counts.raw_bytes += json.len();
                if !is_verbatim(self.source) {
                    let failed = || format!("this part was not imported: {name}:{line}");
                    check_flags_of(json).with_context(failed)?;
                }
            }
            match json.and_then(|json| self.parse(json)) {
                Ok((parsed, message)) => self.stage(&parsed, message).await?,
                Err(reason) => {
                    self.counts.rejected += 1;
                    if self.counts.rejected <= REASONS_MAX {
                        tracing::warn!(file = name, line, reason, "rejected");
                    }
                }
            }
            if self.pace.step().await {
                tracing::info!(file = name, versions = self.counts.versions, "reading");
            }
        }
        let notes = records.take_notes();
        if notes != self.last_notes {
            notes.iter().for_each(|note| tracing::warn!(file = name, "{note}"));
            self.last_notes = notes;
        }
        let direction = std::mem::take(&mut self.trend).direction();
        if direction != Direction::OldestFirst {
            self.directions.push((unique, direction));
        }
        self.counts.files += 1;
        Ok(())
    }

    /// Returns a record with its dates, or the reason why it is rejected.
    fn parse<'j>(&self, json: &'j [u8]) -> Result<(Parsed<'j>, Message), String> {
        if self.parser.key_only(json).is_some() {
            return Err(BARE_KEY.to_string());
        }
        let (parsed, notification) = self.parser.delivery(json).map_err(|it| it.to_string())?;
        let (order, listing) = match &parsed {
            Parsed::Upsert(listing) => (listing.order, Some(listing)),
            Parsed::Delete { order, .. } => (*order, None),
            Parsed::Pointer { .. } => return Err(POINTER.to_string()),
        };
        let written = listing.and_then(|listing| listing.modified);
        let modified = order.modified.or_else(|| match listing {
            Some(_) => written.map(|time| self.calendar.resolve(time)),
            None if order.sent.is_some() => None,
            None => self.calendar.time(&platbook_listing::read(json), Field::ModificationTimestamp),
        });
        let published = notification.and_then(|notification| notification.published);
        let sent = order.sent.or(published).or_else(|| self.sent_field(listing?)).or(modified);
        let sent =
            sent.ok_or("the record is undated: it has neither `sent` nor a modification time")?;
        if sent < EARLIEST {
            return Err(format!("its time, {}, is in 1970; times are in milliseconds", sent.0));
        }
        if sent > self.now {
            return Err(format!("its time, {} in milliseconds, is in the future", sent.0));
        }
        let content = |listing: &Listing<'_>| Content {
            digest: digest(&listing.body),
            zip: listing.zip.as_str().to_string(),
        };
        let message = Message {
            sent,
            modified: modified.filter(|time| *time >= EARLIEST),
            is_zoneless: order.modified.is_none() && written.is_some_and(|time| time.zoneless),
            is_overridden: order.modified.is_some(),
            sequence: order.sequence,
            content: listing.map(content),
            sketch: listing.and_then(|listing| listing.sketch).map(Sketch::to_bytes),
        };
        Ok((parsed, message))
    }

    /// Reads `sent` from a listing without an envelope, such as a row of a table.
    fn sent_field(&self, listing: &Listing<'_>) -> Option<TimeMs> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Time {
            Milliseconds(u64),
            Text(String),
        }
        #[derive(Deserialize)]
        struct Dated {
            sent: Time,
        }
        // Searching is much faster than parsing, and few listings have the field.
        let body = std::str::from_utf8(&listing.body).ok().filter(|it| it.contains("\"sent\":"))?;
        match serde_json::from_str::<Dated>(body).ok()?.sent {
            Time::Milliseconds(ms) => Some(TimeMs(ms)),
            Time::Text(text) => read_time(&text).map(|time| self.calendar.resolve(time)),
        }
    }

    async fn stage(&mut self, parsed: &Parsed<'_>, message: Message) -> anyhow::Result<()> {
        let (id, body) = match parsed {
            Parsed::Upsert(listing) => (listing.id.as_str(), Some(&*listing.body)),
            Parsed::Delete { id, .. } => (id.as_str(), None),
            Parsed::Pointer { .. } => return Ok(()),
        };
        if is_forgotten(&self.forgotten, id, &message) {
            self.counts.forgotten += 1;
            return Ok(());
        }
        self.counts.versions += 1;
        self.position.row += 1;
        self.trend.note(id, message.sent);
        let mut key = Vec::new();
        platbook_protocol::codec::encode_into(&(id, &message), &mut key);
        self.hash = xxh3_64_with_seed(&key, self.hash);
        let body = body.map_or(Ok(Packed::default()), |body| self.packer.pack(body))?;
        self.writer.push(&Entry { id, item: Item::Read(message, self.position), body }).await
    }

    /// Returns the staged objects, the hash of their records, and the totals.
    pub(super) async fn finish(self) -> anyhow::Result<(Objects, u64, ReadCounts)> {
        let (dictionary, directions) = (self.packer.dictionary, self.directions);
        let objects = Objects { dictionary, directions, ..self.writer.finish().await? };
        Ok((objects, self.hash, self.counts))
    }
}

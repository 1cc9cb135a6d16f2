//! Writes the records of a page to the store, and quarantines those that cannot be stored.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::admin::QuarantinePut;
use platbook_client::{Client, Listing, ListingId, Message};
use platbook_listing::history::{with_history, without_history};
use platbook_protocol::TimeMs;
use platbook_protocol::mapped::{MAPPED_ATTRIBUTE, UNMAPPED_ATTRIBUTE};
use platbook_protocol::problem::{Code, ErrorClass};
use platbook_source::SourceArgs;
use platbook_source::replacement::{Columns, Profile, is_conflict, is_older};
use platbook_watch::Effect;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::mapper::{Mapped, Mapper, Rejection, SOURCE_FIELD};
use crate::photos::{differs_only_in_signatures, retain_links};
use crate::position::Purpose;
use crate::record::{Page, Timing, field, text};
use crate::settings::Settings;
use crate::status::Status;

/// The limits of one request that reads listings by ID.
const READ_IDS_MAX: usize = 100;
const READ_BYTES_MAX: usize = 8 << 10;
const CONCURRENT_READS: usize = 4;
/// Mapping and comparing make several copies of a record, so a large page is written in parts.
pub(crate) const PART_BYTES_MAX: usize = 8 << 20;
/// A provider whose clock is further behind ours needs its times translated.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// A record, compared with its stored listing.
struct Outgoing {
    record: Mapped,
    /// The provider's body, which links only to the photos that have been copied.
    body: Bytes,
    /// The same with the observed history, if the listing has one.
    tracked: Option<Bytes>,
    /// Whether the provider has changed it. The overlap repeats records, and photos add links.
    is_change: bool,
}

impl Outgoing {
    fn body_to_store(&self) -> &Bytes {
        self.tracked.as_ref().unwrap_or(&self.body)
    }

    fn rejection(&self, code: &str, detail: &str) -> Rejection {
        // A retry must delete the listing, whereas the provider's record would store it.
        let delete = || json!({"op": "delete", "id": self.record.id.as_str()}).to_string().into();
        Rejection {
            key: self.record.key.clone(),
            code: code.to_string(),
            detail: detail.to_string(),
            body: if self.record.is_withdrawn { delete() } else { self.body.clone() },
            is_mapped: true,
        }
    }
}

pub(crate) struct Writer {
    client: Client,
    settings: Arc<Settings>,
    status: Arc<Status>,
    pub(crate) mapper: Mapper,
    /// In a dry run, the hashes of the keys that have been counted, and why each was fetched.
    predictions: Mutex<HashMap<u64, Purpose>>,
}

impl Writer {
    pub(crate) fn new(
        client: Client,
        settings: Arc<Settings>,
        status: Arc<Status>,
        reading: &SourceArgs,
    ) -> Result<Writer> {
        let mapper = Mapper::new(settings.clone(), reading)?;
        Ok(Writer { client, settings, status, mapper, predictions: Mutex::default() })
    }

    /// Writes a page, and returns once the store has acknowledged all of it.
    pub(crate) async fn write(self: &Arc<Self>, page: Page, purpose: Purpose) -> Result<()> {
        let timing = page.timing;
        for part in page.split(PART_BYTES_MAX) {
            self.store(self.map(part, purpose).await?, timing, purpose).await?;
        }
        Ok(())
    }

    /// Maps a page, and quarantines the records that are not understood.
    pub(crate) async fn map(self: &Arc<Self>, page: Page, purpose: Purpose) -> Result<Vec<Mapped>> {
        let Page { records, timing, .. } = page;
        let writer = self.clone();
        let mapped = tokio::task::spawn_blocking(move || writer.mapper.map(records, purpose));
        let (records, rejections) = mapped.await??;
        self.quarantine(rejections, timing.requested).await;
        Ok(records)
    }

    /// Writes records, and returns the listings that the store has acknowledged.
    pub(crate) async fn store(
        &self,
        records: Vec<Mapped>,
        timing: Timing,
        purpose: Purpose,
    ) -> Result<Vec<Mapped>> {
        let ids: Vec<_> = records.iter().map(|record| record.id.clone()).collect();
        let stored = self.read(&ids).await?;
        let bulk = self.client.bulk().will_resend().start();
        let mut pushed = Vec::new();
        let mut rejections = Vec::new();
        for (record, stored) in records.into_iter().zip(stored) {
            let outgoing = self.compare(record, stored.as_ref(), timing.requested, purpose)?;
            match self.message(&outgoing, stored.as_ref()) {
                Ok(Some(_)) if self.settings.is_dry_run => {
                    if outgoing.is_change && self.predict(&outgoing.record.key, purpose) {
                        self.count(&outgoing);
                    }
                }
                Ok(Some(message)) => {
                    pushed.push((bulk.push(&message.at(timing.requested)).await, outgoing));
                }
                Ok(None) => {}
                Err(rejection) => rejections.push(rejection),
            }
        }
        let report = bulk.finish().await;
        let mut written = Vec::new();
        for (ack, outgoing) in pushed {
            let Err(error) = ack.await else {
                if outgoing.is_change {
                    self.count(&outgoing);
                }
                written.extend((!outgoing.record.is_withdrawn).then_some(outgoing));
                continue;
            };
            let class = |code: Option<Code>| code.map(Code::class);
            match error.problem().filter(|p| class(p.known_code()) == Some(ErrorClass::Message)) {
                Some(problem) => {
                    rejections.push(outgoing.rejection(&problem.code, &problem.detail));
                }
                None => return Err(error).context("cannot write to the store"),
            }
        }
        if report.stale + report.suspect > 0 || purpose == Purpose::Repair {
            self.insist(&written, timing, purpose).await?;
        }
        self.quarantine(rejections, timing.requested).await;
        Ok(written.into_iter().map(|outgoing| outgoing.record).collect())
    }

    fn compare(
        &self,
        record: Mapped,
        stored: Option<&Listing>,
        at: TimeMs,
        purpose: Purpose,
    ) -> Result<Outgoing> {
        let mut body = record.body.clone();
        if record.is_withdrawn {
            return Ok(Outgoing { record, body, tracked: None, is_change: stored.is_some() });
        }
        let new = std::str::from_utf8(&record.body)?;
        let stored = stored.map_or(&[][..], |stored| stored.body());
        // An observed history is no difference from the provider's record.
        let plain = (new.as_bytes() != stored).then(|| without_history(stored)).flatten();
        let old = std::str::from_utf8(plain.as_deref().unwrap_or(stored))?;
        let mut is_change = new != old;
        if self.settings.copies_photos {
            let source = &self.settings.source;
            let unlinked = |body| retain_links(body, source, |_| false);
            let keeps = |path: &str| record.gallery.has_copy(path, old);
            body = retain_links(new, source, keeps).into();
            is_change = is_change && unlinked(new) != unlinked(old);
        } else if is_change && purpose == Purpose::Poll && differs_only_in_signatures(new, old) {
            body = Bytes::copy_from_slice(old.as_bytes());
            is_change = false;
        }
        let tracked = if body == old.as_bytes() {
            plain.is_some().then(|| Bytes::copy_from_slice(stored))
        } else {
            // A listing keeps its history without the flag, because it could not be observed again.
            let is_tracked = plain.is_some() || self.settings.tracks_history && !stored.is_empty();
            is_tracked.then(|| self.with_history(stored, &body, at)).flatten()
        };
        Ok(Outgoing { record, body, tracked, is_change })
    }

    fn with_history(&self, stored: &[u8], body: &[u8], at: TimeMs) -> Option<Bytes> {
        let [stored, record] = [stored, body].map(platbook_listing::read);
        with_history(&stored, &record, at).filter(|body| self.mapper.accepts(body)).map(Bytes::from)
    }

    fn count(&self, Outgoing { record, body, .. }: &Outgoing) {
        if record.is_withdrawn {
            return self.status.deleted.add(1);
        }
        self.status.written.add(1);
        if let Some(watch) = self.status.watch.get().filter(|watch| watch.admits(body.len())) {
            watch.observe(record.id.as_str(), body, Effect::Changed);
        }
    }

    /// Returns why a dry run has fetched a record that it would have written or rejected.
    pub(crate) fn prediction(&self, key: &str) -> Option<Purpose> {
        self.predictions().get(&xxh3_64(key.as_bytes())).copied()
    }

    pub(crate) fn is_predicted(&self, key: &str) -> bool {
        self.prediction(key).is_some()
    }

    /// Returns whether a dry run sees the key for the first time.
    fn predict(&self, key: &str, purpose: Purpose) -> bool {
        self.predictions().insert(xxh3_64(key.as_bytes()), purpose).is_none()
    }

    fn predictions(&self) -> MutexGuard<'_, HashMap<u64, Purpose>> {
        self.predictions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the stored listing for each ID.
    pub(crate) async fn read(&self, ids: &[ListingId]) -> Result<Vec<Option<Listing>>> {
        // Percent-encoding can triple the length of an ID.
        let bytes = ids.iter().map(|id| 3 * id.as_str().len() + 1).max();
        let mut ids_max = (READ_BYTES_MAX / bytes.unwrap_or(1)).clamp(1, READ_IDS_MAX);
        loop {
            let reads: Vec<_> =
                ids.chunks(ids_max).map(|ids| self.client.compare(ids.to_vec())).collect();
            match stream::iter(reads).buffered(CONCURRENT_READS).try_concat().await {
                // The router's limit is configurable.
                Err(error)
                    if ids_max > 1 && error.problem().is_some_and(|p| p.is(Code::TooManyIds)) =>
                {
                    ids_max /= 2;
                }
                Ok(stored) if stored.len() != ids.len() => {
                    bail!("the response is not from a router")
                }
                stored => return stored.context("cannot read from the store"),
            }
        }
    }

    /// Returns the message for a record, or `None` if a newer version makes its delete obsolete.
    fn message(
        &self,
        outgoing: &Outgoing,
        stored: Option<&Listing>,
    ) -> Result<Option<Message>, Rejection> {
        let record = &outgoing.record;
        if let Some(stored) = stored.filter(|_| outgoing.is_change) {
            let (new, old) = profiles(record, stored);
            let marked = std::str::from_utf8(stored.body()).ok();
            let marked = marked.and_then(|body| field(body, SOURCE_FIELD)).and_then(text);
            // A provider may correct any fact about its own listing.
            let is_foreign =
                marked.as_ref() != Some(&self.settings.source) && is_conflict(&new, &old);
            if record.is_withdrawn && (is_foreign || is_older(&new, &old)) {
                return Ok(None);
            }
            if is_foreign {
                let detail = format!(
                    "another home already has this key; run again with --source {} and a \
                     --mapping file that gives this MLS its own id_prefix",
                    self.settings.source
                );
                return Err(outgoing.rejection("key_conflict", &detail));
            }
        }
        let message = if record.is_withdrawn {
            Message::delete(&record.id)
        } else {
            Message::upsert(outgoing.body_to_store().clone())
        };
        message
            .map(Some)
            .map_err(|error| outgoing.rejection(Code::BadJson.as_str(), &error.to_string()))
    }

    /// Writes again, with a later modification time, the current records that the store ignored.
    ///
    /// That happens when a listing returns with an old timestamp, when the provider's clock is
    /// behind that of a delete, and to the next versions of such listings.
    async fn insist(&self, written: &[Outgoing], timing: Timing, purpose: Purpose) -> Result<()> {
        let behind_ms = timing.received.0.saturating_sub(timing.date.0);
        let mut lines = String::new();
        let mut posted = Vec::new();
        let ids: Vec<_> = written.iter().map(|outgoing| outgoing.record.id.clone()).collect();
        for (outgoing, stored) in written.iter().zip(self.read(&ids).await?) {
            let (record, body) = (&outgoing.record, outgoing.body_to_store());
            let modified = match stored {
                Some(stored) if stored.body() == body => continue,
                Some(stored) => {
                    let (new, old) = profiles(record, &stored);
                    if is_older(&new, &old) && purpose != Purpose::Repair {
                        continue;
                    }
                    timing.requested
                }
                None if purpose == Purpose::Repair => timing.requested,
                // The provider's cache may still have a deleted listing, so its age must count.
                None => match record.stamp.filter(|_| behind_ms > CLOCK_TOLERANCE_MS) {
                    Some(stamp) => TimeMs(stamp.0 + behind_ms).min(timing.requested),
                    None => continue,
                },
            };
            let modified = modified.max(record.stamp.unwrap_or_default());
            let body = String::from_utf8_lossy(body).replace(['\n', '\r'], " ");
            writeln!(lines, r#"{{"op":"upsert","modified":{modified},"listing":{body}}}"#)?;
            posted.push(outgoing);
            if lines.len() > 1 << 20 {
                self.post(std::mem::take(&mut lines), &std::mem::take(&mut posted), timing).await?;
            }
        }
        if posted.is_empty() { Ok(()) } else { self.post(lines, &posted, timing).await }
    }

    async fn post(&self, lines: String, posted: &[&Outgoing], timing: Timing) -> Result<()> {
        let answer = self.client.post(lines).at(timing.requested).await?;
        let too_old = answer.rejected.iter().filter(|one| one.code == Code::TooOld.as_str());
        let rejections: Vec<Rejection> = too_old
            .filter_map(|one| {
                let outgoing = posted.get(usize::try_from(one.line).ok()?.checked_sub(1)?)?;
                Some(outgoing.rejection(&one.code, &one.detail))
            })
            .collect();
        let ended = answer.done() + rejections.len() as u64;
        ensure!(ended == posted.len() as u64, "the store has not completed all writes");
        self.quarantine(rejections, timing.requested).await;
        Ok(())
    }

    /// Reports records that cannot be stored. A sweep tries them again, so none holds up the rest.
    async fn quarantine(&self, mut rejections: Vec<Rejection>, sent: TimeMs) {
        let is_dry_run = self.settings.is_dry_run;
        rejections.retain(|rejection| !is_dry_run || self.predict(&rejection.key, Purpose::Poll));
        let Some(Rejection { key, code, detail, .. }) = rejections.first() else { return };
        tracing::warn!(count = rejections.len(), key, code, detail, "records were rejected");
        self.status.rejected.add(rejections.len() as u64);
        if is_dry_run {
            return;
        }
        for Rejection { key, code, detail, body, is_mapped } in rejections {
            // The quarantine keeps the first message with an ID. These records are valid, so a
            // retry needs the last version.
            let version = if code == Code::TooOld.as_str() { &body[..] } else { &[] };
            let hash = xxh3_64(&[key.as_bytes(), version].concat());
            let message_id = format!("{}-{hash:016x}", self.settings.group());
            // A retry must apply the source's mapping exactly once.
            let state = if is_mapped { MAPPED_ATTRIBUTE } else { UNMAPPED_ATTRIBUTE };
            let attribute = (state.to_string(), self.settings.id_prefix.clone());
            let attributes = Vec::from_iter(self.mapper.has_mapping().then_some(attribute));
            let put = QuarantinePut { message_id, code, detail, body, attributes, sent };
            if let Err(error) = self.client.admin().quarantine_put(&[put]).await {
                return tracing::warn!(%error, "cannot quarantine the rejected records");
            }
        }
    }
}

fn profiles(record: &Mapped, stored: &Listing) -> (Profile, Profile) {
    let profile = |body| Profile::of_record(record.id.as_str(), body, &mut Columns::default());
    (profile(&record.body), profile(stored.body()))
}

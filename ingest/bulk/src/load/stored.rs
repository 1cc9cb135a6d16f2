//! Reads the listings that a load would replace.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use platbook_client::{Client, Listing, ListingId};
use platbook_parser::Listing as Record;
use platbook_program::screen::Screen;
use platbook_protocol::problem::Code;

use super::send::warn_of_retries;
use crate::export::Listings;
use crate::input::total_bytes;
use crate::lookup::Request;

/// The pause before a read is repeated. The client has already retried until its deadline.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The size from which it pays to ask whether the store is empty, instead of comparing.
const LARGE_INPUT_BYTES: u64 = 1 << 20;

/// Looks up listings by ID for one load.
pub(crate) struct Stored {
    client: Client,
    /// The maximum time to retry without progress.
    timeout: Duration,
    /// Set once the router has refused a read.
    cannot_read: AtomicBool,
    is_assumed_empty: AtomicBool,
}

impl Stored {
    pub(crate) fn new(client: Client, timeout: Duration) -> Stored {
        Stored { client, timeout, cannot_read: false.into(), is_assumed_empty: false.into() }
    }

    /// Returns the client, unless the router has refused a read.
    pub(super) fn reader(&self) -> Option<&Client> {
        (!self.cannot_read.load(Ordering::Relaxed)).then_some(&self.client)
    }

    /// Makes every later lookup find nothing, without a request.
    pub(super) fn assume_empty(&self) {
        self.is_assumed_empty.store(true, Ordering::Relaxed);
    }

    /// Returns whether the store is known to have no listings. It is not asked for small `files`.
    pub(super) async fn is_empty_for(&self, files: &[PathBuf]) -> bool {
        if total_bytes(files).is_none_or(|bytes| bytes < LARGE_INPUT_BYTES) {
            return false;
        }
        let Ok(mut listings) = Listings::open(&self.client).await else { return false };
        loop {
            match listings.try_next().await {
                Ok(None) => return true,
                Ok(Some(lines)) if lines.is_empty() => {}
                Ok(Some(_)) | Err(_) => return false,
            }
        }
    }

    /// Returns for each record whether it equals the stored listing.
    pub(crate) async fn holds(&self, records: &[&Record<'_>]) -> anyhow::Result<Vec<bool>> {
        let ids: Vec<_> = records.iter().map(|record| &record.id).collect();
        let mut stored = self.read(&ids).await?.into_iter();
        let is_held = |record: &&Record<'_>| {
            stored.next().flatten().is_some_and(|listing| listing.body()[..] == record.body[..])
        };
        Ok(records.iter().map(is_held).collect())
    }

    /// Returns the listing of each ID, or nothing if this identity may not read.
    pub(crate) async fn read(&self, wanted: &[&ListingId]) -> anyhow::Result<Vec<Option<Listing>>> {
        if self.is_assumed_empty.load(Ordering::Relaxed) {
            return Ok(wanted.iter().map(|_| None).collect());
        }
        let mut stored = Vec::with_capacity(wanted.len());
        let mut last_progress = Instant::now();
        let mut ids_max = usize::MAX;
        while stored.len() < wanted.len() && !self.cannot_read.load(Ordering::Relaxed) {
            let mut request = Request::default();
            let mut ids = Vec::new();
            while let Some(id) = wanted.get(stored.len() + ids.len())
                && request.has_room()
                && ids.len() < ids_max
            {
                request.add(id.as_str());
                ids.push((*id).clone());
            }
            match self.client.compare(&ids).await {
                Ok(found) if found.len() == ids.len() => {
                    stored.extend(found);
                    last_progress = Instant::now();
                }
                Ok(_) => anyhow::bail!("the response lacks listings: it is not from a router"),
                Err(error) if error.retryable() && last_progress.elapsed() < self.timeout => {
                    warn_of_retries(&error, self.timeout);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) if error.retryable() => {
                    let advice = "the load timed out without progress; rerun it to resume";
                    return Err(anyhow::Error::from(error).context(advice));
                }
                // The router's limit is configurable.
                Err(error) if has_code(&error, Code::TooManyIds) && ids.len() > 1 => {
                    ids_max = ids.len() / 2;
                }
                // An identity may be allowed to write but not to read.
                Err(error) if has_code(&error, Code::Forbidden) => {
                    if !self.cannot_read.swap(true, Ordering::Relaxed) {
                        Screen::new().say(&format!(
                            "warning: records are not checked against the stored listings, \
                             which cannot be read; grant this identity `read`, or a partial \
                             record will replace its listing: {error}"
                        ));
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(stored)
    }
}

fn has_code(error: &platbook_client::Error, code: Code) -> bool {
    error.problem().is_some_and(|problem| problem.is(code))
}

//! The mirrors of the ZIPs that were used last, in memory and optionally in files.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_protocol::Zip;
use tokio::time::Instant;

use super::directory::Directory;
use super::marks::Marks;
use super::mirror::{Mirror, Source};
use super::statistics::Row;
use super::version::{Head, Version};
use crate::app::App;
use crate::cache::Cache;
use crate::reply::ApiResult;
use crate::store::read_store;

const CACHE_BYTES: usize = 320 << 20;
/// A file is rewritten once more than one in this many of its listings have changed. That bounds
/// both the bytes written for a change and the listings that are read again after a crash.
const ROWS_PER_UNSAVED: usize = 64;
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(86_400);

#[derive(Default)]
struct Slot {
    /// `None` until the ZIP's file has been looked for.
    mirror: Option<Mirror>,
    /// The start of the last complete refresh.
    current_at: Option<Instant>,
    /// The number of changes that the file lacks.
    unsaved: usize,
}

pub(crate) struct Mirrors {
    slots: Cache<Zip, Slot>,
    pub(crate) marks: Marks,
    directory: Option<Directory>,
}

impl Mirrors {
    pub(crate) fn new(directory: Option<Directory>) -> Mirrors {
        let bytes = |slot: &Slot| slot.mirror.as_ref().map_or(0, |it| it.records.bytes().len());
        Mirrors { slots: Cache::new(CACHE_BYTES, bytes), marks: Marks::default(), directory }
    }

    /// Returns whether more ZIPs have been read than fit in memory.
    pub(super) fn has_evicted(&self) -> bool {
        self.slots.has_evicted()
    }

    async fn open(&self, zip: Zip) -> Mirror {
        let Some(directory) = &self.directory else { return Mirror::default() };
        directory.read(zip).await.unwrap_or_default()
    }

    async fn save(&self, zip: Zip, slot: &mut Slot) {
        if let (Some(directory), Some(mirror)) = (&self.directory, &slot.mirror) {
            directory.write(zip, mirror).await;
        }
        slot.unsaved = 0;
    }

    /// Saves every mirror that differs from its file.
    pub(crate) async fn save_all(&self) {
        for zip in self.slots.keys_where(|slot| slot.unsaved > 0) {
            self.save(zip, &mut self.slots.entry(zip).await.value).await;
        }
    }
}

/// The public listings of a ZIP by their IDs, with its version if that is known.
pub(super) struct Contents {
    pub(super) rows: BTreeMap<String, Row>,
    pub(super) version: Option<Version>,
}

fn source(app: &App, zip: Zip) -> Source<'_> {
    Source { client: &app.client, marks: &app.markets.marks, zip }
}

/// Returns a ZIP with every change that has been acknowledged.
pub(super) async fn read(app: &App, zip: Zip) -> ApiResult<Contents> {
    let requested = Instant::now();
    let read = async {
        let mut entry = app.markets.slots.entry(zip).await;
        let slot = &mut *entry.value;
        let _permit = app.zip_reads.acquire().await;
        let mirror = match &mut slot.mirror {
            Some(mirror) => mirror,
            absent => absent.insert(app.markets.open(zip).await),
        };
        // Requests that arrived before the last refresh began can share its result.
        if slot.current_at <= Some(requested) {
            slot.current_at = None;
            let started = Instant::now();
            let before = mirror.version;
            let replaced = mirror.refresh(source(app, zip)).await?;
            slot.unsaved += replaced.max(usize::from(mirror.version != before));
            slot.current_at = Some(started);
            if let Some(version) = mirror.version {
                app.markets.marks.advance(zip, version.seq);
            }
        }
        let contents = Contents { rows: mirror.records.rows(), version: mirror.version };
        if slot.unsaved * ROWS_PER_UNSAVED > mirror.records.count() {
            app.markets.save(zip, slot).await;
        }
        Ok(contents)
    };
    read_store(app, read).await
}

/// Returns whether a ZIP is still at a version. This needs no mirror.
pub(super) async fn is_at(app: &App, zip: Zip, version: Version) -> ApiResult<bool> {
    let read = async {
        let _permit = app.zip_reads.acquire().await;
        source(app, zip).head().await
    };
    let is_at = read_store(app, read).await?.is_at(Some(version));
    if is_at {
        app.markets.marks.advance(zip, version.seq);
    }
    Ok(is_at)
}

/// Removes the old files of ZIPs that have changed, until the future is dropped. A file is
/// otherwise rewritten only when its ZIP is used, and would keep deleted listings indefinitely.
pub(crate) async fn sweep(app: &App) {
    let Some(directory) = &app.markets.directory else { return };
    let is_current = async |zip, version| {
        // A file is kept while the store is unavailable, and checked again on the next day.
        Head::read(&app.client, zip).await.map_or(true, |head| head.is_at(version))
    };
    tokio::time::sleep(FIRST_SWEEP_DELAY).await;
    loop {
        directory.sweep(app.clock.wall(), is_current).await;
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}

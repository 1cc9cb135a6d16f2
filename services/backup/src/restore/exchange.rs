//! The files through which the parts of a restore pass records and progress to each other.
//!
//! Notes are created once and never change. Each attempt of a part writes records under its own
//! name, and only the attempt that its note names is read.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use platbook_protocol::Slot;
use platbook_storage::Location;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::mpsc;

use super::merge::Merger;
use super::{DOWNLOADS_IN_FLIGHT, sort};

/// The uncompressed records that a part buffers for all others together.
const BUFFER_BYTES: usize = 256 << 20;
const FILE_BYTES_MAX: usize = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLLS_PER_MESSAGE: u64 = 60;
const CONFLICTS_MAX: usize = 20;
const CANNOT_READ: &str = "cannot read --exchange";
const CANNOT_WRITE: &str = "cannot write to --exchange";

pub(super) struct Exchange(Arc<dyn ObjectStore>);

fn path(part: usize, attempt: u64, number: u64) -> Path {
    format!("to-{part}/{attempt:016x}-{number}.zst").into()
}

impl Exchange {
    /// Opens the directory of one cluster, so that a location can serve several restores.
    pub(super) async fn open(location: &Location, cluster: &str) -> Result<Exchange> {
        let storage = location.open_or_create().await.context("cannot use --exchange")?;
        Ok(Exchange(Arc::new(PrefixStore::new(storage, format!("restore-1-{cluster}")))))
    }

    pub(super) async fn note<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let file = match self.0.get(&name.into()).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            result => result.context(CANNOT_READ)?,
        };
        Ok(Some(serde_json::from_slice(&file.bytes().await.context(CANNOT_READ)?)?))
    }

    /// Creates a note unless it exists.
    pub(super) async fn propose(&self, name: &str, note: &impl Serialize) -> Result<()> {
        let payload = PutPayload::from(serde_json::to_vec(note)?);
        for _ in 0..CONFLICTS_MAX {
            match self.0.put_opts(&name.into(), payload.clone(), PutMode::Create.into()).await {
                Ok(_) => return Ok(()),
                Err(Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(error).context(CANNOT_WRITE),
            }
            // S3 gives the same error for a conflict with a write that may yet fail.
            if self.note::<IgnoredAny>(name).await?.is_some() {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("{CANNOT_WRITE}: every attempt to create {name} conflicted with another write")
    }

    /// Waits until every part has left the note `STEP-PART`.
    pub(super) async fn gather<T: DeserializeOwned>(
        &self,
        step: &str,
        of: usize,
    ) -> Result<Vec<T>> {
        let mut notes = Vec::new();
        let mut polls = 0;
        while notes.len() < of {
            let part = notes.len();
            if let Some(note) = self.note(&format!("{step}-{part}")).await? {
                notes.push(note);
                polls = 0;
                continue;
            }
            if polls % POLLS_PER_MESSAGE == 0 {
                tracing::info!("waiting for --part {part} to {step} its share via this --exchange");
            }
            polls += 1;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(notes)
    }

    /// Divides the latest records by ID. Returns the number of files for each part.
    pub(super) async fn send(
        &self,
        merger: Merger,
        attempt: u64,
        parts: usize,
    ) -> Result<Vec<u64>> {
        let (sender, mut files) = mpsc::channel(1);
        let dividing = tokio::task::spawn_blocking(move || divide(merger, parts, &sender));
        let mut counts = vec![0; parts];
        while let Some((part, file)) = files.recv().await {
            let path = path(part, attempt, counts[part]);
            self.0.put(&path, file.into()).await.context(CANNOT_WRITE)?;
            counts[part] += 1;
        }
        dividing.await?.map(|()| counts)
    }

    /// Adds the records that an attempt has sent to `part`, and returns the size of their files.
    pub(super) async fn receive(
        &self,
        mut merger: Merger,
        part: usize,
        (attempt, files): (u64, u64),
    ) -> Result<(Merger, u64)> {
        let download = async |number| self.0.get(&path(part, attempt, number)).await?.bytes().await;
        let mut downloads = stream::iter(0..files).map(download).buffered(DOWNLOADS_IN_FLIGHT);
        let mut bytes = 0;
        while let Some(file) = downloads.try_next().await.context(CANNOT_READ)? {
            bytes += file.len() as u64;
            let decoding = tokio::task::spawn_blocking(move || {
                let records = zstd::decode_all(&file[..]).context(
                    "a file in --exchange is corrupt; stop all parts, empty it and restart them",
                )?;
                sort::records(&records)
                    .try_for_each(|(id, value)| merger.push_encoded(id, value))?;
                anyhow::Ok(merger)
            });
            merger = decoding.await??;
        }
        Ok((merger, bytes))
    }

    /// Deletes the records that were sent to `part`.
    pub(super) async fn clear(&self, part: usize) -> Result<()> {
        let files = self.0.list(Some(&format!("to-{part}").into())).map_ok(|file| file.location);
        let deleted = self.0.delete_stream(files.boxed());
        deleted.try_for_each(async |_| Ok(())).await.context(CANNOT_WRITE)
    }
}

fn divide(merger: Merger, parts: usize, files: &mpsc::Sender<(usize, Vec<u8>)>) -> Result<()> {
    let mut compressor = zstd::bulk::Compressor::new(2)?;
    compressor.include_checksum(true)?;
    let mut flush = |part, records: Vec<u8>| {
        anyhow::Ok(files.blocking_send((part, compressor.compress(&records)?))?)
    };
    let mut buffers = vec![Vec::new(); parts];
    merger.reduce(|id, value| {
        // A range of slots keeps a part's batches on the registers of few shards.
        let part = (usize::from(Slot::of_id(id).0) * parts) >> 16;
        sort::append(&mut buffers[part], id.as_bytes(), value);
        if buffers[part].len() >= FILE_BYTES_MAX.min(BUFFER_BYTES / parts) {
            flush(part, std::mem::take(&mut buffers[part]))?;
        }
        Ok(())
    })?;
    let mut rest = buffers.into_iter().enumerate().filter(|(_, records)| !records.is_empty());
    rest.try_for_each(|(part, records)| flush(part, records))
}

//! Loads a file that an administrator uploads, one at a time.
//!
//! The console never parses the file. [`job`] runs `platbook load` on it to suggest a mapping, to
//! try the mapping, and to load, so the formats, checks and limits are those of the command.
//!
//! The [`handlers`] only change the [`state`], durably. One task runs the command that the current
//! stage calls for, and kills it when the revision changes. A restart thus needs no recovery of its
//! own: the task finds the stage, and the command finds its checkpoint.

pub(crate) mod handlers;
mod hold;
mod job;
mod state;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use tokio::sync::watch;
use tokio::time::timeout;

use self::job::{DIRECTORY_PREFIX, Files};
use self::state::{Outcome, Stage, State, Upload, outdated};
use super::command::Launcher;
use super::state_file;
use crate::reply::ApiResult;
use crate::service::Service;

const STATE_FILE: &str = "uploads.json";
/// A copy of the history, which has the mappings. Unlike the state, it does not depend on other
/// files, so `platbook serve` can back it up and restore it alone.
const MAPPINGS_FILE: &str = "mappings.json";
/// How long an upload stays after its last change. Its file may have listings that must be erased.
const IDLE_MAX: Duration = Duration::from_hours(7 * 24);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);

pub(super) struct Uploads {
    dir: PathBuf,
    launcher: Launcher,
    state: watch::Sender<State>,
    /// Held while the state or the directory changes. Readers do not wait for it.
    writer: Mutex<()>,
    /// The records that the running command has finished.
    records: watch::Sender<u64>,
}

fn disk_error(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::NotReady, format!("cannot use the directory of uploads: {error}"))
}

impl Uploads {
    pub(super) fn open(dir: &Path, launcher: Launcher) -> io::Result<Uploads> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut state: State = state_file::read(&dir.join(STATE_FILE))?;
        // Only a complete file is flushed, so a power failure may have left holes in this one.
        state.upload.take_if(|upload| upload.stage == Stage::Receiving);
        if state.history.is_empty() {
            state.restore(state_file::read(&dir.join(MAPPINGS_FILE))?);
        } else if let Err(error) = state_file::write(&dir.join(MAPPINGS_FILE), &state.history) {
            // Release 0.4.0 kept no copy. A full disk must not keep the whole site down.
            tracing::error!(%error, "cannot save the mappings for the backup");
        }
        let uploads = Uploads {
            dir: std::path::absolute(dir)?,
            launcher,
            state: watch::Sender::new(state),
            writer: Mutex::default(),
            records: watch::Sender::default(),
        };
        uploads.sweep()?;
        Ok(uploads)
    }

    /// Returns [`State::last_load`].
    pub(super) fn last_load(&self) -> Option<u64> {
        self.state.borrow().last_load()
    }

    /// Runs one of the methods that block.
    async fn on_disk<T: Send + 'static>(
        self: &Arc<Uploads>,
        work: impl FnOnce(&Uploads) -> ApiResult<T> + Send + 'static,
    ) -> ApiResult<T> {
        let uploads = self.clone();
        blocking(move || work(&uploads)).await.map_err(disk_error)?
    }

    /// Returns the right to write and a copy of the state, if that still has the `revision`.
    fn lock(&self, revision: u64) -> ApiResult<(MutexGuard<'_, ()>, State)> {
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state.borrow().clone();
        if state.revision == revision { Ok((writer, state)) } else { Err(outdated()) }
    }

    fn commit(&self, state: State) -> ApiResult<()> {
        state_file::write(&self.dir.join(MAPPINGS_FILE), &state.history).map_err(disk_error)?;
        state_file::write(&self.dir.join(STATE_FILE), &state).map_err(disk_error)?;
        self.state.send_replace(state);
        Ok(())
    }

    /// Applies an administrator's change. Blocks.
    fn change(
        &self,
        revision: u64,
        change: impl FnOnce(&mut State) -> ApiResult<()>,
    ) -> ApiResult<()> {
        let (_writer, mut state) = self.lock(revision)?;
        state.revision += 1;
        change(&mut state)?;
        self.commit(state)
    }

    /// Returns the size of the largest file to accept. The store may share the disk, and needs room
    /// for the listings. Blocks.
    fn bytes_max(&self) -> ApiResult<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.dir).map_err(disk_error)?;
        Ok(disk.blocks_available() * disk.fragment_size() / 4)
    }

    /// Writes a piece of the file. A piece may be repeated, but none may be skipped. Blocks.
    fn receive(&self, revision: u64, offset: u64, piece: &[u8]) -> ApiResult<()> {
        let (_writer, mut state) = self.lock(revision)?;
        let upload = state.upload_in(&[Stage::Receiving])?;
        let path = Files::of(&self.dir, upload).content;
        let received = fs::metadata(&path).map_or(0, |file| file.len());
        let end = offset.saturating_add(piece.len() as u64);
        if offset > received || end > upload.bytes {
            return Err(bad(format!("expected bytes from {received} up to {}", upload.bytes)));
        }
        let is_last = end == upload.bytes;
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
            let file = File::options().create(true).truncate(false).write(true).open(&path)?;
            file.write_all_at(piece, offset)?;
            // The file, and the two directories that lead to it.
            let mut entries = path.ancestors().take(3).filter(|_| is_last);
            entries.try_for_each(|entry| File::open(entry)?.sync_all())
        };
        write().map_err(disk_error)?;
        if is_last {
            upload.stage = Stage::Suggesting;
            self.commit(state)?;
        }
        Ok(())
    }

    /// Records the outcome of a command, unless its revision has been replaced. Blocks.
    fn finish(&self, revision: u64, outcome: Outcome) -> ApiResult<()> {
        let Ok((_writer, mut state)) = self.lock(revision) else { return Ok(()) };
        state.finish(outcome);
        // Even on a full disk, the page must show the outcome. A restart then repeats the command.
        self.commit(state.clone()).inspect_err(|_| drop(self.state.send_replace(state)))
    }

    /// Deletes the files of earlier uploads. Blocks.
    fn sweep(&self) -> io::Result<()> {
        let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let current = self.state.borrow().upload.as_ref().map(|upload| upload.id);
        for entry in self.dir.read_dir()? {
            let name = entry?.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(DIRECTORY_PREFIX));
            if id.and_then(|id| id.parse().ok()).is_some_and(|id| Some(id) != current) {
                fs::remove_dir_all(self.dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Discards an upload that has been idle for [`IDLE_MAX`]. Blocks.
    fn expire(&self) -> ApiResult<()> {
        let State { revision, upload, .. } = self.state.borrow().clone();
        let changed = fs::metadata(self.dir.join(STATE_FILE)).and_then(|file| file.modified());
        let is_idle = changed.is_ok_and(|at| at.elapsed().is_ok_and(|idle| idle > IDLE_MAX));
        if upload.is_some() && is_idle { self.change(revision, State::discard) } else { Ok(()) }
    }

    /// Runs the commands that the stages call for, until the future is dropped.
    pub(super) async fn run(self: &Arc<Uploads>, alerts: Option<&Service>) {
        let mut changes = self.state.subscribe();
        changes.mark_changed();
        loop {
            // The sender is part of `self`, so the wait ends only with a change or the timeout.
            if timeout(EXPIRY_INTERVAL, changes.changed()).await.is_err() {
                if let Err(error) = self.on_disk(Uploads::expire).await {
                    tracing::error!(error = error.detail(), "cannot discard an old upload");
                }
                continue;
            }
            let State { revision, upload, .. } = changes.borrow_and_update().clone();
            let swept = self.on_disk(|uploads| uploads.sweep().map_err(disk_error)).await;
            let mut recorded = Ok(());
            if let Some(upload) = upload
                && matches!(upload.stage, Stage::Suggesting | Stage::Checking | Stage::Loading)
            {
                let alerts = alerts.filter(|_| upload.stage == Stage::Loading);
                let outcome = hold::during(alerts, self.work(&upload, revision)).await;
                let outcome = outcome.unwrap_or_else(|error| Outcome {
                    error: Some(format!("{error:#}")),
                    ..Outcome::default()
                });
                recorded = self.on_disk(move |uploads| uploads.finish(revision, outcome)).await;
                self.records.send_replace(0);
            }
            if let Err(error) = recorded.and(swept) {
                tracing::error!(error = error.detail(), "cannot maintain the uploads");
            }
        }
    }

    async fn work(&self, upload: &Upload, revision: u64) -> anyhow::Result<Outcome> {
        let files = Files::of(&self.dir, upload);
        let mut child = job::start(&self.launcher, &files, upload).await?;
        let mut changes = self.state.subscribe();
        let replaced = async { changes.wait_for(|state| state.revision != revision).await.is_ok() };
        let outcome = tokio::select! {
            outcome = job::collect(&mut child, &files, &self.records) => outcome,
            _ = replaced => Ok(Outcome::default()),
        };
        // The next command uses the same files, so this one must be gone.
        if child.try_wait()?.is_none() {
            child.kill().await?;
        }
        outcome
    }
}

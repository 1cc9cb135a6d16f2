//! The checkpoint file of a load.
//!
//! All listings are stamped with the load's start time, so later feed changes take precedence and a
//! line loaded twice is recognized as a duplicate. The start time is therefore made durable before
//! the first listing is sent. The count of completed lines may lag; after a crash, some lines are
//! harmlessly sent again.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use platbook_protocol::TimeMs;
use platbook_server::durable;
use serde::{Deserialize, Serialize};

/// The version of the checkpoint format.
const VERSION: u32 = 1;

/// The state of one load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    version: u32,
    /// Names and sizes of the files, which identify the load.
    files: Vec<(PathBuf, u64)>,
    /// The start time of the load, in Unix milliseconds.
    sent_ms: u64,
    /// The length of the completed prefix of the input, in lines.
    pub(crate) lines: u64,
    /// The number of rejected lines in that prefix.
    pub(crate) rejected: u64,
}

impl State {
    /// Reads the checkpoint at `path`, or durably creates one.
    pub(crate) fn open(path: &Path, files: &[PathBuf], now: TimeMs) -> anyhow::Result<State> {
        let files = files
            .iter()
            .map(|file| {
                let meta = std::fs::metadata(file);
                let meta = meta.with_context(|| format!("cannot read {}", file.display()))?;
                Ok((file.clone(), meta.len()))
            })
            .collect::<anyhow::Result<Vec<_>>>()?;
        let saved = match std::fs::read(path) {
            Ok(saved) => saved,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let state = State { files, ..State::begin(now) };
                state.save(path)?;
                return Ok(state);
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display()));
            }
        };
        let shown = path.display();
        let state: State = serde_json::from_slice(&saved).with_context(|| {
            format!("{shown} is not a valid load checkpoint; choose another file with --state")
        })?;
        ensure!(
            state.version == VERSION,
            "checkpoint {shown} has unsupported version {}; pass --restart to discard it",
            state.version
        );
        ensure!(
            state.files == files,
            "checkpoint {shown} does not match the names and sizes of the input files; pass \
             --restart to discard it"
        );
        Ok(state)
    }

    /// Returns the in-memory state of a load that starts at `now`.
    pub(crate) fn begin(now: TimeMs) -> State {
        State { version: VERSION, files: Vec::new(), sent_ms: now.0, lines: 0, rejected: 0 }
    }

    /// Returns the send time assigned to all listings of this load.
    pub(crate) fn sent(&self) -> TimeMs {
        TimeMs(self.sent_ms)
    }

    /// Replaces the file atomically.
    pub(crate) fn save(&self, path: &Path) -> anyhow::Result<()> {
        let saved = durable::replace(path, &serde_json::to_vec(self)?, durable::SHARED);
        saved.with_context(|| format!("cannot write {}", path.display()))
    }

    /// Deletes the checkpoint, so that the next run starts a new load.
    pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", path.display()))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resuming_keeps_the_start_time_and_requires_the_same_files() {
        let dir = tempfile::tempdir().unwrap();
        let (path, file) = (dir.path().join("state"), dir.path().join("a.ndjson"));
        std::fs::write(&file, "{}\n").unwrap();
        let files = [file.clone()];
        let mut state = State::open(&path, &files, TimeMs(5)).unwrap();
        state.lines = 7;
        state.save(&path).unwrap();
        let again = State::open(&path, &files, TimeMs(9)).unwrap();
        assert_eq!((again.sent(), again.lines), (TimeMs(5), 7));

        std::fs::write(&file, "{}\n{}\n").unwrap();
        let error = State::open(&path, &files, TimeMs(9)).expect_err("the file has grown");
        assert!(error.to_string().contains("--restart"), "{error}");
        State::remove(&path).unwrap();
        State::remove(&path).unwrap();
        assert_eq!(State::open(&path, &files, TimeMs(9)).unwrap().sent(), TimeMs(9));
    }

    #[test]
    fn a_file_that_is_not_a_checkpoint_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes.txt");
        std::fs::write(&path, "mine").unwrap();
        State::open(&path, &[], TimeMs(1)).expect_err("not a checkpoint");
        assert_eq!(std::fs::read(&path).unwrap(), b"mine");
    }
}

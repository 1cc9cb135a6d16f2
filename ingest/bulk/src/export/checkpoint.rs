//! The checkpoint of an export, `FILE.checkpoint`. It is replaced only after the output that it
//! describes has been synced.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, ensure};
use platbook_server::durable;
use serde::{Deserialize, Serialize};

use super::target::with_suffix;

const VERSION: u32 = 1;
const SUFFIX: &str = ".checkpoint";

/// The cursor of each shard, by its first slot, or `None` if the shard is complete.
pub(super) type Cursors = BTreeMap<u64, Option<String>>;

/// The progress of an export.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Checkpoint {
    version: u32,
    /// The resume token of the first snapshots.
    pub(super) token: String,
    /// The length of the partial file.
    pub(super) bytes: u64,
    pub(super) listings: u64,
    pub(super) cursors: Cursors,
}

impl Checkpoint {
    pub(super) fn new(token: String) -> Checkpoint {
        Checkpoint { version: VERSION, token, bytes: 0, listings: 0, cursors: Cursors::new() }
    }

    /// Reads the checkpoint of `output`, if there is one.
    pub(super) fn load(output: &Path) -> anyhow::Result<Option<Checkpoint>> {
        let path = with_suffix(output, SUFFIX);
        let failed = || format!("cannot read {}; export again without --resume", path.display());
        let saved = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            saved => saved.with_context(failed)?,
        };
        let checkpoint: Checkpoint = serde_json::from_slice(&saved).with_context(failed)?;
        ensure!(checkpoint.version == VERSION, "{} is from another release", path.display());
        Ok(Some(checkpoint))
    }

    /// Replaces the checkpoint durably.
    pub(super) fn save(&self, output: &Path) -> anyhow::Result<()> {
        let path = with_suffix(output, SUFFIX);
        let saved = durable::replace(&path, &serde_json::to_vec(self)?, durable::SHARED);
        saved.with_context(|| format!("cannot write {}", path.display()))
    }

    /// Durably deletes the checkpoint, so that it cannot be applied to the file of a later export.
    pub(super) fn remove(output: &Path) -> anyhow::Result<()> {
        let path = with_suffix(output, SUFFIX);
        let removed = match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| durable::sync_parent(&path)),
        };
        removed.with_context(|| format!("cannot remove {}", path.display()))
    }
}

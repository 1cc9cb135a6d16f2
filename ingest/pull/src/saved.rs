//! Stores the versions of a source's position, each only if it follows the latest one.
//!
//! The position is the checkpoint `pull.SOURCE`. A store may still hold one in format 1: a consumer
//! group named `pull-SOURCE.VERSION`, whose `status` filter holds the JSON. Such a position is read
//! while there is no checkpoint, and its groups are deleted after the checkpoint has been written.
//! A restore or a rewind removes both forms.
//!
//! A checkpoint is written only by a member of the group `pull-SOURCE`. If it exists without that
//! group, an operator has deleted the group to retire the source, and the position is void.

use anyhow::{Context, Result, bail, ensure};
use platbook_client::Client;
use platbook_client::internal::{CheckpointError, CheckpointVersion, Checkpoints};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::budget::Ledger;
use crate::position::Position;
use crate::settings::{Fatal, group_of};

/// The format in a group.
const GROUP_FORMAT: u32 = 1;
pub(crate) const FORMAT: u32 = 2;

/// Another process has saved a version in the meantime.
#[derive(Debug, thiserror::Error)]
#[error("another process has saved the position of this source")]
pub(crate) struct Superseded;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) format: u32,
    /// A random number that identifies the process.
    pub(crate) writer: u32,
    pub(crate) token: Option<String>,
    pub(crate) ledger: Ledger,
    pub(crate) position: Position,
}

impl Version {
    fn parse(text: &str) -> Option<Version> {
        let version = serde_json::from_str::<Version>(text).ok();
        version.filter(|version| (GROUP_FORMAT..=FORMAT).contains(&version.format))
    }
}

/// The place of one source's position, and the version that this process has last seen there.
pub(crate) struct SavedPosition {
    client: Client,
    checkpoints: Checkpoints,
    source: String,
    checkpoint: Option<CheckpointVersion>,
    group_number: u64,
    may_have_groups: bool,
}

impl SavedPosition {
    pub(crate) fn new(client: &Client, source: &str) -> SavedPosition {
        SavedPosition {
            client: client.clone(),
            checkpoints: Checkpoints::new(client),
            source: source.to_string(),
            checkpoint: None,
            group_number: 0,
            may_have_groups: true,
        }
    }

    /// Returns the latest version, and changes nothing in the store.
    pub(crate) async fn read(&mut self) -> Result<Option<Version>> {
        let Some(text) = self.read_text().await? else { return Ok(None) };
        let unreadable =
            || Fatal(format!("cannot read the position of {}; upgrade this program", self.source));
        Ok(Some(Version::parse(&text).ok_or_else(unreadable)?))
    }

    async fn read_text(&mut self) -> Result<Option<String>> {
        let saved = self.checkpoints.get::<Box<RawValue>>(&self.checkpoint_name()).await;
        let saved = saved.context("cannot read the position")?;
        self.checkpoint = saved.as_ref().map(|saved| saved.version);
        if let Some(saved) = saved {
            return Ok(Some(saved.value.get().to_string()));
        }
        let Some((number, text)) = self.groups().await?.pop() else { return Ok(None) };
        self.group_number = number;
        self.may_have_groups = true;
        Ok(Some(text))
    }

    /// Returns the version of the checkpoint if its source was retired by deleting its group.
    pub(crate) async fn retired_version(&self) -> Result<Option<CheckpointVersion>> {
        // The checkpoint is read first, so that it cannot be from a process that has just started.
        let saved = self.checkpoints.get::<IgnoredAny>(&self.checkpoint_name()).await;
        let Some(saved) = saved.context("cannot read the position")? else { return Ok(None) };
        let election = self.client.group(group_of(&self.source)).status().await?;
        Ok(election.is_none().then_some(saved.version))
    }

    /// Deletes what a retired source has left behind. Call it before creating the group again.
    pub(crate) async fn forget_if_retired(&self) -> Result<()> {
        let Some(version) = self.retired_version().await? else { return Ok(()) };
        let group = group_of(&self.source);
        tracing::warn!("the group {group} was deleted; copying the source again");
        // The checkpoint goes last, so that the next process completes an interrupted removal.
        platbook_watch::forget(&self.client, &group).await?;
        self.remove_groups(&self.groups().await?).await?;
        match self.checkpoints.delete(&self.checkpoint_name(), version).await {
            // Another process has deleted it, and has begun the new copy.
            Err(CheckpointError::Conflict) => Ok(()),
            deleted => deleted.context("cannot delete the position"),
        }
    }

    /// Saves the next version, or fails with [`Superseded`].
    pub(crate) async fn write(&mut self, version: Version) -> Result<()> {
        match self.checkpoints.put(&self.checkpoint_name(), self.checkpoint, &version).await {
            Err(CheckpointError::Conflict) => bail!(Superseded),
            saved => self.checkpoint = Some(saved.context("cannot save the position")?),
        }
        // Every process checks once, because its predecessor may have died at this point.
        if self.may_have_groups {
            self.remove_groups(&self.groups().await?).await?;
            self.may_have_groups = false;
        }
        Ok(())
    }

    /// Deletes the position and the group that elects its writer, or fails with [`Superseded`].
    pub(crate) async fn remove(&self) -> Result<()> {
        // The groups go first, because they would be read in the place of the checkpoint.
        let groups = self.groups().await?;
        let is_latest = groups.iter().all(|(number, _)| *number <= self.group_number);
        ensure!(is_latest || self.checkpoint.is_some(), Superseded);
        self.remove_groups(&groups).await?;
        if let Some(version) = self.checkpoint {
            match self.checkpoints.delete(&self.checkpoint_name(), version).await {
                Err(CheckpointError::Conflict) => bail!(Superseded),
                deleted => deleted.context("cannot delete the position")?,
            }
        }
        let election = self.client.group(group_of(&self.source)).owned();
        if election.status().await?.is_some() {
            election.delete().await?;
        }
        Ok(())
    }

    fn checkpoint_name(&self) -> String {
        format!("pull.{}", self.source)
    }

    fn group_name(&self, number: u64) -> String {
        format!("{}.{number}", group_of(&self.source))
    }

    /// Returns the number and JSON of each version in a group, oldest first.
    async fn groups(&self) -> Result<Vec<(u64, String)>> {
        let prefix = format!("{}.", group_of(&self.source));
        let groups = self.client.admin().group_summaries().await;
        let mut versions = Vec::new();
        for group in groups.context("cannot read the position")? {
            if let Some(Ok(number)) = group.name.strip_prefix(&prefix).map(str::parse) {
                let text = group.query.get("status").and_then(|text| text.as_str());
                versions.push((number, text.unwrap_or_default().to_string()));
            }
        }
        versions.sort_unstable();
        Ok(versions)
    }

    async fn remove_groups(&self, versions: &[(u64, String)]) -> Result<()> {
        for (number, _) in versions {
            let name = self.group_name(*number);
            let removed = self.client.group(&name).owned().delete().await;
            removed.with_context(|| format!("cannot delete the group {name}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stored version of each format, which every later release must read.
    const GOLDEN: [&str; 2] =
        [include_str!("../tests/position-1.json"), include_str!("../tests/position-2.json")];

    #[test]
    fn every_format_is_read_and_written_unchanged() {
        for golden in GOLDEN {
            let version = Version::parse(golden).unwrap();
            assert_eq!(version.position.pass.as_ref().unwrap().cursor.records, 3);
            assert_eq!(serde_json::to_string(&version).unwrap(), golden.trim_end());
        }
    }

    #[test]
    fn a_later_format_is_not_guessed_at() {
        assert_eq!(Version::parse(&GOLDEN[1].replace(r#""format":2"#, r#""format":3"#)), None);
    }
}

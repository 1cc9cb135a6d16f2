//! Reads the data directories of stopped nodes without modifying them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use platbook_engine::log::{GroupLog, LogConfig, ReadOnlyFiles, SharedLog};
use platbook_engine::store::{ShardStore, Store};
use platbook_protocol::map::{Node, ShardMap};
use platbook_protocol::{NodeId, ShardId};

use super::error::RecoveryError;
use crate::identity::{DataDir, Identity};
use crate::node::identity_hash;
use crate::raft::{engine_entry, wire};

/// Maximum bytes of log entries per replayed batch.
const REPLAY_BYTES_MAX: usize = 4 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The locked data directories of stopped nodes of one cluster.
pub struct Survivors {
    pub(super) all: Vec<Survivor>,
}

pub(super) struct Survivor {
    pub(super) data: DataDir,
    pub(super) node: Node,
    pub(super) identity: Identity,
    map: ShardMap,
    skips_corrupt_log: bool,
}

impl Survivors {
    /// Locks the directories. With `skips_corrupt_log`, an unreadable log is only a warning.
    ///
    /// # Errors
    ///
    /// Fails if a directory is in use, holds no node, or belongs to a different cluster.
    pub fn open(paths: &[PathBuf], skips_corrupt_log: bool) -> Result<Survivors, RecoveryError> {
        let mut all: Vec<Survivor> = Vec::new();
        for (at, path) in paths.iter().enumerate() {
            if paths[..at].contains(path) {
                continue;
            }
            let survivor = Survivor::open(path, skips_corrupt_log)?;
            if all.first().is_some_and(|first| first.map.cluster != survivor.map.cluster) {
                return Err(RecoveryError::Refused(format!(
                    "{} and {} belong to different clusters",
                    paths[0].display(),
                    path.display()
                )));
            }
            all.push(survivor);
        }
        if all.is_empty() {
            return Err(RecoveryError::Refused("no data directory was given".into()));
        }
        Ok(Survivors { all })
    }

    /// Returns the newest map that any survivor had adopted.
    pub fn map(&self) -> &ShardMap {
        let maps = self.all.iter().map(|survivor| &survivor.map);
        maps.max_by_key(|map| map.epoch).expect("there is at least one survivor")
    }

    /// Returns the node of the first directory.
    pub fn first(&self) -> &Node {
        &self.all[0].node
    }

    /// Returns whether the directory of node `id` was given.
    pub fn contains(&self, id: NodeId) -> bool {
        self.all.iter().any(|survivor| survivor.node.id == id)
    }
}

impl Survivor {
    fn open(path: &Path, skips_corrupt_log: bool) -> Result<Survivor, RecoveryError> {
        let no_node = || {
            let path = path.display();
            RecoveryError::Refused(format!("{path} is not a node's data directory; check --data"))
        };
        let data = DataDir::open_existing(path)?.ok_or_else(no_node)?;
        let identity = data.any_identity()?.ok_or_else(no_node)?;
        let node = identity.first_map.node(identity.node).ok_or_else(no_node)?.clone();
        let map = data.kept_map()?.unwrap_or_else(|| identity.first_map.clone());
        Ok(Survivor { data, node, identity, map, skips_corrupt_log })
    }

    /// Applies the whole log to `fork` and returns its replicas. Entries that may be uncommitted
    /// are included, because a follower cannot know whether they were acknowledged.
    pub(super) fn replay(
        &self,
        fork: &Store,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<ShardStore>, RecoveryError> {
        let path = self.data.path();
        let mut tolerate = |source: Failure| {
            if !self.skips_corrupt_log {
                return Err(RecoveryError::Replay { path: path.to_path_buf(), source });
            }
            warnings.push(format!("writes in the log of {} are lost: {source}", path.display()));
            Ok(())
        };
        let open =
            |shard: ShardId, replica| fork.shard(shard, self.map.first_slots(shard), replica);
        match self.open_log() {
            Ok(log) => {
                // Parents come first, because replaying a split creates the child.
                let mut groups = log.groups();
                groups.sort_by_key(|(replica, shard)| (*shard, std::cmp::Reverse(*replica)));
                for (replica, shard) in groups {
                    // The log of a replaced replica can outlive its state.
                    let is_current = match fork.owners()?.get(&shard) {
                        Some(owner) => *owner == replica,
                        None => self.map.node_of(shard, replica).is_some(),
                    };
                    if is_current {
                        let store = open(shard, replica)?;
                        replay(&log.group(replica, shard), &store).or_else(&mut tolerate)?;
                    }
                }
            }
            Err(failure) => tolerate(failure)?,
        }
        fork.owners()?.into_iter().map(|(shard, replica)| Ok(open(shard, replica)?)).collect()
    }

    fn open_log(&self) -> Result<SharedLog, Failure> {
        let files = Arc::new(ReadOnlyFiles(self.data.log()));
        if SharedLog::is_empty_dir(&*files)? {
            return Err("the log is missing".into());
        }
        let config = LogConfig { identity: identity_hash(&self.identity), ..LogConfig::default() };
        Ok(SharedLog::open(config, files)?)
    }
}

fn replay(log: &GroupLog, store: &ShardStore) -> Result<(), Failure> {
    loop {
        let next = store.applied().position.map_or(0, |position| position.index + 1);
        let records = log.read(next..u64::MAX, REPLAY_BYTES_MAX)?;
        if records.is_empty() {
            return Ok(());
        }
        let entries = records.into_iter().map(|record| wire::entry_of(record).map(engine_entry));
        store.apply(&entries.collect::<Result<Vec<_>, _>>()?)?;
    }
}

//! What remains of a condemned replica until its replacement is verified.
//!
//! The replacement needs the same keys, so the copy is a RocksDB checkpoint. It is made of hard
//! links, and takes space only as the live database replaces its files.
//!
//! ```text
//! condemned/SHARD-REPLICA/damaged      exists if the replica has contradicted itself
//!                        /undeclared   exists until consumers have been told
//!                        /db/db/       the copy, at the same place as in a data directory
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use platbook_protocol::{ReplicaId, ShardId};

use crate::error::StoreError;
use crate::store::Store;
use crate::store::node::{DB_DIR, Shared, io};

const DAMAGED: &str = "damaged";
const UNDECLARED: &str = "undeclared";

/// The directory of a condemned replica. Every change is durable and can be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condemned {
    /// The shard.
    pub shard: ShardId,
    /// The replica.
    pub replica: ReplicaId,
    path: PathBuf,
}

impl Condemned {
    /// Names the directory without creating it.
    pub fn of(store: &Store, shard: ShardId, replica: ReplicaId) -> Condemned {
        Condemned::within(&store.shared, shard, replica)
    }

    pub(in crate::store) fn within(shared: &Shared, shard: ShardId, replica: ReplicaId) -> Self {
        Condemned { shard, replica, path: shared.condemned.join(format!("{shard}-{replica}")) }
    }

    /// Lists the directories that exist, in no particular order.
    pub fn all(store: &Store) -> Result<Vec<Condemned>, StoreError> {
        let root = &store.shared.condemned;
        let parse = |name: &str| {
            let (shard, replica) = name.split_once('-')?;
            let shard = ShardId(shard.parse().ok()?);
            Some(Condemned::of(store, shard, ReplicaId(replica.parse().ok()?)))
        };
        let listed = fs::read_dir(root).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = unless_absent(listed).map_err(io("list", root))?;
        Ok(entries.iter().filter_map(|entry| parse(entry.file_name().to_str()?)).collect())
    }

    /// Records that the replica is damaged, so that it starts in doubt from now on.
    pub fn mark_damaged(&self) -> Result<(), StoreError> {
        if self.is_damaged()? {
            return Ok(());
        }
        fs::create_dir_all(&self.path).map_err(io("create", &self.path))?;
        for name in [UNDECLARED, DAMAGED] {
            File::create(self.path.join(name)).map_err(io("write to", &self.path))?;
            self.sync()?;
        }
        Ok(())
    }

    pub(in crate::store) fn is_damaged(&self) -> Result<bool, StoreError> {
        self.path.join(DAMAGED).try_exists().map_err(io("read", &self.path))
    }

    /// Returns whether consumers have yet to be told of the damage.
    pub fn is_undeclared(&self) -> Result<bool, StoreError> {
        self.path.join(UNDECLARED).try_exists().map_err(io("read", &self.path))
    }

    /// Records that consumers have been told.
    pub fn mark_declared(&self) -> Result<(), StoreError> {
        let path = self.path.join(UNDECLARED);
        let removed = fs::remove_file(&path).and_then(|()| sync_dir(&self.path));
        unless_absent(removed).map_err(io("remove", &path))
    }

    /// Keeps a copy of the store, unless there is one already.
    pub fn keep_copy(&self, store: &Store) -> Result<(), StoreError> {
        let parent = self.path.join("db");
        fs::create_dir_all(&parent).map_err(io("create", &parent))?;
        // RocksDB builds a checkpoint under another name, so one that exists is complete.
        if !parent.join(DB_DIR).exists() {
            store.shared.db.checkpoint(&parent.join(DB_DIR))?;
        }
        sync_dir(&parent).map_err(io("sync", &parent))?;
        self.sync()
    }

    /// Deletes the directory.
    pub fn release(&self) -> Result<(), StoreError> {
        unless_absent(fs::remove_dir_all(&self.path)).map_err(io("remove", &self.path))
    }

    /// Syncs the directory, and its parents up to the store's.
    fn sync(&self) -> Result<(), StoreError> {
        self.path.ancestors().take(3).try_for_each(|dir| sync_dir(dir).map_err(io("sync", dir)))
    }
}

fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn unless_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

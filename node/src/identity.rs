//! The data directory and the files that record its owner.
//!
//! The `identity` file is written as the last step of joining a cluster. It holds the cluster ID,
//! node ID, initial map and format level. A node refuses to start if the node ID differs, the level
//! is unsupported or the log is missing. The level is raised before any data of a higher level is
//! written, so that an older release refuses the directory. Nothing else changes, except the
//! address and zone of a node that moves while it is alone in its cluster.
//!
//! The `map` file holds the newest shard map and is persisted before the node acts on that map.
//! With an older map, the node could restart replicas that have since been replaced, without their
//! Raft votes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bincode::{Decode, Encode};
use platbook_protocol::level::{Level, Levels};
use platbook_protocol::map::{ClusterId, ShardMap};
use platbook_protocol::{NodeId, ReplicaId, codec};
use platbook_server::durable;

use crate::error::NodeError;

const IDENTITY_FILE: &str = "identity";
const MAP_FILE: &str = "map";
const ANNOUNCED_FILE: &str = "announced";
const LOG_LOST_FILE: &str = "log-lost";
const DAMAGED_FILE: &str = "damaged";
const FENCED_FILE: &str = "fenced";
pub(crate) const LOCK_FILE: &str = "lock";
pub(crate) const RECOVERING_DIR: &str = "recovering";

/// The content of the identity file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Identity {
    /// The highest format level of any data in the directory.
    pub(crate) level: Level,
    /// This node.
    pub(crate) node: NodeId,
    /// The map with which the cluster was formed or this node rejoined it.
    pub(crate) first_map: ShardMap,
    /// Replicas with lower IDs were lost with a previous disk and must never be restarted.
    pub(crate) fresh_from: ReplicaId,
}

impl Identity {
    pub(crate) fn new(node: NodeId, first_map: ShardMap, fresh_from: ReplicaId) -> Identity {
        Identity { level: first_map.level, node, first_map, fresh_from }
    }
}

/// A locked data directory.
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: nix::fcntl::Flock<File>,
    /// Serialises file replacement, because concurrent writers would share a temporary file.
    writing: Mutex<()>,
    /// Held from reading the format level until a higher one is written.
    raising: Mutex<()>,
}

impl DataDir {
    /// Creates the directory if necessary and locks it.
    pub(crate) fn open(path: &Path) -> Result<DataDir, NodeError> {
        let io = |what, path: &Path| {
            let path = path.to_path_buf();
            move |source| NodeError::Io { what, path, source }
        };
        fs::create_dir_all(path).map_err(io("cannot create", path))?;
        let lock_path = path.join(LOCK_FILE);
        let file = File::create(&lock_path).map_err(io("cannot create", &lock_path))?;
        DataDir::lock(path, file)
    }

    /// Locks a directory without writing to it. Returns `None` if no node ever ran there.
    pub(crate) fn open_existing(path: &Path) -> Result<Option<DataDir>, NodeError> {
        let lock_path = path.join(LOCK_FILE);
        match File::open(&lock_path) {
            Ok(file) => DataDir::lock(path, file).map(Some),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(NodeError::Io { what: "cannot open", path: lock_path, source }),
        }
    }

    fn lock(path: &Path, file: File) -> Result<DataDir, NodeError> {
        let lock = nix::fcntl::Flock::lock(file, nix::fcntl::FlockArg::LockExclusiveNonblock)
            .map_err(|_| NodeError::Locked { path: path.to_path_buf() })?;
        Ok(DataDir {
            path: path.to_path_buf(),
            _lock: lock,
            writing: Mutex::default(),
            raising: Mutex::default(),
        })
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(crate) fn db(&self) -> PathBuf {
        self.path.join("db")
    }

    /// Returns the paths that hold the log and the state. A simulated disk has no log among them.
    pub(crate) fn parts(&self) -> Vec<PathBuf> {
        // The engine keeps RocksDB in a subdirectory.
        let parts = [self.log(), self.db(), self.db().join("db/CURRENT")];
        parts.into_iter().filter(|path| path.exists()).collect()
    }

    /// The directory itself.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the identity; `None` where no cluster was ever formed.
    pub(crate) fn identity(&self, own: NodeId) -> Result<Option<Identity>, NodeError> {
        match self.any_identity()? {
            Some(other) if other.node != own => {
                Err(NodeError::OtherNode { found: other.node, own })
            }
            identity => Ok(identity),
        }
    }

    /// Reads the identity of whichever node owns the directory.
    pub(crate) fn any_identity(&self) -> Result<Option<Identity>, NodeError> {
        let path = self.path.join(IDENTITY_FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(NodeError::Io { what: "cannot read", path, source }),
        };
        let unusable = |reason: String| NodeError::Identity { path: path.clone(), reason };
        let text = String::from_utf8(bytes).map_err(|e| unusable(e.to_string()))?;
        parse(&text).map(Some).map_err(unusable)
    }

    /// Removes the identity that an interrupted recovery may have written.
    pub(crate) fn clear_identity(&self) -> Result<(), NodeError> {
        let names = [IDENTITY_FILE, ANNOUNCED_FILE].into_iter();
        let names = names.flat_map(|name| [name.to_string(), format!("{name}.new")]);
        for path in names.map(|name| self.path.join(name)).filter(|path| path.exists()) {
            let removed = fs::remove_file(&path);
            removed.map_err(|source| NodeError::Io { what: "cannot remove", path, source })?;
        }
        Ok(())
    }

    /// Fails if the directory is fenced or is the target of an unfinished recovery.
    pub(crate) fn check_recovery(&self) -> Result<(), NodeError> {
        if self.path.join(RECOVERING_DIR).exists() {
            return Err(NodeError::Config(format!(
                "{0} holds an unfinished recovery: with the same source directories as before, run \
                 `platbook cluster recover --data DIR --to {0} --yes`",
                self.path.display()
            )));
        }
        self.successor()?.map_or(Ok(()), |successor| Err(self.fenced_error(&successor)))
    }

    /// Returns the ID of the cluster that replaced this directory's, if any.
    pub(crate) fn successor(&self) -> Result<Option<String>, NodeError> {
        self.mark(FENCED_FILE)
    }

    pub(crate) fn mark_fenced(&self, successor: ClusterId) -> Result<(), NodeError> {
        self.write_durably(FENCED_FILE, successor.to_string().as_bytes())
    }

    /// Returns a configuration error, so that a supervisor does not restart the node.
    pub(crate) fn fenced_error(&self, successor: &str) -> NodeError {
        NodeError::Config(format!(
            "{} is fenced, because its cluster was recovered as cluster {successor}: use the \
             recovered directory, or an empty one with --join",
            self.path.display()
        ))
    }

    /// Writes the identity durably. From here on the node belongs to the cluster.
    pub(crate) fn adopt(&self, identity: &Identity) -> Result<(), NodeError> {
        self.write_durably(IDENTITY_FILE, render(identity).as_bytes())
    }

    /// Raises the format level, so that releases that do not support `level` refuse the directory.
    pub(crate) fn raise_level(&self, own: NodeId, level: Level) -> Result<(), NodeError> {
        // Without the lock, a concurrent call could overwrite a higher level with a lower one.
        let _one = self.raising.lock().unwrap_or_else(PoisonError::into_inner);
        match self.identity(own)? {
            Some(identity) if identity.level < level => self.adopt(&Identity { level, ..identity }),
            Some(_) => Ok(()),
            None => {
                let path = self.path.join(IDENTITY_FILE);
                Err(NodeError::Identity { path, reason: "this node has no cluster yet".into() })
            }
        }
    }

    /// Returns the persisted map, or `None` if the initial map has never been superseded.
    pub(crate) fn kept_map(&self) -> Result<Option<ShardMap>, NodeError> {
        let path = self.path.join(MAP_FILE);
        let Some(text) = self.mark(MAP_FILE)? else { return Ok(None) };
        let map = checked(&text).and_then(|body| map_of(field(body, "map")?));
        map.map(Some).map_err(|reason| NodeError::Identity { path, reason })
    }

    /// Durably replaces the persisted map.
    pub(crate) fn keep_map(&self, map: &ShardMap) -> Result<(), NodeError> {
        let text = with_check(format!("epoch {}\nmap {}\n", map.epoch, hex_of(map)));
        self.write_durably(MAP_FILE, text.as_bytes())
    }

    /// Removes data left by a cluster formation that ended before the identity was written.
    pub(crate) fn clear_unowned(&self) -> Result<(), NodeError> {
        for path in [self.log(), self.db()] {
            match fs::remove_dir_all(&path) {
                Ok(()) => {}
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(source) => return Err(NodeError::Io { what: "cannot remove", path, source }),
            }
        }
        Ok(())
    }

    /// Returns whether `member` is known to have adopted the initial map. Such a member may have
    /// voted, so it must not be bootstrapped again after losing its disk.
    pub(crate) fn has_first_map(&self, member: NodeId) -> bool {
        self.is_announced() || self.path.join(adopted_file(member)).exists()
    }

    pub(crate) fn mark_has_first_map(&self, member: NodeId) -> Result<(), NodeError> {
        self.write_durably(&adopted_file(member), b"")
    }

    /// Whether every member is known to have adopted the first map.
    pub(crate) fn is_announced(&self) -> bool {
        self.path.join(ANNOUNCED_FILE).exists()
    }

    pub(crate) fn mark_announced(&self) -> Result<(), NodeError> {
        self.write_durably(ANNOUNCED_FILE, b"")
    }

    /// Fails if the log is known to have lost acknowledged entries.
    pub(crate) fn check_log(&self) -> Result<(), NodeError> {
        match self.mark(LOG_LOST_FILE)? {
            Some(what) => Err(NodeError::LogLost { what }),
            None => Ok(()),
        }
    }

    pub(crate) fn mark_log_lost(&self, what: &str) -> Result<(), NodeError> {
        self.write_durably(LOG_LOST_FILE, what.as_bytes())
    }

    /// Returns the recorded corruption, if any. A node with a corrupt disk does not lead shards.
    pub(crate) fn damage(&self) -> Result<Option<String>, NodeError> {
        self.mark(DAMAGED_FILE)
    }

    pub(crate) fn mark_damaged(&self, what: &str) -> Result<(), NodeError> {
        self.write_durably(DAMAGED_FILE, what.as_bytes())
    }

    fn mark(&self, name: &str) -> Result<Option<String>, NodeError> {
        let path = self.path.join(name);
        match fs::read_to_string(&path) {
            Ok(what) => Ok(Some(what)),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(NodeError::Io { what: "cannot read", path, source }),
        }
    }

    fn write_durably(&self, name: &str, bytes: &[u8]) -> Result<(), NodeError> {
        let _one = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.path.join(name);
        let written = durable::replace(&path, bytes, durable::SHARED);
        written.map_err(|source| NodeError::Io { what: "cannot write", path, source })
    }
}

fn adopted_file(member: NodeId) -> String {
    format!("told-{member}")
}

/// Renders the identity as checksummed lines of text, with the map in hexadecimal.
fn render(identity: &Identity) -> String {
    let Identity { level, node, first_map, fresh_from } = identity;
    let (cluster, map) = (first_map.cluster, hex_of(first_map));
    with_check(format!(
        "format {level}\nnode {node}\ncluster {cluster}\nfresh-from {fresh_from}\nmap {map}\n"
    ))
}

fn parse(text: &str) -> Result<Identity, String> {
    let body = checked(text)?;
    let level = Level(field(body, "format")?.parse().map_err(|_| "format is not a number")?);
    if !Levels::READ.contains(level) {
        return Err(format!("format {level}, this program reads {}", Levels::READ));
    }
    let node = NodeId(field(body, "node")?.parse().map_err(|_| "node is not a number")?);
    let fresh = field(body, "fresh-from")?.parse().map_err(|_| "fresh-from is not a number")?;
    let first_map = map_of(field(body, "map")?)?;
    Ok(Identity { level, node, first_map, fresh_from: ReplicaId(fresh) })
}

fn field<'a>(body: &'a str, name: &str) -> Result<&'a str, String> {
    let mut lines = body.lines().filter_map(|line| line.split_once(' '));
    let found = lines.find(|(found, _)| *found == name);
    found.map(|(_, value)| value).ok_or_else(|| format!("no line `{name}`"))
}

fn hex_of(map: &ShardMap) -> String {
    hex::encode(codec::encode(map))
}

fn map_of(text: &str) -> Result<ShardMap, String> {
    let bytes = hex::decode(text).map_err(|_| "map is not hexadecimal")?;
    codec::decode(&bytes).map_err(|e| format!("map: {e}"))
}

fn with_check(body: String) -> String {
    let check = check_of(&body);
    format!("{body}check {check:016x}\n")
}

/// Verifies the checksum line and returns the text before it.
fn checked(text: &str) -> Result<&str, String> {
    let (body, check) = text.rsplit_once("check ").ok_or("the checksum line is missing")?;
    match check.trim_end() == format!("{:016x}", check_of(body)) {
        true => Ok(body),
        false => Err("its checksum does not match its content".into()),
    }
}

fn check_of(body: &str) -> u64 {
    platbook_protocol::slot::hash(body.as_bytes())
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::Node;

    use super::*;

    fn map() -> ShardMap {
        let node = Node { id: NodeId(1), address: "127.0.0.1:1".into(), zone: String::new() };
        ShardMap::initial(ClusterId(5), vec![node], 2)
    }

    #[test]
    fn an_identity_is_read_back_and_bound_to_its_node() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = DataDir::open(dir.path()).expect("opens");
        assert_eq!(data.identity(NodeId(1)).expect("reads"), None);
        let adopted = Identity::new(NodeId(1), map(), ReplicaId(1));
        data.adopt(&adopted).expect("writes");
        assert_eq!(data.identity(NodeId(1)).expect("reads"), Some(adopted));
        assert!(matches!(data.identity(NodeId(2)), Err(NodeError::OtherNode { .. })));
    }

    #[test]
    fn data_of_a_raised_level_is_refused_by_releases_that_do_not_read_it() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = DataDir::open(dir.path()).expect("opens");
        assert!(data.raise_level(NodeId(1), Level(2)).is_err(), "it belongs to no cluster");
        let first_map = ShardMap { level: Level::FIRST, ..map() };
        data.adopt(&Identity::new(NodeId(1), first_map, ReplicaId(1))).expect("writes");
        let format = || {
            let text = fs::read_to_string(dir.path().join(IDENTITY_FILE)).expect("reads");
            text.lines().next().map(str::to_string)
        };
        assert_eq!(format().as_deref(), Some("format 1"));
        for (raised, expected) in [(2, "format 2"), (1, "format 2")] {
            data.raise_level(NodeId(1), Level(raised)).expect("raises");
            assert_eq!(format().as_deref(), Some(expected));
            assert!(data.identity(NodeId(1)).expect("reads").is_some());
        }
        let text = fs::read_to_string(dir.path().join(IDENTITY_FILE)).expect("reads");
        let body = text.replace("format 2", "format 9");
        let body = body.rsplit_once("check ").expect("a check").0.to_string();
        fs::write(dir.path().join(IDENTITY_FILE), with_check(body)).expect("writes");
        let refused = data.identity(NodeId(1)).expect_err("of a later release");
        assert!(refused.to_string().contains("format 9, this program reads 1-8"), "{refused}");
    }

    /// An administrator raises the level while the node is applying a map with that level.
    #[test]
    fn concurrent_writers_do_not_corrupt_the_identity() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = DataDir::open(dir.path()).expect("opens");
        let identity = Identity::new(NodeId(1), map(), ReplicaId(1));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..50).for_each(|_| data.adopt(&identity).expect("writes")));
            }
        });
        assert_eq!(data.identity(NodeId(1)).expect("reads"), Some(identity));
    }

    #[test]
    fn a_changed_identity_is_refused() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = DataDir::open(dir.path()).expect("opens");
        data.adopt(&Identity::new(NodeId(1), map(), ReplicaId(1))).expect("writes");
        let path = dir.path().join(IDENTITY_FILE);
        let text = fs::read_to_string(&path).expect("reads").replace("node 1", "node 2");
        fs::write(&path, text).expect("writes");
        assert!(matches!(data.identity(NodeId(2)), Err(NodeError::Identity { .. })));
    }

    #[test]
    fn the_newest_map_is_read_back_and_a_damaged_one_is_refused() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = DataDir::open(dir.path()).expect("opens");
        assert_eq!(data.kept_map().expect("reads"), None);
        let mut newer = map();
        for epoch in 2..4 {
            newer.epoch = epoch;
            data.keep_map(&newer).expect("writes");
        }
        assert_eq!(data.kept_map().expect("reads"), Some(newer));
        let path = dir.path().join(MAP_FILE);
        let text = fs::read_to_string(&path).expect("reads").replace("epoch 3", "epoch 4");
        fs::write(&path, text).expect("writes");
        assert!(matches!(data.kept_map(), Err(NodeError::Identity { .. })));
    }

    #[test]
    fn two_processes_do_not_share_a_directory() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let _first = DataDir::open(dir.path()).expect("opens");
        assert!(matches!(DataDir::open(dir.path()), Err(NodeError::Locked { .. })));
    }
}

//! The results of the system shard's operations.
//!
//! The system shard stores the shard map, compression dictionaries, cluster settings and consumer
//! groups. Its commands are applied in `store/apply/system.rs`.

use platbook_protocol::group::GroupOutcome;
use platbook_protocol::map::ShardMap;

/// The result of a [`SystemOperation`](platbook_protocol::command::SystemOperation).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemAnswer {
    /// The cluster's map after `Form` or an accepted `PutMap`.
    Map(ShardMap),
    /// The update was rejected. Contains the current map, or `None` if the cluster is not formed.
    MapRefused(Option<ShardMap>),
    /// The ID of the stored dictionary.
    Dictionary(u32),
    /// The setting was stored.
    Done,
    /// The command was rejected because this is not the system shard.
    WrongShard,
    /// The result of `ChangeGroup` and `RequestGroup`.
    Group(GroupOutcome),
}

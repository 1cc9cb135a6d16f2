//! Consumer groups, whose members divide the shards' change streams among themselves.
//!
//! These rules perform no I/O. They are model-checked in `tests/it/group`, and
//! `docs/adr/0005-groups.md` gives the rationale.
//!
//! 1. [`roster`]: membership and shard assignment, stored in the system shard.
//! 2. [`offset`]: a group's progress in a shard, stored in that shard.
//! 3. [`seal`]: proof that a resume token was delivered to the group.
//! 4. [`owner`]: who may use and change a group.
//! 5. [`calls`]: the RPCs between routers and nodes.
//! 6. [`codec`]: how the owner is encoded.

pub mod calls;
pub mod codec;
pub mod offset;
pub mod owner;
pub mod roster;
pub mod seal;

pub use offset::{Claim, Offset, OffsetOutcome};
pub use roster::{ConsumerGroup, GroupChange, GroupOutcome, GroupSettings, Lease, Ownership};

/// Longest name of a group or of a member, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Returns whether `text` is a valid group or member name: 1 to 64 ASCII letters, digits, `.`, `_`
/// or `-`. Such names need no escaping in URLs, file names or shells.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

//! The result of applying an entry, and its released form.

use platbook_protocol::command::Outcome;

use super::Applied;
use crate::system::SystemAnswer;

/// The result of applying an [`Entry`](super::Entry).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entry has no command.
    Blank,
    /// One outcome for each operation or repair.
    Outcomes(Vec<Outcome>),
    /// The result of an operation of the system shard.
    System(Box<SystemAnswer>),
    /// The result of a split: `true` if this entry performed it, `false` if it was a duplicate.
    Split(bool),
}

impl Reply {
    pub(super) fn into_released(self) -> Applied {
        match self {
            Reply::Blank => Applied::Blank,
            Reply::Outcomes(all) => {
                Applied::Ops(all.into_iter().map(Outcome::into_released).collect())
            }
            Reply::System(answer) => Applied::System(answer),
            Reply::Split(is_performed) => Applied::Split(is_performed),
        }
    }
}

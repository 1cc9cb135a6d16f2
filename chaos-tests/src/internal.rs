//! Items that other Platbook crates need. They are not a stable API.

use std::time::Duration;

pub use crate::ordering::corrections::{Stamped, is_present, resolved_time};
pub use crate::redelivery::{Nodes, Redeliveries, compare_rows};
pub use crate::rewind::processes::Processes;
pub use crate::rewind::{Extent, Machines, Rewinds};

/// How long a test waits for something whose speed it does not check. Only a failing test waits
/// this long, so the limit allows for a machine that is busy with other work.
pub const TIMEOUT: Duration = Duration::from_secs(180);

//! Divides the process's file descriptors between event streams, short requests and other uses.
//!
//! An HTTP/1.1 event stream occupies its connection indefinitely. If streams could take every
//! connection, or connections every file descriptor, health probes would wait in the listen queue
//! and a supervisor would kill a healthy process. Each level therefore leaves a quarter free.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// The highest open-file limit to request. Linux rejects larger values by default.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// The numbers of connections and long-lived streams that a server can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capacity {
    /// The connection limit, reduced if necessary to fit the open-file limit.
    pub connections: usize,
    /// The number of streams that still leaves connections for probes and short requests.
    pub streams: usize,
}

impl Capacity {
    /// Raises the process's soft open-file limit (`RLIMIT_NOFILE`) to its hard limit, and returns
    /// the capacity of a server configured for `connections_max` connections.
    pub fn reserve(connections_max: usize) -> Capacity {
        Capacity::within(connections_max, raise_open_file_limit())
    }

    fn within(connections_max: usize, open_files: usize) -> Capacity {
        let connections = connections_max.min(three_quarters(open_files));
        Capacity { connections, streams: three_quarters(connections) }
    }
}

/// Raises the open-file limit and returns how many table files a storage node may keep open: an
/// eighth of the limit, but at least 512.
pub fn table_files() -> u16 {
    u16::try_from(raise_open_file_limit() / 8).unwrap_or(u16::MAX).max(512)
}

fn three_quarters(total: usize) -> usize {
    total - total.div_ceil(4)
}

/// Returns the soft limit that is in effect afterwards.
fn raise_open_file_limit() -> usize {
    let Ok((mut soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return usize::MAX };
    let wanted = hard.min(OPEN_FILES_MAX);
    if soft < wanted {
        match setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) {
            Ok(()) => soft = wanted,
            Err(error) => warn!(%error, soft, wanted, "cannot raise the open-file limit"),
        }
    }
    usize::try_from(soft).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_leave_connections_free_and_connections_leave_descriptors_free() {
        for (configured, open_files, connections, streams) in [
            (10_000, usize::MAX, 10_000, 7_500),
            (10_000, 4_096, 3_072, 2_304),
            (10_000, 1_024, 768, 576),
            (2, 1_024, 2, 1),
        ] {
            assert_eq!(Capacity::within(configured, open_files), Capacity { connections, streams });
        }
    }
}

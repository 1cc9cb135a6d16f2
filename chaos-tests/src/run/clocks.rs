//! Skews each node's wall clock with `libfaketime`. The monotonic clock, which leases and deadlines
//! use, is left alone because an administrator cannot set it either.

use std::path::{Path, PathBuf};

use crate::Error;

/// The paths of Debian's `libfaketime` on different architectures.
const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// The nodes' clock offsets. Each is stored in a file that the node rereads every second.
#[derive(Debug)]
pub struct Clocks {
    library: &'static str,
    files: Vec<PathBuf>,
}

impl Clocks {
    /// Creates clocks with no offset. Returns `None` if `libfaketime` is not installed.
    pub fn find(dir: &Path, nodes: usize) -> Result<Option<Clocks>, Error> {
        let library = LIBRARIES.into_iter().find(|path| Path::new(path).exists());
        let Some(library) = library else { return Ok(None) };
        let files = (1..=nodes).map(|node| dir.join(format!("clock-{node}"))).collect();
        let clocks = Clocks { library, files };
        (0..nodes).try_for_each(|at| clocks.set(at, 0))?;
        Ok(Some(clocks))
    }

    /// Returns the number of clocks. One that follows those of the nodes belongs to the router.
    pub(super) fn count(&self) -> usize {
        self.files.len()
    }

    /// Returns the environment variables that make a node use its simulated clock.
    pub fn env(&self, at: usize) -> Vec<(String, String)> {
        let file = self.files[at].display().to_string();
        let set = |name: &str, value: &str| (name.to_string(), value.to_string());
        vec![
            set("LD_PRELOAD", self.library),
            set("FAKETIME_TIMESTAMP_FILE", &file),
            set("FAKETIME_CACHE_DURATION", "1"),
            set("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            set("NO_FAKE_STAT", "1"),
        ]
    }

    /// Sets a clock's offset in seconds. A negative offset sets it back.
    pub fn set(&self, at: usize, seconds: i64) -> Result<(), Error> {
        let (path, new) = (&self.files[at], self.files[at].with_extension("new"));
        let failed = |source| Error::File { path: path.clone(), source };
        // Replace the file atomically, so that the process never reads a partial value.
        std::fs::write(&new, format!("{seconds:+}\n")).map_err(failed)?;
        std::fs::rename(&new, path).map_err(failed)
    }
}

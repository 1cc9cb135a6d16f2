//! Keeps the processes of `platbook serve` out of an empty mount point.
//!
//! Once the backup's mount drops, its directory reads as empty, and any write would recreate it on
//! the server's own disk. Only the real generation has the file `state`, which no service writes.
//! Without that file, every operation fails as in an outage, so services wait and lose nothing.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

/// The variable in which `platbook serve` names its generation.
const VARIABLE: &str = "PLATBOOK_SERVE_GENERATION";

/// The directory of a generation, which may vanish and return.
#[derive(Clone, Debug)]
pub struct Mount {
    pub(crate) state: PathBuf,
}

impl Mount {
    /// Returns the generation of this process's server, if it contains the directory `path`.
    pub fn of(path: &std::path::Path) -> Option<Mount> {
        let generation = PathBuf::from(std::env::var_os(VARIABLE)?);
        let is_inside = generation.is_absolute() && path.starts_with(&generation);
        is_inside.then(|| Mount { state: generation.join("state") })
    }

    /// Looks for the generation, and blocks while its file system hangs.
    ///
    /// # Errors
    ///
    /// Returns an error that counts as an outage unless the generation is there.
    pub fn check_blocking(&self) -> io::Result<()> {
        self.state.metadata().map(drop).map_err(|error| {
            let state = self.state.display();
            let message = format!("cannot find {state}: {error}; check the backup's mount");
            io::Error::new(ErrorKind::NotConnected, message)
        })
    }

    /// Looks for the generation on another thread.
    ///
    /// # Errors
    ///
    /// See [`Mount::check_blocking`].
    pub async fn check(self) -> io::Result<()> {
        tokio::task::spawn_blocking(move || self.check_blocking()).await?
    }
}

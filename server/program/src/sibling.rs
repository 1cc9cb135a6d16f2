//! Locates the other programs of an installation.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// A required Platbook program is not installed.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{name}` was not found in this program's directory or on PATH; in a checkout, \
     `cargo build --workspace --bin {name}` builds it, and \
     `cargo install --locked --path {package}` installs it"
)]
pub struct Missing {
    /// The program.
    pub name: &'static str,
    /// The directory of its package in a checkout.
    pub package: &'static str,
}

/// Finds the executable `name`. The current executable's directory is searched before `PATH`, so
/// that both programs come from the same build.
pub fn find(name: &'static str, package: &'static str) -> Result<PathBuf, Missing> {
    let own = std::env::current_exe().unwrap_or_default();
    let path = std::env::var_os("PATH").unwrap_or_default();
    look(name, own.parent(), &path).ok_or(Missing { name, package })
}

fn look(name: &str, beside: Option<&Path>, path: &OsStr) -> Option<PathBuf> {
    let beside = beside.map(Path::to_owned).into_iter();
    beside
        .chain(std::env::split_paths(path))
        .map(|dir| dir.join(name))
        .find(|file| is_program(file))
}

fn is_program(file: &Path) -> bool {
    file.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;

    #[test]
    fn the_directory_of_the_executable_takes_precedence_over_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = |place: &str, mode: u32| {
            let file = dir.path().join(place);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            file
        };
        let path = ["a", "b", "c"].map(|part| dir.path().join(part));
        let path = std::env::join_paths(path).unwrap();
        let own = dir.path().join("own");
        let found = || look("tool", Some(&own), &path);

        assert_eq!(found(), None);
        file("a/tool", 0o644);
        fs::create_dir_all(dir.path().join("b/tool")).unwrap();
        assert_eq!(found(), None, "neither text nor a directory is a program");
        let on_path = file("c/tool", 0o755);
        assert_eq!(found(), Some(on_path));
        let beside = file("own/tool", 0o755);
        assert_eq!(found(), Some(beside));
    }
}

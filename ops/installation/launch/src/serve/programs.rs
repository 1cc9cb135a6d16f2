//! Notices that the programs have been replaced, and starts the server anew from them.
//!
//! Installing a package restarts nothing. But a process that exits afterwards would return as the
//! new release, beside the old one and before the upgrade has prepared for a rollback.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use tokio::time::{sleep, timeout};

use super::environment::Variables;
use crate::siblings::{ALERTS, BACKUP, COMPS, CONSOLE, PULL, SEARCH, SQL, Sibling, WAREHOUSE};

/// The services that are separate executables.
const SERVICES: [Sibling; 8] = [ALERTS, BACKUP, COMPS, CONSOLE, PULL, SEARCH, SQL, WAREHOUSE];
/// An installation is taken to be complete once no program has changed for this time.
const QUIET: Duration = Duration::from_secs(2);
const INSTALLATION_MAX: Duration = Duration::from_secs(30);
/// The flags of a restore, which a directory accepts only once.
const RESTORE_FLAGS: [&str; 4] =
    ["--restore", "--recovery-key", "--restore-at", "--restore-without"];

/// Tells a file from its replacement. A package sets the time, but always creates a new inode.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    modified: SystemTime,
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        let file = path.metadata().ok()?;
        Some(Stamp { inode: file.ino(), bytes: file.len(), modified: file.modified().ok()? })
    }
}

/// The programs as they were when the server started.
#[derive(Clone)]
pub(super) struct Programs {
    /// Located at the start, because the kernel's link changes when the file is replaced.
    own: PathBuf,
    files: Vec<(PathBuf, Option<Stamp>)>,
}

impl Programs {
    pub(super) fn find() -> Result<Programs> {
        let own = std::env::current_exe().context("cannot locate this program")?;
        let services = SERVICES.iter().filter_map(|one| one.find().ok());
        Ok(Programs::at(own, services))
    }

    fn at(own: PathBuf, services: impl IntoIterator<Item = PathBuf>) -> Programs {
        let paths = services.into_iter().chain([own.clone()]);
        Programs { files: paths.map(|path| (path.clone(), Stamp::of(&path))).collect(), own }
    }

    /// A missing program is no change, because it cannot start as another release.
    pub(super) fn have_changed(&self) -> bool {
        self.files.iter().any(|(path, then)| Stamp::of(path).is_some_and(|now| Some(now) != *then))
    }

    /// Waits for an installation that is still replacing files, but not for ever.
    pub(super) async fn settle(&self) {
        let stamps = || Vec::from_iter(self.files.iter().map(|(path, _)| Stamp::of(path)));
        let settled = async {
            loop {
                let before = stamps();
                sleep(QUIET).await;
                if before == stamps() && !before.contains(&None) {
                    return;
                }
            }
        };
        let _ = timeout(INSTALLATION_MAX, settled).await;
    }

    /// Replaces this process with the installed program, and returns only if that fails. The
    /// process keeps its ID, so this works with any service manager or none.
    pub(super) fn restart(&self) -> anyhow::Error {
        self.execute(without_restore(std::env::args_os().skip(1)), Variables::new())
    }

    /// Repeats this command with further variables, and returns only if that fails.
    pub(super) fn repeat_with(&self, variables: Variables) -> anyhow::Error {
        self.execute(std::env::args_os().skip(1).collect(), variables)
    }

    fn execute(&self, words: Vec<OsString>, variables: Variables) -> anyhow::Error {
        let error = Command::new(&self.own).args(words).envs(variables).exec();
        anyhow!(error).context(format!("cannot run {}", self.own.display()))
    }
}

/// No process starts before a restore is recorded, and any start then completes it.
fn without_restore(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let is_value = |word: &OsString| word == "-" || !word.as_encoded_bytes().starts_with(b"-");
    let mut words = words.peekable();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        if RESTORE_FLAGS.contains(&&*text) {
            words.next_if(is_value);
        } else if !text.split_once('=').is_some_and(|(flag, _)| RESTORE_FLAGS.contains(&flag)) {
            kept.push(word);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use tokio::time::Instant;

    use super::*;

    /// Installs a file as a package does. Its size and time are always the same.
    fn install(path: &Path) {
        let draft = path.with_extension("new");
        File::create(&draft).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::rename(draft, path).unwrap();
    }

    #[test]
    fn replacing_any_program_is_a_change_but_removing_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let [own, service] = ["own", "service"].map(|name| dir.path().join(name));
        install(&own);
        install(&service);
        let find = || Programs::at(own.clone(), [service.clone()]);
        for replaced in [&own, &service] {
            let programs = find();
            assert!(!programs.have_changed());
            install(replaced);
            assert!(programs.have_changed());
        }
        let programs = find();
        fs::remove_file(&service).unwrap();
        assert!(!programs.have_changed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_waits_for_the_last_file_of_an_installation() {
        let dir = tempfile::tempdir().unwrap();
        let own = dir.path().join("own");
        let programs = Programs::at(own.clone(), []);
        let began = Instant::now();
        let mut settling = std::pin::pin!(programs.settle());
        assert!(timeout(Duration::from_secs(9), &mut settling).await.is_err());
        install(&own);
        settling.await;
        // The first quiet interval is that from 10 to 12 seconds.
        assert_eq!(began.elapsed().as_secs(), 12);
    }

    #[test]
    fn a_restart_keeps_every_flag_except_those_of_a_restore() {
        for words in [
            "serve --data d",
            "serve --restore --data d --recovery-key -",
            "serve --restore=a --restore-at 2026-12-17 --data d --restore-without users,history",
        ] {
            let kept = without_restore(words.split(' ').map(Into::into));
            assert_eq!(kept, ["serve", "--data", "d"], "{words}");
        }
    }
}

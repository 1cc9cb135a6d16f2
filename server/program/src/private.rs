//! Keeps the files of every program from the other users of the machine.
//!
//! Whatever umask a program inherits, it creates files and directories for its own user alone. An
//! earlier release or `mkdir` may have left its data directory readable by everyone, so it also
//! removes the access of other users from that directory, which covers the files already in it.
//!
//! The tables and the photos have readers that run as other users. If their directory admits a
//! group, the files in it stay readable, and the directory alone decides who can reach them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getegid, geteuid};

const MASK_OWNER_ONLY: u32 = 0o077;
const MASK_GROUP_READS: u32 = 0o027;
const MASK_ALL_READ: u32 = 0o022;
const OTHERS: u32 = 0o007;
const GROUP_ENTERS: u32 = 0o010;
/// Marks a directory that many users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Who may read a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readers {
    Owner,
    /// Also the directory's group, if its mode says so.
    Group,
}

/// The directories that programs write: the program (empty for `platbook`), and the ID of the flag.
const FLAGS: [(&str, &str, Readers); 10] = [
    ("", "data", Readers::Owner),
    ("alerts", "data", Readers::Owner),
    ("alerts", "backup_dir", Readers::Owner),
    ("backup", "to", Readers::Owner),
    ("comps", "data", Readers::Owner),
    ("console", "cache", Readers::Owner),
    ("pull", "photos", Readers::Group),
    ("search", "data", Readers::Owner),
    ("warehouse", "at", Readers::Group),
    ("warehouse", "to", Readers::Group),
];

/// The directories that a command line tells a program to write.
#[derive(Debug)]
pub(crate) struct Directories(Vec<(PathBuf, Readers)>);

impl Directories {
    /// Finds them in the flags of the command that `program` is about to run.
    pub(crate) fn of(program: &str, mut matches: &ArgMatches) -> Directories {
        // These commands inspect a stopped node's directory, and promise to leave it unchanged.
        if let ("", Some("debug" | "cluster")) = (program, matches.subcommand_name()) {
            return Directories(Vec::new());
        }
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let own = FLAGS.iter().filter(|(writer, ..)| *writer == program);
        let named = own.flat_map(|&(_, id, readers)| {
            let values = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
            values.map(move |path| (PathBuf::from(path), readers))
        });
        Directories(named.collect())
    }

    /// Closes the directories that exist, and sets the umask of the process.
    pub(crate) fn protect(&self) {
        let mut mask = MASK_OWNER_ONLY;
        for (path, readers) in &self.0 {
            if let (Some(mode), Readers::Group) = (close(path, *readers), readers) {
                mask = mask_in_shared(mode);
            }
        }
        umask(Mode::from_bits_truncate(mask));
    }
}

/// Lets other users read the files that this process creates from now on. It is for commands that
/// write no listings, and give each file the mode that its content requires.
pub fn allow_public_files() {
    umask(Mode::from_bits_truncate(MASK_ALL_READ));
}

/// Returns the umask for the files in a directory with this mode, which a group may read.
fn mask_in_shared(mode: u32) -> u32 {
    if mode & GROUP_ENTERS == 0 {
        MASK_OWNER_ONLY
    } else if mode & OTHERS == 0 {
        // The readers need not be in the group that new files get.
        MASK_ALL_READ
    } else {
        MASK_GROUP_READS
    }
}

/// Removes the access of other users from a directory of this user, and returns its mode. Returns
/// `None` for anything but a directory, such as a bucket.
fn close(path: &Path, readers: Readers) -> Option<u32> {
    let before = fs::metadata(path).ok().filter(fs::Metadata::is_dir)?;
    let mode = before.mode() & 0o7777;
    if mode & OTHERS == 0 || mode & STICKY != 0 || before.uid() != geteuid().as_raw() {
        return Some(mode);
    }
    // After `sudo mkdir` and `chown USER`, the readers in this program's group have entered as
    // other users.
    if readers == Readers::Group && before.gid() == 0 {
        let _ = chown(path, None, Some(getegid().as_raw()));
    }
    // Read-only and some network file systems refuse. The umask still protects new files.
    let closed = fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS));
    Some(closed.map_or(mode, |()| mode & !OTHERS))
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};

    use super::*;

    #[test]
    fn files_are_readable_only_behind_a_directory_that_admits_a_group() {
        for (mode, mask) in [(0o700, 0o077), (0o750, 0o022), (0o2770, 0o022), (0o1777, 0o027)] {
            assert_eq!(mask_in_shared(mode), mask, "{mode:o}");
        }
    }

    #[test]
    fn an_existing_directory_is_closed_to_others_unless_it_is_sticky() {
        let dir = tempfile::tempdir().unwrap();
        for (before, after) in [(0o755, 0o750), (0o700, 0o700), (0o1777, 0o1777)] {
            fs::set_permissions(dir.path(), Permissions::from_mode(before)).unwrap();
            assert_eq!(close(dir.path(), Readers::Owner), Some(after));
            assert_eq!(dir.path().metadata().unwrap().mode() & 0o7777, after);
        }
        assert_eq!(close(Path::new("s3://bucket/tables"), Readers::Group), None);
    }

    #[test]
    fn only_the_writer_of_the_tables_changes_their_directory() {
        let compact = Command::new("compact").arg(Arg::new("at").long("warehouse"));
        let command = Command::new("a").subcommand(compact);
        let matches = command.get_matches_from(["a", "compact", "--warehouse", "tables"]);
        assert_eq!(Directories::of("warehouse", &matches).0, [("tables".into(), Readers::Group)]);
        assert!(Directories::of("sql", &matches).0.is_empty());
    }
}

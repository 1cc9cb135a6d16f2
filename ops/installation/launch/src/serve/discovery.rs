//! Lets a client command find the server on this machine, when nothing says where to connect.
//!
//! The command is run again with the administrator's generated configuration. Only the directory's
//! owner and root can read that, so discovery grants nobody else any access.

use std::ffi::OsString;
use std::fs;
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use platbook_program::screen::Screen;
use xxhash_rust::xxh3::xxh3_64;

use super::installation::GENERATION_VARIABLE;
use super::{backup, directory, environment};

/// Names the data directory, for the server and its clients alike.
pub(super) const VARIABLE: &str = "PLATBOOK_SERVE_DATA";
/// The data directory of the package's unit.
pub(super) const PACKAGED: &str = "/var/lib/platbook/serve";
const CONFIG: &str = "run/admin.toml";
/// A command that has one of these flags, or its variable, is meant for a particular installation.
const EXPLICIT: &str = "config router tls bearer-file monitor warehouse search comps alerts";

/// Returns the directory with a link to each server that this user has started.
fn links() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    Some(state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("platbook"))
}

/// Records a running server for the commands of the same user.
pub(super) fn register(dir: &Path) {
    let Some(links) = links().filter(|_| dir != Path::new(PACKAGED)) else { return };
    let link = links.join(format!("serve-{:016x}", xxh3_64(dir.as_os_str().as_encoded_bytes())));
    if let Err(error) = fs::create_dir_all(&links).and_then(|()| symlink(dir, link))
        && error.kind() != ErrorKind::AlreadyExists
    {
        tracing::warn!(%error, "other commands will find this server only through {VARIABLE}");
    }
}

/// Returns the data directory of the server that client commands use.
pub(crate) fn find() -> Result<Option<PathBuf>> {
    if let Some(dir) = std::env::var_os(VARIABLE).filter(|dir| !dir.is_empty()) {
        return Ok(Some(dir.into()));
    }
    let entries = links().and_then(|links| fs::read_dir(links).ok()).into_iter().flatten();
    let dirs = entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let mut running: Vec<PathBuf> = dirs.filter(|dir| directory::is_locked(dir)).collect();
    if running.len() > 1 {
        bail!("several servers are running; set {VARIABLE} to one of {running:?}");
    }
    // The packaged server counts while it is stopped, so that `doctor` can report that. The package
    // creates the directory readable, and the first start makes it private.
    let is_used = Path::new(PACKAGED).join(CONFIG).try_exists();
    let is_used = is_used.unwrap_or_else(|_| Path::new(PACKAGED).exists());
    // Once `platbook setup` has adopted the directory, its addresses are out of date.
    let is_used = is_used && !Path::new(PACKAGED).join("adopted").exists();
    Ok(running.pop().or_else(|| is_used.then(|| PACKAGED.into())))
}

/// Replaces this process with one that is configured for the server, if there is one and the
/// command names no other. `changes_files` says that it may write to the history or the backup.
pub fn connect(changes_files: bool) -> Result<()> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    if is_explicit(&words, |name| std::env::var_os(name).is_some()) {
        return Ok(());
    }
    let Some(dir) = find()? else { return Ok(()) };
    let config = dir.join(CONFIG);
    // A damaged record must not keep `doctor` from running.
    let generation = backup::generation(&dir).ok().flatten();
    let variables = environment::missing(&dir);
    let dir = dir.display();
    let text = match fs::read_to_string(&config) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            bail!("the server in {dir} belongs to another user; use sudo, or pass --router")
        }
        opened => opened.with_context(|| format!("no server has been started in {dir}"))?,
    };
    if std::io::stderr().is_terminal() {
        Screen::new().say(&format!("using the server in {dir}"));
    }
    let program = std::env::current_exe().context("cannot locate this program")?;
    let mut command = std::process::Command::new(&program);
    match variables {
        // Platbook's own variables configure the server, not its clients.
        Ok(all) => {
            command.envs(all.iter().filter(|(name, _)| !name.starts_with("PLATBOOK_")));
        }
        Err(error) if text.contains("s3://") => Screen::new().say(&format!("{error:#}")),
        Err(_) => {}
    }
    command.envs(generation.map(|path| (GENERATION_VARIABLE, path)));
    // After `sudo`, files of root would block the service. A bucket may need the caller's profile.
    let owner = config.metadata()?;
    if changes_files && !text.contains("s3://") && fs::metadata("/proc/self")?.uid() != owner.uid()
    {
        command.uid(owner.uid()).gid(owner.gid());
    }
    let error = command.arg0("platbook").args(words).env("PLATBOOK_CONFIG", config).exec();
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}

fn is_explicit(words: &[OsString], is_set: impl Fn(&str) -> bool) -> bool {
    let words = words.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--");
    let flags: Vec<&str> = words.filter_map(|word| word.split('=').next()).collect();
    // Help needs no server.
    ["--help", "-h"].iter().any(|flag| flags.contains(flag))
        || EXPLICIT.split(' ').any(|name| {
            flags.contains(&format!("--{name}").as_str())
                || is_set(&format!("PLATBOOK_{}", name.to_uppercase().replace('-', "_")))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_names_an_installation_is_left_alone() {
        for (words, variable, expected) in [
            ("load router --dry-run", "PLATBOOK_LOG", false),
            ("get -- --router", "", false),
            ("load a --router=http://a", "", true),
            ("sql --warehouse tables @prices", "", true),
            ("doctor", "PLATBOOK_BEARER_FILE", true),
            // This also keeps the second run from starting a third.
            ("doctor", "PLATBOOK_CONFIG", true),
        ] {
            let words: Vec<OsString> = words.split(' ').map(Into::into).collect();
            assert_eq!(is_explicit(&words, |name| name == variable), expected, "{words:?}");
        }
    }
}

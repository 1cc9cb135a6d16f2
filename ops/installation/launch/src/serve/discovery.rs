//! Lets a client command find an installation on this machine, when nothing says where to connect.
//! A server takes precedence over `dev` and the demo.
//!
//! The command is run again with the administrator's generated configuration. Only the directory's
//! owner and root can read that, so discovery grants nobody else any access.

use std::ffi::OsString;
use std::fs;
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use platbook_installation::DEFAULT_LISTEN;
use platbook_program::screen::Screen;
use xxhash_rust::xxh3::xxh3_64;

use super::server::GENERATION_VARIABLE;
use super::{backup, directory, environment};
use crate::announcement::{self, Found, state_dir};

/// Names the data directory, for the server and its clients alike.
pub(super) const VARIABLE: &str = "PLATBOOK_SERVE_DATA";
/// The data directory of the package's unit.
pub(super) const PACKAGED: &str = "/var/lib/platbook/serve";
const CONFIG: &str = "run/admin.toml";
/// A command that has one of these flags, or its variable, is meant for a particular installation.
const EXPLICIT: &str = "config router tls bearer-file monitor warehouse search comps alerts";

/// Links to a running server, for the commands of the same user.
pub(super) fn register(dir: &Path) {
    let Some(links) = state_dir().filter(|_| dir != Path::new(PACKAGED)) else { return };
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
    let entries = state_dir().and_then(|links| fs::read_dir(links).ok()).into_iter().flatten();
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

/// Replaces this process with one that is configured for the installation, if there is one and
/// the command names none. `changes_files` says that it may write to the history or the backup.
pub fn connect(changes_files: bool) -> Result<()> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    if is_explicit(&words, |name| std::env::var_os(name).is_some()) {
        return Ok(());
    }
    let Some(dir) = find()? else { return connect_to_local(words) };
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
    let mut command = repeat(words, &config)?;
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
    Err(command.exec()).context("cannot run this program again")
}

fn connect_to_local(words: Vec<OsString>) -> Result<()> {
    match &announcement::find()[..] {
        [Found { config, router }] => {
            // Even a script should learn that the default address was not used.
            if *router != format!("http://{DEFAULT_LISTEN}") {
                Screen::new().say(&format!("using the installation at {router}"));
            }
            Err(repeat(words, config)?.exec()).context("cannot run this program again")
        }
        [] => Ok(()),
        // This is no error, because the command may need no installation at all.
        several => {
            let routers: Vec<&str> = several.iter().map(|found| found.router.as_str()).collect();
            let routers = routers.join(", ");
            Screen::new()
                .say(&format!("several installations run; give --router one of {routers}"));
            Ok(())
        }
    }
}

/// Returns this command with a configuration file.
fn repeat(words: Vec<OsString>, config: &Path) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot locate this program")?);
    command.arg0("platbook").args(words).env("PLATBOOK_CONFIG", config);
    Ok(command)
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

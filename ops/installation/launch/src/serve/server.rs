//! The processes of a server, with their addresses and commands.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use platbook_client::ClientFlags;
use platbook_installation::{Installation, Part, Service};
use platbook_program::parent;
use platbook_program::screen::Screen;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use toml::{Table, Value};

use super::ports::{self, Ports};
use super::settings::{self, InvalidSettings, Settings};
use super::upgrade;
use crate::setup::HOST;
use crate::siblings;

/// The default name of the source in `[pull]`. It is stored in the listings, so it cannot change.
const MAIN_SOURCE: &str = "main";
/// The limit of `platbook pull --source`.
const SOURCE_BYTES_MAX: usize = 32;

/// Names the directory that `platbook_storage` must not recreate if its mount drops.
pub(super) const GENERATION_VARIABLE: &str = "PLATBOOK_SERVE_GENERATION";

/// A server's directory and settings.
pub(super) struct Server {
    /// Its directory is an absolute path.
    pub(super) installation: Installation,
    pub(super) settings: Settings,
    /// The whole configuration file.
    pub(super) file: Table,
    /// Whether this start creates the store.
    pub(super) is_new: bool,
    /// The warehouse's default, which depends on the release that created the server.
    pub(super) derived_retention_hours: Option<u32>,
    pub(super) processes: Vec<Process>,
    pub(super) ports: Ports,
    /// The directory or prefix within `--backup` that this server writes.
    pub(super) generation: Option<String>,
    /// Located at the start, because the kernel's link changes when a new package is installed.
    program: PathBuf,
}

/// A child of the supervisor.
pub(super) struct Process {
    /// The name of the service, followed by `-NAME` for a named source.
    pub(super) name: String,
    pub(super) service: Service,
    /// The keys that the user has set, and the name of a pulled source.
    pub(super) keys: Table,
}

/// The processes that start and stop together, in the order of their start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Node,
    Router,
    Services,
    /// The sources and the console, through which all changes arrive.
    Writers,
}

impl Process {
    pub(super) fn is_source(&self) -> bool {
        matches!(self.service, Service::Ingest | Service::Pull)
    }

    fn stage(&self) -> Stage {
        match self.service {
            Service::Node => Stage::Node,
            Service::Router => Stage::Router,
            Service::Ingest | Service::Pull | Service::Console => Stage::Writers,
            _ => Stage::Services,
        }
    }
}

impl Server {
    /// Reads the settings of a locked directory, and assigns the ports.
    pub(super) async fn open(
        dir: &Path,
        flags: &Settings,
        config: Option<&Path>,
        release: &str,
    ) -> Result<Server> {
        let (settings, file) = settings::read(dir, flags, config).context(InvalidSettings)?;
        let mut own = Server::new(dir, settings, file).context(InvalidSettings)?;
        // An empty store would look healthy, and the services would discard their copies.
        ensure!(
            !own.is_new || !dir.join("search").try_exists()?,
            "the store in {} is missing; put it back, or restore a backup into a new directory",
            own.installation.path("node")
        );
        for program in own.processes.iter().filter_map(|one| siblings::of(one.service)) {
            program.find()?;
        }
        own.derived_retention_hours = upgrade::derived_retention_hours(dir, release, own.is_new)?;
        let names: Vec<&str> = own.processes.iter().map(|one| one.name.as_str()).collect();
        let ports = ports::assign(dir, &names, own.settings.listen().port(), own.is_new).await?;
        own.use_ports(ports);
        Ok(own)
    }

    fn new(dir: &Path, settings: Settings, file: Table) -> Result<Server> {
        Ok(Server {
            installation: Installation::secured(dir, Vec::new()),
            is_new: !dir.join("node").try_exists()? || dir.join("node").read_dir()?.count() == 0,
            derived_retention_hours: None,
            processes: processes(&settings, &file)?,
            ports: Ports::new(),
            generation: None,
            program: std::env::current_exe().context("cannot locate this program")?,
            settings,
            file,
        })
    }

    /// Returns an installation in `/data` with the given configuration file.
    #[cfg(test)]
    pub(super) fn example(text: &str) -> Result<Server> {
        let file: Table = text.parse()?;
        let settings = file.get("serve").cloned().map(Value::try_into).transpose()?;
        let mut own = Server::new(Path::new("/data"), settings.unwrap_or_default(), file)?;
        own.use_ports(own.processes.iter().map(|one| one.name.clone()).zip(1..).collect());
        Ok(own)
    }

    /// Returns a key that the user has set in a service's table.
    pub(super) fn key(&self, service: &str, key: &str) -> Option<&Value> {
        self.file.get(service)?.get(key)
    }

    fn use_ports(&mut self, ports: Ports) {
        let part = |Process { name, service, .. }: &Process| Part {
            name: name.clone(),
            service: *service,
            address: format!("{HOST}:{}", ports[name]),
        };
        self.installation.parts = self.processes.iter().map(part).collect();
        self.ports = ports;
    }

    /// Returns the administrator's connection to the store.
    pub(super) fn client(&self) -> Result<ClientFlags> {
        let tls = Some(self.installation.path("run/admin").parse()?);
        let mut flags = ClientFlags { tls, ..ClientFlags::default() };
        flags.config.router = self.installation.url("router");
        Ok(flags)
    }

    /// Returns a `platbook` command that runs as the administrator, and ends with this process.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut command = isolated(&self.program, &self.installation.dir, words);
        command.env("PLATBOOK_CONFIG", self.installation.path("run/admin.toml"));
        command.envs(self.generation.iter().map(|path| (GENERATION_VARIABLE, path)));
        command
    }

    /// Returns the name and command of each process of a stage.
    pub(super) fn commands(&self, stage: Stage) -> Vec<(String, Command)> {
        let command = |Process { name, service, .. }: &Process| {
            let mut command = self.command(&[service.name()]);
            command.args((*service == Service::Sql).then_some("serve"));
            command.env(
                "PLATBOOK_CONFIG",
                self.installation.path(&format!("run/{name}/platbook.toml")),
            );
            // By default, glibc keeps freed memory in up to eight heaps for each core.
            command.env("MALLOC_ARENA_MAX", "2");
            // One provider's credentials must not be sent to the providers of the named sources.
            for variable in variables("PLATBOOK_PULL_").filter(|_| name == "pull") {
                command.envs(std::env::var_os(&variable).map(|value| (variable, value)));
            }
            (name.clone(), command)
        };
        self.processes.iter().filter(|one| one.stage() == stage).map(command).collect()
    }
}

fn isolated(program: &Path, dir: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    // A variable that was meant for another installation would override the generated file.
    for name in variables("PLATBOOK_") {
        if !matches!(name.as_str(), "PLATBOOK_LOG" | "PLATBOOK_LOG_FORMAT") {
            command.env_remove(name);
        }
    }
    command.env(parent::VARIABLE, std::process::id().to_string());
    command.args(words).current_dir(dir).kill_on_drop(true);
    command
}

/// Like [`Server::command`], for a step of the start that precedes the generated files.
pub(super) fn bare_command(dir: &Path, words: &[&str]) -> Result<Command> {
    let mut command = isolated(&std::env::current_exe()?, dir, words);
    // Without any configuration, the command would look for a server on this machine.
    command.env("PLATBOOK_CONFIG", "/dev/null");
    Ok(command)
}

/// Runs a command, and passes its log on. Its own error message becomes the error.
pub(super) async fn stdout_of(mut command: Command) -> Result<String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
    let forward = async {
        let mut reason = None;
        while let Ok(Some(line)) = lines.next_line().await {
            match line.strip_prefix("platbook: ") {
                Some(message) => reason = Some(message.to_string()),
                None => Screen::new().say(&line),
            }
        }
        reason
    };
    let (ended, reason) = tokio::join!(child.wait_with_output(), forward);
    let ended = ended?;
    ensure!(ended.status.success(), "{}", reason.unwrap_or(ended.status.to_string()));
    Ok(String::from_utf8(ended.stdout)?)
}

/// Returns the names of the environment variables that start with `prefix`.
fn variables(prefix: &str) -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(move |name| name.starts_with(prefix))
}

fn processes(settings: &Settings, file: &Table) -> Result<Vec<Process>> {
    let mut all = Vec::new();
    for service in Service::ALL {
        let name = service.name().to_string();
        let mut keys = file.get(&name).and_then(Value::as_table).cloned().unwrap_or_default();
        let mut add = |key: &str, flag: &Option<String>| {
            keys.extend(flag.clone().map(|url| (key.to_string(), Value::from(url))));
            !keys.is_empty()
        };
        let runs = match service {
            Service::Ingest => add("queue_url", &settings.queue),
            Service::Pull => add("url", &settings.pull),
            Service::Backup => settings.backup.is_some(),
            Service::Kafka => false,
            _ => true,
        };
        all.extend(runs.then_some(Process { name, service, keys }));
    }
    for (name, keys) in &settings.sources {
        ensure!(settings::is_plain_name(name), "name the source {name:?} with letters and digits");
        let place = || format!("in [serve.sources.{name}]");
        let mut keys = keys.as_table().cloned().context("expected a table").with_context(place)?;
        settings::normalize(&mut keys).with_context(place)?;
        let service = if keys.contains_key("queue_url") { Service::Ingest } else { Service::Pull };
        all.push(Process { name: format!("{service}-{name}"), service, keys });
    }
    for Process { name, keys, .. } in all.iter().filter(|one| one.is_source()) {
        ensure!(
            ["queue_url", "url", "preset"].iter().any(|key| keys.contains_key(*key)),
            "the source {name} needs `queue_url` for a queue, or `url` or `preset` for a provider"
        );
    }
    let sources = all.iter().filter(|one| one.is_source());
    let mut photos: Vec<_> = sources.filter_map(|one| one.keys.get("photos")).collect();
    photos.dedup();
    ensure!(photos.len() <= 1, "give all sources the same `photos`; the console serves one place");
    name_pulled_sources(&mut all)?;
    Ok(all)
}

/// Names each source after its table. The default of `pull` depends on the URL, so a new URL would
/// leave the listings of the old name behind, where no sweep deletes them.
fn name_pulled_sources(all: &mut [Process]) -> Result<()> {
    let mut taken = BTreeSet::new();
    for Process { name, keys, .. } in all.iter_mut().filter(|one| one.service == Service::Pull) {
        let default = name.strip_prefix("pull-").unwrap_or(MAIN_SOURCE);
        let source = keys.entry("source").or_insert(default.into()).as_str();
        let source =
            source.filter(|source| source.len() <= SOURCE_BYTES_MAX).with_context(|| {
                format!("give {name} a `source` of up to {SOURCE_BYTES_MAX} characters, in quotes")
            })?;
        // One of the two would stand by for the other, and never read its own provider.
        ensure!(taken.insert(source), "two sources have the name {source:?}; rename the new one");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_source_is_refused() {
        for (text, expected) in [
            ("[serve.sources]\na = {url='a', photos='a'}\nb = {url='b', photos='b'}", "`photos`"),
            ("[pull]\ntoken = 'a'", "the source pull needs"),
            ("pull.url = 'a'\nserve.sources.main.url = 'b'", "two sources have the name"),
            ("serve.sources.a23456789012345678901234567890123.url = 'a'", "up to 32"),
            ("[serve.sources.'../a']\nurl = 'a'", "letters and digits"),
            ("[serve.sources.a]\nurl = 'a'\ntls = 'b'", "remove `tls`"),
        ] {
            let error = Server::example(text).err().unwrap();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }
}

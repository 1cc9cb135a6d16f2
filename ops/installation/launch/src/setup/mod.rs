//! `platbook setup`: prepares the files of an installation from a description of its hosts.
//!
//! [`site`] parses the description, [`config`] and [`systemd`] derive the files, and [`check`]
//! validates them before anything is written. Later runs keep the CA, the certificates, the
//! console's session key and the [`state`], from which [`formation`] decides who may form a
//! cluster. The command contacts no host; the [`scripts`] do. An installation can also begin with
//! the [`adoption`] of a single server. [`audience`] decides who may browse its site.

mod adoption;
mod audience;
mod check;
mod config;
mod formation;
mod one_host;
mod permissions;
mod prune;
mod scripts;
mod secrets;
mod site;
mod state;
mod systemd;

use std::fs;
use std::num::NonZeroU32;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use platbook_installation::Service;
use platbook_program::{output, private};
use platbook_tls::Role;
use toml::{Table, Value};

use self::adoption::Adoption;
pub(crate) use self::adoption::Handover;
pub(crate) use self::config::{edit_strings, merge, set};
use self::formation::Request;
pub(crate) use self::one_host::{Credentials, HOST, OneHost};
use self::site::Site;
use self::state::State;
use crate::certs::{Holder, Provisioner, ProvisionerArgs, files};

const HEADER: &str = "# Generated. Change the description of the hosts instead of this file.\n";
/// The command, table and identity of a restore.
const RESTORE: &str = "restore";
/// The configuration that `deploy.sh` gives a node once the cluster has formed.
const MEMBER_FILE: &str = "member.toml";

/// Arguments of `platbook setup`.
#[derive(Debug, clap::Args)]
pub struct SetupArgs {
    /// TOML description of the hosts and their services, with a line such as
    /// `"10.0.0.1" = { node = 1, run = ["router", "search"] }` for each in the table `[hosts]`.
    /// docs/reference/setup.md describes every key
    file: PathBuf,
    /// Output directory. A later run keeps its CA and renews the certificates that are due
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Let the nodes form a new cluster, because the old one is lost or was never started
    #[arg(long)]
    new_cluster: bool,
    /// Grow the server whose `serve --data` is this directory into the described hosts, as the one
    /// with `node = 1`. Its settings are added to the description
    #[arg(long, value_name = "DIR", conflicts_with_all = ["new_cluster", "passphrase_file"])]
    adopt: Option<PathBuf>,
    #[command(flatten)]
    certificates: ProvisionerArgs,
}

/// What the files of every host depend on, besides the description.
struct Shared {
    session_key: String,
    may_form: bool,
    retiring_peers: Vec<String>,
    moved: Option<NonZeroU32>,
    takeover: Option<String>,
}

/// Reads the description and the state, after adding to them the server that is being adopted.
fn open(args: &SetupArgs) -> Result<(String, Site, PathBuf, State)> {
    let invalid = || format!("invalid description in {}", args.file.display());
    let mut text = files::read(&args.file)?;
    let adoption = args.adopt.as_deref().map(Adoption::read).transpose()?;
    if let Some(adoption) = &adoption {
        ensure!(
            State::read(&args.out)?.previous.is_none(),
            "{} already has an installation; omit --adopt, or choose a new --out",
            args.out.display()
        );
        text = adoption.complete(&text).with_context(invalid)?;
    }
    let site = Site::parse(&text).with_context(invalid)?;
    check::files(&site).with_context(invalid)?;
    let out = prepare(&args.out)?;
    let mut state = State::read(&out)?;
    if let Some(adoption) = adoption {
        adoption.import_credentials(&out)?;
        state.adopt(adoption::NODE, &adoption.script())?;
        let file = args.file.canonicalize()?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        write(file.parent().unwrap_or(&out), &name, &text, 0o600)?;
        output::line(&format!("Added the server's settings to {}.", args.file.display()))?;
    }
    Ok((text, site, out, state))
}

/// Runs `platbook setup`.
pub fn run(args: &SetupArgs) -> Result<()> {
    // Prometheus and deployment tools read some of these files. Each is created with its own mode.
    private::allow_public_files();
    let (text, mut site, out, mut state) = open(args)?;
    let inherits_public_site = audience::decide(&mut site, state.previous.as_ref(), &out)?;
    let previous = state.previous.as_ref().map(|record| record.formation.clone());
    let formation = formation::decide(previous.as_ref(), state.progress, &request(&site, args))?;
    let revoked = site.access.get("revoked").and_then(|revoked| revoked.get("ids")).cloned();
    let revoked = revoked.map(Value::try_into).transpose()?.unwrap_or_default();
    let mut ca = Provisioner::open(&out.join("ca"), &args.certificates, revoked)?;
    scripts::disable(&out)?;
    state.follow_move(&formation)?;
    state.write(&site, &formation, inherits_public_site)?;
    let shared = Shared {
        session_key: session_key(&out.join("ca/session.key"))?,
        may_form: formation.may_form,
        retiring_peers: state.retiring_peers()?,
        moved: formation.moved,
        takeover: state.takeover()?,
    };
    for host in site.hosts.keys() {
        write_host(&site, host, &out.join("hosts").join(host), &mut ca, &shared)?;
    }
    prune::removed_processes(&site, &out)?;
    let admin = out.join("admin");
    ca.provide(&admin, &Holder::of_role(Role::Operator, "admin"), &[])?;
    let admin = admin.to_str().context("the path of --out is not UTF-8")?;
    write_toml(&out, "admin.toml", &config::administrator(&site, admin))?;
    let prometheus = out.join("prometheus");
    ca.provide(&prometheus, &permissions::client(&site, "metrics"), &[])?;
    write(&prometheus, "prometheus.yml", &config::prometheus(&site), 0o644)?;
    write(&prometheus, "alarms.yml", &platbook_health::alarms_file(), 0o644)?;
    scripts::write_all(&site, &out)?;
    warn(&site, &args.file, &text)?;
    if inherits_public_site {
        output::line(
            "Note: anyone can still browse and sign up. In [console], set `members` to close the \
             site, or `public_site = true` to confirm that.",
        )?;
    }
    if previous.is_some_and(|it| it.may_form) && !formation.may_form && !state.progress.has_formed {
        output::line(
            "Warning: the nodes now only join an existing cluster. If it has never been started, \
             pass --new-cluster.",
        )?;
    }
    output::line(&format!("Certificates: {} issued, {} kept.", ca.issued, ca.kept))?;
    output::line(&next_step(&site, &state.retiring()?, &args.out))
}

fn request(site: &Site, args: &SetupArgs) -> Request {
    let nodes = site.hosts.iter().filter_map(|(name, host)| Some((host.node?, name.clone())));
    Request {
        nodes: nodes.collect(),
        joining: site.hosts.values().filter(|host| host.join).filter_map(|it| it.node).collect(),
        restores: site.restore.is_some(),
        is_new_cluster: args.new_cluster,
    }
}

fn warn(site: &Site, file: &Path, text: &str) -> Result<()> {
    if site.count(Service::Node) < 3 {
        output::line("Warning: with fewer than three nodes, losing one stops the store.")?;
    }
    if site.count(Service::Backup) == 0 {
        output::line("Warning: no host runs a backup.")?;
    }
    let is_on_disk =
        |service| site.count(service) > 0 && site.irreplaceable_directory(service).is_some();
    if is_on_disk(Service::Alerts) && site.text(Service::Alerts, "backup_dir").is_none() {
        output::line(
            "Warning: a lost disk would destroy the accounts, notes and saved searches; set \
             `backup_dir` in [alerts].",
        )?;
    }
    if is_on_disk(Service::Warehouse) && !site.is_enabled(Service::Warehouse, "off_host") {
        output::line(
            "Warning: the history may be lost with its host; in [warehouse], set `to` to a bucket, \
             or to a network file system with `off_host = true`.",
        )?;
    }
    let is_shared = fs::metadata(file)?.mode() & 0o044 != 0;
    if is_shared && let Some(key) = secrets::find(&Value::Table(text.parse()?)) {
        let file = file.display();
        output::line(&format!("Warning: others can read `{key}` in {file}; use `chmod 600`."))?;
    }
    Ok(())
}

fn next_step(site: &Site, retiring: &[String], out: &Path) -> String {
    let path = |name| out.join(name).display().to_string();
    let deploy = path("deploy.sh");
    if !retiring.is_empty() {
        format!("Removed: {}.\nApply the change with {}.", retiring.join(" "), path("retire.sh"))
    } else if site.restore.is_some() {
        format!("Start the store with {deploy}, and fill it with {}.", path("restore.sh"))
    } else {
        format!("Install with {deploy}, and administer with --config {}.", path("admin.toml"))
    }
}

/// Creates the output directory and returns its absolute path.
fn prepare(out: &Path) -> Result<PathBuf> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(out);
    created.with_context(|| format!("creating {}", out.display()))?;
    // Certificates of a second CA would cut a running installation in two.
    ensure!(
        out.join("ca/ca.key").exists() || fs::read_dir(out)?.next().is_none(),
        "{} is not empty and has no ca/ca.key; restore the key, or choose another directory",
        out.display()
    );
    Ok(out.canonicalize()?)
}

/// Reads or creates the key that all consoles share. A new key would sign every user out.
fn session_key(path: &Path) -> Result<String> {
    if !path.exists() {
        files::create(path, STANDARD.encode(rand::random::<[u8; 32]>()).as_bytes(), 0o600)?;
    }
    files::read(path)
}

fn write_host(
    site: &Site,
    name: &str,
    dir: &Path,
    ca: &mut Provisioner,
    shared: &Shared,
) -> Result<()> {
    let host = &site.hosts[name];
    let has_moved = host.node.is_some() && host.node == shared.moved;
    let mut names = vec![name.to_string()];
    names.extend_from_slice(&host.aliases);
    for &service in &host.run {
        let own = dir.join(service.name());
        ca.provide(&own, &permissions::of_process(site, service, name), &names)?;
        let mut file = config::process(site, service, name, &shared.session_key);
        if service == Service::Node {
            if has_moved {
                set(&mut file, &["node", "readdress"], true);
            }
            write_node(site, name, &own, file, shared)?;
        } else {
            write_toml(&own, "platbook.toml", &file)?;
        }
        let unit = format!("{HEADER}{}", systemd::unit(site, service, name));
        write(dir, &format!("platbook-{service}.service"), &unit, 0o644)?;
    }
    if site.restoring_host() == Some(name) {
        ca.provide(&dir.join(RESTORE), &permissions::client(site, RESTORE), &[])?;
        write_toml(&dir.join(RESTORE), "platbook.toml", &config::restore(site, name))?;
    }
    write_toml(dir, "access.toml", &config::access(site, |client| ca.id_of(Role::Client, client)))?;
    let services = host.run.iter().map(|service| service.name()).collect::<Vec<_>>().join(" ");
    match shared.takeover.as_ref().filter(|_| has_moved) {
        Some(script) => write(dir, state::TAKEOVER, script, 0o644)?,
        None => state::remove(&dir.join(state::TAKEOVER))?,
    }
    write(dir, "install.sh", &scripts::installer(site, &services), 0o755)?;
    output::line(&format!("{name}  {services}"))
}

fn write_node(site: &Site, host: &str, dir: &Path, file: Table, shared: &Shared) -> Result<()> {
    let own = site.peer(host);
    // If every host is replaced at once, only the removed nodes can admit the new ones.
    let all = site.peers().into_iter().chain(shared.retiring_peers.iter().cloned());
    let others = all.filter(|peer| Some(peer) != own.as_ref()).collect();
    let member = config::with_peers(file.clone(), others);
    if shared.may_form {
        write_toml(dir, MEMBER_FILE, &member)?;
        write_toml(dir, "platbook.toml", &config::with_peers(file, site.peers()))
    } else {
        state::remove(&dir.join(MEMBER_FILE))?;
        write_toml(dir, "platbook.toml", &member)
    }
}

/// Writes a file that only its owner can read, because settings may contain passwords.
fn write_toml(dir: &Path, name: &str, table: &Table) -> Result<()> {
    write(dir, name, &format!("{HEADER}{}", toml::to_string_pretty(table)?), 0o600)
}

fn write(dir: &Path, name: &str, text: &str, mode: u32) -> Result<()> {
    files::replace(dir, &[(name, text.as_bytes(), mode)])
}

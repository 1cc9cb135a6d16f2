//! The flags and the configuration file.
//!
//! The file is that of `--config`, or else the one that the last start saved. Flags override it. A
//! forgotten flag therefore never ends the backup or a feed.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use platbook_installation::Service;
use platbook_parser::Zone;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::{directory, https, memory};
use crate::certs::files;
use crate::setup::set;

pub(super) const FILE: &str = "serve.toml";
const HTTPS_PORT: u16 = 443;
/// Keys that connect and protect the processes, or that move data out of the backup's reach.
const RESERVED_KEYS: &str = "access advertise at auth bearer_file data database id insecure listen \
                             members nodes peers router routers tls to warehouse";

/// Marks an error that a restart cannot fix.
#[derive(Debug)]
pub struct InvalidSettings;

impl fmt::Display for InvalidSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid settings")
    }
}

/// The table `[serve]`. No flag has a default value, which would replace the saved one.
#[derive(clap::Args, Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    /// Address of the one public port [default: 127.0.0.1:8083, or port 443 with --domain]
    #[arg(long, value_name = "ADDR")]
    pub(super) listen: Option<SocketAddr>,
    /// DNS name at which members reach this server. By default, it gets a certificate from
    /// Let's Encrypt, whose subscriber agreement you thereby accept
    #[arg(long, value_name = "NAME")]
    pub(super) domain: Option<String>,
    /// ACME directory of another certificate authority
    #[arg(long, value_name = "URL")]
    pub(super) acme_directory: Option<String>,
    /// PEM file with the CAs that verify --acme-directory [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub(super) acme_ca: Option<String>,
    /// Use the certificate chain in this PEM file, which is reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(super) certificate: Option<String>,
    /// PEM file with the private key of --certificate [default: the same file]
    #[arg(long, value_name = "FILE")]
    pub(super) certificate_key: Option<String>,
    /// Serve plain HTTP, by default on loopback, to a proxy that provides HTTPS for --domain
    #[arg(long)]
    pub(super) behind_proxy: bool,
    /// Email addresses and domains, such as `@example.com`, that need no invitation
    #[arg(long, value_name = "EMAIL|@DOMAIN", value_delimiter = ',')]
    pub(super) members: Vec<String>,
    /// Make the member with this address an administrator; repeatable
    #[arg(long, value_name = "EMAIL", value_delimiter = ',')]
    pub(super) administrator: Vec<String>,
    /// Email relay, such as `smtps://HOST`. Other users can see a command line, so give a URL with
    /// a password in the variable [default: files in the data directory]
    #[arg(long, value_name = "URL", env = "PLATBOOK_SERVE_SMTP")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    pub(super) smtp: Option<String>,
    /// Sender address of the emails [default: platbook@DOMAIN]
    #[arg(long, value_name = "ADDRESS")]
    pub(super) from: Option<String>,
    /// Location of the backup: a bucket, or a directory on another machine's disk
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
    pub(super) backup: Option<String>,
    /// Ingest listings from this SQS queue; the table `[ingest]` has its other settings
    #[arg(long, value_name = "URL")]
    pub(super) queue: Option<String>,
    /// Copy listings from this RESO Web API; the table `[pull]` has its other settings
    #[arg(long, value_name = "URL", hide_default_value = true)]
    pub(super) pull: Option<String>,
    /// Memory budget of all processes together, in MiB; at least 2048 [default: 4096]
    #[arg(long, value_name = "MIB")]
    pub(super) memory_mib: Option<u32>,
    /// Time zone of daily statistics and of timestamps without an offset, such as
    /// `America/New_York`
    #[arg(long, value_name = "NAME", env = "PLATBOOK_TIME_ZONE")]
    pub(super) time_zone: Option<String>,
    /// Further queues and pulled sources, by name.
    #[arg(skip)]
    #[serde(skip_serializing)]
    pub(super) sources: Table,
}

/// Omits the values, which include passwords.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").finish_non_exhaustive()
    }
}

impl Settings {
    pub(super) fn listen(&self) -> SocketAddr {
        self.listen.unwrap_or(match self.domain {
            Some(_) if !self.behind_proxy => (Ipv6Addr::UNSPECIFIED, HTTPS_PORT).into(),
            _ => (Ipv4Addr::LOCALHOST, Service::Console.default_port()).into(),
        })
    }

    pub(super) fn public_url(&self) -> String {
        let port = if self.behind_proxy { HTTPS_PORT } else { self.listen().port() };
        match (&self.domain, port) {
            (Some(domain), HTTPS_PORT) => format!("https://{domain}"),
            (Some(domain), port) => format!("https://{domain}:{port}"),
            (None, _) => format!("http://{}", self.listen()),
        }
    }

    pub(super) fn memory_mib(&self) -> u32 {
        self.memory_mib.unwrap_or(memory::DEFAULT_MIB)
    }

    fn check(&self) -> Result<()> {
        let listen = self.listen();
        ensure!(listen.port() != 0, "--listen needs a fixed port, because links contain it");
        if let Some(domain) = &self.domain {
            ensure!(
                domain.split('.').all(is_plain_name),
                "invalid --domain {domain:?}: use a DNS name without a scheme or a port"
            );
        } else {
            ensure!(listen.ip().is_loopback(), "--listen {listen} needs --domain, for HTTPS");
        }
        https::check(self)?;
        let least = memory::MIB_MIN;
        ensure!(self.memory_mib() >= least, "--memory-mib must be at least {least}");
        if let Some(Err(error)) = self.time_zone.as_deref().map(str::parse::<Zone>) {
            bail!("invalid --time-zone: {error}");
        }
        Ok(())
    }

    /// Makes the paths independent of the working directory, which later starts do not share.
    fn with_absolute_paths(mut self) -> Result<Settings> {
        let absolute = |path: &str| std::path::absolute(path).map(|it| it.display().to_string());
        if let Some(backup) = self.backup.as_mut().filter(|backup| !backup.contains("://")) {
            *backup = absolute(backup).context("invalid --backup")?;
        }
        if let Some(path) = self.smtp.as_ref().and_then(|url| url.strip_prefix("maildir:")) {
            self.smtp = Some(format!("maildir:{}", absolute(path).context("invalid --smtp")?));
        }
        https::make_paths_absolute(&mut self)?;
        Ok(self)
    }
}

/// Returns whether `name` is safe in a URL and as a file name.
pub(super) fn is_plain_name(name: &str) -> bool {
    (1..64).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

/// Returns the settings, and the whole configuration file with the flags applied.
pub(super) fn read(
    dir: &Path,
    flags: &Settings,
    config: Option<&Path>,
) -> Result<(Settings, Table)> {
    let path = dir.join(FILE);
    let saved = if path.try_exists()? { load(&path)? } else { Table::new() };
    combine(saved, config.map(load).transpose()?, &flags.clone().with_absolute_paths()?)
}

fn combine(saved: Table, config: Option<Table>, flags: &Settings) -> Result<(Settings, Table)> {
    let mut file = config.map_or(saved, |mut config| {
        // The other keys have already become the values of their flags.
        if let Some(Value::Table(serve)) = config.get_mut("serve") {
            serve.retain(|key, _| key == "sources");
        }
        config
    });
    https::switch(&mut file, flags);
    for (key, value) in Table::try_from(flags)? {
        if value != Value::Boolean(false) && value != Value::Array(Vec::new()) {
            set(&mut file, &["serve", &key], value);
        }
    }
    let serve = file.get("serve").cloned().unwrap_or(Table::new().into());
    let settings: Settings = serve.try_into().context("in [serve]")?;
    settings.check()?;
    check_tables(&mut file)?;
    Ok((settings, file))
}

fn check_tables(file: &mut Table) -> Result<()> {
    normalize(file).context("at the top level")?;
    for (name, value) in file.iter_mut() {
        let Value::Table(table) = value else { continue };
        if Service::ALL.iter().any(|it| it.name() == name && *it != Service::Kafka) {
            normalize(table).with_context(|| format!("in [{name}]"))?;
        } else {
            ensure!(name == "serve" || name == "fields", "this server does not use [{name}]");
        }
    }
    Ok(())
}

/// Spells the keys of a process with `_`, so that they replace defaults, and refuses reserved ones.
pub(super) fn normalize(table: &mut Table) -> Result<()> {
    for (key, value) in std::mem::take(table) {
        let key = key.replace('-', "_");
        let is_reserved = !value.is_table() && RESERVED_KEYS.split(' ').any(|it| it == key);
        ensure!(
            !is_reserved,
            "remove `{key}`: addresses, access and locations follow from [serve]"
        );
        table.insert(key, value);
    }
    Ok(())
}

fn load(path: &Path) -> Result<Table> {
    let text = files::read(path)?;
    // The parser's own message quotes the line, which may contain a password.
    text.parse().map_err(|error: toml::de::Error| {
        let line = error.span().map_or(1, |span| text[..span.start].split('\n').count());
        anyhow!("{} is not TOML: line {line}: {}", path.display(), error.message())
    })
}

/// Saves the configuration. A file with the same meaning is kept, along with its comments.
pub(super) fn save(dir: &Path, file: &Table) -> Result<()> {
    if load(&dir.join(FILE)).is_ok_and(|saved| saved == *file) {
        return Ok(());
    }
    directory::write(dir, FILE, &toml::to_string_pretty(file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRIVATE: &str = "[serve]\nmembers = ['@example.com']\nmemory_mib = 3000";

    #[test]
    fn a_flag_replaces_its_saved_value_and_keeps_the_others() {
        let flags = Settings { memory_mib: Some(5_000), ..Settings::default() };
        let (_, file) = combine(PRIVATE.parse().unwrap(), None, &flags).unwrap();
        assert_eq!(file, PRIVATE.replace("3000", "5000").parse().unwrap());
    }

    #[test]
    fn a_mistake_is_refused_by_name() {
        for (text, expected) in [
            ("[serve]\nmember = ['@example.com']", "unknown field `member`"),
            ("[serve]\nlisten = '0.0.0.0:80'", "--domain"),
            ("[serve]\ndomain = 'https://example.com'", "invalid --domain"),
            ("[serve]\nmemory_mib = 100", "at least 2048"),
            ("[serve]\ntime_zone = 'Seattle'", "invalid --time-zone"),
            ("[router]\nauth = false", "in [router]: remove `auth`"),
            ("bearer-file = 'a'", "remove `bearer_file`"),
            ("[kafka]", "does not use [kafka]"),
        ] {
            let error = combine(text.parse().unwrap(), None, &Settings::default()).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }
}

//! Parses and validates the description of an installation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use platbook_installation::{Installation, Part, Service};
use serde::Deserialize;
use toml::{Table, Value};

/// Keys that follow from the hosts, or that would turn off authentication.
const RESERVED_KEYS: [&str; 11] = [
    "id",
    "listen",
    "advertise",
    "peers",
    "member",
    "part",
    "tls",
    "access",
    "auth",
    "insecure",
    "bearer_file",
];

/// The description of an installation.
#[derive(Debug, Deserialize)]
pub(super) struct Site {
    /// By DNS name or IPv4 address.
    pub(super) hosts: BTreeMap<String, Host>,
    #[serde(default)]
    ports: BTreeMap<Service, NonZeroU16>,
    /// Top-level keys of every configuration file.
    #[serde(default)]
    pub(super) common: Table,
    /// Additions to the access file.
    #[serde(default)]
    pub(super) access: Table,
    /// Keys of the restore command. While they are present, only nodes and routers run.
    pub(super) restore: Option<Table>,
    /// The key `public_site` of `[console]`, which is no setting of the console itself.
    #[serde(skip)]
    pub(super) is_public: Option<bool>,
    #[serde(flatten)]
    settings: BTreeMap<Service, Table>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Host {
    /// The ID of the host's storage node. It is explicit so that edits never renumber a node.
    pub(super) node: Option<NonZeroU32>,
    pub(super) zone: Option<String>,
    /// States that the cluster existed before this node was added.
    #[serde(default)]
    pub(super) join: bool,
    #[serde(default)]
    pub(super) run: BTreeSet<Service>,
    /// Further names in the host's certificates, such as that of a load balancer.
    #[serde(default)]
    pub(super) aliases: Vec<String>,
    bind: Option<IpAddr>,
}

impl Site {
    pub(super) fn parse(text: &str) -> Result<Site> {
        let mut site: Site = toml::from_str(text)?;
        for host in site.hosts.values_mut().filter(|host| host.node.is_some()) {
            host.run.insert(Service::Node);
        }
        for table in site.settings.values_mut().chain([&mut site.common]).chain(&mut site.restore) {
            let entries = std::mem::take(table).into_iter();
            *table = entries.map(|(key, value)| (key.replace('-', "_"), value)).collect();
            if let Some(key) = RESERVED_KEYS.iter().find(|key| table.contains_key(**key)) {
                bail!("remove `{key}`: addresses and credentials follow from [hosts] and [ports]");
            }
        }
        site.take_public_site()?;
        site.check_hosts()?;
        site.check_services()?;
        site.check_sql()?;
        site.check_restore()?;
        Ok(site)
    }

    fn take_public_site(&mut self) -> Result<()> {
        let console = self.settings.get_mut(&Service::Console);
        let Some(value) = console.and_then(|keys| keys.remove("public_site")) else {
            return Ok(());
        };
        let is_public = value.as_bool().context("`public_site` must be true or false")?;
        ensure!(
            !is_public || (self.has_sign_in() && !self.has_members()),
            "`public_site` needs `sign_in` or `oidc_issuer`, and excludes `members`"
        );
        self.is_public = Some(is_public);
        Ok(())
    }

    /// Closes the site to everyone but its administrators and the people whom they invite.
    pub(super) fn admit_only_invited(&mut self) {
        let console = self.settings.entry(Service::Console).or_default();
        console.insert("members".to_string(), vec!["invited"].into());
    }

    fn check_hosts(&self) -> Result<()> {
        let mut ids = BTreeSet::new();
        for (name, host) in &self.hosts {
            for name in host.aliases.iter().chain([name]) {
                // Names become paths, shell words and names of group members.
                let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
                ensure!(
                    starts_well && is_plain(name, ".-"),
                    "invalid host {name:?}: use a DNS name or an IPv4 address, without a port"
                );
            }
            ensure!(name.len() <= 64, "host {name} exceeds 64 characters; use its address");
            ensure!(!host.run.is_empty(), "host {name} runs nothing; set `node` or `run`");
            if host.run.contains(&Service::Node) {
                let id = host.node.with_context(|| format!("host {name} needs `node = ID`"))?;
                ensure!(ids.insert(id), "two hosts have `node = {id}`; IDs must be unique");
            }
            let mut ports = BTreeSet::new();
            for port in host.run.iter().map(|service| self.port(*service)) {
                ensure!(ports.insert(port), "host {name} uses port {port} twice; change [ports]");
            }
        }
        ensure!(!ids.is_empty(), "no host has a node; give one `node = 1`");
        ensure!(self.count(Service::Router) > 0, "no host runs a router; add it to a `run` list");
        Ok(())
    }

    fn check_services(&self) -> Result<()> {
        for (service, replicas, key) in [
            (Service::Ingest, 1, "queue_url"),
            (Service::Backup, 1, "to"),
            (Service::Kafka, 1, "brokers"),
            (Service::Alerts, 2, "database"),
            (Service::Alerts, 2, "smtp"),
            (Service::Warehouse, 2, "to"),
        ] {
            let when = if replicas > 1 { " to run on several hosts" } else { "" };
            ensure!(
                self.count(service) < replicas || self.setting(service, key).is_some(),
                "[{service}] needs `{key}`{when}"
            );
        }
        let has = |key| self.setting(Service::Pull, key).is_some();
        ensure!(
            self.count(Service::Pull) == 0 || has("url") || has("preset"),
            "[pull] needs `url` or `preset`"
        );
        let pullers = self.hosts_of(Service::Pull);
        ensure!(
            self.text(Service::Pull, "photos").is_none_or(is_bucket)
                || pullers.len() <= 1
                    && self.hosts_of(Service::Console).iter().all(|host| pullers.contains(host)),
            "several hosts use the photos of [pull], so `photos` must be s3://BUCKET/PREFIX"
        );
        for &service in self.settings.keys() {
            ensure!(self.count(service) > 0, "no host runs {service}; add it to a `run` list");
            for path in self.directories(service) {
                check_directory(path, service.name())?;
            }
            ensure!(
                self.count(service) == 1 || self.text(service, "to").is_none_or(is_bucket),
                "[{service}] runs on several hosts, so `to` must be s3://BUCKET/PREFIX"
            );
        }
        if self.has_sign_in() {
            ensure!(self.count(Service::Alerts) > 0, "sign-in needs a host that runs alerts");
            let url = self.text(Service::Console, "public_url");
            ensure!(url.is_some(), "[console] needs `public_url` for sign-in");
        }
        Ok(())
    }

    fn check_sql(&self) -> Result<()> {
        ensure!(
            self.relayed_sql().is_none()
                || self.hosts_of(Service::Sql) == self.hosts_of(Service::Console),
            "with `sql_server` in [console], sql and the console must run on the same hosts"
        );
        for host in self.hosts_of(Service::Sql) {
            let tables = self.tables(Service::Sql, host).with_context(|| {
                format!("sql on {host} needs the warehouse on that host or in a bucket, or `at`")
            })?;
            if !is_bucket(&tables) {
                check_directory(&tables, "sql")?;
            }
        }
        Ok(())
    }

    fn check_restore(&self) -> Result<()> {
        let Some(restore) = &self.restore else { return Ok(()) };
        let from = restore.get("from").and_then(Value::as_str).context("[restore] needs `from`")?;
        let to = self.text(Service::Backup, "to");
        let to = to.context("[restore] runs on the backup's host; add backup to a `run` list")?;
        if !is_bucket(from) {
            check_directory(from, "restore")?;
        }
        ensure!(
            Path::new(from) != Path::new(to),
            "a restored cluster cannot continue the old backup; change `to` in [backup]"
        );
        Ok(())
    }

    /// Returns the host that runs the restore, which is one that can reach the backups.
    pub(super) fn restoring_host(&self) -> Option<&str> {
        self.restore.as_ref().and(self.hosts_of(Service::Backup).first().copied())
    }

    /// Returns the location of the warehouse's tables, if `reader` can reach them from `host`.
    pub(super) fn tables(&self, reader: Service, host: &str) -> Option<String> {
        if let (Service::Sql, Some(at)) = (reader, self.text(Service::Sql, "at")) {
            return Some(at.to_string());
        }
        let to = self.text(Service::Warehouse, "to");
        let to = to.map_or(Service::Warehouse.state_dir(), str::to_string);
        (is_bucket(&to) || self.hosts[host].run.contains(&Service::Warehouse)).then_some(to)
    }

    /// Returns the directory of the warehouse's tables, if the service reads it.
    pub(super) fn local_tables(&self, service: Service, host: &str) -> Option<String> {
        let is_reader = matches!(service, Service::Console | Service::Sql);
        self.tables(service, host).filter(|tables| is_reader && !is_bucket(tables))
    }

    /// Returns the directory whose contents the service cannot rebuild from the store.
    pub(super) fn irreplaceable_directory(&self, service: Service) -> Option<String> {
        let or_default = |key| self.text(service, key).map_or(service.state_dir(), str::to_string);
        let location = match service {
            Service::Alerts if self.setting(service, "database").is_none() => or_default("data"),
            Service::Warehouse | Service::Backup => or_default("to"),
            Service::Pull => self.text(service, "photos")?.to_string(),
            _ => return None,
        };
        Some(location).filter(|location| !is_bucket(location))
    }

    pub(super) fn has_members(&self) -> bool {
        self.setting(Service::Console, "members").is_some()
    }

    pub(super) fn has_sign_in(&self) -> bool {
        self.has_members()
            || self.is_enabled(Service::Console, "sign_in")
            || self.setting(Service::Console, "oidc_issuer").is_some()
    }

    pub(super) fn settings(&self, service: Service) -> Table {
        self.settings.get(&service).cloned().unwrap_or_default()
    }

    fn setting(&self, service: Service, key: &str) -> Option<&Value> {
        self.settings.get(&service)?.get(key)
    }

    pub(super) fn text(&self, service: Service, key: &str) -> Option<&str> {
        self.setting(service, key)?.as_str()
    }

    pub(super) fn is_enabled(&self, service: Service, key: &str) -> bool {
        self.setting(service, key).and_then(Value::as_bool).unwrap_or(false)
    }

    /// Returns the directories that the description tells a service to write.
    pub(super) fn directories(&self, service: Service) -> Vec<&str> {
        let paths = ["data", "to", "backup_dir"].map(|key| self.text(service, key));
        let photos = self.text(service, "photos").filter(|_| service == Service::Pull);
        let maildir = self.text(service, "smtp").and_then(|url| url.strip_prefix("maildir:"));
        let paths = paths.into_iter().flatten().chain(maildir).chain(photos);
        paths.filter(|path| !is_bucket(path)).collect()
    }

    /// Returns every process, as its service and host.
    pub(super) fn processes(&self) -> Vec<(Service, &str)> {
        let mut all = Vec::new();
        for (name, host) in &self.hosts {
            all.extend(host.run.iter().map(|service| (*service, name.as_str())));
        }
        all.sort_unstable();
        all
    }

    /// Returns the processes with their addresses. Replicas are named after their hosts.
    pub(super) fn installation(&self) -> Installation {
        let part = |(service, host): (Service, &str)| {
            let suffix = if self.count(service) > 1 { format!("-{host}") } else { String::new() };
            Part {
                name: format!("{service}{suffix}"),
                service,
                address: self.address(service, host),
            }
        };
        let parts = self.processes().into_iter().map(part).collect();
        Installation::secured(Path::new(Service::STATE_ROOT), parts)
    }

    pub(super) fn hosts_of(&self, service: Service) -> Vec<&str> {
        let hosts = self.hosts.iter().filter(|(_, host)| host.run.contains(&service));
        hosts.map(|(name, _)| name.as_str()).collect()
    }

    pub(super) fn host_of_node(&self, id: NonZeroU32) -> Option<&str> {
        self.hosts.iter().find(|(_, host)| host.node == Some(id)).map(|(name, _)| name.as_str())
    }

    /// Returns the loopback address of the SQL server, if the console's public port leads to it.
    pub(super) fn relayed_sql(&self) -> Option<SocketAddr> {
        self.text(Service::Console, "sql_server")?.parse().ok()
    }

    pub(super) fn count(&self, service: Service) -> usize {
        self.hosts_of(service).len()
    }

    /// Returns the node of a host as `ID=ADDRESS`.
    pub(super) fn peer(&self, host: &str) -> Option<String> {
        Some(format!("{}={}", self.hosts[host].node?, self.address(Service::Node, host)))
    }

    pub(super) fn peers(&self) -> Vec<String> {
        self.hosts.keys().filter_map(|host| self.peer(host)).collect()
    }

    pub(super) fn port(&self, service: Service) -> u16 {
        self.ports.get(&service).map_or(service.default_port(), |port| port.get())
    }

    pub(super) fn address(&self, service: Service, host: &str) -> String {
        format!("{host}:{}", self.port(service))
    }

    pub(super) fn url(&self, service: Service, host: &str) -> String {
        format!("https://{}", self.address(service, host))
    }

    /// Returns the address that a host's servers listen on.
    pub(super) fn bind(&self, host: &str) -> IpAddr {
        let named = if host == "localhost" { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
        self.hosts[host].bind.or(host.parse().ok()).unwrap_or(named.into())
    }
}

pub(super) fn is_bucket(location: &str) -> bool {
    location.starts_with("s3://")
}

/// Directories become words of units and scripts.
fn check_directory(path: &str, table: &str) -> Result<()> {
    ensure!(
        path.starts_with('/') && is_plain(path, "/.-_"),
        "invalid directory {path:?} in [{table}]: use an absolute path of letters, digits, `.`, \
         `-` and `_`"
    );
    Ok(())
}

fn is_plain(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

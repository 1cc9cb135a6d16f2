//! The processes of an installation: their names, addresses and directories.
//!
//! | Preset | Used by | Processes are configured by |
//! |---|---|---|
//! | [`Installation::secured`] | `serve`, `setup` | Files, which `setup`'s generator writes |
//! | [`Installation::local`] | `dev` | [`Installation::arguments`] |
//! | [`Installation::on_free_ports`] | The demo, tests | [`Installation::arguments`] |

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use crate::{Error, Program, Service, free_addresses};

/// The router's address, at which commands look for it by default.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8080";
/// Credentials for the AWS SDK; the local queue accepts any.
const CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "local"),
    ("AWS_SECRET_ACCESS_KEY", "local"),
    ("AWS_REGION", "us-east-1"),
];

/// One process of an installation.
#[derive(Clone, Debug)]
pub struct Part {
    /// The name of the service, followed by `-SUFFIX` if there can be several.
    pub name: String,
    /// The command that it runs.
    pub service: Service,
    /// Where it listens, as `host:port`.
    pub address: String,
}

impl Part {
    /// Describes the only process of a service.
    pub fn only(service: Service, address: String) -> Part {
        Part { name: service.name().to_string(), service, address }
    }
}

/// Says which processes an installation has, and how they reach each other.
#[derive(Clone, Debug)]
pub struct Installation {
    /// Holds a subdirectory for each process that has data.
    pub dir: PathBuf,
    /// The processes.
    pub parts: Vec<Part>,
    /// The address of the local queue, if there is one.
    pub queue: Option<String>,
    /// The address at which others reach each node. It differs from the node's own behind a proxy.
    pub advertised: Vec<String>,
    /// The number of shards of a new store, or `None` for the nodes' default.
    pub shards: Option<u32>,
    /// A directory with a certificate for each part of the store, under the part's name.
    pub tls: Option<PathBuf>,
    scheme: &'static str,
}

impl Installation {
    /// Describes a production installation, whose processes all require TLS.
    pub fn secured(dir: &Path, parts: Vec<Part>) -> Installation {
        Installation {
            dir: dir.to_owned(),
            parts,
            queue: None,
            advertised: Vec::new(),
            shards: None,
            tls: None,
            scheme: "https",
        }
    }

    /// Describes a store that serves plain HTTP, with a local queue and its ingester.
    pub fn local(dir: &Path, nodes: Vec<String>, [router, queue, ingest]: [String; 3]) -> Self {
        let node = |(address, id): (&String, u32)| Part {
            name: format!("node-{id}"),
            service: Service::Node,
            address: address.clone(),
        };
        let mut parts: Vec<Part> = nodes.iter().zip(1..).map(node).collect();
        parts.extend([Part::only(Service::Router, router), Part::only(Service::Ingest, ingest)]);
        Installation {
            queue: Some(queue),
            advertised: nodes,
            scheme: "http",
            ..Installation::secured(dir, parts)
        }
    }

    /// Like [`Installation::local`], on any free ports except that of a given `router`.
    pub fn on_free_ports(dir: &Path, nodes: usize, router: Option<String>) -> Result<Self, Error> {
        let mut free = free_addresses(nodes + 3)?;
        let servers = [router.unwrap_or_else(|| free.remove(0)), free.remove(0), free.remove(0)];
        free.truncate(nodes);
        Ok(Installation::local(dir, free, servers))
    }

    /// Adds a service to a local installation. If people call it, its port lies as far above
    /// `base_port` as its default does above the router's, unless that port is taken.
    pub fn add(&mut self, service: Service, base_port: u16) -> Result<(), Error> {
        let offset = service.default_port().checked_sub(Service::Router.default_port());
        // These two serve only metrics, and leave their usual ports to copies that a user starts.
        let offset = offset.filter(|_| !service.has_location());
        let port = offset.and_then(|offset| base_port.checked_add(offset));
        let address = match port.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            Some(port) => format!("127.0.0.1:{port}"),
            None => free_addresses(1)?.remove(0),
        };
        self.parts.push(Part::only(service, address));
        Ok(())
    }

    /// Returns the processes of a service.
    pub fn parts_of(&self, service: Service) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(move |part| part.service == service)
    }

    /// Returns the process with the given name.
    ///
    /// # Panics
    ///
    /// Panics if there is none.
    pub fn part(&self, name: &str) -> &Part {
        let found = self.parts.iter().find(|part| part.name == name);
        found.unwrap_or_else(|| panic!("the installation has no process {name}"))
    }

    /// Returns the address of a [part](Installation::part).
    pub fn address(&self, name: &str) -> String {
        self.part(name).address.clone()
    }

    /// Returns the URL of a [part](Installation::part).
    pub fn url(&self, name: &str) -> String {
        let Part { service, address, .. } = self.part(name);
        let scheme = if *service == Service::Sql { "postgresql" } else { self.scheme };
        format!("{scheme}://{address}")
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Returns what a user needs of a service, if the installation has it: the directory that it
    /// writes, or else its URL.
    pub fn place(&self, service: Service) -> Option<String> {
        let name = &self.parts_of(service).next()?.name;
        Some(if service.has_location() { self.path(name) } else { self.url(name) })
    }

    /// Returns `NAME=URL` for the selected processes, except the nodes, which a router reports.
    pub fn monitors(&self, is_selected: impl Fn(&Part) -> bool) -> Vec<String> {
        let parts = self.parts.iter().filter(|part| part.service != Service::Node);
        let pair = |part: &Part| format!("{}={}", part.name, self.url(&part.name));
        parts.filter(|part| is_selected(part)).map(pair).collect()
    }

    /// Returns the URL of the local queue.
    ///
    /// # Panics
    ///
    /// Panics if the installation is not local.
    pub fn queue_url(&self) -> String {
        format!("http://{}/000000000000/listings", self.queue_address())
    }

    /// Returns the address of the local queue, and panics like [`Installation::queue_url`].
    pub fn queue_address(&self) -> &str {
        self.queue.as_deref().expect("the installation is local")
    }

    /// Returns the arguments of `platbook` that run the local queue.
    pub fn queue_arguments(&self) -> Vec<OsString> {
        let words = ["feed", "serve", "--listen", self.queue_address(), "--data"];
        words.into_iter().map(Into::into).chain([self.dir.join("feed").into()]).collect()
    }

    /// Returns the arguments of `platbook` that run a part of a local installation.
    pub fn arguments(&self, part: &Part) -> Vec<OsString> {
        let Part { name, service, address } = part;
        let mut words: Vec<OsString> = vec![service.name().into()];
        let mut flag = |name: &str, value: OsString| words.extend([name.into(), value]);
        flag("--listen", address.into());
        let data = || self.dir.join(name).into_os_string();
        match service {
            Service::Node => {
                let at = self.parts_of(*service).take_while(|node| node.name != *name).count();
                let peers = self.advertised.iter().zip(1..).map(|(at, id)| format!("{id}={at}"));
                flag("--id", (at + 1).to_string().into());
                flag("--advertise", self.advertised[at].clone().into());
                flag("--peers", peers.collect::<Vec<_>>().join(",").into());
                flag("--data", data());
            }
            Service::Router => flag("--nodes", self.advertised.join(",").into()),
            Service::Ingest => {
                let scheme = if self.tls.is_some() { "https" } else { self.scheme };
                flag("--router", format!("{scheme}://{}", self.address("router")).into());
                flag("--queue-url", self.queue_url().into());
            }
            Service::Search | Service::Comps | Service::Alerts => flag("--data", data()),
            Service::Warehouse => flag("--warehouse", data()),
            Service::Backup => flag("--to", data()),
            Service::Console => flag("--uploads", self.dir.join("uploads").into()),
            Service::Pull | Service::Kafka | Service::Sql => {}
        }
        if !matches!(service, Service::Node | Service::Router | Service::Ingest) {
            flag("--router", self.url("router").into());
        } else if let Some(dir) = &self.tls {
            flag("--tls", dir.join(name).into());
        }
        let shards = self.shards.filter(|_| *service == Service::Node);
        words.extend(shards.map(|shards| format!("--shards={shards}").into()));
        words.extend(self.parts.iter().flat_map(|peer| self.link(*service, peer)).map(Into::into));
        words
    }

    /// Returns the flags with which one service uses another.
    fn link(&self, service: Service, Part { name, service: peer, .. }: &Part) -> Vec<String> {
        let url = self.url(name);
        let monitor = format!("--monitor={name}={url}");
        match (service, peer) {
            (Service::Console, Service::Warehouse) => {
                vec![monitor, format!("--warehouse={}", self.path(name))]
            }
            (Service::Console, Service::Backup | Service::Ingest) => vec![monitor],
            (Service::Console, Service::Search | Service::Comps | Service::Alerts)
            | (Service::Alerts, Service::Comps) => vec![format!("--{name}={url}")],
            (Service::Alerts, Service::Console) => {
                vec![format!("--listing-page={url}/listing/{{id}}")]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the command that runs a part of the store from `binary`.
    pub fn program(&self, binary: &Path, part: &Part) -> Program {
        self.command(binary, &part.name, self.arguments(part))
    }

    /// Returns the command that runs the local queue from `binary`, with further `flags`.
    pub fn queue_program(&self, binary: &Path, flags: &[String]) -> Program {
        let args = self.queue_arguments().into_iter().chain(flags.iter().map(Into::into));
        self.command(binary, "feed", args.collect())
    }

    fn command(&self, binary: &Path, name: &str, args: Vec<OsString>) -> Program {
        let env = CREDENTIALS.map(|(name, value)| (name.to_string(), value.to_string())).to_vec();
        let logs = self.dir.join("logs");
        Program { name: name.to_string(), binary: binary.to_owned(), args, env, logs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(installation: &Installation, name: &str) -> String {
        let words = installation.arguments(installation.part(name));
        words.join(" ".as_ref()).to_string_lossy().into_owned()
    }

    fn example() -> Installation {
        let nodes = vec!["n:1".to_string(), "n:2".to_string()];
        Installation::local(Path::new("/d"), nodes, ["r:1", "q:1", "i:1"].map(String::from))
    }

    #[test]
    fn the_store_is_reached_at_its_advertised_addresses_and_with_its_certificates() {
        let mut installation = example();
        installation.advertised[1] = "proxy:2".to_string();
        installation.tls = Some("/k".into());
        assert_eq!(
            line(&installation, "node-2"),
            "node --listen n:2 --id 2 --advertise proxy:2 --peers 1=n:1,2=proxy:2 \
             --data /d/node-2 --tls /k/node-2"
        );
        assert!(line(&installation, "router").contains("--nodes n:1,proxy:2"));
        assert!(line(&installation, "ingest").contains("--router https://r:1"));
    }

    #[test]
    fn a_service_is_linked_only_to_those_that_the_installation_has() {
        let mut installation = example();
        let services = [Service::Search, Service::Warehouse, Service::Console];
        installation.parts.extend(services.map(|one| Part::only(one, format!("{one}:1"))));
        assert_eq!(
            line(&installation, "console"),
            "console --listen console:1 --uploads /d/uploads --router http://r:1 \
             --monitor=ingest=http://i:1 --search=http://search:1 \
             --monitor=warehouse=http://warehouse:1 --warehouse=/d/warehouse"
        );
    }
}

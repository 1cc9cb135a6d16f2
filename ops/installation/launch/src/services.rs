//! Configures the services of `platbook dev` and `platbook demo` for the supervisor. A service
//! whose program is not installed is reported and skipped.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use platbook_program::output;
use tokio::process::Command;

use crate::serve::discovery;
use crate::siblings::{ALERTS, BACKUP, COMPS, CONSOLE, SEARCH, Sibling, WAREHOUSE};
use crate::supervisor::Supervisor;

/// A service that consumes the change stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[allow(missing_docs, reason = "comments on variants would become help")]
pub enum Service {
    Search,
    Alerts,
    Warehouse,
    Console,
    Comps,
    /// Started only by the demo.
    #[value(skip)]
    Backup,
}

impl Service {
    /// The start order.
    const ALL: [Service; 6] = [
        Service::Search,
        Service::Comps,
        Service::Alerts,
        Service::Warehouse,
        Service::Backup,
        Service::Console,
    ];

    fn program(self) -> Sibling {
        match self {
            Service::Search => SEARCH,
            Service::Alerts => ALERTS,
            Service::Warehouse => WAREHOUSE,
            Service::Console => CONSOLE,
            Service::Backup => BACKUP,
            Service::Comps => COMPS,
        }
    }

    /// How far the preferred port lies above the router's, or `None` for a service that exposes
    /// only probes and metrics.
    fn port_offset(self) -> Option<u16> {
        match self {
            Service::Search => Some(1),
            Service::Alerts => Some(2),
            Service::Console => Some(3),
            Service::Warehouse | Service::Backup => None,
            Service::Comps => Some(8),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Service::Search => "search",
            Service::Alerts => "alerts",
            Service::Warehouse => "warehouse",
            Service::Console => "console",
            Service::Backup => "backup",
            Service::Comps => "comps",
        }
    }
}

/// The router's port from which the services' default ports follow.
pub const DEFAULT_BASE_PORT: u16 = 8080;
/// The router's address, at which commands look for it by default.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8080";
/// Leaves the store time to stop too, within the ten seconds that a command has after a signal.
const STOP_MAX: Duration = Duration::from_secs(3);

/// The street map that a visitor can choose. Nothing is loaded from it before that.
const OFFERED_TILES: (&str, &str) =
    ("PLATBOOK_CONSOLE_OFFER_TILES", "https://tile.openstreetmap.org/{z}/{x}/{y}.png");

/// The running services. Dropping this kills them; each resumes from its checkpoint on restart.
pub struct Services {
    /// Restarts them, as long as it is polled.
    pub supervisor: Supervisor,
    running: Vec<Running>,
    /// The reason a service was skipped, if any was.
    pub missing: Option<String>,
}

struct Running {
    service: Service,
    /// `http://HOST:PORT`, or the output directory.
    place: String,
    /// The address of the probes and metrics, as `host:port`.
    address: String,
}

/// Options for starting the services.
pub struct Plan<'a> {
    /// The router's address, as `host:port`.
    pub router: &'a str,
    /// The ingester's metrics address, for the console's operations page.
    pub ingest: &'a str,
    /// The directory for service data and logs.
    pub dir: &'a Path,
    /// The services to omit.
    pub without: &'a [Service],
    /// The number of seconds for which the alerts service coalesces changes to a listing.
    pub wait: Option<u64>,
    /// The configuration file, which holds the field mapping.
    pub config: Option<&'a Path>,
    /// The services prefer the ports just above this one.
    pub base_port: u16,
    /// A line for the top of the console's pages.
    pub notice: Option<&'a str>,
}

impl Services {
    /// Starts every installed service that `plan` does not exclude.
    pub fn start(plan: &Plan<'_>) -> anyhow::Result<Services> {
        let supervisor = Supervisor::new(plan.dir);
        let mut services = Services { supervisor, running: Vec::new(), missing: None };
        // Services refer to each other, so all addresses are chosen before any service starts.
        let mut programs = Vec::new();
        let mut addresses = Vec::new();
        for service in Service::ALL {
            if plan.without.contains(&service) {
                continue;
            }
            let program = service.program();
            match program.find() {
                Ok(path) => {
                    programs.push((service, path));
                    let port = service.port_offset().and_then(|by| plan.base_port.checked_add(by));
                    addresses.push((service, address(port.unwrap_or(0))?));
                }
                Err(missing) => services.missing = Some(missing.to_string()),
            }
        }
        let mut commands = Vec::new();
        for (service, program) in programs {
            let (running, command) = Services::configure(service, &program, plan, &addresses);
            services.running.push(running);
            commands.push((service.name().to_string(), command));
        }
        services.supervisor.start(commands)?;
        Ok(services)
    }

    fn configure(
        service: Service,
        program: &Path,
        plan: &Plan<'_>,
        addresses: &[(Service, String)],
    ) -> (Running, Command) {
        let dir = plan.dir.join(service.name());
        let mut place = dir.display().to_string();
        let mut command = Command::new(program);
        command.arg(format!("--router=http://{}", plan.router));
        command.envs(plan.config.map(|path| ("PLATBOOK_CONFIG", path)));
        let mut own_address = String::new();
        for (peer, address) in addresses {
            if *peer == service {
                own_address.clone_from(address);
            }
            command.args(peer_flags(service, *peer, address, plan.dir));
            if *peer == service && !matches!(service, Service::Warehouse | Service::Backup) {
                place = format!("http://{address}");
            }
        }
        match service {
            Service::Search | Service::Comps => command.arg("--data").arg(dir),
            Service::Alerts => {
                command.args(plan.wait.map(|wait| format!("--wait={wait}"))).arg("--data").arg(dir)
            }
            Service::Warehouse => command.args(["--every", "5", "--warehouse"]).arg(dir),
            Service::Backup => command.args(["--every", "5", "--to"]).arg(dir),
            Service::Console => {
                if std::env::var_os(OFFERED_TILES.0).is_none() {
                    command.env(OFFERED_TILES.0, OFFERED_TILES.1);
                }
                command.args(plan.notice.map(|text| format!("--notice={text}")));
                command.arg("--uploads").arg(plan.dir.join("uploads"));
                command.arg("--operator").arg(format!("--monitor=ingest=http://{}", plan.ingest))
            }
        };
        (Running { service, place, address: own_address }, command)
    }

    /// Returns an error with the last log line if a service has exited.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.supervisor.poll();
        self.running.iter().try_for_each(|one| self.supervisor.check(one.service.name(), 1))
    }

    /// Lets the services drain, for which the store must still run.
    pub async fn stop(self) {
        self.supervisor.stop(STOP_MAX).await;
    }

    /// Returns a service's URL or directory; `None` if it does not run.
    pub fn place(&self, service: Service) -> Option<&str> {
        let running = self.running.iter().find(|running| running.service == service);
        running.map(|running| running.place.as_str())
    }

    /// Returns the address at which each running service serves its metrics.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.running.iter().map(|running| running.address.as_str())
    }

    /// Prints the variables that point commands at these services, the router and the ingester.
    pub fn print_variables(&self, router: &str, ingest: &str) -> anyhow::Result<()> {
        output::line("For `doctor` and `explain` to check these services:")?;
        output::line(&format!("    export PLATBOOK_MONITOR={}", self.monitor(ingest)))?;
        if !matches!(discovery::find(), Ok(None)) {
            output::line("Commands use this machine's production server, unless you first run:")?;
        } else if router != DEFAULT_LISTEN {
            output::line("Commands use the default addresses, unless you first run:")?;
        } else {
            return Ok(());
        }
        output::line(&format!("    export PLATBOOK_ROUTER=http://{router}"))?;
        let variables = [(Service::Search, "PLATBOOK_SEARCH"), (Service::Comps, "PLATBOOK_COMPS")];
        for (service, variable) in variables {
            if let Some(url) = self.place(service) {
                output::line(&format!("    export {variable}={url}"))?;
            }
        }
        Ok(())
    }

    /// Returns the value of `--monitor` that names the services and the ingester at `ingest`.
    fn monitor(&self, ingest: &str) -> String {
        let services =
            self.running.iter().map(|running| (running.service.name(), running.address.as_str()));
        let all = services.chain([("ingest", ingest)]);
        all.map(|(name, address)| format!("{name}=http://{address}")).collect::<Vec<_>>().join(",")
    }

    /// Returns one line per service with its name and its URL or directory.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.running
            .iter()
            .map(|Running { service, place, .. }| format!("{:<10} {place}", service.name()))
    }
}

/// Returns the flags that connect `service` to `peer`, which listens on `address`.
fn peer_flags(service: Service, peer: Service, address: &str, dir: &Path) -> Vec<String> {
    let name = peer.name();
    let monitor = format!("--monitor={name}=http://{address}");
    match (service, peer) {
        _ if service == peer => vec![format!("--listen={address}")],
        (Service::Console, Service::Warehouse) => {
            vec![monitor, format!("--warehouse={}", dir.join(name).display())]
        }
        (Service::Console, Service::Backup) => vec![monitor],
        (Service::Console, _) | (Service::Alerts, Service::Comps) => {
            vec![format!("--{name}=http://{address}")]
        }
        (Service::Alerts, Service::Console) => {
            vec![format!("--listing-page=http://{address}/listing/{{id}}")]
        }
        _ => Vec::new(),
    }
}

/// Returns a loopback address with `port`, or with a free port if that one is in use.
fn address(port: u16) -> anyhow::Result<String> {
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    let listener = bind(port).or_else(|_| bind(0)).context("finding a free port")?;
    Ok(listener.local_addr()?.to_string())
}

//! Runs the services of `platbook dev` and `platbook demo`, and lets commands find them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use platbook_installation::{Installation, Service};
use platbook_program::output;
use platbook_program::sibling::Missing;
use tokio::process::Command;

use crate::announcement::Announcement;
use crate::siblings;
use crate::supervisor::Supervisor;

/// The services that a local installation can have, in the order in which they are listed.
pub const ALL: [Service; 6] = [
    Service::Search,
    Service::Comps,
    Service::Alerts,
    Service::Warehouse,
    Service::Backup,
    Service::Console,
];
/// Leaves the store time to stop too, within the ten seconds that a command has after a signal.
const STOP_MAX: Duration = Duration::from_secs(3);

/// The street map that a visitor can choose. Nothing is loaded from it before that.
const OFFERED_TILES: (&str, &str) =
    ("PLATBOOK_CONSOLE_OFFER_TILES", "https://tile.openstreetmap.org/{z}/{x}/{y}.png");

/// The services of a local installation. Dropping this kills them; each resumes from its
/// checkpoint on restart.
pub struct Services {
    /// Restarts them, as long as it is polled.
    pub supervisor: Supervisor,
    installation: Installation,
    running: Vec<Service>,
    announcement: Announcement,
}

/// What `dev` and the demo set differently.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The number of seconds for which the alerts service coalesces changes to a listing.
    pub wait: Option<u64>,
    /// The configuration file, which holds the field mapping.
    pub config: Option<&'a Path>,
    /// A line for the top of the console's pages.
    pub notice: Option<&'a str>,
}

/// Returns the executable of a service.
pub fn program(service: Service) -> Result<PathBuf, Missing> {
    siblings::of(service).expect("the service is not part of the store").find()
}

impl Services {
    /// Announces the store of `installation`, which has no services yet.
    pub fn of(installation: &Installation) -> Services {
        let mut announcement = Announcement::default();
        announcement.publish(installation);
        let supervisor = Supervisor::new(&installation.dir);
        Services {
            supervisor,
            installation: installation.clone(),
            running: Vec::new(),
            announcement,
        }
    }

    /// Chooses the addresses of `services`, preferably just above `base_port`. Services refer to
    /// each other, so this must be done for all before any starts.
    pub fn plan(&mut self, services: &[Service], base_port: u16) -> anyhow::Result<()> {
        services.iter().try_for_each(|service| self.installation.add(*service, base_port))?;
        self.announcement.publish(&self.installation);
        Ok(())
    }

    /// Starts those of `services` that are planned.
    pub fn start(&mut self, services: &[Service], options: Options<'_>) -> anyhow::Result<()> {
        let parts = self.installation.parts.iter().filter(|part| services.contains(&part.service));
        let mut commands = Vec::new();
        for part in parts.clone() {
            let mut command = Command::new(program(part.service)?);
            // The first word is the subcommand of `platbook` that would run this program.
            command.args(&self.installation.arguments(part)[1..]);
            configure(&mut command, part.service, options);
            commands.push((part.name.clone(), command));
        }
        self.supervisor.start(commands)?;
        self.running.extend(parts.map(|part| part.service));
        Ok(())
    }

    /// Returns an error with the last log line if a service has exited.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.supervisor.poll();
        self.running.iter().try_for_each(|service| self.supervisor.check(service.name(), 1))
    }

    /// Lets the services drain, for which the store must still run.
    pub async fn stop(self) {
        self.supervisor.stop(STOP_MAX).await;
    }

    /// Returns the store and the planned services.
    pub fn installation(&self) -> &Installation {
        &self.installation
    }

    /// Returns a service's URL or directory; `None` if it does not run.
    pub fn place(&self, service: Service) -> Option<String> {
        self.installation.place(service).filter(|_| self.running.contains(&service))
    }

    /// Returns the address at which each running service serves its metrics.
    pub fn addresses(&self) -> impl Iterator<Item = String> {
        self.running.iter().map(|service| self.installation.address(service.name()))
    }

    /// Prints one line per planned service with its name and its URL or directory.
    pub fn print_places(&self) -> anyhow::Result<()> {
        let line = |service: Service| {
            Some(format!("{:<10} {}", service.name(), self.installation.place(service)?))
        };
        ALL.into_iter().filter_map(line).try_for_each(|line| output::line(&line))
    }

    /// Prints the variables that select this installation among several.
    pub fn print_variables(&self) -> anyhow::Result<()> {
        output::line(if matches!(crate::serve::discovery::find(), Ok(None)) {
            "Commands find this installation by themselves. Beside another one, first run:"
        } else {
            "Commands use this machine's production server, unless you first run:"
        })?;
        let monitors = self.installation.monitors(|part| part.service != Service::Router);
        output::line(&format!("    export PLATBOOK_MONITOR={}", monitors.join(",")))?;
        for service in [Service::Router, Service::Search, Service::Comps] {
            if let Some(url) = self.installation.place(service) {
                let name = service.name().to_uppercase();
                output::line(&format!("    export PLATBOOK_{name}={url}"))?;
            }
        }
        Ok(())
    }
}

/// Adds the settings that suit development.
fn configure(command: &mut Command, service: Service, options: Options<'_>) {
    command.envs(options.config.map(|path| ("PLATBOOK_CONFIG", path)));
    match service {
        Service::Alerts => command.args(options.wait.map(|wait| format!("--wait={wait}"))),
        Service::Warehouse | Service::Backup => command.args(["--every", "5"]),
        Service::Console => {
            if std::env::var_os(OFFERED_TILES.0).is_none() {
                command.env(OFFERED_TILES.0, OFFERED_TILES.1);
            }
            command.args(options.notice.map(|text| format!("--notice={text}"))).arg("--operator")
        }
        _ => command,
    };
}

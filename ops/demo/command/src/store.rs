//! The demo's store: nodes, a router, a queue and an ingester, each a child process.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use platbook_installation::process::{ready, stop_store};
use platbook_installation::{Error, Installation, Part, Process, Service};
use platbook_program::screen::Screen;

/// How long a killed process stays down, so that the user can observe the outage.
const RESTART_DELAY: Duration = Duration::from_secs(20);

/// The running processes. Dropping this kills them.
pub(crate) struct Store {
    pub(crate) nodes: Vec<Process>,
    /// The ingester, the router and the queue, which stop in that order.
    servers: [Process; 3],
    /// The address of each node and then of each server.
    addresses: Vec<String>,
    down_since: BTreeMap<usize, Instant>,
}

impl Store {
    /// Starts the processes, and waits until they are ready.
    pub(crate) async fn start(
        installation: &Installation,
        queue_flags: &[String],
    ) -> anyhow::Result<Store> {
        let binary = std::env::current_exe().context("locating the current executable")?;
        let start = |part: &Part| Process::start(installation.program(&binary, part));
        let nodes = installation.parts_of(Service::Node).map(start).collect::<Result<_, _>>()?;
        let queue = Process::start(installation.queue_program(&binary, queue_flags))?;
        let router = start(installation.part("router"))?;
        let servers = [start(installation.part("ingest"))?, router, queue];
        let mut addresses = installation.advertised.clone();
        addresses.extend(["ingest", "router"].map(|name| installation.address(name)));
        addresses.push(installation.queue_address().to_string());
        let mut store = Store { nodes, servers, addresses, down_since: BTreeMap::new() };
        store.ready().await?;
        Ok(store)
    }

    /// Waits until every process is ready. Fails immediately on a process that has exited.
    pub(crate) async fn ready(&mut self) -> Result<(), Error> {
        // The ingester comes last, because it is not ready while another process is missing.
        let (nodes, servers) = self.addresses.split_at(self.nodes.len());
        let servers = self.servers.iter_mut().zip(servers).rev();
        for (process, address) in self.nodes.iter_mut().zip(nodes).chain(servers) {
            ready(process, address).await?;
        }
        Ok(())
    }

    /// Returns an error if a process has exited, unless the demo has killed it.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        let all = self.nodes.iter_mut().chain(&mut self.servers);
        all.filter(|process| !process.is_killed()).try_for_each(Process::check)
    }

    /// Reports each process that has exited, and starts it again after a while.
    pub(crate) fn restart_exited(&mut self, screen: &mut Screen) -> Result<(), Error> {
        for (index, process) in self.nodes.iter_mut().chain(&mut self.servers).enumerate() {
            if process.check().is_ok() {
                continue;
            }
            let since = self.down_since.entry(index).or_insert_with(|| {
                let delay = RESTART_DELAY.as_secs();
                screen.say(&format!("{} exited; restarting it in {delay} s", process.name()));
                Instant::now()
            });
            if since.elapsed() >= RESTART_DELAY {
                self.down_since.remove(&index);
                process.start_again()?;
                screen.say(&format!("restarted {} as process {}", process.name(), process.pid()));
            }
        }
        Ok(())
    }

    /// Shuts every process down gracefully.
    pub(crate) async fn stop(mut self) -> Result<(), Error> {
        stop_store(self.servers.each_mut(), &mut self.nodes).await
    }
}

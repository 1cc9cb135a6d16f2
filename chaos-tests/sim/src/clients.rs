//! Runs all clients on one simulated host.
//!
//! In every step, the network visits each link for each host, so its cost grows with the cube of
//! their number. No fault singles out a client, and each still has its own connections.

use std::pin::Pin;

use tokio::sync::mpsc;
use turmoil::Sim;

/// Maximum number of clients that start in one step.
const STARTS_MAX: usize = 64;

/// The host of the clients.
pub(crate) struct Clients(mpsc::Sender<Pin<Box<dyn Future<Output = ()>>>>);

impl Clients {
    pub(crate) fn host(sim: &mut Sim<'_>) -> Clients {
        let (sender, mut starts) = mpsc::channel(STARTS_MAX);
        sim.client("clients", async move {
            while let Some(client) = starts.recv().await {
                // The panic hook reports a client that fails.
                tokio::task::spawn_local(client);
            }
            Ok(())
        });
        Clients(sender)
    }

    /// Starts a client in the next step.
    pub(crate) fn start(&self, client: impl Future<Output = ()> + 'static) {
        self.0.try_send(Box::pin(client)).expect("few clients start at once");
    }
}

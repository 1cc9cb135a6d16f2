//! The network between the processes of a cluster. Each direction can be cut separately.
//!
//! Every node advertises the address of a [`proxy`] in front of it. The proxy finds the
//! connecting process in the kernel's tables ([`caller`]), so it can treat each pair of processes
//! and each direction separately, without root. A direction that is cut buffers its bytes, like a
//! network that drops packets: neither side is notified, and after the repair the bytes arrive
//! late.

pub mod caller;
pub mod proxy;

use std::collections::HashMap;
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;

use tokio::sync::watch;

/// The process at one end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// A storage node, identified by its index.
    Node(usize),
    /// The router.
    Router,
}

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// Whether traffic is blocked.
    pub is_cut: bool,
    /// The added latency.
    pub delay: Duration,
}

/// All directed links. Clones share them.
#[derive(Clone, Debug)]
pub struct Links {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    pids: RwLock<HashMap<u32, Endpoint>>,
    flows: RwLock<HashMap<(Endpoint, Endpoint), Flow>>,
    /// Signals every change to `flows`.
    changed: watch::Sender<u64>,
}

impl Default for Links {
    fn default() -> Links {
        let (changed, _) = watch::channel(0);
        let (pids, flows) = (RwLock::default(), RwLock::default());
        Links { inner: Arc::new(Inner { pids, flows, changed }) }
    }
}

impl Links {
    /// Associates a process id with an endpoint.
    pub fn set_pid(&self, endpoint: Endpoint, pid: u32) {
        let mut pids = self.inner.pids.write().unwrap_or_else(|e| e.into_inner());
        pids.retain(|_, known| *known != endpoint);
        pids.insert(pid, endpoint);
    }

    /// Sets the state of one direction of a link.
    pub fn set(&self, from: Endpoint, to: Endpoint, flow: Flow) {
        let mut flows = self.inner.flows.write().unwrap_or_else(|e| e.into_inner());
        flows.insert((from, to), flow);
        drop(flows);
        self.inner.changed.send_modify(|version| *version += 1);
    }

    /// Cuts both directions between two processes.
    pub fn cut(&self, a: Endpoint, b: Endpoint) {
        let cut = Flow { is_cut: true, ..Flow::default() };
        self.set(a, b, cut);
        self.set(b, a, cut);
    }

    /// Removes all partitions and delays.
    pub fn heal(&self) {
        self.inner.flows.write().unwrap_or_else(|e| e.into_inner()).clear();
        self.inner.changed.send_modify(|version| *version += 1);
    }

    fn flow(&self, from: Endpoint, to: Endpoint) -> Flow {
        let flows = self.inner.flows.read().unwrap_or_else(|e| e.into_inner());
        flows.get(&(from, to)).copied().unwrap_or_default()
    }

    fn pids(&self) -> RwLockReadGuard<'_, HashMap<u32, Endpoint>> {
        self.inner.pids.read().unwrap_or_else(|e| e.into_inner())
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.inner.changed.subscribe()
    }

    /// Waits until the link is not cut, and returns its added latency.
    async fn pass(
        &self,
        from: Endpoint,
        to: Endpoint,
        changes: &mut watch::Receiver<u64>,
    ) -> Duration {
        loop {
            changes.borrow_and_update();
            let flow = self.flow(from, to);
            if !flow.is_cut {
                return flow.delay;
            }
            if changes.changed().await.is_err() {
                return Duration::ZERO;
            }
        }
    }
}

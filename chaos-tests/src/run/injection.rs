//! What a run injects. A [`Fault`] that the user names selects one or more of these.

use super::fault::Fault;

/// One kind of injection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Injection {
    /// The fault of this name.
    Named(Fault),
    /// A node runs for a tenth of the time, and must give up its leaderships.
    Starve,
    /// The clocks of most nodes are ahead, and the cluster must heal once they are corrected.
    MostClocks,
    /// The router is cut from a node until it has served every shard through another.
    Relay,
    /// A node's flushes hang until it cannot apply entries, and has given up its leaderships.
    StalledApplies,
}

impl Injection {
    /// Returns the injections that a fault selects in a cluster of this size, which the run may
    /// have started itself. They take turns.
    pub(super) fn selected_by(fault: Fault, nodes: usize, is_own: bool) -> Vec<Injection> {
        let named = Injection::Named(fault);
        match fault {
            Fault::Pause => vec![named, Injection::Starve],
            Fault::Clock if nodes > 1 => vec![named, Injection::MostClocks],
            Fault::RouterCut if nodes > 1 => vec![named, Injection::Relay],
            Fault::SlowDisk if nodes > 2 && is_own => vec![named, Injection::StalledApplies],
            _ => vec![named],
        }
    }
}

//! What a run injects. The released [`Fault`] cannot gain a variant, so it only selects from these.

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
}

impl Injection {
    /// Returns the injections that a fault selects in a cluster of this size. They take turns.
    pub(super) fn selected_by(fault: Fault, nodes: usize) -> Vec<Injection> {
        let named = Injection::Named(fault);
        match fault {
            Fault::Pause => vec![named, Injection::Starve],
            Fault::Clock if nodes > 1 => vec![named, Injection::MostClocks],
            _ => vec![named],
        }
    }
}

//! Notices when the listings of a feed suddenly lose their prices, statuses, positions or display
//! flags. The ingester and `pull` show it what they have written; it never holds a listing back.
//!
//! These modules are pure:
//!
//! - `check` names what is checked, and `sample` applies the checks to one listing.
//! - `share` decides whether the share of listings that pass one check has fallen.
//! - `shape` holds the shares of a source, and `replica` reconciles them with the stored ones.
//! - `allowance` limits how much is sampled.
//!
//! `watch` connects them to the clock, the log and the metrics, and `stored` to the store.
//!
//! Independently of that, `hold` delays the start of either program in a new, empty cluster.

#![deny(missing_docs)]

mod allowance;
mod check;
mod hold;
mod replica;
mod sample;
mod shape;
mod share;
mod stored;
#[cfg(test)]
mod tests;
mod watch;

pub use hold::{Awaited, Hold, HoldError};
pub use sample::Effect;
pub use stored::{WatchError, accept, forget};
pub use watch::{Watch, queue_source};

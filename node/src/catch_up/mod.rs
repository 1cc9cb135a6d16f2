//! Reports whether replicas have caught up, and removes what keeps them from it.
//!
//! - [`report`] collects this node's part of the predicate behind *healthy*, and [`readiness`]
//!   derives `/readyz` from it.
//! - [`room`] decides whether a snapshot fits on the disk, and [`make_room`] gives up an outdated
//!   copy for it.
//! - [`blocked`] keeps the reasons for which repairs cannot proceed.

mod blocked;
mod make_room;
pub(crate) mod readiness;
pub(crate) mod report;
pub(crate) mod room;

use std::sync::atomic::AtomicBool;

pub(crate) use blocked::Obstacle;

/// The node's state for catching up.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// Whether all replicas have been current at some time since the process started.
    has_caught_up: AtomicBool,
    pub(crate) blocked: blocked::BlockedRepairs,
    reservations: room::Reservations,
    attempts: make_room::Attempts,
}

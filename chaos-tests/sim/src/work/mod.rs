//! The simulated workloads: concurrent clients ([`registers`]), queue ingestion ([`feed`]), a
//! change stream consumer ([`follower`]), writes that are hard to order ([`ordering`]), cached
//! reads ([`zip_reader`]), writes under wrong [`clocks`] and administrative operations ([`mover`]).

pub(crate) mod clocks;
pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod history;
pub(crate) mod mover;
pub(crate) mod ordering;
pub(crate) mod registers;
pub(crate) mod zip_reader;

use std::cell::Cell;
use std::rc::Rc;

/// The phase of the run, shared by all workloads.
#[derive(Clone, Default)]
pub(crate) struct Phase(Rc<Cell<u64>>);

impl Phase {
    /// Signals that all faults have ended, so requests must succeed again.
    pub(crate) fn heal(&self) {
        self.0.set(1);
    }

    /// Signals the workloads not to start new requests.
    pub(crate) fn finish(&self) {
        self.0.set(2);
    }

    /// Tells the workloads to stop.
    pub(crate) fn end(&self) {
        self.0.set(3);
    }

    pub(crate) fn is_healed(&self) -> bool {
        self.0.get() >= 1
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.get() >= 2
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.get() >= 3
    }
}

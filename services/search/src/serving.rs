//! The indexes that request handlers and probes can see.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::engine::Index;

const UNREADABLE: &str = "cannot read the indexes in the search engine; see the service log";

/// The purpose of an open index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The index serves searches.
    Live,
    /// The index is being built and will replace the live one.
    Pending,
}

/// The open index for each [`Role`]. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Serving(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    indexes: [Option<Index>; 2],
    is_unreadable: bool,
    awaits_restore: bool,
    startup: Startup,
}

/// How far an embedded index has come since the process started.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Startup {
    /// No embedded index is being updated.
    #[default]
    Idle,
    Replaying,
    /// The store has sent a resolved time, so the index has every change that it had missed.
    CaughtUp,
}

impl Serving {
    pub(crate) fn get(&self, role: Role) -> Option<Index> {
        self.state().indexes[role as usize].clone()
    }

    pub(crate) fn set(&self, role: Role, index: Option<Index>) {
        self.state().indexes[role as usize] = index;
    }

    /// Records the progress of an embedded index. Reopening it after an error is no setback.
    pub(crate) fn note(&self, reached: Startup) {
        let mut state = self.state();
        state.startup = state.startup.max(reached);
    }

    /// Records whether the latest poll of an external engine succeeded.
    pub(crate) fn set_readable(&self, is_readable: bool) {
        self.state().is_unreadable = !is_readable;
    }

    /// Returns the reason why this process cannot work with an external engine, if there is one.
    pub(crate) fn unreadable(&self) -> Option<String> {
        self.state().is_unreadable.then(|| UNREADABLE.to_string())
    }

    /// Records whether the live index belongs to a replaced cluster and has no successor yet.
    pub(crate) fn set_awaits_restore(&self, awaits_restore: bool) {
        self.state().awaits_restore = awaits_restore;
    }

    /// Returns an explanation while an index in an external engine waits for a restore.
    pub(crate) fn pending_restore(&self) -> Option<String> {
        let reason = "the cluster was replaced; an indexer builds a new index once `platbook \
                      restore` finishes or the new cluster has listings";
        self.state().awaits_restore.then(|| reason.to_string())
    }

    /// Returns the reason why searches should go elsewhere. An index that has caught up once stays
    /// ready when it lags, because each response states the time up to which it is complete.
    pub(crate) fn unready(&self) -> Option<String> {
        let state = self.state();
        let reason = match &state.indexes {
            _ if state.is_unreadable => UNREADABLE,
            [Some(live), _] if live.progress().is_format_1() => "the index is being rebuilt",
            [Some(_), _] if state.startup == Startup::Replaying => "the index is catching up",
            [Some(_), _] => return None,
            [None, Some(_)] => "the index is being built",
            [None, None] => "there is no index yet; check that an indexer runs, and see its log",
        };
        Some(reason.to_string())
    }

    /// Returns the live index, unless it has a format that is only replaced and never searched.
    pub(crate) fn searchable(&self) -> Option<Index> {
        self.get(Role::Live).filter(|live| !live.progress().is_format_1())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

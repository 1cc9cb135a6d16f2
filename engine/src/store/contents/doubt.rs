//! Tells a node that one of its replicas has contradicted itself, whichever read found that.

use std::sync::Arc;

use platbook_protocol::ShardId;
use tokio::sync::watch;

use crate::error::{CONTENTS, StoreError};
use crate::store::ShardStore;
use crate::store::key::Key;
use crate::store::layout::LayoutError;

/// The doubt about one replica. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Doubt {
    shard: ShardId,
    state: Arc<watch::Sender<State>>,
}

#[derive(Debug, Default)]
struct State {
    reason: Option<&'static str>,
    findings: u64,
    is_tolerated: bool,
}

impl ShardStore {
    /// Returns the doubt about a replica.
    pub fn doubt(&self) -> &Doubt {
        &self.inner.doubt
    }
}

impl Doubt {
    pub(in crate::store) fn new(shard: ShardId) -> Doubt {
        Doubt { shard, state: Arc::default() }
    }

    pub(in crate::store) fn raise(&self, reason: &'static str) {
        self.state.send_modify(|state| {
            state.reason = Some(reason);
            state.findings += 1;
        });
    }

    /// Raises the doubt and fails unless an audit has passed.
    pub(in crate::store) fn unless(
        &self,
        audited: Result<(), LayoutError>,
    ) -> Result<(), StoreError> {
        let Err(source) = audited else { return Ok(()) };
        self.raise(match source {
            LayoutError::Contradiction { what } => what,
            _ => "a value cannot be decoded",
        });
        let key = hex::encode(Key::State(self.shard).encode());
        Err(StoreError::Corrupt { what: CONTENTS, key, source })
    }

    pub(in crate::store) fn require(
        &self,
        holds: bool,
        what: &'static str,
    ) -> Result<(), StoreError> {
        self.unless(super::require(holds, what))
    }

    /// Returns the latest contradiction, unless the replica has been cleared since.
    pub fn reason(&self) -> Option<&'static str> {
        self.state.borrow().reason
    }

    /// Returns the number of contradictions so far.
    pub fn findings(&self) -> u64 {
        self.state.borrow().findings
    }

    /// Returns whether the replica must neither serve nor lead.
    pub fn withholds(&self) -> bool {
        let state = self.state.borrow();
        state.reason.is_some() && !state.is_tolerated
    }

    /// Lets the replica serve because no better one exists. Reads of the damage still fail.
    pub fn tolerate(&self, is_tolerated: bool) {
        self.state.send_modify(|state| state.is_tolerated = is_tolerated && state.reason.is_some());
    }

    /// Ends the doubt, unless there have been more than `findings` contradictions.
    pub fn clear(&self, findings: u64) {
        self.state.send_modify(|state| {
            if state.findings == findings {
                *state = State { findings, ..State::default() };
            }
        });
    }

    /// Waits until the replica is in doubt.
    pub async fn raised(&self) {
        // `self` keeps the channel open, so waiting cannot fail.
        let _ = self.state.subscribe().wait_for(|state| state.reason.is_some()).await;
    }
}

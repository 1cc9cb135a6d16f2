//! Records each event in the trace and immediately checks it against all invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::Hash;
use std::io::{BufWriter, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platbook_engine::store::Store;
use platbook_node::RaftObserver;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use xxhash_rust::xxh3::Xxh3Default;

use crate::copies::Copies;
use crate::invariants::{self, Invariant};
use crate::progress::Progress;
use crate::trace_event::{ReplicaKey, TraceEvent};
use crate::{story, world};

/// Maximum number of violations to retain. Any violation fails the run.
const KEPT_MAX: usize = 20;

/// The recorder of one run. Clones share it.
#[derive(Clone)]
pub(crate) struct Recorder {
    inner: Arc<Mutex<Inner>>,
    copies: Arc<Mutex<Copies>>,
}

struct Inner {
    trace: Xxh3Default,
    events: u64,
    file: Option<BufWriter<File>>,
    invariants: Vec<Box<dyn Invariant>>,
    /// `None` if log indexes can repeat.
    progress: Option<Progress>,
    violations: Vec<String>,
    /// Coverage counters for injected faults and observed conditions.
    reached: BTreeMap<String, u64>,
    /// The nodes that cannot apply entries. They ask their observer.
    stalled: BTreeSet<NodeId>,
}

impl Recorder {
    /// Creates a recorder that checks all invariants and writes each event as a line to `file`.
    pub(crate) fn new(nodes: u64, file: Option<File>) -> Recorder {
        let inner = Inner {
            trace: Xxh3Default::new(),
            events: 0,
            file: file.map(BufWriter::new),
            invariants: invariants::all(nodes),
            progress: Some(Progress::default()),
            violations: Vec::new(),
            reached: BTreeMap::new(),
            stalled: BTreeSet::new(),
        };
        Recorder { inner: Arc::new(Mutex::new(inner)), copies: Arc::default() }
    }

    /// Stops checking the invariants, for a run whose faults break their assumptions.
    pub(crate) fn forget_invariants(&self) {
        self.inner().invariants.clear();
        self.inner().progress = None;
    }

    pub(crate) fn copies(&self) -> MutexGuard<'_, Copies> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the lag that the trace proves for a replica at `at_ms`.
    pub(crate) fn lag_ms(&self, who: ReplicaKey, at_ms: u64) -> u64 {
        self.inner().progress.as_ref().map_or(0, |progress| progress.lag_ms(who, at_ms))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an event, and checks every invariant.
    pub(crate) fn take(&self, event: &TraceEvent) {
        let now_ms = world::now_ms();
        if event.is_notable() {
            story::tell(&event.to_string());
        }
        let mut inner = self.inner();
        inner.events += 1;
        (now_ms, event).hash(&mut inner.trace);
        if let Some(file) = &mut inner.file {
            writeln!(file, "{now_ms:>8} {event}").expect("the trace can be written");
        }
        if let Some(progress) = &mut inner.progress {
            progress.see(event, now_ms);
        }
        let mut found = Vec::new();
        for invariant in &mut inner.invariants {
            if let Err(what) = invariant.see(event) {
                found.push(format!("{}: {what}", invariant.name()));
            }
        }
        drop(inner);
        found.into_iter().for_each(|what| self.violated(what));
    }

    /// Records a violation.
    pub(crate) fn violated(&self, what: String) {
        story::tell(&format!("VIOLATED {what}"));
        let what = format!("at {} ms: {what}", world::now_ms());
        let mut inner = self.inner();
        if let Some(file) = &mut inner.file {
            // Ignore a write error so that the violation is still reported.
            let _ = writeln!(file, "VIOLATED {what}");
        }
        if inner.violations.len() < KEPT_MAX {
            inner.violations.push(what);
        }
    }

    /// Increments a coverage counter.
    pub(crate) fn reached(&self, what: &str) {
        *self.inner().reached.entry(what.to_string()).or_default() += 1;
    }

    pub(crate) fn set_stalled(&self, node: NodeId, is_stalled: bool) {
        let stalled = &mut self.inner().stalled;
        _ = if is_stalled { stalled.insert(node) } else { stalled.remove(&node) };
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.inner().violations.clone()
    }

    pub(crate) fn is_violated(&self) -> bool {
        !self.inner().violations.is_empty()
    }

    /// Flushes the trace, and returns the event count, the trace hash and the coverage counters.
    pub(crate) fn end(&self) -> (u64, u64, BTreeMap<String, u64>) {
        let mut inner = self.inner();
        if let Some(file) = &mut inner.file {
            file.flush().expect("the trace can be written");
        }
        (inner.events, inner.trace.digest(), inner.reached.clone())
    }
}

impl RaftObserver for Recorder {
    fn opens(&self, node: NodeId, store: &Store) {
        self.copies().on_open(node, store.clone());
    }

    fn stalls(&self, node: NodeId) -> bool {
        self.inner().stalled.contains(&node)
    }

    fn leads(&self, shard: ShardId, replica: ReplicaId, term: u64, last: u64) {
        self.take(&TraceEvent::Leads { who: (shard, replica), term, last });
    }

    fn trusts_lease(&self, shard: ShardId, replica: ReplicaId, term: u64) {
        self.reached("read by lease");
        self.take(&TraceEvent::TrustsLease { who: (shard, replica), term });
    }

    fn appends(&self, shard: ShardId, replica: ReplicaId, term: u64, index: u64, digest: u64) {
        self.take(&TraceEvent::Appends { who: (shard, replica), term, index, digest });
    }

    fn synced(&self, shard: ShardId, replica: ReplicaId, index: u64) {
        self.take(&TraceEvent::Synced { who: (shard, replica), index });
    }

    fn applies(&self, shard: ShardId, replica: ReplicaId, term: u64, index: u64, digest: u64) {
        self.take(&TraceEvent::Applies { who: (shard, replica), term, index, digest });
    }

    fn installs(&self, shard: ShardId, replica: ReplicaId, index: u64) {
        self.reached("snapshot installed");
        self.take(&TraceEvent::Installs { who: (shard, replica), index });
    }
}

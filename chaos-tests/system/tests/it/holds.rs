//! Tests group members that defer acknowledgement to commit many batches together.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::installation::{client, cluster, put};
use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_client::Token;
use platbook_client::changes::Change;
use platbook_client::group::{AckGuard, Batch, Group, GroupOptions, Handler};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The shard and sequence number of a change.
type ChangeKey = (u32, u64);

/// How many changes the group has not acknowledged.
async fn lag(group: &Group) -> u64 {
    let shown = group.show().await.expect("a response").expect("the group");
    shown["lag"].as_str().expect("a string").parse().expect("a number")
}

/// An in-memory table with atomic commits.
#[derive(Default)]
struct Table {
    /// Batches and changes that were delivered, committed or not.
    delivered: (usize, usize),
    /// The number of times each change was committed.
    changes: BTreeMap<ChangeKey, u32>,
    /// The last change of each shard, and the position after it.
    shards: BTreeMap<u32, (u64, Token)>,
}

impl Table {
    fn deliver(&mut self, batch: &Batch) {
        self.delivered.0 += 1;
        self.delivered.1 += batch.changes().count();
    }
}

/// Buffers changes and commits them when the threshold is reached.
struct Loader {
    table: Arc<Mutex<Table>>,
    threshold: usize,
    buffered: Vec<(Change, Token)>,
    holds: Vec<AckGuard>,
}

impl Loader {
    fn new(table: &Arc<Mutex<Table>>, threshold: usize) -> Loader {
        Loader { table: table.clone(), threshold, buffered: Vec::new(), holds: Vec::new() }
    }

    async fn commit(&mut self) {
        // Yield so that another member can take over before the commit.
        tokio::task::yield_now().await;
        let mut table = self.table.lock().expect("the lock is not poisoned");
        for (change, token) in self.buffered.drain(..) {
            let (shard, seq) = (change.shard.0, change.seq.0);
            if table.shards.get(&shard).is_none_or(|(last, _)| seq > *last) {
                *table.changes.entry((shard, seq)).or_default() += 1;
                table.shards.insert(shard, (seq, token));
            }
        }
        self.holds.drain(..).for_each(AckGuard::release);
    }
}

impl Handler for Loader {
    type Error = std::io::Error;

    async fn handle(&mut self, batch: Batch) -> Result<(), std::io::Error> {
        self.holds.push(batch.hold());
        self.table.lock().expect("the lock is not poisoned").deliver(&batch);
        self.buffered.extend(batch.changes().map(|change| (change.clone(), batch.token().clone())));
        if self.buffered.len() >= self.threshold {
            self.commit().await;
        }
        Ok(())
    }

    async fn positions(&mut self) -> Result<Vec<Token>, std::io::Error> {
        self.buffered.clear();
        self.holds.clear();
        let table = self.table.lock().expect("the lock is not poisoned");
        Ok(table.shards.values().map(|(_, token)| token.clone()).collect())
    }

    async fn finish(&mut self) -> Result<(), std::io::Error> {
        self.commit().await;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_acknowledged_before_it_is_committed() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let group = client.group("warehouse");
    group.create(&GroupOptions::new().from_now()).await.expect("creation succeeds");
    let table = Arc::new(Mutex::new(Table::default()));
    let buffered = async |batches: usize, changes: usize| {
        let all = async || match table.lock().expect("the lock is not poisoned").delivered {
            found if found.0 >= batches && found.1 >= changes => Ok(found.0),
            found => Err(format!("{found:?}")),
        };
        wait::until("they are delivered", TIMEOUT, all).await.expect("no timeout")
    };
    let stop = async {
        for number in 0..10 {
            put(&client, number, 1_000 + number).await;
        }
        let batches = buffered(0, 10).await;
        // A premature acknowledgement would have been sent before two more batches arrive.
        buffered(batches + 2, 10).await;
        assert_eq!(lag(&group).await, 10);
    };
    group.run_until(Loader::new(&table, usize::MAX), stop).await.expect("it stops");
    assert_eq!(lag(&group).await, 0, "shutdown commits the buffer");
    assert_eq!(table.lock().expect("the lock is not poisoned").changes.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_cancelled_before_a_commit_store_each_change_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let member =
        |name: &str| client.group("warehouse").member(name).session(Duration::from_secs(3));
    let groups = [member("a"), member("b")];
    groups[0].create(&GroupOptions::new().from_now()).await.expect("creation succeeds");
    let table = Arc::new(Mutex::new(Table::default()));
    let mut rng = StdRng::seed_from_u64(11);
    let mut written = 0;
    for round in 0..20 {
        let writing = async {
            for number in 0..12 {
                put(&client, number, 1_000 * (round + 1) + number).await;
            }
        };
        written += 12;
        let mut read = |group: &Group| {
            let alive = Duration::from_millis(rng.random_range(100..600));
            let (group, loader) = (group.clone(), Loader::new(&table, 8));
            async move { tokio::time::timeout(alive, group.run(loader)).await }
        };
        let (a, b, ()) = tokio::join!(read(&groups[0]), read(&groups[1]), writing);
        assert!(a.is_err() && b.is_err(), "a member exited early: {a:?} {b:?}");
    }
    let stored = || table.lock().expect("the lock is not poisoned").changes.len();
    let stop = async {
        let all = async || if stored() >= written { Ok(()) } else { Err(format!("{}", stored())) };
        wait::until("everything is stored", TIMEOUT, all).await.expect("no timeout");
    };
    groups[0].run_until(Loader::new(&table, 1), stop).await.expect("the member stops cleanly");
    assert_eq!(lag(&groups[0]).await, 0);
    let table = table.lock().expect("the lock is not poisoned");
    assert_eq!(table.changes.len(), written);
    let twice: Vec<_> = table.changes.iter().filter(|(_, times)| **times != 1).collect();
    assert!(twice.is_empty(), "more than once: {twice:?}");
}

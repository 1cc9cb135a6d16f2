//! The failures that every sink must survive.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::sleep;

use crate::trial::Trial;
use crate::{Fault, Kind, ProxyMode, Subject};

const LISTINGS: usize = 60;
/// The store sends a token every 1,000 rows, so the interrupted snapshot has a committed cursor.
const SNAPSHOT_LISTINGS: usize = 2_000;
const SNAPSHOT_ROWS_DELIVERED: usize = 1_300;
/// How long a fault lasts: several commit intervals.
const FAULT_DURATION: Duration = Duration::from_secs(3);
const LOG_LINES_SHOWN: usize = 30;

/// A failure that the suite injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The sink is killed repeatedly while it has uncommitted changes.
    Kill,
    /// A shard splits while the sink is running.
    Split,
    /// The log is trimmed during an outage of the sink, which causes a catch-up.
    TrimmedLog,
    /// A shard splits and the log is trimmed during the same outage.
    SplitAndTrimmedLog,
    /// After a split, an outage outlasts the log and the delete markers, which causes a snapshot.
    SplitAndExpiredMarkers,
    /// A shard splits and listings change while the sink reads its first snapshot.
    SplitDuringSnapshot,
    /// The cluster is replaced by one with older contents, first under the running sink and then
    /// during an outage.
    ReplacedCluster,
    /// The destination stalls, throttles and rejects writes, each for a few seconds.
    FaultyDestination,
    /// The destination is replaced by an older copy.
    RolledBackDestination,
}

/// Runs one scenario.
///
/// # Panics
///
/// Panics with the end of the sink's log if the sink does not conform. The test's directory is
/// kept in that case.
pub fn run<S: Subject>(scenario: Scenario) {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime can be created");
    let result = runtime.block_on(Box::pin(async {
        let mut trial = Trial::<S>::create(scenario, dir.path()).await?;
        trial.run(scenario).await
    }));
    if let Err(error) = result {
        let dir = dir.keep();
        let log = std::fs::read_to_string(dir.join("logs/sink.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
        panic!("{scenario:?}: {error:#}\nfiles are in {}; sink log:\n{tail}", dir.display());
    }
}

impl<S: Subject> Trial<S> {
    async fn run(&mut self, scenario: Scenario) -> Result<()> {
        if scenario != Scenario::SplitDuringSnapshot {
            self.load(LISTINGS).await?;
            self.start().await?;
            self.round("before the failure").await?;
        }
        match scenario {
            Scenario::Kill => self.kills().await?,
            Scenario::Split => self.split().await?,
            Scenario::TrimmedLog => self.long_outage(false, "catch_up").await?,
            Scenario::SplitAndTrimmedLog => self.long_outage(true, "catch_up").await?,
            Scenario::SplitAndExpiredMarkers => {
                self.split().await?;
                self.converge("after the split").await?;
                self.long_outage(false, "expired").await?;
            }
            Scenario::SplitDuringSnapshot => self.split_during_snapshot().await?,
            Scenario::ReplacedCluster if S::KIND == Kind::CopyOfOneCluster => {
                return self.refuse_replaced_cluster().await;
            }
            Scenario::ReplacedCluster => self.replace_cluster().await?,
            Scenario::FaultyDestination => self.faulty_destination().await?,
            Scenario::RolledBackDestination => self.roll_back().await?,
        }
        self.converge("after the failure").await?;
        self.round("after further changes").await?;
        if matches!(scenario, Scenario::Kill | Scenario::Split | Scenario::FaultyDestination) {
            let gaps = self.metric("platbook_sink_gaps_total", "").await?;
            ensure!(gaps == 0.0, "the sink reports {gaps} gaps, but no change was lost");
        }
        self.eventually("the reported lag is small", async |trial| {
            let lag = trial.metric("platbook_sink_lag_seconds", "").await?;
            ensure!(lag < 5.0, "the reported lag is {lag} s");
            Ok(())
        })
        .await?;
        self.subject.verify(&self.expected).await?;
        self.stop().await
    }

    /// Writes the listings that exist before the sink first starts.
    async fn load(&mut self, count: usize) -> Result<()> {
        self.store.write(&self.expected.create(count)).await?;
        self.expected.changed.clear();
        Ok(())
    }

    async fn round(&mut self, stage: &str) -> Result<()> {
        self.mutate().await?;
        self.converge(stage).await
    }

    async fn kills(&mut self) -> Result<()> {
        for delay_ms in [0, 50, 900] {
            self.mutate().await?;
            sleep(Duration::from_millis(delay_ms)).await;
            self.kill();
            self.mutate().await?;
            self.start().await?;
        }
        if S::KIND == Kind::LiveEvents {
            self.expected.changed.clear();
        }
        Ok(())
    }

    async fn split(&mut self) -> Result<()> {
        self.mutate().await?;
        self.store.split().await?;
        self.mutate().await
    }

    async fn long_outage(&mut self, with_split: bool, gap: &str) -> Result<()> {
        self.suspend().await?;
        let position = self.store.position().await?;
        self.mutate().await?;
        if with_split {
            self.store.split().await?;
        }
        self.mutate().await?;
        self.store.trim(&position).await?;
        self.resume().await?;
        self.expect_gap(gap).await
    }

    async fn split_during_snapshot(&mut self) -> Result<()> {
        self.load(SNAPSHOT_LISTINGS).await?;
        if matches!(S::KIND, Kind::DurableEvents | Kind::LiveEvents) {
            // These sinks read no snapshot. The split interrupts their first connection instead.
            self.start().await?;
            self.link.set_mode(ProxyMode::Stall);
            self.split().await?;
            return self.resume().await;
        }
        self.link.set_mode(ProxyMode::StallAfterRows(SNAPSHOT_ROWS_DELIVERED));
        self.spawn()?;
        self.eventually("the sink is in the middle of the snapshot", async |trial| {
            ensure!(trial.link.faults() > 0, "the sink has not read enough rows");
            Ok(())
        })
        .await?;
        sleep(FAULT_DURATION).await;
        self.split().await?;
        self.resume().await?;
        self.ready().await
    }

    async fn replace_cluster(&mut self) -> Result<()> {
        for during_outage in [false, true] {
            let backup = self.expected.clone();
            self.round("before the cluster is replaced").await?;
            if during_outage {
                self.suspend().await?;
            }
            let gaps = self.metric("platbook_sink_gaps_total", "").await.unwrap_or_default();
            self.link.set_mode(ProxyMode::Close);
            self.store.replace().await?;
            self.store.write(&self.expected.restore(backup)).await?;
            self.resume().await?;
            self.eventually("the sink detects the new cluster", async |trial| {
                ensure!(trial.metric("platbook_sink_gaps_total", "").await? > gaps, "no new gap");
                Ok(())
            })
            .await?;
            self.expect_gap("cluster_replaced").await?;
            self.converge("after the cluster is replaced").await?;
        }
        Ok(())
    }

    async fn refuse_replaced_cluster(&mut self) -> Result<()> {
        self.store.replace().await?;
        self.expect_refusal("cluster_replaced").await?;
        self.spawn()?;
        self.expect_refusal("cluster_replaced").await?;
        self.converge("and unchanged by the new cluster").await
    }

    async fn faulty_destination(&mut self) -> Result<()> {
        for fault in [Fault::Stall, Fault::Throttle, Fault::Reject] {
            self.subject.set_fault(Some(fault)).await?;
            self.mutate().await?;
            sleep(FAULT_DURATION).await;
            self.subject.set_fault(None).await?;
            self.converge(&format!("after {fault:?}")).await?;
        }
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.stop().await?;
        self.subject.save().await?;
        self.start().await?;
        self.round("before the rollback").await?;
        self.stop().await?;
        self.subject.roll_back().await?;
        self.start().await
    }
}

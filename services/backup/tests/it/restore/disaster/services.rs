//! Routers and sinks that keep running while their cluster is replaced and restored.

use std::time::Duration;

use platbook_client::group::{Batch, Group, Handler};
use platbook_client::{Client, Event, Token};
use platbook_runtime::{
    ClusterIdentity, Flow, Gap, GapPolicy, GroupSink, Monitor, Progress, Sink, SinkError,
    StreamOptions, Until, consume, consume_group,
};
use platbook_server::Clock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Site, TIMEOUT};
use crate::store::put;

/// A sink that records what it receives.
#[derive(Clone)]
struct Recorder {
    client: Client,
    /// `None` for a member of a consumer group.
    policy: Option<GapPolicy>,
    token: Option<Token>,
    monitor: Monitor,
    seen: watch::Sender<Vec<&'static str>>,
}

impl Recorder {
    fn start(site: &Site, policy: Option<GapPolicy>) -> Recorder {
        let seen = watch::Sender::default();
        let monitor = Monitor::new("test", Clock::system(), Duration::ZERO);
        let recorder = Recorder { client: site.client.clone(), policy, token: None, monitor, seen };
        let mut sink = recorder.clone();
        tokio::spawn(async move {
            let monitor = sink.monitor.clone();
            let client = sink.client.clone();
            let stop = CancellationToken::new();
            if policy.is_none() {
                return consume_group(&mut sink, &client, Until::Stopped, &monitor, &stop).await;
            }
            consume(&mut sink, &client, StreamOptions::default(), &monitor, &stop).await.map(drop)
        });
        recorder
    }

    fn record(&self, events: &[Event]) {
        let names = events.iter().filter_map(|event| match event {
            Event::Change(change) => Some(if change.is_state { "state" } else { "change" }),
            Event::StateBegin if self.policy.is_some() => Some("begin"),
            Event::StateEnd { is_whole: true } if self.policy.is_some() => Some("end"),
            _ => None,
        });
        self.seen.send_modify(|seen| seen.extend(names));
    }

    /// Waits for `count` events and takes them, sorted by name.
    async fn take(&self, count: usize) -> String {
        let mut seen = self.seen.subscribe();
        drop(tokio::time::timeout(TIMEOUT, seen.wait_for(|seen| seen.len() >= count)).await);
        let mut seen = self.seen.send_replace(Vec::new());
        seen.sort_unstable();
        seen.join(" ")
    }
}

impl Sink for Recorder {
    async fn checkpoint(&mut self) -> Result<Option<Token>, SinkError> {
        Ok(self.token.clone())
    }

    async fn apply(&mut self, events: Vec<Event>) -> Result<(), SinkError> {
        self.record(&events);
        Ok(())
    }

    async fn commit(&mut self, progress: &Progress) -> Result<Flow, SinkError> {
        self.token = Some(progress.token.clone());
        Ok(Flow::Continue)
    }

    async fn on_gap(&mut self, gap: Gap) -> Result<GapPolicy, SinkError> {
        self.seen.send_modify(|seen| seen.push(gap.label()));
        Ok(self.policy.unwrap_or(GapPolicy::Stop))
    }

    fn commit_interval(&self) -> Duration {
        Duration::ZERO
    }
}

impl GroupSink for Recorder {
    type Handler = Recorder;

    async fn open(
        &mut self,
        _: ClusterIdentity,
        _: CancellationToken,
    ) -> Result<(Group, Recorder), SinkError> {
        self.seen.send_modify(|seen| seen.push("open"));
        Ok((self.client.group("test"), self.clone()))
    }
}

impl Handler for Recorder {
    type Error = anyhow::Error;

    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        self.record(batch.events());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routers_name_the_cause_and_sinks_receive_restored_rows_as_state() {
    let mut site = Site::start("clocked").await;
    put(&site.client, 0, 1).await;
    let copy = Recorder::start(&site, Some(GapPolicy::Resync));
    let events = Recorder::start(&site, Some(GapPolicy::Skip));
    let member = Recorder::start(&site, None);
    assert_eq!([copy.take(3).await, events.take(3).await], ["begin end state"; 2]);
    assert_eq!(member.take(2).await, "open state");
    site.back_up();
    assert!(site.client.admin().begin_restore().await.is_err(), "the cluster has a listing");

    site.replace_node("restored", "--shards=3");
    site.refuses("/readyz", "restart the router").await;
    site.refuses("/v1/listings/a", "restart the router").await;
    site.replace("restored", "--shards=3").await;
    let newcomer = Recorder::start(&site, Some(GapPolicy::Skip));
    assert_eq!(newcomer.take(2).await, "begin end");
    let pending = async || copy.monitor.pending_restore().ok_or("no restore is pending");
    let waiting = platbook_chaos_tests::wait::until("a restore is pending", TIMEOUT, pending);
    waiting.await.expect("the sink reports the pending restore");

    // The restore is interrupted, and the whole cluster restarts.
    site.client.admin().begin_restore().await.expect("the cluster is empty");
    site.replace("restored", "--shards=3").await;
    for path in ["/readyz", "/v1/listings/a", "/v1/changes?live=false"] {
        site.refuses(path, "being restored").await;
    }
    site.restore();
    put(&site.client, 1, 1).await;
    assert_eq!(copy.take(5).await, "begin change cluster_replaced end state");
    assert_eq!([events.take(2).await, newcomer.take(2).await], ["change cluster_replaced"; 2]);
    assert_eq!(copy.monitor.pending_restore(), None);
    let seen = member.take(3).await;
    assert!(seen == "change open state" || seen == "open state state", "{seen}");
}

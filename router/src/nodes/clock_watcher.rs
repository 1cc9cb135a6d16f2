//! Follows the cluster time, so that the router's own wall clock affects no write, and reports that
//! clock's error to the nodes, where `cluster status` finds it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use platbook_protocol::map::ShardMap;
use platbook_protocol::time::{CLOCK_ERROR_MS_MAX, ReadTime, RouterClock, TimeAnswer};
use platbook_protocol::{NodeId, codec};
use platbook_server::ClusterClock;
use platbook_server::cluster_clock::Reading;
use tokio::time::Instant;
use tracing::warn;

use super::ClusterView;
use super::call::{CallError, call};

/// How often the local clock is checked for a jump.
const TICK: Duration = Duration::from_millis(500);
/// The interval between attempts until the first node has told the time.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Compares this router's clock with the nodes'.
#[derive(Clone)]
pub(crate) struct ClockWatcher {
    pub(crate) cluster_view: Arc<ClusterView>,
    pub(crate) clock: ClusterClock,
    /// The address that identifies this router in reports.
    pub(crate) address: SocketAddr,
}

impl ClockWatcher {
    /// Runs until the task is cancelled.
    pub(crate) async fn run(self) {
        self.cluster_view.formed().await;
        let mut followed = None;
        while let Some(map) = self.cluster_view.map() {
            let (due, reported_ms) = (Instant::now() + COMPARISON_INTERVAL, self.error_ms());
            followed = self.compare(&map, followed).await.or(followed);
            if followed.is_none() {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            if reported_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX {
                let offset_ms = reported_ms;
                warn!(offset_ms, "the clock is wrong: writes use the cluster's time instead");
            }
            tokio::time::sleep(TICK).await;
            while Instant::now() < due && self.error_ms().abs_diff(reported_ms) < CLOCK_ERROR_MS_MAX
            {
                tokio::time::sleep(TICK).await;
            }
        }
    }

    /// Reports this router's clock to a node, and returns the node's response.
    pub(crate) async fn ask(&self, map: &ShardMap, node: NodeId) -> Result<TimeAnswer, CallError> {
        let missing = || CallError::NotSent("no connection yet".into());
        let link = self.cluster_view.link(node).ok_or_else(missing)?;
        let router = RouterClock { address: self.address, offset_ms: self.error_ms() };
        let request = Bytes::from(codec::encode(&ReadTime { router }));
        call(&link, "time", Some(map.cluster), request, Instant::now() + CALL_TIMEOUT).await
    }

    fn error_ms(&self) -> i64 {
        self.clock.local_error_ms()
    }

    /// Adopts the median of the nodes' times and returns it, unless no node responds.
    async fn compare(&self, map: &ShardMap, followed: Option<Reading>) -> Option<Reading> {
        let mut asked: FuturesUnordered<_> =
            map.nodes.iter().map(|node| self.read(map, node.id)).collect();
        let mut readings = Vec::new();
        while let Some(reading) = asked.next().await {
            readings.extend(reading);
            // Each node tells the median already, so the first writes need not wait for the rest.
            if let (None, Some(first)) = (self.clock.now(), reading) {
                self.clock.adopt(first);
            }
        }
        let anchor = followed.unwrap_or_else(|| self.clock.local_reading());
        let median = Reading::median(&mut readings, anchor.offset_ms)?;
        self.clock.adopt(median);
        Some(median)
    }

    async fn read(&self, map: &ShardMap, node: NodeId) -> Option<Reading> {
        let asked = self.clock.local().steady();
        let now = self.ask(map, node).await.ok()?.now?;
        Some(self.clock.reading(asked, now))
    }
}

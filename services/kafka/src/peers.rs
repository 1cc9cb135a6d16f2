//! Finds the other processes of a topic through the store's consumer groups.
//!
//! Each part has its own group, which all its processes join under one member name. The groups only
//! decide when a standby takes over. Safety comes from the brokers, which accept one writer.

use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use platbook_client::group::Group;
use platbook_client::status::GroupSummary;
use platbook_client::{Client, TimeMs};
use platbook_runtime::Monitor;
use platbook_server::Clock;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::layout::Part;

/// A fixed member name lets a new process take over its shards immediately.
const MEMBER: &str = "bridge";
const SESSION: Duration = Duration::from_secs(9);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A standby takes over when no session has been renewed for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The same when there is no member at all, as after a clean shutdown.
const ABSENCE_MAX: Duration = Duration::from_secs(5);

/// The consumer groups of one topic.
#[derive(Clone)]
pub(crate) struct Peers {
    store: Client,
    /// The name of the group of an undivided bridge.
    base: String,
}

/// The state of one part's group.
struct Status {
    part: Part,
    /// When the member's session expires, or `None` if there is no member.
    until: Option<u64>,
    generation: u64,
    lag_seconds: Option<u64>,
}

impl Peers {
    pub(crate) fn new(store: &Client, topic: &str) -> Peers {
        Peers { store: store.clone(), base: format!("kafka-{topic}") }
    }

    pub(crate) fn group_name(&self, part: Part) -> String {
        if part == Part::WHOLE {
            self.base.clone()
        } else {
            format!("{}.{}", self.base, part.label())
        }
    }

    pub(crate) fn group(&self, part: Part) -> Group {
        self.store.group(self.group_name(part)).member(MEMBER).session(SESSION).without_bodies()
    }

    fn part_of(&self, group: &str) -> Option<Part> {
        match group.strip_prefix(&self.base)? {
            "" => Some(Part::WHOLE),
            rest => rest.strip_prefix('.')?.replacen("-of-", "/", 1).parse().ok(),
        }
    }

    async fn list(&self) -> anyhow::Result<Vec<Status>> {
        let groups = self
            .store
            .admin()
            .group_summaries()
            .await
            .context("cannot list the consumer groups")?;
        let status = |group: &GroupSummary| {
            Some(Status {
                part: self.part_of(&group.name)?,
                until: group.members.iter().map(|member| member.until.0).max(),
                generation: group.generation,
                lag_seconds: group.lag_seconds,
            })
        };
        Ok(groups.iter().filter_map(status).collect())
    }

    /// Returns the parts of other part counts that share partitions with `own`.
    pub(crate) async fn rivals(&self, own: Part) -> anyhow::Result<Vec<Part>> {
        let parts = self.list().await?.into_iter().map(|status| status.part);
        Ok(parts.filter(|part| *part != own && part.overlaps(own)).collect())
    }

    /// Waits until every current part has caught up, and returns those parts. A replaced process
    /// can renew its session last before it is fenced, so the parts are checked repeatedly.
    pub(crate) async fn caught_up(&self) -> anyhow::Result<Vec<Part>> {
        let mut parts = self.current().await?;
        loop {
            let groups: Vec<_> = parts.iter().map(|part| self.group(*part)).collect();
            tokio::select! {
                _ = join_all(groups.iter().map(Group::caught_up)) => return Ok(parts),
                others = self.replacement_of(&parts) => parts = others,
            }
        }
    }

    /// Waits until the current parts differ from `parts`.
    async fn replacement_of(&self, parts: &[Part]) -> Vec<Part> {
        loop {
            sleep(POLL_INTERVAL).await;
            match self.current().await {
                Ok(current) if current != parts => return current,
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "the current parts are unknown"),
            }
        }
    }

    /// Returns all parts of the part count that was active most recently.
    async fn current(&self) -> anyhow::Result<Vec<Part>> {
        let groups = self.list().await?;
        let latest = groups.iter().max_by_key(|status| (status.until, status.generation));
        let count = latest.map_or(1, |status| status.part.count);
        Ok((0..count).map(|index| Part { index, count }).collect())
    }

    /// Renews the part's session until the result is dropped. This keeps standbys from taking over
    /// while the process writes without reading the change stream, as in a repair.
    pub(crate) fn keep_active(&self, part: Part) -> AbortOnDropHandle<()> {
        let group = self.group(part);
        let name = self.group_name(part);
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                if let Err(error) = group.renew().await {
                    if error.problem().is_some_and(|problem| problem.status == 403) {
                        return tracing::warn!(
                            "these credentials cannot join group {name}, so a running bridge may \
                             interrupt a long repair; use the bridge's credentials"
                        );
                    }
                    tracing::debug!(%error, "renewing the session failed");
                }
                sleep(RENEWAL_INTERVAL).await;
            }
        }))
    }

    /// Waits until no process writes to the partitions of `own`. It watches whether the sessions'
    /// expiry times change, so it does not depend on synchronised clocks.
    pub(crate) async fn stand_by(&self, own: Part, monitor: &Monitor) {
        let mut latest = None;
        let mut renewed_at = Instant::now();
        loop {
            match self.list().await {
                Ok(mut groups) => {
                    groups.retain(|status| status.part.overlaps(own));
                    let until = groups.iter().filter_map(|status| status.until).max();
                    if until > latest {
                        latest = until;
                        renewed_at = Instant::now();
                    }
                    let limit = if until.is_some() { SILENCE_MAX } else { ABSENCE_MAX };
                    if renewed_at.elapsed() >= limit {
                        return;
                    }
                    let lag = groups.iter().filter_map(|status| status.lag_seconds).min();
                    let now = Clock::system().wall();
                    monitor
                        .record_success(lag.map(|lag| TimeMs(now.0.saturating_sub(lag * 1_000))));
                }
                Err(error) => {
                    monitor.record_error(&error);
                    renewed_at = Instant::now();
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn group_names_identify_the_topic_and_the_part() {
        let peers = Peers::new(&Client::new("http://127.0.0.1:1").unwrap(), "homes");
        let part = Part { index: 1, count: 4 };
        for (part, name) in [(Part::WHOLE, "kafka-homes"), (part, "kafka-homes.1-of-4")] {
            assert_eq!(peers.group_name(part), name);
            assert_eq!(peers.part_of(name), Some(part));
        }
        for other in ["kafka-homes2", "kafka-homes.old", "kafka-homes.a.1-of-4", "warehouse"] {
            assert_eq!(peers.part_of(other), None);
        }
    }
}

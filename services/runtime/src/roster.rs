//! Membership of a consumer group that assigns work but delivers no changes.
//!
//! A member renews its own session, so that of a paused process expires. A router would keep
//! renewing the session of a member with an open stream.

use std::time::Duration;

use anyhow::Context;
use platbook_client::group::{Batch, Group, GroupOptions};
use platbook_client::status::Renewal;
use platbook_client::{Client, ShardId, WriteError};
use platbook_protocol::problem::Code;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::Monitor;

const SESSION: Duration = Duration::from_secs(6);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member that stops waits for the response to its last renewal.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How often the group's offsets are moved to the present while the service keeps up.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(60);

/// The latest known state of a group.
#[derive(Clone, Debug, Default)]
pub struct Assignment {
    /// The names of all members in order, or none until this one has joined.
    pub members: Vec<String>,
    /// This member's shards, or none if its session may have expired.
    pub shards: Vec<ShardId>,
}

/// One member of a group.
pub struct Roster {
    group: Group,
    member: String,
    /// The generation and the shards of the published assignment.
    published: Option<(u64, Vec<ShardId>)>,
}

impl Roster {
    /// Prepares to join `group`, which is created if it is missing.
    pub fn new(client: &Client, group: &str, member: &str) -> Roster {
        let client = client.with_deadline(REQUEST_TIMEOUT);
        Roster {
            group: client.group(group).member(member).session(SESSION).owned(),
            member: member.to_string(),
            published: None,
        }
    }

    /// Publishes the assignment until `stop` is cancelled, and then leaves the group.
    pub async fn run(
        mut self,
        assignment: &watch::Sender<Assignment>,
        monitor: &Monitor,
        stop: &CancellationToken,
    ) {
        let mut advanced = Instant::now();
        let mut renewed = Instant::now();
        let mut has_failed = false;
        while !stop.is_cancelled() {
            // An abandoned renewal can be applied after the leave, and would join the group again.
            let abandon = async {
                stop.cancelled().await;
                sleep(STOP_GRACE).await;
            };
            let result = tokio::select! {
                result = self.renew(assignment) => result,
                () = abandon => break,
            };
            match &result {
                Ok(()) => renewed = Instant::now(),
                Err(_) if has_failed => {}
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot join the group; retrying");
                }
            }
            has_failed = result.is_err();
            // Giving up the shards at the first timeout would add work to an overloaded system.
            if renewed.elapsed() >= SESSION && !assignment.borrow().shards.is_empty() {
                self.published = None;
                assignment.send_modify(|known| known.shards.clear());
            }
            let is_first = assignment.borrow().members.first() == Some(&self.member);
            let is_current = !has_failed && monitor.lag() < ADVANCE_INTERVAL;
            if is_first && is_current && advanced.elapsed() >= ADVANCE_INTERVAL {
                advanced = Instant::now();
                // Nothing reads from the offsets, but operators see the lag that they imply.
                drop(self.group.seek("now", false).await);
            }
            stop.run_until_cancelled(sleep(RENEW_INTERVAL)).await;
        }
        // A member that is stopped before it starts only leaves. Otherwise the session expires.
        let ignore = |_: Batch| std::future::ready(anyhow::Ok(()));
        drop(self.group.run_until(ignore, std::future::ready(())).await);
    }

    async fn renew(&mut self, assignment: &watch::Sender<Assignment>) -> anyhow::Result<()> {
        let Renewal { generation, shards, .. } = match self.group.renew().await {
            // Creating a group writes to every shard, so it is not repeated after other failures.
            Err(error) if is_missing(&error) => {
                self.group.create(&GroupOptions::new().from_now()).await?;
                self.published = None;
                self.group.renew().await?
            }
            renewal => renewal?,
        };
        let current = Some((generation, shards.clone()));
        if self.published != current {
            assignment.send_replace(Assignment { members: self.members().await?, shards });
            self.published = current;
        }
        Ok(())
    }

    async fn members(&self) -> anyhow::Result<Vec<String>> {
        let status = self.group.status().await?.context("the group was deleted")?;
        Ok(status.summary.members.into_iter().map(|one| one.member).collect())
    }
}

fn is_missing(error: &WriteError) -> bool {
    let WriteError::NotDone(error) = error else { return false };
    error.problem().is_some_and(|problem| problem.is(Code::GroupNotFound))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use http::{Method, Request, Response};
    use platbook_server::{Clock, Limits, Security, Server};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_member_leaves_only_after_its_last_renewal_has_been_applied() {
        let stop = CancellationToken::new();
        let applied = Arc::new(Mutex::new(Vec::new()));
        let (stopping, left, log) = (stop.clone(), CancellationToken::new(), applied.clone());
        let router = tower::service_fn(move |request: Request<_>| {
            let method = request.method().clone();
            let (stop, left, log) = (stopping.clone(), left.clone(), log.clone());
            // A proposal is applied even if its request is cancelled.
            let proposal = tokio::spawn(async move {
                if method == Method::POST {
                    stop.cancel();
                    // A premature leave overtakes the renewal. None arrives from a correct member.
                    _ = timeout(STOP_GRACE / 4, left.cancelled()).await;
                } else if method == Method::DELETE {
                    left.cancel();
                }
                log.lock().unwrap().push(method);
            });
            async move {
                proposal.await.unwrap();
                let renewal = r#"{"member":"m","generation":"1","shards":[],"session":6}"#;
                Ok::<_, Infallible>(Response::new(renewal.to_string()))
            }
        });
        let address = ([127, 0, 0, 1], 0).into();
        let server = Server::bind(address, Security::default(), Limits::default()).await.unwrap();
        let client = Client::new(format!("http://{}", server.address())).unwrap();
        tokio::spawn(server.serve(router, CancellationToken::new()));

        let monitor = Monitor::new("test", Clock::system(), RENEW_INTERVAL);
        let assignment = watch::Sender::new(Assignment::default());
        Roster::new(&client, "g", "m").run(&assignment, &monitor, &stop).await;
        let mut writes = applied.lock().unwrap().clone();
        writes.retain(|method| method != Method::GET);
        assert_eq!(writes.first(), Some(&Method::POST));
        assert_eq!(writes.last(), Some(&Method::DELETE));
    }
}

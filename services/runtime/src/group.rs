//! The consumer loop for sinks that keep their position in a consumer group.
//!
//! The client library already reconnects and retries failed batches. This module adds sessions: a
//! session is bound to one [`ClusterIdentity`], and a handler never receives a batch from another
//! cluster. Lag is taken from the group's acknowledged offsets, so it covers all members and only
//! counts changes that are durable in the destination.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use futures_util::FutureExt;
use platbook_client::group::{Batch, Group, GroupOptions, Handler};
use platbook_client::{Client, Event, TimeMs, Token};
use platbook_protocol::backup::RestoreState;
use platbook_protocol::status::GroupShard;
use tokio_util::sync::CancellationToken;

use crate::{Backoff, ClusterIdentity, Gap, Monitor, SinkError, restore};

/// How often the group's offsets are read.
const LAG_POLL: Duration = Duration::from_secs(2);

/// A destination that is filled by the members of a consumer group.
///
/// The gap policy of a group is always to resynchronise. The runtime counts catch-ups. Only the
/// sink can distinguish the other gaps from a first start, so it reports them with
/// [`Monitor::record_gap`]. If `open` reports [`Gap::ClusterReplaced`], the session does not start
/// until the new cluster has been restored.
pub trait GroupSink {
    /// Processes the batches of one session.
    type Handler: Handler;

    /// Starts a session with `cluster`, and returns the group to join and its handler.
    ///
    /// This is where the sink compares the destination with the cluster and the group's offsets.
    /// The runtime creates the group if it does not exist; a new group starts with a snapshot. It
    /// also asks to [own](Group::owned) the group, so that no other consumer can take its changes.
    /// Cancelling `restart` ends the session, after which this method is called again.
    fn open(
        &mut self,
        cluster: ClusterIdentity,
        restart: CancellationToken,
    ) -> impl Future<Output = Result<(Group, Self::Handler), SinkError>>;
}

/// When [`consume_group`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// At shutdown.
    Stopped,
    /// When the group has acknowledged every change that preceded the session.
    CaughtUp,
}

/// Runs a member of a consumer group.
///
/// # Errors
///
/// Fails on a fatal error of the sink, or if the store refuses a request and the cluster has not
/// been replaced. With [`Until::CaughtUp`], also fails if it is interrupted or if the first
/// session cannot start, so that a batch job does not hang on a wrong address.
pub async fn consume_group<S: GroupSink>(
    sink: &mut S,
    client: &Client,
    until: Until,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut backoff = Backoff::default();
    let mut may_retry = until == Until::Stopped;
    let mut followed = None;
    while let Some(opened) =
        stop.run_until_cancelled(open(sink, client, until, monitor, &mut followed)).await
    {
        may_retry |= opened.is_ok();
        let ended = match opened {
            Ok((group, member)) => run(client, &group, member, until, stop).await,
            Err(error) => Err(error),
        };
        match ended {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(SinkError::Transient(error)) if may_retry => monitor.record_error(&error),
            Err(error) => return Err(error.into()),
        }
        if !backoff.wait(stop).await {
            break;
        }
    }
    ensure!(until == Until::Stopped, "interrupted before the destination had caught up");
    Ok(())
}

async fn open<S: GroupSink>(
    sink: &mut S,
    client: &Client,
    until: Until,
    monitor: &Monitor,
    followed: &mut Option<ClusterIdentity>,
) -> Result<(Group, Member<S::Handler>), SinkError> {
    let cluster = ClusterIdentity::fetch(client).await?;
    let is_replaced = followed.is_some_and(|followed| followed != cluster);
    if is_replaced {
        await_restore(client, cluster, until, monitor).await?;
    }
    let restart = CancellationToken::new();
    let (group, handler) = sink.open(cluster, restart.clone()).await?;
    let group = group.owned();
    if followed.is_none() && monitor.has_seen(Gap::ClusterReplaced) {
        await_restore(client, cluster, until, monitor).await?;
    }
    *followed = Some(cluster);
    if let Err(error) = group.create(&GroupOptions::new()).await {
        let is_transient = error.retryable() || error.is_unknown();
        let error = anyhow!(error).context("cannot create the consumer group");
        return Err(if is_transient {
            SinkError::Transient(error)
        } else {
            SinkError::Fatal(error)
        });
    }
    let positioned = CancellationToken::new();
    let monitor = monitor.clone();
    Ok((group, Member { handler, cluster, restart, positioned, monitor, is_retry: false }))
}

/// Waits until a replacement cluster may be followed. A batch job fails instead of waiting.
async fn await_restore(
    client: &Client,
    cluster: ClusterIdentity,
    until: Until,
    monitor: &Monitor,
) -> Result<(), SinkError> {
    if until == Until::CaughtUp && restore::status(client).await?.0 != RestoreState::Serving {
        let error = anyhow!("the cluster was replaced and has not been restored yet; retry later");
        return Err(SinkError::Fatal(error));
    }
    restore::wait(client, monitor).await?;
    if ClusterIdentity::fetch(client).await? != cluster {
        return Err(SinkError::Transient(anyhow!("the restore has finished; reconnecting")));
    }
    Ok(())
}

/// Runs one session. Returns `true` if it ended because the group caught up.
async fn run<H: Handler>(
    client: &Client,
    group: &Group,
    member: Member<H>,
    until: Until,
    stop: &CancellationToken,
) -> Result<bool, SinkError> {
    let cluster = member.cluster;
    let restart = member.restart.clone();
    let monitor = member.monitor.clone();
    let positioned = member.positioned.clone();
    let caught_up = positioned.cancelled().then(|()| group.caught_up());
    let tracking = positioned.cancelled().then(|()| track_lag(group, &monitor));
    let mut is_caught_up = false;
    let end = async {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = restart.cancelled() => {}
            () = caught_up, if until == Until::CaughtUp => is_caught_up = true,
        }
    };
    let ended = tokio::select! {
        ended = group.run_until(member, end) => ended,
        never = tracking => match never {},
    };
    match ended {
        Ok(()) => Ok(is_caught_up && !restart.is_cancelled()),
        Err(error) if ClusterIdentity::fetch(client).await? == cluster => Err(error.into()),
        Err(_) => Ok(false),
    }
}

/// Records a success whenever the group is caught up or its offsets have advanced.
async fn track_lag(group: &Group, monitor: &Monitor) -> std::convert::Infallible {
    let mut previous = Vec::new();
    loop {
        let now = monitor.now();
        match group.status().await {
            Ok(Some(status)) => {
                let lag = status.summary.lag_seconds;
                let resolved = lag.map(|lag| TimeMs(now.0.saturating_sub(lag * 1_000)));
                let has_advanced = has_advanced(&previous, &status.shards);
                if status.summary.lag == Some(0) && lag.is_some() || has_advanced {
                    monitor.record_success(resolved);
                } else if let Some(resolved) = resolved {
                    monitor.record_resolved(resolved);
                }
                monitor.record_connected();
                previous = status.shards;
            }
            Ok(None) => {}
            Err(error) => {
                monitor.record_error(&anyhow!(error).context("cannot read the group's offsets"));
            }
        }
        tokio::time::sleep(LAG_POLL).await;
    }
}

/// Compares two responses of `GET /v1/groups/{name}`. A reconnect also updates `moved`, so that
/// field counts only during a snapshot, when `seq` is constant.
fn has_advanced(before: &[GroupShard], after: &[GroupShard]) -> bool {
    std::iter::zip(before, after).any(|(old, new)| match (&old.progress, &new.progress) {
        (Ok(old), Ok(new)) if old.is_in_snapshot => {
            old.moved.zip(new.moved).is_some_and(|(old, new)| old != new)
        }
        (Ok(old), Ok(new)) => old.seq != new.seq,
        (Err(_), _) | (_, Err(_)) => false,
    })
}

/// Wraps a sink's handler to check the cluster identity and to count errors and catch-ups.
struct Member<H> {
    handler: H,
    cluster: ClusterIdentity,
    restart: CancellationToken,
    /// Cancelled once the handler has read its positions. Until then the group's offsets may not
    /// describe the destination.
    positioned: CancellationToken,
    monitor: Monitor,
    /// Whether the current batch has failed before, in which case its gaps are already counted.
    is_retry: bool,
}

impl<H: Handler> Member<H> {
    /// Counts an error and formats it with its causes. The client library logs it.
    fn counted<T>(&self, result: Result<T, H::Error>) -> Result<T, String> {
        result.map_err(|error| {
            let error: Box<dyn std::error::Error + Send + Sync> = error.into();
            let error = platbook_client::error::chain(&*error);
            self.monitor.count_error(&error);
            error
        })
    }
}

impl<H: Handler> Handler for Member<H> {
    type Error = String;

    async fn handle(&mut self, batch: Batch) -> Result<(), String> {
        if ClusterIdentity::of_token(batch.token()).is_some_and(|found| found != self.cluster) {
            self.restart.cancel();
            return Err("the cluster has been replaced".to_string());
        }
        let is_catch_up = batch.events().iter().any(|event| matches!(event, Event::CatchUp { .. }));
        if is_catch_up && !self.is_retry {
            self.monitor.record_gap(Gap::CatchUp);
        }
        let result = self.handler.handle(batch).await;
        self.is_retry = result.is_err();
        self.counted(result)
    }

    async fn positions(&mut self) -> Result<Vec<Token>, String> {
        let result = self.handler.positions().await;
        if result.is_ok() {
            self.positioned.cancel();
        }
        self.counted(result)
    }

    async fn seen(&mut self) -> Result<Vec<Token>, String> {
        let result = self.handler.seen().await;
        self.counted(result)
    }

    async fn finish(&mut self) -> Result<(), String> {
        let result = self.handler.finish().await;
        self.counted(result)
    }
}

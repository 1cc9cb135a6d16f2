//! `platbook kafka`: starts the bridge, and checks the topic at the start of each session.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use platbook_client::ClientFlags;
use platbook_client::group::Group;
use platbook_client::status::GroupShard;
use platbook_protocol::group::{NAME_BYTES_MAX, is_name};
use platbook_runtime::listen::{ListenDefaults, ProbeArgs};
use platbook_runtime::{ClusterIdentity, Gap, GroupSink, Monitor, SinkError, Until, consume_group};
use platbook_server::Clock;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::bridge::{Bridge, Signals};
use crate::broker::{TopicArgs, check_cleanup_policy};
use crate::layout::Part;
use crate::message::Format;
use crate::position::{Position, TopicState, has_missed, is_lost};
use crate::publisher::{Connection, Failure, Fencing, Publisher};
use crate::tail::LastMessage;
use crate::topic::{Repair, Topic, repair};

/// If the search for missed changes takes longer, the topic is compared with the store instead.
const MISSED_TIMEOUT: Duration = Duration::from_secs(15);

/// The flags of `platbook kafka`.
#[derive(Debug, clap::Args)]
pub struct FollowArgs {
    #[command(flatten)]
    topic: TopicArgs,
    /// Message format
    #[arg(long, value_enum, env = "PLATBOOK_KAFKA_FORMAT", default_value_t = Format::Listing)]
    format: Format,
    /// Publish only part I of N, counted from 0: the partitions whose number modulo N is I
    #[arg(long, value_name = "I/N", env = "PLATBOOK_KAFKA_PART", default_value = "0/1")]
    part: Part,
    /// Partition count if the topic is created; default: 6 per part, or the brokers' default for a
    /// single part
    #[arg(long, value_name = "COUNT", env = "PLATBOOK_KAFKA_PARTITIONS")]
    #[arg(value_parser = clap::value_parser!(i32).range(1..=100_000))]
    partitions: Option<i32>,
    /// Whether to fence earlier processes of the same part with Kafka transactions
    #[arg(long, value_enum, env = "PLATBOOK_KAFKA_FENCING", default_value_t = Fencing::Auto)]
    fencing: Fencing,
    /// Exit once the topic contains every change acknowledged before the start
    #[arg(long)]
    until_now: bool,
    #[command(flatten)]
    probes: ProbeArgs<Defaults>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug)]
struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8086";
    const LISTEN_ENV: &'static str = "PLATBOOK_KAFKA_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_KAFKA_INSECURE";
}

/// Runs the bridge until `stop`, or with `--until-now` until the topic has caught up.
pub async fn run(args: FollowArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let part = args.part;
    let partitions = args.partitions.or(part.default_partitions());
    ensure!(
        partitions.is_none_or(|partitions| partitions >= part.count),
        "--partitions must be at least the number of parts, {}",
        part.count
    );
    let monitor = Monitor::new("kafka", Clock::system(), Duration::from_secs(1));
    let _probes = args.probes.serve(&args.client, &monitor, args.until_now).await?;
    let client = args.client.connect()?;
    let topic = Topic { args: args.topic, format: args.format, store: client.clone() };
    let group = topic.peers().group_name(part);
    ensure!(
        is_name(&group),
        "invalid topic name: its consumer group {group} must have at most {NAME_BYTES_MAX} \
         letters, digits, `.`, `_` or `-`"
    );
    let until = if args.until_now { Until::CaughtUp } else { Until::Stopped };
    let mut sink = KafkaSink {
        topic,
        part,
        partitions,
        fencing: args.fencing,
        until,
        monitor: monitor.clone(),
        stop: stop.clone(),
        fenced: CancellationToken::new(),
        policy_check: None,
    };
    consume_group(&mut sink, &client, until, &monitor, &stop).await?;
    if let Some(check) = sink.policy_check.filter(|_| args.until_now) {
        check.await?;
    }
    Ok(())
}

struct KafkaSink {
    topic: Topic,
    part: Part,
    partitions: Option<i32>,
    fencing: Fencing,
    until: Until,
    monitor: Monitor,
    stop: CancellationToken,
    /// Cancelled if the previous session's producer was fenced.
    fenced: CancellationToken,
    policy_check: Option<JoinHandle<()>>,
}

impl GroupSink for KafkaSink {
    type Handler = Bridge;

    async fn open(
        &mut self,
        cluster: ClusterIdentity,
        restart: CancellationToken,
    ) -> Result<(Group, Bridge), SinkError> {
        if self.fenced.is_cancelled() {
            self.stand_by().await?;
        }
        let part = self.part;
        // The offsets are read before the topic, which therefore cannot be behind them by chance.
        let group = self.topic.peers().group(part);
        let status = group.status().await?.unwrap_or_default();
        let shards = &status.shards;
        let acknowledged = Position::acknowledged(cluster, shards)
            .context("cannot read the group's offsets: a shard is unavailable")
            .map_err(SinkError::Transient)?;
        let connection = match Connection::open(&self.topic, self.partitions).await {
            Err(SinkError::Transient(error)) => {
                let brokers = self.topic.args.brokers.as_deref().unwrap_or_default();
                return Err(SinkError::Transient(error.context(format!("brokers {brokers}"))));
            }
            opened => opened?,
        };
        self.policy_check = Some(tokio::spawn(check_cleanup_policy(self.topic.args.clone())));
        let (mut publisher, last) =
            Publisher::open(self.topic.clone(), connection, part, self.fencing).await?;
        let layout = publisher.layout;
        if layout.is_fenced {
            self.fencing = Fencing::Required;
        }
        let mut is_following = !shards.is_empty() && shards.iter().all(GroupShard::is_following);
        if let Some(last) = last {
            let own = last.into_iter().filter(|(partition, _)| part.owns(*partition));
            let last: Vec<_> = own.map(|(_, message)| message).collect();
            let checked = self.check_topic(&mut publisher, &acknowledged, shards, &last).await;
            if publisher.failure() == Some(Failure::Fenced) {
                self.fenced.cancel();
            }
            checked.map_err(SinkError::Transient)?;
            if !shards.is_empty() && self.was_rewound(&acknowledged, &last).await? {
                self.monitor.record_gap(Gap::ClusterReplaced);
                // Unlike a repair, a seek is stored, so an interruption cannot leave it unfinished.
                group
                    .clone()
                    .owned()
                    .seek("beginning", false)
                    .await
                    .map_err(SinkError::transient)?;
                is_following = false;
            }
        }
        tracing::info!(topic = self.topic.args.topic, %part, %layout, "publishing changes");
        let signals = Signals { stop: self.stop.clone(), restart, fenced: self.fenced.clone() };
        Ok((group, Bridge::start(publisher, self.monitor.clone(), signals, is_following)))
    }
}

impl KafkaSink {
    /// Waits until the process that fenced this one has stopped. A batch job fails instead.
    async fn stand_by(&mut self) -> Result<(), SinkError> {
        let part = self.part;
        if self.until == Until::CaughtUp {
            return Err(SinkError::Fatal(anyhow!("another process has taken over part {part}")));
        }
        tracing::warn!(%part, "fenced by another process or a transaction timeout; standing by");
        self.topic.peers().stand_by(part, &self.monitor).await;
        tracing::info!(%part, "no other process is active; taking over");
        self.fenced = CancellationToken::new();
        Ok(())
    }

    /// Returns whether the topic has changes that the store lost when its disks were restored.
    async fn was_rewound(
        &self,
        acknowledged: &Position,
        last: &[LastMessage],
    ) -> Result<bool, SinkError> {
        let newest = acknowledged.newest(last.iter().filter_map(|message| message.token.as_ref()));
        let Some(token) = newest.filter(|token| acknowledged.is_behind(token)) else {
            return Ok(false);
        };
        is_lost(&self.topic.store, token).await.map_err(SinkError::Transient)
    }

    /// Repairs the part's partitions unless they have reached `acknowledged`. Repair messages carry
    /// no position, so an interrupted repair is repeated.
    async fn check_topic(
        &self,
        publisher: &mut Publisher,
        acknowledged: &Position,
        shards: &[GroupShard],
        last: &[LastMessage],
    ) -> anyhow::Result<()> {
        let positions: Vec<_> = last.iter().map(|message| message.position.clone()).collect();
        let state = acknowledged.compare(&positions);
        if state == TopicState::OtherCluster {
            self.monitor.record_gap(Gap::ClusterReplaced);
        }
        // A new group starts with a snapshot, which repairs the topic anyway.
        if state == TopicState::Current || acknowledged.is_initial() {
            return Ok(());
        }
        let tokens = last.iter().filter_map(|message| message.token.as_ref());
        if let Some(token) = acknowledged.newest(tokens) {
            let missed = has_missed(&self.topic.store, token, shards, |id| publisher.owns(id));
            if let Ok(Ok(false)) = tokio::time::timeout(MISSED_TIMEOUT, missed).await {
                return Ok(());
            }
        }
        if repair(publisher, Repair::All).await? > 0 && state == TopicState::Behind {
            self.monitor.record_gap(Gap::RolledBack);
        }
        Ok(())
    }
}

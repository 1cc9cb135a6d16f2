//! Creation of the topic, and the check that it is compacted.

use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::client::{self, Context};
use super::{BrokerError, Properties, REQUEST_TIMEOUT, TopicArgs, call};

const CLEANUP_POLICY: &str = "cleanup.policy";
/// The policy check is advisory, so it gets a short timeout.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

type Admin = AdminClient<Context>;

async fn connect(args: &TopicArgs) -> Result<Admin, BrokerError> {
    let args = args.clone();
    call(move || {
        let properties = Properties::load(&args)?;
        client::create(&args, &properties, |admin: &Admin| admin.inner().native_client())
    })
    .await
}

/// Creates a compacted topic. The brokers choose the replication factor, and the partition count
/// if it is `None`.
pub(super) async fn create_topic(
    args: &TopicArgs,
    partitions: Option<i32>,
) -> Result<(), BrokerError> {
    let admin = connect(args).await?;
    let topic = NewTopic::new(&args.topic, partitions.unwrap_or(-1), TopicReplication::Fixed(-1));
    let topic = topic.set(CLEANUP_POLICY, "compact");
    let options = AdminOptions::new()
        .operation_timeout(Some(REQUEST_TIMEOUT))
        .request_timeout(Some(2 * REQUEST_TIMEOUT));
    tracing::info!(topic = args.topic, "creating a compacted topic");
    for result in admin.create_topics(&[topic], &options).await.map_err(args.failed())? {
        match result {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((_, code)) => return Err(args.failed()(KafkaError::AdminOp(code))),
        }
    }
    Ok(())
}

impl TopicArgs {
    /// Returns the command that repairs this topic. Without the topic's name, it would write to the
    /// default one.
    pub(crate) fn repair_command(&self) -> String {
        let brokers = self.brokers.as_deref().unwrap_or("HOST:PORT");
        format!("platbook kafka verify --apply --brokers {brokers} --topic {}", self.topic)
    }
}

/// Logs an error if the topic expires messages by age. The bridge never alters an existing topic.
pub(crate) async fn check_cleanup_policy(args: TopicArgs) {
    let topic = &args.topic;
    match cleanup_policy(&args).await {
        Ok(policy) if policy.trim() == "compact" => {}
        Ok(policy) => tracing::error!(
            "topic {topic} has cleanup.policy={policy}, so listings that do not change will \
             expire; set cleanup.policy=compact, then run `{}`",
            args.repair_command()
        ),
        Err(error) => tracing::warn!("cannot check that topic {topic} is compacted: {error:#}"),
    }
}

async fn cleanup_policy(args: &TopicArgs) -> anyhow::Result<String> {
    let admin = connect(args).await?;
    let options = AdminOptions::new().request_timeout(Some(DESCRIBE_TIMEOUT));
    let topics = [ResourceSpecifier::Topic(&args.topic)];
    let resources = admin.describe_configs(&topics, &options).await?;
    let policy =
        resources.iter().flatten().find_map(|topic| topic.get(CLEANUP_POLICY)?.value.clone());
    policy.ok_or_else(|| anyhow::anyhow!("no {CLEANUP_POLICY} was returned; grant DescribeConfigs"))
}

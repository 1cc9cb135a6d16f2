//! `platbook kafka verify`: compares the last message of each listing with the store.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use anyhow::Context;
use platbook_client::{ClientFlags, ListingId};
use platbook_runtime::verify::{Difference, PARTITIONS, Report, compare_partition, drop_changed};
use platbook_server::Clock;

use crate::broker::{TopicArgs, check_cleanup_policy};
use crate::layout::{Layout, Part};
use crate::message::{Format, key};
use crate::publisher::{Connection, Fencing, Publisher, inspect};
use crate::topic::{Topic, resend};

/// The number of differences that `--apply` collects before it sends them.
const APPLY_BATCH: usize = 10_000;

/// The flags of `platbook kafka verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    topic: TopicArgs,
    /// Message format of the topic
    #[arg(long, value_enum, env = "PLATBOOK_KAFKA_FORMAT", default_value_t = Format::Listing)]
    format: Format,
    /// Resend the listings that differ
    #[arg(long)]
    apply: bool,
    /// Seconds to wait for the bridge to catch up
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    within: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Compares the revision of every listing and prints a report.
///
/// # Errors
///
/// Fails if the bridge does not catch up in time, or if listings differ and `--apply` is not set.
pub async fn run(args: VerifyArgs) -> anyhow::Result<()> {
    let topic = Topic { args: args.topic, format: args.format, store: args.client.connect()? };
    let policy_check = tokio::spawn(check_cleanup_policy(topic.args.clone()));
    let started = Clock::system().wall();
    let store = topic.scan_store().await?;
    let peers = topic.peers();
    // Even with `--within 0`, one request for the offsets must be able to complete.
    let within = Duration::from_secs(args.within.max(1));
    let parts = tokio::time::timeout(within, peers.caught_up()).await.with_context(|| {
        format!("the bridge did not catch up within {} s; check that it is running", args.within)
    })??;
    let messages = topic.scan(Part::WHOLE).await?;
    let mut repairs = Repairs { topic: &topic, parts, connected: None, publishers: HashMap::new() };
    let mut pending = Vec::new();
    let mut report = Report::default();
    for partition in 0..PARTITIONS {
        let (listings, mut differences) = compare_partition(&store, &messages, partition)?;
        differences.retain(|difference| !difference.is_newer_in_sink(started));
        let differences = drop_changed(&topic.store, differences).await?;
        report.listings += listings;
        differences.iter().for_each(|difference| report.add(difference));
        if args.apply {
            pending.extend(differences);
        }
        if pending.len() >= APPLY_BATCH {
            repairs.send(std::mem::take(&mut pending)).await?;
        }
    }
    repairs.send(pending).await?;
    drop(repairs);
    policy_check.await?;
    report.print()?;
    if args.apply { Ok(()) } else { report.ensure_equal("the topic") }
}

/// Resends listings. It takes over each affected part from the running bridge, which would
/// otherwise race with it, and which stands by until the repair has ended.
struct Repairs<'a> {
    topic: &'a Topic,
    parts: Vec<Part>,
    connected: Option<(Connection, Layout)>,
    publishers: HashMap<i32, Publisher>,
}

impl Repairs<'_> {
    async fn send(&mut self, differences: Vec<Difference>) -> anyhow::Result<()> {
        if differences.is_empty() {
            return Ok(());
        }
        let (connection, layout) = self.connect().await?;
        let fencing = if layout.is_fenced { Fencing::Required } else { Fencing::Off };
        let mut placed = Vec::new();
        for difference in differences {
            let key = key(self.topic.format, &ListingId::try_new(&difference.key)?);
            placed.push((layout.partition(&key), difference));
        }
        for &part in &self.parts {
            let owned = placed.extract_if(.., |(partition, _)| part.owns(*partition));
            let owned: Vec<Difference> = owned.map(|(_, difference)| difference).collect();
            if owned.is_empty() {
                continue;
            }
            let publisher = match self.publishers.entry(part.index) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let opened =
                        Publisher::open(self.topic.clone(), connection.clone(), part, fencing);
                    entry.insert(opened.await?.0)
                }
            };
            resend(publisher, &owned).await?;
        }
        Ok(())
    }

    async fn connect(&mut self) -> anyhow::Result<(Connection, Layout)> {
        if let Some(connected) = &self.connected {
            return Ok(connected.clone());
        }
        let part = self.parts[0];
        let connection = Connection::open(self.topic, part.default_partitions()).await?;
        let (layout, _) = inspect(self.topic, part, connection.partitions).await?;
        Ok(self.connected.insert((connection, layout)).clone())
    }
}

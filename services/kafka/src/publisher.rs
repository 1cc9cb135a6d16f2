//! The only writer of one part's partitions.
//!
//! A publisher fences its predecessors before it reads any listing, so everything that it sends is
//! at least as new as everything that they sent. It fences its own part when it opens, and parts of
//! other part counts before its first read. By then its consumer group exists, so of two
//! overlapping processes that start concurrently, at least one sees and fences the other.

use std::collections::{BTreeMap, HashMap};

use anyhow::anyhow;
use platbook_client::{ListingId, Token};
use platbook_protocol::group::seal::Sealed;
use platbook_runtime::SinkError;
use platbook_server::blocking::blocking;
use tokio_util::task::AbortOnDropHandle;

use crate::batch_limit::BatchLimit;
use crate::broker::{BrokerError, Producer, Properties};
use crate::layout::{self, Layout, Part};
use crate::message::{ListingUpdate, Message, key, messages};
use crate::position::{self, Position};
use crate::recent::{Delivery, Recent};
use crate::tail::{LastMessage, Tail};
use crate::topic::{Topic, if_readable};

/// Whether a process uses Kafka transactions to fence its predecessors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fencing {
    /// Use transactions, unless the brokers refuse them and the topic has never used them
    Auto,
    /// Publish nothing without transactions
    Required,
    /// Use no transactions; only one process per part may run
    Off,
}

/// Why a publisher cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Another process has taken over, or a transaction has timed out.
    Fenced,
    /// The producer must be replaced.
    Broken,
}

/// A producer without transactions, for a topic that exists.
#[derive(Clone)]
pub(crate) struct Connection {
    producer: Producer,
    pub(crate) partitions: i32,
}

impl Connection {
    /// Connects to the brokers. A missing topic is created with `partitions`.
    pub(crate) async fn open(
        topic: &Topic,
        partitions: Option<i32>,
    ) -> Result<Connection, SinkError> {
        let producer = Producer::connect(&topic.args, None).await.map_err(classify)?;
        let partitions = producer.ensure_topic(partitions).await.map_err(classify)?;
        Ok(Connection { producer, partitions })
    }
}

pub(crate) struct Publisher {
    pub(crate) topic: Topic,
    pub(crate) part: Part,
    pub(crate) layout: Layout,
    pub(crate) recent: Recent,
    /// Whether a partition has lost messages since this field was last cleared.
    pub(crate) is_rolled_back: bool,
    producer: Producer,
    batch_limit: BatchLimit,
    /// The last offset written to each partition.
    offsets: HashMap<i32, i64>,
    has_fenced_rivals: bool,
    is_broken: bool,
    _session: AbortOnDropHandle<()>,
}

/// The last message of each partition, or `None` if the topic cannot be read.
pub(crate) type LastMessages = Option<BTreeMap<i32, LastMessage>>;

impl Publisher {
    /// Takes over the part and adopts the layout of the topic.
    pub(crate) async fn open(
        topic: Topic,
        connection: Connection,
        part: Part,
        fencing: Fencing,
    ) -> Result<(Publisher, LastMessages), SinkError> {
        let Connection { producer: plain, partitions } = connection;
        // A process with invalid settings must fail before it fences one that works.
        let (mut layout, mut tail) = inspect(&topic, part, partitions).await?;
        let session = topic.peers().keep_active(part);
        let is_required = fencing == Fencing::Required || layout.is_fenced;
        let fenced = if fencing == Fencing::Off {
            None
        } else {
            fence(&topic, &plain, part, is_required).await?
        };
        // A predecessor that was still running may have written more in the meantime.
        if fenced.is_some() && tail.is_some() {
            (layout, tail) = inspect(&topic, part, partitions).await?;
        }
        layout.is_fenced = fenced.is_some();
        if layout.partitions < partitions {
            let used = layout.partitions;
            tracing::warn!(used, partitions, "added partitions stay empty, so that no key moves");
        }
        let (last, recent) = tail.map(|tail| (tail.last, tail.recent)).unzip();
        let publisher = Publisher {
            topic,
            part,
            layout,
            recent: recent.unwrap_or_default(),
            is_rolled_back: false,
            producer: fenced.unwrap_or(plain),
            batch_limit: BatchLimit::default(),
            offsets: HashMap::new(),
            has_fenced_rivals: false,
            is_broken: false,
            _session: session,
        };
        Ok((publisher, last))
    }

    pub(crate) fn owns(&self, id: &ListingId) -> bool {
        self.part.owns(self.layout.partition(&key(self.topic.format, id)))
    }

    /// Fences the overlapping parts of other part counts. Call it before reading from the store.
    pub(crate) async fn fence_rivals(&mut self) -> anyhow::Result<()> {
        if self.has_fenced_rivals {
            return Ok(());
        }
        let peers = self.topic.peers();
        for rival in peers.rivals(self.part).await? {
            if self.layout.is_fenced {
                Producer::connect(&self.topic.args, Some(rival)).await?.fence().await?;
            }
            tracing::warn!(
                "replacing part {rival}; once all new parts are running and the old ones have \
                 stopped, run `platbook group delete {}`",
                peers.group_name(rival)
            );
        }
        self.has_fenced_rivals = true;
        Ok(())
    }

    /// Sends the updates in one transaction. `token` is the stream position that they complete.
    pub(crate) async fn send(
        &mut self,
        updates: &[ListingUpdate],
        token: Option<&Token>,
    ) -> Result<(), BrokerError> {
        if updates.is_empty() {
            return Ok(());
        }
        let messages = self.encode(updates, token);
        self.recent.record(updates, Delivery::Unknown);
        let mut was_refused = false;
        let written = loop {
            match self.transact(&messages).await {
                Ok(written) => break written,
                Err(error) => was_refused = self.recover(error, was_refused).await?,
            }
        };
        self.is_rolled_back |= record_offsets(&mut self.offsets, written);
        self.recent.record(updates, Delivery::Committed);
        Ok(())
    }

    /// Aborts a failed transaction. Returns its error unless another attempt should follow, and
    /// otherwise whether a batch was refused.
    async fn recover(
        &mut self,
        error: BrokerError,
        was_refused: bool,
    ) -> Result<bool, BrokerError> {
        // After a fatal error, librdkafka only permits destroying the producer.
        if self.layout.is_fenced && self.producer.fatal().is_none() {
            self.is_broken |= self.producer.abort().await.is_err();
        }
        if let BrokerError::TooLarge { bytes, .. } = error
            && self.failure().is_none()
            && let Some(bytes_max) = self.batch_limit.reduce(bytes)
        {
            tracing::info!(bytes_max, "the topic refused a batch; sending smaller ones");
            return Ok(true);
        }
        // A refused batch leaves a gap in the sequence numbers, which fails one more transaction.
        let is_aftermath = was_refused && matches!(error, BrokerError::Topic { .. });
        if is_aftermath && self.failure().is_none() { Ok(false) } else { Err(error) }
    }

    async fn transact(&self, messages: &[Message]) -> Result<Vec<(i32, i64)>, BrokerError> {
        let layout = self.layout;
        if layout.is_fenced {
            self.producer.begin().await?;
        }
        let mut written = Vec::new();
        while written.len() < messages.len() {
            let rest = &messages[written.len()..];
            let next = &rest[..self.batch_limit.fitting(rest, |key| layout.partition(key))];
            written.extend(self.producer.append(next, |key| Some(layout.partition(key))).await?);
        }
        if layout.is_fenced {
            self.producer.commit().await?;
        }
        Ok(written)
    }

    fn encode(&self, updates: &[ListingUpdate], token: Option<&Token>) -> Vec<Message> {
        let mut headers = vec![(layout::HEADER, self.layout.to_string())];
        let position = token.and_then(Position::of_token);
        headers.extend(position.map(|position| (position::HEADER, position.to_string())));
        let encode = |update| messages(self.topic.format, &self.topic.args.topic, update);
        let mut messages: Vec<Message> = updates.iter().flat_map(encode).collect();
        messages.iter_mut().for_each(|message| message.headers.extend_from_slice(&headers));
        if let (Some(token), Some(last)) = (token, messages.last_mut()) {
            let unsealed = Sealed::parse(token.as_str()).map_or(token.as_str(), |one| one.token);
            last.headers.push((position::TOKEN_HEADER, unsealed.to_string()));
        }
        messages
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        if self.layout.is_fenced && self.producer.is_fenced() {
            return Some(Failure::Fenced);
        }
        (self.is_broken || self.producer.fatal().is_some()).then_some(Failure::Broken)
    }
}

/// Reads the end of a topic that has `partitions`, and determines its layout.
pub(crate) async fn inspect(
    topic: &Topic,
    part: Part,
    partitions: i32,
) -> Result<(Layout, Option<Tail>), SinkError> {
    let Topic { args, format, .. } = topic.clone();
    let requested = Properties::load(&args).map_err(classify)?.partitioner;
    let tail = blocking(move || Tail::read(&args, format, part)).await;
    let tail = tail.map_err(SinkError::transient)?.map_err(anyhow::Error::from);
    let tail = if_readable(&topic.args, tail).map_err(SinkError::Transient)?;
    if tail.is_none() && requested.is_none() {
        tracing::warn!("assuming partitioner=consistent; set that property to the topic's value");
    }
    let found = tail.as_ref().map(Tail::layouts);
    let layout =
        Layout::choose(found.as_deref(), partitions, requested).map_err(SinkError::Fatal)?;
    if part.count > layout.partitions {
        return Err(SinkError::Fatal(anyhow!(
            "cannot divide the {} partitions of topic {} into {} parts; use fewer parts",
            layout.partitions,
            topic.args.topic,
            part.count
        )));
    }
    Ok((layout, tail))
}

/// Returns a producer that has fenced its predecessors, or `None` to continue without fencing.
async fn fence(
    topic: &Topic,
    plain: &Producer,
    part: Part,
    is_required: bool,
) -> Result<Option<Producer>, SinkError> {
    let producer = Producer::connect(&topic.args, Some(part)).await.map_err(classify)?;
    let Err(error) = producer.fence().await else { return Ok(Some(producer)) };
    // Only a refusal may turn fencing off, because the process then stays unfenced.
    if error.is_coordinator_outage() || plain.partition_count().await.is_err() {
        let error = anyhow!(error).context("cannot reach the coordinator of transactions");
        return Err(SinkError::Transient(error));
    }
    let error = anyhow!(error).context(
        "cannot start a transaction to fence other processes; allow the transactional id on the \
         brokers, or run only one process per part with `--fencing off`",
    );
    if is_required || producer.is_fenced() {
        return Err(SinkError::Transient(error));
    }
    tracing::warn!("continuing without fencing: {error:#}");
    Ok(None)
}

fn classify(error: BrokerError) -> SinkError {
    if error.is_configuration() { SinkError::fatal(error) } else { SinkError::transient(error) }
}

/// Records the offsets of a batch. Returns `true` if one was used before, which means that the
/// partition was truncated or recreated.
fn record_offsets(known: &mut HashMap<i32, i64>, mut written: Vec<(i32, i64)>) -> bool {
    // The offset of a deduplicated retry is negative, meaning unknown.
    written.retain(|(_, offset)| *offset >= 0);
    let is_reused = written.iter().any(|(partition, offset)| known.get(partition) >= Some(offset));
    if is_reused {
        known.clear();
    }
    known.extend(written);
    is_reused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_offset_is_reported_once() {
        let mut known = HashMap::new();
        assert!(!record_offsets(&mut known, vec![(0, 7), (0, 8), (1, 5)]));
        assert!(!record_offsets(&mut known, vec![(0, 9), (1, -1001)]));
        assert!(record_offsets(&mut known, vec![(0, 9)]));
        assert!(!record_offsets(&mut known, vec![(0, 10), (1, 0)]));
    }
}

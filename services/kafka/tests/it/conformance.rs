//! The sink conformance suite for the Kafka bridge, against librdkafka's mock brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_conformance::{Expected, Fault, Kind, Launch, Setup, Subject};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-kafka");
const TOPIC: &str = "listings";
const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(20);

struct KafkaSink {
    brokers: MockCluster<'static, DefaultProducerContext>,
    router: String,
    saved: Vec<OwnedMessage>,
}

platbook_conformance::suite!(KafkaSink);

fn brokers() -> Result<MockCluster<'static, DefaultProducerContext>> {
    let brokers = MockCluster::new(1)?;
    brokers.create_topic(TOPIC, PARTITIONS, 1)?;
    Ok(brokers)
}

impl KafkaSink {
    fn config(&self) -> ClientConfig {
        ClientConfig::from_iter([("bootstrap.servers".into(), self.brokers.bootstrap_servers())])
    }

    fn messages(&self) -> Result<Vec<OwnedMessage>> {
        let mut config = self.config();
        config.set("group.id", "test").set("fetch.wait.max.ms", "20");
        let consumer: BaseConsumer = config.set("enable.partition.eof", "true").create()?;
        let mut assignment = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            assignment.add_partition_offset(TOPIC, partition, Offset::Offset(0))?;
        }
        consumer.assign(&assignment)?;
        // Transaction markers occupy offsets, so the end offsets do not count the messages.
        let mut finished = BTreeSet::new();
        let mut messages = Vec::new();
        while finished.len() < PARTITIONS as usize {
            match consumer.poll(TIMEOUT).context("no message")? {
                Err(KafkaError::PartitionEOF(partition)) => finished.extend([partition]),
                message => messages.push(message?.detach()),
            }
        }
        Ok(messages)
    }
}

impl Subject for KafkaSink {
    const KIND: Kind = Kind::Copy;
    // librdkafka's timed waits use the wall clock.
    const SHARES_STORE_CLOCK: bool = false;

    async fn create(setup: &Setup) -> Result<Self> {
        Ok(KafkaSink { brokers: brokers()?, router: setup.router.clone(), saved: Vec::new() })
    }

    fn launch(&self) -> Launch {
        let args = vec![format!("--brokers={}", self.brokers.bootstrap_servers())];
        Launch { binary: BINARY.into(), args, env: Vec::new() }
    }

    async fn check(&mut self, expected: &Expected) -> Result<()> {
        let mut prices = BTreeMap::new();
        for message in self.messages()? {
            let id = String::from_utf8(message.key().context("no key")?.to_vec())?;
            match message.payload().map(serde_json::from_slice::<Value>).transpose()? {
                Some(listing) => prices.insert(id, listing["ListPrice"].as_u64().context("price")?),
                None => prices.remove(&id),
            };
        }
        expected.ensure_prices(&prices)
    }

    async fn verify(&mut self, expected: &Expected) -> Result<()> {
        let mut command = Command::new(BINARY);
        let output =
            command.args(["verify", "--router", &self.router]).args(self.launch().args).output()?;
        ensure!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout)?;
        ensure!(report["listings"] == expected.listings.len(), "{report}");
        Ok(())
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        let fail = |error| self.brokers.request_errors(RDKafkaApiKey::Produce, &[error; 1_000]);
        match fault {
            Some(Fault::Stall) => {
                self.brokers.broker_round_trip_time(1, Duration::from_secs(600))?
            }
            Some(Fault::Throttle) => fail(RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS),
            Some(Fault::Reject) => {
                fail(RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
            }
            None => {
                self.brokers.broker_round_trip_time(1, Duration::ZERO)?;
                self.brokers.clear_request_errors(RDKafkaApiKey::Produce);
            }
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        self.saved = self.messages()?;
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.brokers = brokers()?;
        let producer: BaseProducer = self.config().create()?;
        for message in &self.saved {
            let mut record = BaseRecord::to(TOPIC).partition(message.partition());
            record.key = message.key();
            record.payload = message.payload();
            record.headers = message.headers().cloned();
            producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(TIMEOUT)?)
    }
}

//! Brokers that are partly unavailable, or that refuse what they are sent.

use std::hash::{BuildHasher, RandomState};

use platbook_kafka::broker::{Producer, TopicArgs, last_messages};
use platbook_kafka::message::Message;
use rdkafka::mocking::{MockCluster, MockCoordinator};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::json;

use super::proxy::Proxy;
use super::{Setting, TOPIC, logged, setting};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_read_while_one_of_three_brokers_is_down() {
    let brokers = MockCluster::new(3).expect("brokers");
    brokers.create_topic(TOPIC, 2, 3).expect("the topic is created");
    for partition in 0..2 {
        brokers.partition_leader(TOPIC, partition, Some(partition + 1)).expect("it leads");
    }
    let addresses = Some(brokers.bootstrap_servers());
    let dir = tempfile::tempdir().expect("a directory");
    let properties = dir.path().join("properties");
    // Otherwise it is left to chance whether the client tries the third broker.
    std::fs::write(&properties, "enable.sparse.connections=false").expect("it is written");
    let args = TopicArgs { brokers: addresses, topic: TOPIC.into(), properties: Some(properties) };
    let message = |key: u8| Message { key: vec![key], value: None, headers: Vec::new() };
    let messages: Vec<_> = (0..20).map(message).collect();
    Producer::open(&args).await.expect("it connects").send(&messages).await.expect("it is sent");

    brokers.coordinator(MockCoordinator::Group("platbook-verify".into()), 3).expect("it is set");
    brokers.broker_down(3).expect("it stops");
    let moved = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION;
    brokers.request_errors(RDKafkaApiKey::ListOffsets, &[moved; 2]);
    assert_eq!(last_messages(&args).await.expect("the topic is read").len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarting_coordinator_does_not_turn_fencing_off() {
    let setting = setting().await;
    setting.brokers.create_topic(TOPIC, 1, 1).expect("the topic is created");
    let loading = RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    setting.brokers.request_errors(RDKafkaApiKey::InitProducerId, &[loading; 1_000]);
    let output = setting.run(&[], TOPIC, &["--until-now"]);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("cannot reach the coordinator"), "{log}");
}

async fn put_incompressible(setting: &Setting, id: &str, bytes: usize) {
    let hasher = RandomState::new();
    let words: Vec<_> = (0..bytes / 16).map(|at| format!("{:016x}", hasher.hash_one(at))).collect();
    let listing = json!({"PostalCode": "98103", "PublicRemarks": words.concat()});
    setting.client.put(id, listing.to_string()).await.expect("it is written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_128_kib_blocks_only_a_listing_that_exceeds_it() {
    let mut setting = setting().await;
    let mut proxy = Proxy::start(&mut setting, false);
    proxy.command("limit-batches");
    for number in 0..12 {
        put_incompressible(&setting, &format!("home-{number}"), 70_000).await;
    }
    for (topic, fencing) in [("unfenced", "off"), (TOPIC, "required")] {
        setting.brokers.create_topic(topic, 1, 1).expect("the topic is created");
        let refused = proxy.command("state")["refused"].as_u64();
        let output = setting.run(&[], topic, &["--until-now", "--fencing", fencing]);
        assert!(output.status.success(), "{output:?}");
        assert!(proxy.command("state")["refused"].as_u64() > refused, "no batch was too large");
        assert!(setting.run(&["verify"], topic, &[]).status.success());
    }
    // Unlike the bridge, a repair does not retry its errors.
    let brokers = Some(setting.address.clone());
    let args = TopicArgs { brokers, topic: TOPIC.into(), properties: None };
    let erase = |at| Message { key: format!("home-{at}").into(), value: None, headers: Vec::new() };
    let foreign: Vec<_> = (0..12).map(erase).collect();
    Producer::open(&args).await.expect("it connects").send(&foreign).await.expect("it is sent");
    setting.succeed(&["verify"], &["--apply"]);
    setting.succeed(&["verify"], &[]);
    put_incompressible(&setting, "mansion", 200_000).await;
    logged(&mut setting.start("bridge", &[]), "mansion has 2000").await;
}

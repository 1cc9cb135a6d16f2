//! The division of a topic into parts, and the placement of keys.

use std::collections::HashMap;
use std::time::Duration;

use platbook_kafka::broker::{Producer, TopicArgs};
use platbook_kafka::message::{Message, REVISION};
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::json;

use crate::bridge::proxy::Proxy;
use crate::bridge::{Brokers, TIMEOUT, TOPIC, setting};

const PARTS: [&str; 3] = ["0/3", "1/3", "2/3"];
const LISTINGS: usize = 24;
const REPAIR_LOG: &str = "comparing the topic with the store";

/// Returns ids of every length modulo four, which the hash functions treat differently.
fn id(number: usize) -> String {
    format!("{}{number}", "h".repeat(number % 5))
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_that_are_killed_keep_every_key_ordered_in_its_java_partition() {
    let mut setting = setting().await;
    setting.brokers.create_topic(TOPIC, 7, 1).expect("the topic is created");
    let _proxy = Proxy::start(&mut setting, false);
    let mut parts =
        [0, 1, 2].map(|at| setting.start(&format!("part-{at}"), &["--part", PARTS[at]]));
    for round in 0..4 {
        for step in 0..4 * LISTINGS {
            // Listings move, disappear and return faster than the bridge reads them.
            let number = step % LISTINGS;
            if (step / LISTINGS + number + round).is_multiple_of(3) {
                setting.client.delete(id(number)).await.expect("it is deleted");
            } else {
                setting
                    .put(&id(number), &format!("981{:02}", (step * 7 + round) % 100), step)
                    .await;
            }
        }
        let part = &mut parts[round % PARTS.len()];
        part.kill().expect("it is killed");
        part.start_again().expect("it restarts");
        setting.put("last", "98103", round).await;
        setting.published("last", TIMEOUT).await;
    }
    setting.succeed(&["verify"], &[]);
    assert_eq!(setting.regressions(), [] as [&str; 0]);
    for message in setting.messages(TOPIC) {
        assert_eq!(message["partition"], message["java_partition"], "{message}");
    }
    for part in &mut parts {
        let status = part.terminate(Duration::from_secs(10)).await.expect("it exits");
        assert!(status.success(), "{}", setting.logs());
    }
    assert!(!setting.logs().contains("gap in the change history"), "{}", setting.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_repairs_an_older_copy_but_not_a_topic_that_only_other_parts_changed() {
    let mut setting = setting().await;
    let other: Brokers = MockCluster::new(1).expect("brokers");
    for brokers in [&setting.brokers, &other] {
        brokers.create_topic(TOPIC, 2, 1).expect("the topic is created");
    }
    for number in 0..LISTINGS {
        setting.put(&id(number), "98103", 1).await;
    }
    let flags = ["--until-now", "--part", "1/2"];
    let _proxy = Proxy::start(&mut setting, false);
    setting.succeed(&[], &flags);
    let messages = setting.messages(TOPIC);
    assert!(messages.iter().all(|message| message["partition"] == 1), "{messages:?}");
    let is_owned = |id: &String| messages.iter().any(|message| message["key"] == *id);
    let (owned, foreign): (Vec<_>, Vec<_>) = (0..LISTINGS).map(id).partition(is_owned);

    setting.put(&foreign[0], "98103", 2).await;
    setting.succeed(&[], &flags);
    let log = setting.succeed(&[], &flags);
    assert!(!log.contains(REPAIR_LOG), "{log}");
    assert_eq!(setting.messages(TOPIC).len(), messages.len());

    // The change is published elsewhere and acknowledged, so the first topic is now an older copy.
    setting.put(&owned[0], "98103", 3).await;
    let address = std::mem::replace(&mut setting.address, other.bootstrap_servers());
    setting.succeed(&[], &flags);
    setting.address = address;
    assert!(setting.succeed(&[], &flags).contains("rolled_back"));
    setting.published(&owned[0], TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_topic_that_librdkafka_partitioned_do_not_move() {
    let mut setting = setting().await;
    let _proxy = Proxy::start(&mut setting, false);
    let mut old = Vec::new();
    for number in 0..LISTINGS {
        setting.put(&id(number), "98103", 1).await;
        let headers = vec![(REVISION, "1".to_string())];
        old.push(Message { key: id(number).into(), value: Some("{}".into()), headers });
    }
    let file = setting.dir.path().join("properties");
    for (topic, properties) in [("default", ""), ("sarama", "partitioner=fnv1a_random")] {
        setting.brokers.create_topic(topic, 5, 1).expect("the topic is created");
        std::fs::write(&file, properties).expect("the file is written");
        let brokers = Some(setting.address.clone());
        let args = TopicArgs { brokers, topic: topic.into(), properties: Some(file.clone()) };
        Producer::open(&args).await.expect("it connects").send(&old).await.expect("they are sent");
        let file = file.to_str().expect("UTF-8");
        // The second part has no properties, and learns the partitioner from the topic.
        for flags in [&["0/2", "--properties", file][..], &["1/2"]] {
            let output = setting.run(&[], topic, &[&["--until-now", "--part"], flags].concat());
            assert!(output.status.success(), "{output:?}");
        }
        let mut partitions: HashMap<String, Vec<_>> = HashMap::new();
        for mut message in setting.messages(topic) {
            let partition = message["partition"].take();
            partitions.entry(message["key"].to_string()).or_default().push(partition);
        }
        assert_eq!(partitions.len(), LISTINGS);
        assert!(partitions.values().all(|of| of.len() == 2 && of[0] == of[1]), "{partitions:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_parts_than_partitions_are_refused() {
    let mut setting = setting().await;
    let mut proxy = Proxy::start(&mut setting, false);
    // The mock creates four partitions, whatever the request asks for.
    let output = setting.run(&[], TOPIC, &["--part", "0/5"]);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("use fewer parts"), "{log}");
    assert_eq!(proxy.command("state")["created"], json!([[TOPIC, 30]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridge_that_cannot_read_its_topic_keeps_crc32() {
    let mut setting = setting().await;
    setting.brokers.create_topic(TOPIC, 2, 1).expect("the topic is created");
    let _proxy = Proxy::start(&mut setting, false);
    setting.put("home", "98103", 1).await;
    // The mock sends a valid high watermark with a fetch error. On an empty partition, librdkafka
    // then reports the end of the partition instead of the error.
    let brokers = Some(setting.brokers.bootstrap_servers());
    let args = TopicArgs { brokers, topic: TOPIC.into(), properties: None };
    let foreign = [Message { key: "theirs".into(), value: Some("{}".into()), headers: vec![] }];
    Producer::open(&args).await.expect("it connects").send(&foreign).await.expect("it is sent");
    let denied = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 1_000];
    setting.brokers.request_errors(RDKafkaApiKey::Fetch, &denied);
    let log = setting.succeed(&[], &["--until-now"]);
    assert!(log.contains("cannot read its topic"));
    setting.brokers.clear_request_errors(RDKafkaApiKey::Fetch);
    let home = setting.messages(TOPIC).into_iter().find(|message| message["key"] == "home");
    assert_eq!(
        home.expect("it is published")["headers"]["platbook-layout"],
        "1/consistent/2/fenced"
    );
    setting.run_suggested(&log, "kafka verify --apply");
}

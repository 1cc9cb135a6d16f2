//! A paused process cannot publish old versions after its successor has started.

use std::time::{Duration, Instant};

use platbook_chaos_tests::Process;
use platbook_kafka::broker::{Producer, TopicArgs};
use platbook_kafka::message::Message;
use serde_json::Value;

use crate::bridge::proxy::Proxy;
use crate::bridge::{Setting, TIMEOUT, TOPIC, logged, setting};

const INTERRUPTION_MAX: Duration = Duration::from_secs(20);

struct Race {
    old: Process,
    successors: Vec<Process>,
    setting: Setting,
    _proxy: Proxy,
}

/// Pauses a bridge while its message is in flight. The message arrives, and the bridge resumes,
/// after successors with the given parts have published a newer version.
async fn race(fencing: &str, parts: &[&str]) -> Race {
    let mut setting = setting().await;
    setting.brokers.create_topic(TOPIC, 2, 1).expect("the topic is created");
    let mut proxy = Proxy::start(&mut setting, false);
    setting.put("home", "98103", 1).await;
    let mut old = setting.start("old", &["--fencing", fencing]);
    setting.published("home", TIMEOUT).await;
    proxy.command("hold");
    setting.put("home", "98103", 2).await;
    proxy.until("a message is in flight", |state| state["held"] == true).await;
    old.pause().expect("it is paused");
    setting.put("home", "98103", 3).await;
    let start = |(at, part): (usize, &&str)| {
        setting.start(&format!("new-{at}"), &["--fencing", fencing, "--part", part])
    };
    let successors = parts.iter().enumerate().map(start).collect();
    setting.published("home", TIMEOUT).await;
    proxy.command("release");
    old.resume().expect("it resumes");
    Race { old, successors, setting, _proxy: proxy }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_fencing_a_delayed_message_overwrites_a_newer_one() {
    assert_eq!(race("off", &["0/1"]).await.setting.regressions(), ["home"]);
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stdout, reason = "the test reports its measurement")]
async fn a_fenced_process_stands_by_and_either_process_can_be_killed() {
    let mut race = race("auto", &["0/1"]).await;
    let setting = &race.setting;
    logged(&mut race.old, "standing by").await;
    setting.put("home", "98103", 4).await;
    setting.published("home", TIMEOUT).await;

    let killed = Instant::now();
    race.successors[0].kill().expect("it is killed");
    setting.put("home", "98103", 5).await;
    setting.published("home", INTERRUPTION_MAX).await;
    println!("the standby published {:?} after the kill", killed.elapsed());

    let killed = Instant::now();
    race.old.kill().expect("it is killed");
    race.old.start_again().expect("it restarts");
    setting.put("home", "98103", 6).await;
    setting.published("home", INTERRUPTION_MAX).await;
    println!("the restarted process published {:?} after the kill", killed.elapsed());
    assert_eq!(setting.regressions(), [] as [&str; 0]);
    setting.succeed(&["verify"], &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_part_count_fences_the_parts_of_the_old_one() {
    let mut race = race("auto", &["0/2", "1/2"]).await;
    logged(&mut race.old, "standing by").await;
    assert_eq!(race.setting.regressions(), [] as [&str; 0]);
    race.setting.succeed(&["verify"], &[]);
}

/// A replaced process that resumes renews its session once more before it finds that it is fenced.
#[tokio::test(flavor = "multi_thread")]
async fn verify_does_not_wait_for_a_replaced_part_that_renewed_its_session_last() {
    let setting = setting().await;
    setting.brokers.create_topic(TOPIC, 2, 1).expect("the topic is created");
    setting.put("home", "98103", 1).await;
    setting.follow_until_now(TOPIC, "listing");
    setting.put("home", "98103", 2).await;
    let mut parts = [("first", "0/2"), ("second", "1/2")]
        .map(|(name, part)| setting.start(name, &["--part", part]));
    setting.published("home", TIMEOUT).await;
    let renewal = format!("/v1/groups/kafka-{TOPIC}/members/bridge?session=14");
    setting.client.admin().post_json(&renewal, &Value::Null).await.expect("it is renewed");
    setting.succeed(&["verify"], &[]);
    logged(&mut parts[0], "platbook group delete").await;
    setting.run_suggested(&setting.logs(), "group delete");
    let replaced = setting.client.group(format!("kafka-{TOPIC}"));
    assert_eq!(replaced.show().await.expect("a response"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_topic_that_was_never_fenced_is_written_without_transactions() {
    let mut setting = setting().await;
    let mut proxy = Proxy::start(&mut setting, false);
    setting.put("home", "98103", 1).await;
    setting.follow_until_now("fenced", "listing");
    proxy.command("deny-transactions");
    for (topic, fencing) in [("fenced", "auto"), (TOPIC, "required")] {
        let output = setting.run(&[], topic, &["--until-now", "--fencing", fencing]);
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && log.contains("--fencing off"), "{log}");
    }
    assert!(setting.succeed(&[], &["--until-now"]).contains("continuing without fencing"));
    setting.published("home", TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_by_verify_fences_the_bridge_only_while_it_runs() {
    let mut setting = setting().await;
    setting.brokers.create_topic(TOPIC, 1, 1).expect("the topic is created");
    let _proxy = Proxy::start(&mut setting, false);
    setting.put("home", "98103", 1).await;
    let mut bridge = setting.start("bridge", &[]);
    setting.published("home", TIMEOUT).await;
    let brokers = Some(setting.address.clone());
    let args = TopicArgs { brokers, topic: TOPIC.into(), properties: None };
    let foreign = [Message { key: "home".into(), value: None, headers: Vec::new() }];
    Producer::open(&args).await.expect("it connects").send(&foreign).await.expect("it is sent");
    setting.succeed(&["verify"], &["--apply"]);
    setting.published("home", TIMEOUT).await;
    setting.put("home", "98103", 2).await;
    logged(&mut bridge, "standing by").await;
    setting.published("home", TIMEOUT).await;
}

//! End-to-end tests of the bridge, whose messages are read with an independent Kafka client.

mod fencing;
mod outages;
mod parts;
mod proxy;
mod security;

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use platbook_chaos_tests::beside::{package_path, program, suggested};
use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, beside, wait};
use platbook_client::Client;
use platbook_kafka::broker::{Producer, TopicArgs, last_messages};
use platbook_kafka::message::{Message, REVISION};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-kafka");
/// Listings that change while the bridge is killed.
const LISTINGS: usize = 40;
const KILLS: usize = 4;
const TOPIC: &str = "homes";

type Brokers = MockCluster<'static, DefaultProducerContext>;

struct Setting {
    dir: tempfile::TempDir,
    cluster: Cluster,
    brokers: Brokers,
    /// The address to which the bridge connects.
    address: String,
    router: String,
    client: Client,
}

async fn setting() -> Setting {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("an installation starts");
    let brokers = MockCluster::new(1).expect("brokers");
    let address = brokers.bootstrap_servers();
    let router = format!("http://{}", cluster.router_address);
    let client = Client::new(&router).expect("a valid url");
    Setting { dir, cluster, brokers, address, router, client }
}

fn read_log(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

async fn logged(process: &mut Process, text: &str) {
    wait::until(text, TIMEOUT, async || {
        let log = read_log(&process.log());
        if log.contains(text) { Ok(()) } else { Err(log) }
    })
    .await
    .unwrap_or_else(|error| panic!("{error}\nprocess status: {:?}", process.check()));
}

impl Setting {
    async fn put(&self, id: &str, zip: &str, price: usize) {
        let listing = json!({"ListingKey": id, "PostalCode": zip, "ListPrice": price}).to_string();
        self.client.put(id, listing).await.expect("is written");
    }

    fn args(&self, topic: &str) -> Vec<String> {
        let args = ["--router", &self.router, "--brokers", &self.address, "--topic", topic];
        args.map(String::from).into()
    }

    /// Starts a bridge for [`TOPIC`].
    fn start(&self, name: &str, flags: &[&str]) -> Process {
        let flags = flags.iter().chain(&["--listen", "127.0.0.1:0"]).map(Into::into);
        Process::start(Program {
            name: name.to_string(),
            binary: BINARY.into(),
            args: self.args(TOPIC).iter().map(Into::into).chain(flags).collect(),
            env: Vec::new(),
            logs: self.dir.path().join("logs"),
        })
        .expect("the bridge starts")
    }

    /// Runs a command for [`TOPIC`] that must succeed, and returns its log.
    fn succeed(&self, first: &[&str], more: &[&str]) -> String {
        let output = self.run(first, TOPIC, more);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Waits until the last message of a listing has its current revision.
    async fn published(&self, id: &str, within: Duration) {
        let revision = self.client.get(id).await.expect("a response").expect("it exists").revision;
        let brokers = Some(self.brokers.bootstrap_servers());
        let args = TopicArgs { brokers, topic: TOPIC.into(), properties: None };
        wait::until("the listing is published", within, async || {
            let last = last_messages(&args).await.map_err(|error| error.to_string())?;
            let found = last.get(id.as_bytes());
            if found == Some(&(revision.0, true)) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", self.logs()));
    }

    fn logs(&self) -> String {
        let files = std::fs::read_dir(self.dir.path().join("logs")).into_iter().flatten().flatten();
        let log = |file: PathBuf| format!("{}:\n{}", file.display(), read_log(&file));
        files.map(|file| log(file.path())).collect()
    }

    /// Returns the keys of [`TOPIC`] whose revision decreases from one message to the next.
    fn regressions(&self) -> Vec<String> {
        let mut last = HashMap::new();
        let mut regressed = Vec::new();
        for message in self.messages(TOPIC) {
            let key = message["key"].as_str().expect("a key").to_string();
            let revision = message["headers"][REVISION].as_str().expect("a revision");
            let revision: u64 = revision.parse().expect("a number");
            if last.insert(key.clone(), revision) > Some(revision) {
                regressed.push(key);
            }
        }
        regressed
    }

    /// Runs the command that `log` suggests, which must succeed.
    fn run_suggested(&self, log: &str, start: &str) {
        let mut command = Command::new(program("platbook"));
        command.args(suggested(log, start).split(' ')).env("PLATBOOK_ROUTER", &self.router);
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }

    /// Runs the program to completion.
    fn run(&self, first: &[&str], topic: &str, more: &[&str]) -> Output {
        let args = self.args(topic);
        Command::new(BINARY).args(first).args(args).args(more).output().expect("it runs")
    }

    fn follow_until_now(&self, topic: &str, format: &str) {
        let ended = self.run(&[], topic, &["--until-now", "--format", format]);
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    }

    /// Reads a topic with the independent client.
    fn messages(&self, topic: &str) -> Vec<Value> {
        let python = std::env::var("PLATBOOK_PYTHON").expect("`make test` names it");
        let script = package_path("tests/consume.py");
        let brokers = self.brokers.bootstrap_servers();
        let read = Command::new(python).arg(script).args([&brokers, topic]).output();
        let read = read.expect("it runs");
        assert!(read.status.success(), "{}", String::from_utf8_lossy(&read.stderr));
        let text = String::from_utf8(read.stdout).expect("text");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_independent_client_reads_every_format() {
    let setting = setting().await;
    for topic in ["listing", "debezium", "cloudevents"] {
        setting.brokers.create_topic(topic, 3, 1).expect("is made");
    }
    setting.put("a", "98103", 500_000).await;
    setting.put("b", "98103", 600_000).await;
    for topic in ["listing", "debezium", "cloudevents"] {
        setting.follow_until_now(topic, topic);
    }
    setting.client.delete("b").await.expect("is deleted");
    for topic in ["listing", "debezium", "cloudevents"] {
        setting.follow_until_now(topic, topic);
        let verified = setting.run(&["verify"], topic, &["--format", topic]);
        assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    }
    let of = |topic: &str, key: &str| {
        let mut messages = setting.messages(topic);
        messages.retain(|message| message["key"] == key);
        messages
    };
    let [there, gone] = &of("listing", "b")[..] else { panic!("two messages") };
    assert_eq!((&there["value"]["ListPrice"], &gone["value"]), (&json!(600_000), &Value::Null));
    let events = of("debezium", r#"{"id":"b"}"#);
    let ops: Vec<&Value> = events.iter().map(|event| &event["value"]["op"]).collect();
    assert_eq!(ops, [&json!("r"), &json!("d"), &Value::Null]);
    let event = &of("cloudevents", "b")[1];
    assert_eq!(event["headers"]["ce_type"], "platbook.listing.deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_message_of_each_listing_is_correct_after_crashes() {
    let setting = setting().await;
    setting.brokers.create_topic("homes", 3, 1).expect("is made");
    // A bridge that is always killed before its first snapshot never sees the deleted listing.
    setting.follow_until_now("homes", "listing");
    let mut bridge = Process::start(Program::new(
        "kafka",
        BINARY,
        setting.args("homes").iter(),
        setting.dir.path().join("logs"),
    ))
    .expect("it starts");
    for round in 1..=KILLS {
        for number in 0..LISTINGS {
            // Each update moves the listing to another ZIP and shard.
            let zip = format!("981{:02}", (number * 7 + round * 13) % 100);
            setting.put(&format!("home-{number}"), &zip, round).await;
            if number == LISTINGS / 2 {
                bridge.kill().expect("is killed");
                bridge.start_again().expect("starts again");
            }
        }
        setting.client.delete(format!("home-{round}")).await.expect("is deleted");
    }
    bridge.terminate(Duration::from_secs(10)).await.expect("it ends");
    setting.follow_until_now("homes", "listing");
    let mut last = HashMap::new();
    for message in setting.messages("homes") {
        last.insert(message["key"].as_str().expect("a key").to_string(), message["value"].clone());
    }
    for number in 0..LISTINGS {
        let id = format!("home-{number}");
        let is_there = setting.client.get(id.as_str()).await.expect("an answer").is_some();
        let expected = if is_there { json!(KILLS) } else { Value::Null };
        assert_eq!(last[&id]["ListPrice"], expected, "{id}");
    }
    let verified = setting.run(&["verify"], "homes", &[]);
    let report = String::from_utf8_lossy(&verified.stdout).into_owned();
    assert!(verified.status.success(), "{report}{}", String::from_utf8_lossy(&verified.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_corrected_if_the_store_was_rewound_while_every_process_was_stopped() {
    let mut setting = setting().await;
    setting.brokers.create_topic(TOPIC, 3, 1).expect("the topic is created");
    let store = setting.dir.path().join("store");
    for (id, price) in [("kept", 1), ("lost", 2)] {
        setting.put("kept", "98103", price).await;
        setting.put(id, "98103", price).await;
        setting.succeed(&[], &["--until-now"]);
        let mut disks = Processes { cluster: &mut setting.cluster, dir: &store };
        disks.kill(0).await.expect("the node stops");
        let copied = if id == "kept" { disks.snapshot(0).await } else { disks.restore(0).await };
        copied.expect("the disk is copied");
        disks.restart_routers().await.expect("the router forgets what it has seen");
        disks.start(0).await.expect("the node starts");
        setting.cluster.ready().await.expect("the cluster is ready");
    }
    // The new history passes the position of the topic.
    for id in ["a", "b", "c"] {
        setting.put(id, "98103", 3).await;
    }
    let log = setting.succeed(&[], &["--until-now"]);
    assert!(log.contains("cluster_replaced"), "{log}");
    setting.succeed(&["verify"], &[]);
    let log = setting.succeed(&[], &["--until-now"]);
    assert!(!log.contains("cluster_replaced"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_is_compacted_and_an_expiring_one_is_reported() {
    let setting = setting().await;
    let mut broker = Command::new(std::env::var("PLATBOOK_PYTHON").expect("`make test` sets it"))
        .arg(package_path("tests/admin_broker.py"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the broker starts");
    let mut lines = BufReader::new(broker.stdout.take().expect("piped")).lines();
    let address = lines.next().expect("an address").expect("text");

    let args = TopicArgs { brokers: Some(address.clone()), topic: "new".into(), properties: None };
    Producer::open(&args).await.expect("the topic is created");
    assert_eq!(lines.next().expect("a topic").expect("text"), "new compact");

    let args = ["--router", &setting.router, "--brokers", &address, "--topic", "expiring"];
    let bridge =
        Process::start(Program::new("kafka", BINARY, args, setting.dir.path().join("logs")))
            .expect("the bridge starts");
    wait::until("the policy is reported", TIMEOUT, async || {
        let log = std::fs::read_to_string(bridge.log()).unwrap_or_default();
        if log.contains("has cleanup.policy=delete") { Ok(()) } else { Err(log) }
    })
    .await
    .expect("it is");
    broker.wait().expect("the broker exits when its input is closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn repairs_restore_listings_and_leave_the_keys_of_other_producers_alone() {
    let setting = setting().await;
    setting.brokers.create_topic("shared", 1, 1).expect("the topic is created");
    let brokers = Some(setting.brokers.bootstrap_servers());
    let args = TopicArgs { brokers, topic: "shared".into(), properties: None };
    let other = Producer::open(&args).await.expect("it connects");
    let foreign =
        |key: &str| [Message { key: key.into(), value: Some("{}".into()), headers: vec![] }];
    other.send(&foreign("theirs")).await.expect("it is sent");
    setting.put("ours", "98103", 500_000).await;
    setting.follow_until_now("shared", "listing");
    other.send(&foreign("ours")).await.expect("it is sent");

    let report: Value =
        serde_json::from_slice(&setting.run(&["verify"], "shared", &["--apply"]).stdout)
            .expect("JSON");
    assert_eq!(report["ids"], json!(["ours"]));
    let messages = setting.messages("shared");
    assert_eq!(messages.iter().filter(|message| message["key"] == "theirs").count(), 1);
    assert_eq!(messages.last().expect("a message")["value"]["ListPrice"], 500_000);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Flink; run `make flink`"]
async fn flink_aggregates_the_debezium_events_correctly() {
    let setting = setting().await;
    setting.brokers.create_topic(TOPIC, 3, 1).expect("the topic is created");
    for (id, price) in [("repriced", 100), ("moved", 20), ("deleted", 3)] {
        setting.put(id, "98103", price).await;
    }
    setting.follow_until_now(TOPIC, "debezium");
    setting.put("repriced", "98103", 400).await;
    setting.put("moved", "98004", 20).await;
    setting.put("created", "98103", 5_000).await;
    setting.client.delete("deleted").await.expect("it is deleted");
    setting.follow_until_now(TOPIC, "debezium");
    let values = setting.messages(TOPIC).into_iter().map(|mut message| message["value"].take());
    // Every event is repeated, as after a crash.
    let events = values.filter(|value| !value.is_null()).map(|event| format!("{event}\n{event}\n"));
    let file = setting.dir.path().join("events.json");
    std::fs::write(&file, events.collect::<String>()).expect("the file is written");
    let libraries = std::env::var("FLINK_LIB").expect("`make flink` sets FLINK_LIB");
    let output = Command::new("java")
        .args(["-Xmx1g", "-XX:TieredStopAtLevel=1", "-cp", &format!("{libraries}/*")])
        .arg(package_path("tests/ReadDebezium.java"))
        .arg(file)
        .output()
        .expect("Java runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "98004 1 20\n98103 2 5400\n");
}

//! The ingester against an independent SQS and S3 (moto). `PLATBOOK_PYTHON` names a Python that has
//! it; `make test` sets it.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use crate::scripted::{Call, Scripted, json};
use platbook_ingest::config::{IngestConfig, QueueConfig};
use platbook_ingest::queue::QueueClient;
use platbook_ingest::run;
use serde_json::{Value, json as value};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio_util::sync::CancellationToken;

/// A generous timeout, because moto is slow.
const TIMEOUT: Duration = Duration::from_secs(120);

fn python(script: &str) -> Command {
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let dir = std::path::absolute("tests/python").expect("tests run in the package");
    let mut command = Command::new(python);
    command.arg(dir.join(script)).kill_on_drop(true);
    command
}

/// moto, with messages in its queue.
struct Cloud {
    endpoint: String,
    queue_url: String,
    /// A queue behind an SNS topic.
    topic_queue_url: String,
    child: Child,
    commands: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Cloud {
    async fn start() -> Cloud {
        let mut child = python("cloud.py")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("PLATBOOK_PYTHON is a Python");
        let commands = child.stdin.take().expect("is piped");
        let mut responses = BufReader::new(child.stdout.take().expect("is piped")).lines();
        let line = tokio::time::timeout(TIMEOUT, responses.next_line()).await.expect("is up");
        let line = line.expect("is read").expect("moto is installed");
        let up: Value = serde_json::from_str(&line).expect("JSON");
        let text = |name: &str| up[name].as_str().expect("a text").to_string();
        let (endpoint, queue_url) = (text("endpoint"), text("queue_url"));
        let topic_queue_url = text("topic_queue_url");
        Cloud { endpoint, queue_url, topic_queue_url, child, commands, responses }
    }

    async fn depth(&mut self, queue_url: &str) -> (u64, u64) {
        let command = format!("depth {queue_url}\n");
        self.commands.write_all(command.as_bytes()).await.expect("is there");
        let line = self.responses.next_line().await.expect("is read").expect("is answered");
        serde_json::from_str(&line).expect("two numbers")
    }

    /// Runs an ingester until the queue is empty.
    async fn ingest(&mut self, config: IngestConfig) {
        let queue_url = config.queue.queue_url.clone();
        let stop = CancellationToken::new();
        let running = tokio::spawn(run(config, stop.clone()));
        let empty = async { while self.depth(&queue_url).await != (0, 0) {} };
        tokio::time::timeout(TIMEOUT, empty).await.expect("the queue runs empty");
        stop.cancel();
        running.await.expect("no panic").expect("no failure");
    }

    async fn end(mut self) {
        self.commands.write_all(b"end\n").await.expect("is there");
        let ended = tokio::time::timeout(TIMEOUT, self.child.wait()).await.expect("ends");
        assert!(ended.expect("is waited for").success());
    }
}

fn keys(calls: &[Call]) -> BTreeSet<String> {
    let lines = calls.iter().flat_map(|call| {
        let text = std::str::from_utf8(&call.body).expect("text").to_string();
        text.lines().map(ToString::to_string).collect::<Vec<_>>()
    });
    let key = |line: String| {
        let line: Value = serde_json::from_str(&line).expect("JSON");
        assert!(line["sent"].as_u64().is_some_and(|sent| sent > 0), "{line}");
        let listing = line["listing"]["ListingKey"].as_str();
        listing.or(line["code"].as_str()).unwrap_or_default().to_string()
    };
    lines.map(key).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_message_comes_from_an_independent_sqs_and_s3() {
    let mut cloud = Cloud::start().await;
    let router = Scripted::start(|call| async move {
        let lines = call.body.iter().filter(|byte| **byte == b'\n').count();
        match call.path.as_str() {
            "/v1/listings" => json(200, value!({"applied": lines})),
            _ => json(200, value!({"quarantined": lines})),
        }
    })
    .await;
    let config = IngestConfig {
        router: router.url.clone(),
        queue: QueueConfig {
            queue_url: cloud.queue_url.clone(),
            endpoint_url: Some(cloud.endpoint.clone()),
            no_sign_request: true,
        },
        s3_endpoint_url: Some(cloud.endpoint.clone()),
        consumers: 2,
        failures_max: 1,
        listen: "127.0.0.1:0".parse().expect("an address"),
        ..IngestConfig::default()
    };
    cloud.ingest(config).await;
    let (posts, puts): (Vec<Call>, Vec<Call>) =
        router.calls().into_iter().partition(|call| call.path == "/v1/listings");
    let mut expected: BTreeSet<String> = (0..20).map(|n| format!("plain-{n}")).collect();
    expected.extend(["from-sns", "from-s3", "from-s3-old"].map(ToString::to_string));
    assert_eq!(keys(&posts), expected);
    let quarantined: BTreeSet<String> = ["bad_json", "pointer_missing"].map(String::from).into();
    assert_eq!(keys(&puts), quarantined);
    cloud.end().await;
}

/// Regression test: with a sequence attribute, every message from SNS was quarantined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_sns_message_keeps_its_sequence_and_the_redrive_policy_is_read() {
    let mut cloud = Cloud::start().await;
    let router = Scripted::start(async |_| json(200, value!({"applied": 1}))).await;
    let queue = QueueConfig {
        queue_url: cloud.topic_queue_url.clone(),
        endpoint_url: Some(cloud.endpoint.clone()),
        no_sign_request: true,
    };
    let client = QueueClient::connect(&queue).await;
    assert_eq!(client.receives_max().await.expect("answers"), Some(7));
    let plain = QueueConfig { queue_url: cloud.queue_url.clone(), ..queue.clone() };
    let plain = QueueClient::connect(&plain).await;
    assert_eq!(plain.receives_max().await.expect("answers"), None);
    let config = IngestConfig {
        router: router.url.clone(),
        queue,
        consumers: 1,
        sequence_attribute: Some("seq".to_string()),
        listen: "127.0.0.1:0".parse().expect("an address"),
        ..IngestConfig::default()
    };
    cloud.ingest(config).await;
    let calls = router.calls();
    assert_eq!(calls[0].path, "/v1/listings");
    let line: Value = serde_json::from_slice(&calls[0].body).expect("one line");
    assert_eq!((line["sequence"].as_u64(), calls.len()), (Some(41), 1), "{line}");
    cloud.end().await;
}

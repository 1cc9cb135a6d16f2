//! Traces one message across all processes with a third-party collector.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::installation::{cluster_of, listing};
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, http, wait};
use serde_json::json;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
/// The ID of the sender's span.
const SENDER: &str = "00f067aa0ba902b7";

/// Each expected span and its parent.
const STEPS: [(&str, &str); 8] = [
    ("wait in the queue", "message"),
    ("send to the router", "message"),
    ("write listings", "send to the router"),
    ("call shard", "write listings"),
    ("answer a call", "call shard"),
    ("wait for earlier batches", "answer a call"),
    ("replicate and apply", "answer a call"),
    ("sync the log", "replicate and apply"),
];

fn collector(dir: &Path, address: &str) -> Process {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test` names it");
    let find = "import os, rotel; print(os.path.dirname(rotel.__file__) + '/rotel-agent')";
    let found = Command::new(python).args(["-c", find]).output().expect("Python runs");
    let binary = PathBuf::from(String::from_utf8(found.stdout).expect("a path").trim());
    let other = free_addresses(1).expect("a free port").remove(0);
    let args = ["start", "--exporter", "blackhole", "--debug-log", "traces"];
    let args = [&args[..], &["--debug-log-verbosity", "detailed"]].concat();
    let args = [&args[..], &["--otlp-http-endpoint", address, "--otlp-grpc-endpoint", &other]];
    Process::start(Program {
        name: "collector".to_string(),
        binary,
        args: args.concat().iter().map(Into::into).collect(),
        env: vec![("ROTEL_ENABLE_TELEMETRY".to_string(), "false".to_string())],
        logs: dir.to_owned(),
    })
    .expect("`make setup` installs it")
}

/// Returns the name, ID and parent ID of each span in the message's trace.
fn spans(log: &str) -> Vec<[String; 3]> {
    let spans = log.split("Span #").skip(1);
    let field = |span: &str, name: &str| {
        let mut lines = span.lines().filter_map(|line| line.trim().split_once(':'));
        let found = lines.find(|(found, _)| found.trim() == name);
        found.map(|(_, value)| value.trim().to_string()).unwrap_or_default()
    };
    let own = spans.filter(|span| field(span, "Trace ID") == TRACE);
    own.map(|span| ["Name", "ID", "Parent ID"].map(|name| field(span, name))).collect()
}

/// Checks that the trace is complete, and otherwise reports the missing span.
fn check(spans: &[[String; 3]]) -> Result<(), String> {
    let is_part = |name: &str, of: &str| {
        spans.iter().any(|[found, _, parent]| {
            let has_name = |[name, id, _]: &[String; 3]| name == of && id == parent;
            found == name && spans.iter().any(has_name)
        })
    };
    if !spans.iter().any(|[name, _, parent]| name == "message" && parent == SENDER) {
        return Err(format!("no message: {spans:?}"));
    }
    match STEPS.iter().find(|(name, of)| !is_part(name, of)) {
        Some((name, of)) => Err(format!("no `{name}` in `{of}`: {spans:?}")),
        None => Ok(()),
    }
}

async fn send(cluster: &Cluster) {
    let traceparent = format!("00-{TRACE}-{SENDER}-01");
    let message = json!({
        "QueueUrl": cluster.queue_url(),
        "MessageBody": listing(1, 500_000),
        "MessageAttributes": {"traceparent": {"DataType": "String", "StringValue": traceparent}},
    });
    let headers =
        [("content-type", "application/x-amz-json-1.0"), ("x-amz-target", "AmazonSQS.SendMessage")];
    let sent = http::post(&cluster.feed_address, "/", &headers, message.to_string()).await;
    assert_eq!(sent.expect("a response").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_one_trace_from_the_queue_to_the_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = free_addresses(1).expect("a free port").remove(0);
    let mut collector = collector(dir.path(), &address);
    // Every process of the installation has this environment. Nothing else is traced.
    let script = dir.path().join("platbook");
    let binary = crate::platbook_path();
    let env = format!("PLATBOOK_OTLP=http://{address} PLATBOOK_TRACE_SHARE=0");
    std::fs::write(&script, format!("#!/bin/sh\n{env} exec {binary} \"$@\"\n")).expect("written");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&script, executable).expect("the script becomes executable");
    let cluster = cluster_of(dir.path(), &script).await;
    send(&cluster).await;
    let shown = wait::until("the whole trace", TIMEOUT, async || {
        collector.check().map_err(|error| error.to_string())?;
        check(&spans(&std::fs::read_to_string(collector.log()).expect("a log")))
    });
    shown.await.expect("the trace is complete");
    let log = std::fs::read_to_string(collector.log()).expect("a log").to_lowercase();
    for expected in ["service.instance.id", "consumer", "client", "server"] {
        let is_shown = |line: &str| {
            line.contains(expected) && (line.contains("kind") || expected.starts_with("service"))
        };
        assert!(log.lines().any(is_shown), "no {expected} in {log}");
    }
}

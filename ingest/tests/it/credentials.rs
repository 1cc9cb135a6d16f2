//! The credentials for a service on loopback, with the real SDK.

use std::process::Command;

use crate::scripted::{Call, Scripted, json};
use platbook_ingest::config::QueueConfig;
use platbook_ingest::queue::QueueClient;
use platbook_queue::{ServeConfig, Server};
use platbook_server::Clock;
use serde_json::json as value;
use tokio_util::sync::CancellationToken;

const INNER: &str = "PLATBOOK_TEST_INNER";

/// Reruns a test in a child process with only the given AWS settings. Returns false in the child.
fn runs_outside(test: &str, settings: &[(&str, &str)]) -> bool {
    if std::env::var_os(INNER).is_some() {
        return false;
    }
    let home = tempfile::tempdir().expect("a directory");
    let ended = Command::new(std::env::current_exe().expect("runs"))
        .args([&format!("credentials::{test}"), "--exact", "--nocapture"])
        .env_clear()
        .env("HOME", home.path())
        // If loopback required credentials, this process would fail without contacting another
        // host.
        .envs([(INNER, "1"), ("AWS_EC2_METADATA_DISABLED", "true")])
        .envs(settings.iter().copied())
        .output()
        .expect("runs");
    let said = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success() && said.contains("1 passed"), "{said}");
    true
}

fn queue(url: String) -> QueueConfig {
    QueueConfig { queue_url: url, endpoint_url: None, no_sign_request: false }
}

/// The access key and the region of a signed call.
fn signer(call: &Call) -> (String, String) {
    let header = call.headers["authorization"].to_str().expect("text");
    let scope = header.split("Credential=").nth(1).expect("is signed");
    let mut parts = scope.split('/').map(ToString::to_string);
    (parts.next().expect("a key"), parts.nth(1).expect("a region"))
}

#[tokio::test]
async fn a_local_feed_needs_no_aws_settings_and_no_flag() {
    if runs_outside("a_local_feed_needs_no_aws_settings_and_no_flag", &[]) {
        return;
    }
    let listen = "127.0.0.1:0".parse().expect("an address");
    let server = Server::bind(ServeConfig { listen, ..ServeConfig::default() }).await;
    let server = server.expect("binds");
    let url = format!("http://{}/000000000000/listings", server.local_addr());
    let stop = CancellationToken::new();
    let serving = tokio::spawn(server.run(stop.clone()));
    let client = QueueClient::connect(&queue(url)).await;
    assert!(client.send(&["x"]).await.expect("the send succeeds").is_empty());
    assert_eq!(client.receive(0, 30).await.expect("answers")[0].body, "x");
    stop.cancel();
    serving.await.expect("no panic").expect("no failure");
}

/// The signers of a call to a queue and of one to an object store, both on loopback.
async fn signers() -> [(String, String); 2] {
    let local = Scripted::start(|_| async { json(200, value!({})) }).await;
    let config = queue(format!("{}/000000000000/listings", local.url));
    let clock = Clock::system();
    let (client, bodies) = QueueClient::connect_with_bodies(&config, Some(&local.url), clock).await;
    client.receive(0, 30).await.expect("answers");
    bodies.fetch("bucket", "key").await.expect("is there");
    let calls = local.calls();
    [signer(&calls[0]), signer(&calls[1])]
}

#[tokio::test]
async fn without_settings_a_local_store_sees_dummy_keys() {
    if runs_outside("without_settings_a_local_store_sees_dummy_keys", &[]) {
        return;
    }
    let dummy = ("unsigned".to_string(), "us-east-1".to_string());
    assert_eq!(signers().await, [dummy.clone(), dummy]);
}

/// Some local object stores do check keys.
#[tokio::test]
async fn keys_of_the_environment_sign_for_a_local_store() {
    let settings = [
        ("AWS_ACCESS_KEY_ID", "local"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_REGION", "eu-west-1"),
    ];
    if runs_outside("keys_of_the_environment_sign_for_a_local_store", &settings) {
        return;
    }
    let own = ("local".to_string(), "eu-west-1".to_string());
    assert_eq!(signers().await, [own.clone(), own]);
}

#[tokio::test]
async fn errors_do_not_repeat_an_echoed_session_token() {
    let message = "Signature mismatch.\nhost:x\nx-amz-security-token:s3cret\n";
    let local = Scripted::start(move |_| async move {
        json(403, value!({"__type": "SignatureDoesNotMatch", "message": message}))
    })
    .await;
    let config = QueueConfig { no_sign_request: true, ..queue(format!("{}/0/q", local.url)) };
    let (client, bodies) =
        QueueClient::connect_with_bodies(&config, Some(&local.url), Clock::system()).await;
    let sqs = client.depth().await.expect_err("rejected");
    let s3 = bodies.fetch("bucket", "key").await.expect_err("rejected");
    for text in [format!("{sqs} {sqs:?}"), format!("{s3} {s3:?}")] {
        assert!(text.contains("Signature mismatch") && !text.contains("s3cret"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_to_a_stalled_service_time_out() {
    let stalled = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", stalled.local_addr().expect("bound"));
    let config = QueueConfig { no_sign_request: true, ..queue(format!("{url}/0/q")) };
    let (client, bodies) =
        QueueClient::connect_with_bodies(&config, Some(&url), Clock::system()).await;
    let calls = async {
        assert!(client.receive(20, 30).await.expect_err("timeout").retryable());
        assert!(client.delete(&["handle"]).await.expect_err("timeout").retryable());
        assert!(bodies.fetch("bucket", "key").await.expect_err("timeout").retryable());
    };
    let limit = std::time::Duration::from_secs(90);
    tokio::time::timeout(limit, calls).await.expect("every call has a deadline");
}

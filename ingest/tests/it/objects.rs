//! Tests of messages whose body is in an object store, using a mock of S3.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::scripted::{Call, Reply, json};
use crate::setup::{Setup, all_done, keys, quarantined};
use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use platbook_queue::ServeConfig;
use serde_json::json as value;

fn pointer(key: &str) -> String {
    let class = "software.amazon.payloadoffloading.PayloadS3Pointer";
    value!([class, {"s3BucketName": "bucket", "s3Key": key}]).to_string()
}

/// Returns a listing whose ID is the object key.
fn object(call: &Call) -> Reply {
    let key = call.path.trim_start_matches("/bucket/");
    json(200, value!({"op": "upsert", "listing": {"ListingKey": key}}))
}

/// Builds an S3 error response that contains the bucket's region and a different endpoint.
fn refusal(call: &Call, status: u16, code: &str) -> Reply {
    let host = call.headers["host"].to_str().expect("text");
    let body = format!("<Error><Code>{code}</Code><Endpoint>{host}/elsewhere</Endpoint></Error>");
    let response = Response::builder()
        .status(status)
        .header("x-amz-bucket-region", "eu-west-1")
        .header("location", format!("http://{host}/elsewhere/bucket/1"))
        .body(Full::new(Bytes::from(body)));
    Ok(response.expect("a valid answer"))
}

/// A bucket in another region, on a machine whose clock is wrong at first.
fn ireland(call: &Call) -> Reply {
    let signature = call.headers["authorization"].to_str().expect("text");
    match call.number {
        _ if !signature.contains("/eu-west-1/s3/") => refusal(call, 301, "PermanentRedirect"),
        2 => refusal(call, 403, "RequestTimeTooSkewed"),
        _ => object(call),
    }
}

/// Regression test: both conditions caused the message to be quarantined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_redirects_and_clock_skew_do_not_quarantine_a_message() {
    let setup = Setup::new(ServeConfig::default(), async |call| match call.path.as_str() {
        "/v1/listings" => all_done(&call),
        "/v1/quarantine" => quarantined(&call),
        _ => ireland(&call),
    })
    .await;
    setup.send(&[pointer("1")]).await;
    let objects = setup.router.url.clone();
    let running = setup
        .ingest(|config| {
            config.s3_endpoint_url = Some(objects);
            config.failures_max = 1;
        })
        .await;
    setup.until_empty().await;
    assert_eq!(keys(&setup.lines("/v1/listings")), ["1".to_string()].into());
    let paths: Vec<String> = setup.router.calls().into_iter().map(|call| call.path).collect();
    let object = "/bucket/1";
    assert_eq!(paths, [object, object, object, "/v1/listings"], "the region is learnt once");
    setup.end(running).await;
}

/// Regression test: late duplicates whose object had been deleted were quarantined, because S3
/// returns 403 for a missing object to callers that cannot list the bucket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_of_an_applied_object_is_done_despite_a_403() {
    let setup = Setup::new(ServeConfig::default(), async |call| match call.path.as_str() {
        "/v1/listings" => all_done(&call),
        "/v1/quarantine" => quarantined(&call),
        _ if call.number == 1 => object(&call),
        _ => json(403, value!("<Error><Code>AccessDenied</Code></Error>")),
    })
    .await;
    setup.send(&[pointer("1"), pointer("1")]).await;
    let objects = setup.router.url.clone();
    let running = setup
        .ingest(|config| {
            config.s3_endpoint_url = Some(objects);
            config.failures_max = 5;
        })
        .await;
    setup.until_empty().await;
    assert_eq!(setup.lines("/v1/listings").len(), 1);
    assert_eq!(setup.lines("/v1/quarantine").len(), 0);
    setup.end(running).await;
}

/// Regression test: five minutes of a wrong bucket policy quarantined every message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_counts_against_a_message_only_once_its_bucket_serves_another() {
    let is_open = Arc::new(AtomicBool::new(false));
    let policy = Arc::clone(&is_open);
    let setup = Setup::new(ServeConfig::default(), move |call| {
        std::future::ready(match call.path.as_str() {
            "/v1/listings" => all_done(&call),
            "/v1/quarantine" => quarantined(&call),
            "/bucket/1" if policy.load(Ordering::Relaxed) => object(&call),
            _ => refusal(&call, 403, "AccessDenied"),
        })
    })
    .await;
    setup.send(&[pointer("1"), pointer("missing")]).await;
    let objects = setup.router.url.clone();
    let running = setup
        .ingest(|config| {
            config.s3_endpoint_url = Some(objects);
            config.failures_max = 1;
        })
        .await;
    let page = running.until_metric("platbook_ingest_messages_retrying", 2.0).await;
    assert!(page.contains("platbook_ingest_objects_refused 1"), "{page}");
    assert!(page.contains("GetObject in bucket bucket") && page.contains("kms:Decrypt"), "{page}");

    is_open.store(true, Ordering::Relaxed);
    setup.until_empty().await;
    assert_eq!(keys(&setup.lines("/v1/listings")), ["1".to_string()].into());
    assert_eq!(setup.lines("/v1/quarantine").len(), 1);
    assert_eq!(running.metric("platbook_ingest_objects_refused").await, 0.0);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pointer_to_a_refusing_bucket_is_quarantined_before_it_expires() {
    // The queue keeps a message for four days.
    let age = Duration::from_secs(3 * 24 * 60 * 60);
    let setup = Setup::with_age(age, ServeConfig::default(), async |call| match &*call.path {
        "/v1/quarantine" => quarantined(&call),
        _ => refusal(&call, 403, "AccessDenied"),
    })
    .await;
    setup.send(&[pointer("1")]).await;
    let objects = setup.router.url.clone();
    let running = setup
        .ingest(|config| {
            config.s3_endpoint_url = Some(objects);
            config.failures_max = 1;
        })
        .await;
    setup.until_empty().await;
    assert_eq!(setup.lines("/v1/quarantine").len(), 1);
    setup.end(running).await;
}

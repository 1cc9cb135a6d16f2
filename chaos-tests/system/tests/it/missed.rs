//! Messages that an ingester may have missed: those that expired, and those whose objects it could
//! not fetch.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use platbook_chaos_tests::{Cluster, http, wait};
use platbook_client::internal::Checkpoints;
use serde_json::{Value, json};

use crate::installation::{client, cluster, listing, put, run};
use crate::scripted::{self, Scripted};

const TIMEOUT: Duration = Duration::from_secs(90);
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Waits until the ingester has saved its record, and returns the name of its source.
async fn source(checkpoints: &Checkpoints) -> String {
    let saved = wait::until("the record is saved", TIMEOUT, async || {
        checkpoints.names("gap.").await.unwrap().pop().ok_or("no record")
    });
    saved.await.unwrap().replace("gap.", "")
}

/// Stops the ingester, and starts it again as if this many days had passed.
async fn be_absent(cluster: &mut Cluster, days: u64) {
    let checkpoints = Checkpoints::new(&client(cluster));
    let name = format!("gap.{}", source(&checkpoints).await);
    cluster.ingest.terminate(TIMEOUT).await.unwrap();
    let mut saved = checkpoints.get::<Value>(&name).await.unwrap().unwrap();
    let horizon = &mut saved.value["record"]["horizon_ms"];
    *horizon = json!(horizon.as_u64().unwrap() - days * DAY_MS);
    let settled = &mut saved.value["record"]["settled_ms"];
    *settled = json!(settled.as_u64().unwrap().saturating_sub(days * DAY_MS));
    checkpoints.put(&name, Some(saved.version), &saved.value).await.unwrap();
    cluster.ingest.start_again().unwrap();
    // Until the first poll, further messages may expire.
    let polled = wait::until("the ingester is ready", TIMEOUT, async || {
        let status = http::get(&cluster.ingest_address, "/readyz", &[]).await.map(|one| one.status);
        status.ok().filter(|status| *status == 200).ok_or("it is not ready")
    });
    polled.await.unwrap();
}

/// Waits until the doctor's line for the feed contains `text`, and returns its report.
async fn feed_says(cluster: &Cluster, text: &str) -> String {
    let monitor = format!("--monitor=ingest=http://{}", cluster.ingest_address);
    let said = wait::until(text, TIMEOUT, async || {
        let report = run(cluster, &["doctor", &monitor, "--output=table"]).stdout;
        let report = String::from_utf8(report).unwrap();
        let line = report.lines().find(|line| line.starts_with("feed ")).unwrap_or_default();
        let line = Vec::from_iter(line.split_whitespace()).join(" ");
        if line.contains(text) { Ok(report) } else { Err(report) }
    });
    said.await.unwrap()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_possible_loss_is_named_until_a_full_copy_is_compared_or_it_is_dismissed() {
    const EXPIRED: &str = "messages may have expired";
    const ENDED: &str = "the copy ends a finding";
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path()).await;
    for number in 0..2 {
        put(&client(&cluster), number, 1).await;
    }
    // The local queue has the default retention of four days.
    feed_says(&cluster, "feed ok").await;
    be_absent(&mut cluster, 5).await;
    feed_says(&cluster, EXPIRED).await;
    be_absent(&mut cluster, 0).await;
    let report = feed_says(&cluster, EXPIRED).await;
    let suggested: Vec<&str> =
        report.split('`').filter(|part| part.starts_with("platbook ")).collect();
    let command = |name: &str| suggested.iter().find(|one| one.contains(name)).expect(&report);

    let copy = dir.path().join("copy.ndjson");
    let reconcile = |cluster: &Cluster, text: &str, flags: &[&str]| {
        fs::write(&copy, text).unwrap();
        said(&run(cluster, &[&["reconcile", copy.to_str().unwrap()], flags].concat()))
    };
    let whole = format!("{}\n{}", listing(0, 1), listing(1, 1));
    for (text, flags) in [
        (&*listing(0, 1), &["--complete"][..]),
        (&listing(0, 1), &["--keep-extra"]),
        ("ListingKey\nL00000\nL00001\n", &[]),
        (&whole, &["--as-of=2020-01-01T00:00:00Z"]),
    ] {
        let output = reconcile(&cluster, text, flags);
        assert!(output.contains("equal") && !output.contains(ENDED), "{flags:?}: {output}");
    }
    assert_eq!(*command("reconcile"), "platbook reconcile FILE --apply");
    let output = reconcile(&cluster, &whole, &["--apply"]);
    assert!(output.contains(ENDED), "{output}");
    feed_says(&cluster, "feed ok").await;

    be_absent(&mut cluster, 5).await;
    feed_says(&cluster, EXPIRED).await;
    assert!(!run(&cluster, &["feed", "dismiss", "another"]).status.success());
    let named = report.split("in source ").nth(1).unwrap().split(',').next().unwrap();
    let dismiss = command("dismiss").replace("SOURCE", named);
    let output = said(&run(&cluster, &Vec::from_iter(dismiss.split(' ').skip(1))));
    assert!(output.starts_with("dismissed: messages sent between"), "{output}");
    feed_says(&cluster, "feed ok").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_fetches_the_object_again_and_never_skips_its_mapping() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let bucket = Scripted::start(async |call| {
        let home = |key: &str| json!({"ListingKey": key, "PostalCode": "98103", "ListPrice": 1});
        match call.path.trim_start_matches("/b/") {
            "gone" => scripted::json(404, json!({})),
            "page" => scripted::json(200, json!({"value": [home("page")]})),
            key => scripted::json(200, home(key)),
        }
    })
    .await;
    let unmapped = platbook_protocol::mapped::UNMAPPED_ATTRIBUTE;
    for key in ["plain", "page", "gone", "mapped"] {
        let message = json!({
            "message_id": key,
            "code": "pointer_missing",
            "detail": "403",
            "body": json!({"s3BucketName": "b", "s3Key": key}).to_string(),
            "attributes": if key == "mapped" { json!({unmapped: "x-"}) } else { json!({}) },
            "sent": platbook_server::Clock::system().wall().0,
        });
        let put = http::post(&cluster.router_address, "/v1/quarantine", &[], message.to_string());
        assert_eq!(put.await.unwrap().status, 200);
    }
    let retry = |flags: &[&str]| {
        let mut command = Command::new(crate::platbook_path());
        command.args([
            "quarantine",
            "retry",
            "--no-sign-request",
            "--s3-endpoint-url",
            &bucket.url,
        ]);
        command.arg(format!("--router=http://{}", cluster.router_address)).args(flags);
        said(&command.output().unwrap())
    };
    let is_stored = |id| run(&cluster, &["get", id]).status.success();
    let output = retry(&["--all"]);
    assert!(output.contains("gone: pointer_missing: object does not exist"), "{output}");
    assert_eq!(["plain", "page", "mapped"].map(is_stored), [true, true, false], "{output}");

    let mapping = dir.path().join("mapping.toml");
    fs::write(&mapping, "id_prefix = 'x-'").unwrap();
    let output = retry(&["mapped", "--mapping", mapping.to_str().unwrap()]);
    assert!(is_stored("x-mapped"), "{output}");
}

//! Tests backups against an independent S3-compatible server.

use std::path::Path;

use crate::backup::{Backup, empty_cluster, report};
use crate::store::{client, cluster, id, put, quiet_moment, s3};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_backup_is_complete_after_a_writer_takeover() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (server, env) = s3::start("vault").await;
    let backup = Backup::of(&cluster, Path::new("s3://vault/some/place"), &env);
    let client = client(&cluster);
    for number in 0..20 {
        put(&client, number, 1).await;
    }
    let mut first = backup.follow();
    backup.reaches(quiet_moment().await).await;

    // The bucket is temporarily unresponsive.
    server.signal("STOP");
    for number in 10..30 {
        put(&client, number, 2).await;
    }
    server.signal("CONT");
    backup.reaches(quiet_moment().await).await;

    // Another process takes over.
    let mut second = backup.follow();
    let ended = loop {
        put(&client, 5, 3).await;
        if let Some(ended) = first.try_wait().expect("the exit status is readable") {
            break ended;
        }
    };
    assert!(!ended.success());
    put(&client, 30, 4).await;
    backup.reaches(quiet_moment().await).await;
    second.kill().expect("it runs");
    second.wait().expect("it has ended");

    let mut forget = backup.command("platbook-backup");
    forget.args(["forget", &id(5), "--from"]).arg(&backup.place);
    assert!(report(&forget.output().expect("it runs"))["backup_files"].as_u64() > Some(1));

    let (output, rows) = backup.verify();
    assert!(output.status.success() && rows.len() == 1, "{rows:?}");
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    let loaded = report(&backup.restore(&restored, &[]));
    assert_eq!(loaded, json!({"listings": 30, "deletes": 1, "forgotten": 1, "refused": 0}));
}

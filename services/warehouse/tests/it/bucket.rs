//! Writes tables to an S3-compatible server and reads them with independent readers.

use crate::store::{Warehouse, client, cluster, put, python, s3, succeeded};
use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn tables_in_a_bucket_equal_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (server, env) = s3::start("lake").await;
    let warehouse = Warehouse::in_bucket(&cluster, "s3://lake/some/tables", &env);
    let client = client(&cluster);
    for round in 0..3 {
        for number in 0..30 {
            put(&client, number, 1_000 * round + number).await;
        }
        warehouse.catch_up();
    }
    let equal = warehouse.verify();
    assert_eq!(equal, json!({"listings": 30, "missing": 0, "outdated": 0, "gone": 0}));
    assert!(warehouse.act(&["compact", "-o", "json"])["merged"].as_u64() >= Some(2));
    assert_eq!(warehouse.count_rows()["listing_changes"], json!([90, 90]));

    // The store accepts writes while the bucket is stalled, and none of them is lost.
    let mut process = warehouse.follow();
    wait::until("the process commits", TIMEOUT, async || {
        put(&client, 0, 1).await;
        match warehouse.run("status")["rows"].as_u64() {
            Some(91..) => Ok(()),
            rows => Err(format!("{rows:?} rows")),
        }
    })
    .await
    .expect("it follows");
    server.signal("STOP");
    for number in 0..60 {
        put(&client, number, 7_000 + number).await;
    }
    server.signal("CONT");
    warehouse.catch_up();
    let equal = json!({"listings": 60, "missing": 0, "outdated": 0, "gone": 0});
    assert_eq!(warehouse.verify(), equal);
    process.kill().expect("it still runs");
    process.wait().expect("has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_supplies_credentials_and_a_bucket_in_another_region_is_found() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (_server, env) = s3::start("lake").await;
    let warehouse = Warehouse::in_bucket(&cluster, "s3://lake/tables", &env);
    put(&client(&cluster), 1, 1_000).await;
    let writer = warehouse.command(&["--until-now"]);
    let mut proxy = python();
    proxy.args(["-c", include_str!("../python/regional_bucket.py"), &env[0].1]).arg(dir.path());
    proxy.arg(writer.get_program()).args(writer.get_args());
    succeeded(&proxy.output().expect("Python runs"));
    assert_eq!(warehouse.verify(), json!({"listings": 1, "missing": 0, "outdated": 0, "gone": 0}));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_is_imported_from_a_bucket_into_a_bucket() {
    const UPLOAD: &str = "import boto3, gzip, sys\n\
        for key, line in zip(sys.argv[1::2], sys.argv[2::2]):\n \
        boto3.client('s3').put_object(Bucket='lake', Key=key, Body=gzip.compress(line.encode()))";
    let (_server, env) = s3::start("lake").await;
    let upsert = |day: u64, price: u32| {
        let listing = json!({"ListingKey": "A", "PostalCode": "98103", "ListPrice": price});
        json!({"op": "upsert", "sent": day * 86_400_000, "listing": listing}).to_string()
    };
    let objects = [
        ["old/2024/a b.gz", &upsert(20_000, 500_000)],
        ["old/2024/_SUCCESS", "not a listing"],
        ["old/2025/c.gz", &upsert(20_100, 490_000)],
        ["older.gz", &upsert(19_000, 510_000)],
    ];
    let mut upload = python();
    upload.args(["-c", UPLOAD]).args(objects.as_flattened()).envs(env.clone());
    succeeded(&upload.output().expect("Python runs"));
    let warehouse =
        Warehouse { dir: "s3://lake/tables".into(), router: String::new(), env: env.to_vec() };
    let import = |part| {
        warehouse.act(&["import-versions", "s3://lake/old", "s3://lake/older.gz", "--part", part])
    };
    assert_eq!(import("2/2")["missing_parts"], json!([1]));
    let last = import("1/2");
    assert_eq!([&last["files"], &last["rows"]], [2, 3]);
    assert_eq!(warehouse.run("status")["unfinished_imports"], json!([]));
}

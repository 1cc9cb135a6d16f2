//! A backup that is written by the members of a consumer group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_chaos_tests::{Process, wait};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{Site, TIMEOUT};
use crate::backup::{listings, report, time};
use crate::store::{id, put, quiet_moment, succeeded};

pub(super) fn member(site: &Site, name: &str) -> Process {
    let args =
        format!("--group=backup --member={name} --every=1 --router=http://{} --to", site.address);
    site.spawn(name, "platbook-backup", &args, Some(site.backup.clone()))
}

/// Writes until the group has no lag and each of `shards` partitions is restorable to the present.
pub(super) async fn catch_up(site: &Site, members: usize, shards: usize) {
    let now: jiff::Timestamp = time(quiet_moment().await).parse().expect("a time");
    let check = async || {
        // Tombstones reach every shard, and make idle partitions write a file.
        for number in 100..160 {
            site.client.delete(id(number)).await?;
        }
        let output = site.run("platbook-backup", &["verify", "-o", "json"]);
        let rows: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        let cluster = site.client.admin().cluster().await?;
        let is_current = |shard: &&Value| {
            let slot = |end: &str| shard["slots"][end].as_u64().unwrap_or_default();
            let slots = format!("{:05}-{:05}", slot("first"), slot("last"));
            let until = |row: &Value| row["until"].as_str()?.parse::<jiff::Timestamp>().ok();
            rows.iter().any(|row| row["slots"] == slots && until(row) >= Some(now))
        };
        let current = cluster["shards"].as_array().into_iter().flatten().filter(is_current);
        ensure!(current.count() == shards, "{rows:?}");
        Ok(())
    };
    wait::until("every partition is current", TIMEOUT, check).await.expect("it is");
    // A delete that finds nothing is reported in the stream, so the lag ends only after the last.
    let has_no_lag = async || {
        let group = site.client.group("backup").show().await?.unwrap_or_default();
        let joined = group["members"].as_array().map(Vec::len);
        ensure!(group["lag"] == "0" && joined == Some(members), "{group}");
        Ok(())
    };
    wait::until("the group has caught up", TIMEOUT, has_no_lag).await.expect("it does");
}

/// Forwards connections to the router, and counts the acknowledgements in them.
async fn count_acknowledgements(proxy: TcpListener, router: String, count: Arc<AtomicUsize>) {
    while let Ok((member, _)) = proxy.accept().await {
        let (mut requests, mut to_member) = member.into_split();
        let (mut responses, mut to_router) =
            TcpStream::connect(&router).await.expect("the router listens").into_split();
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_member).await });
        let count = count.clone();
        tokio::spawn(async move {
            let mut buffer = vec![0; 64 << 10];
            while let size @ 1.. = requests.read(&mut buffer).await? {
                let text = String::from_utf8_lossy(&buffer[..size]);
                count.fetch_add(text.matches(r#"{"token":"#).count(), Ordering::Relaxed);
                to_router.write_all(&buffer[..size]).await?;
            }
            std::io::Result::Ok(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_batches_of_one_file_are_acknowledged_together() {
    let mut site = Site::start("clocked").await;
    site.replace("single", "--shards=1").await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = proxy.local_addr().expect("it is bound");
    let count = Arc::new(AtomicUsize::new(0));
    tokio::spawn(count_acknowledgements(proxy, site.address.clone(), count.clone()));
    let args = format!("--group=backup --every=10 --router=http://{address} --to");
    let _member = site.spawn("member", "platbook-backup", &args, Some(site.backup.clone()));
    let group = site.client.group("backup");
    let has_no_lag = async || {
        let shown = group.show().await?.unwrap_or_default();
        ensure!(shown["lag"] == "0" && shown["members"][0].is_object(), "{shown}");
        Ok(())
    };
    wait::until("the member has joined", TIMEOUT, has_no_lag).await.expect("it does");

    // The router ends a batch every second.
    let started = Instant::now();
    for price in (1..).take_while(|_| started.elapsed() < Duration::from_secs(18)) {
        put(&site.client, 0, price).await;
    }
    wait::until("the group has caught up", TIMEOUT, has_no_lag).await.expect("it does");
    let sent = count.load(Ordering::Relaxed);
    assert!((1..=10).contains(&sent), "{sent} acknowledgements");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_backs_up_through_a_split_and_a_killed_member() {
    let mut site = Site::start("clocked").await;
    let round = async |site: &Site, price: usize| {
        for number in price..30 {
            put(&site.client, number, price).await;
        }
        site.client.delete(id(price)).await.expect("it is deleted");
        (time(quiet_moment().await), listings(&site.client).await)
    };
    round(&site, 1).await;
    let first = member(&site, "first");
    let mut second = member(&site, "second");
    catch_up(&site, 2, 2).await;
    succeeded(&site.run("platbook", &["cluster", "split", "1"]));
    let during_split = round(&site, 2).await;
    catch_up(&site, 2, 3).await;
    drop(first);
    let during_failover = round(&site, 3).await;
    round(&site, 4).await;
    catch_up(&site, 1, 3).await;
    let group = site.client.group("backup").show().await.expect("a response");
    assert_eq!(group.expect("the group exists")["members"][0]["member"], "second");

    for (number, (at, expected)) in [during_split, during_failover].into_iter().enumerate() {
        site.replace(&format!("restored-{number}"), "--shards=1").await;
        report(&site.run("platbook-restore", &["--at", &at]));
        assert_eq!(listings(&site.client).await, expected);
    }
    assert!(!second.ended_within(TIMEOUT).await.expect("it refuses the new cluster").success());
}

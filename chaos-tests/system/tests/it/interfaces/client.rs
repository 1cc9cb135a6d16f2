//! Every call of the Rust client, with its arguments and results, against a real router.

use std::time::Duration;

use bytes::Bytes;
use platbook_client::admin::{Admin, Page, QuarantinePut};
use platbook_client::answer::BulkAnswer;
use platbook_client::bulk::Ack;
use platbook_client::changes::{ChangeOp, Filter, FilterTransition, ListingSummary, Mirror, Start};
use platbook_client::group::{Batch, Group, GroupOptions};
use platbook_client::{
    Bulk, BulkReport, Change, Changes, Client, Error, Event, Listing, ListingId, Message, Outcome,
    Revision, Seq, ShardId, TimeMs, Token, Versioned, Write, WriteError, Written, Zip, ZipListings,
    ZipQuery,
};
use platbook_protocol::{NodeId, ReplicaId};
use serde_json::{Value, json};

use crate::installation::{ZIPS, cluster, listing};

type Done = Result<(), Box<dyn std::error::Error + Send + Sync>>;

#[tokio::test(flavor = "multi_thread")]
async fn every_client_method_works() -> Done {
    let dir = tempfile::tempdir()?;
    let cluster = cluster(dir.path()).await;
    let client = Client::builder(format!("http://{}", cluster.router_address))
        .deadline(Duration::from_secs(30))
        .build()?;
    // Spawning the calls checks that their futures are `Send`.
    tokio::spawn(writes(client.clone())).await??;
    tokio::spawn(reads(client.clone())).await??;
    tokio::spawn(bulk(client.clone())).await??;
    tokio::spawn(changes(client.clone())).await??;
    tokio::spawn(groups(client.clone())).await??;
    tokio::spawn(quarantine(client.admin())).await??;
    tokio::spawn(operators(client)).await??;
    Ok(())
}

async fn writes(client: Client) -> Done {
    let written: Written = client.put("L00000", listing(0, 100)).await?;
    let Written { outcome, revision, .. } = written;
    let revision: Revision = revision.expect("the response has a revision");
    assert_eq!(outcome, Outcome::Applied);
    let document: Value = serde_json::from_str(&listing(3, 300))?;
    let id: ListingId = "L00003".parse()?;
    client.put_json(&id, &document).at(TimeMs(super::recently())).await?;
    client.put(id, listing(3, 301)).await?;
    let late: WriteError =
        client.delete("L00000").if_match(revision.next()).await.expect_err("another revision");
    assert_eq!(late.problem().and_then(|problem| problem.revision), Some(revision));
    let write: Write = Write::put("L00006", listing(6, 600))?;
    let outcomes = [client.send(&write).await?.outcome, client.send(&write).await?.outcome];
    assert_eq!(outcomes, [Outcome::Applied, Outcome::Duplicate]);
    client.with_deadline(Duration::from_secs(20)).delete(String::from("L00006")).await?;
    Ok(())
}

async fn reads(client: Client) -> Done {
    let found: Option<Versioned> = client.get("L00000").await?;
    let Versioned { id, zip, revision, listing, .. } = found.expect("was put");
    let (id, zip, _): (ListingId, Zip, Revision) = (id, zip, revision);
    assert_eq!((id.as_str(), zip.as_str()), ("L00000", ZIPS[0]));
    assert_eq!(listing.json::<Value>()?["ListPrice"], 100);
    let body: &Bytes = listing.body();
    assert_eq!(body.clone(), listing.clone().into_body());
    let both: Vec<Option<Listing>> = client.compare(["L00000", "none"]).await?;
    assert_eq!(both, [Some(listing), None]);

    let first = client.zip(ZIPS[0]).limit(1).min_price(1).max_price(1_000);
    let mut first: ZipListings = first.fields(["ListingKey", "ListPrice"]).stream().await?;
    let (count, token): (Option<u64>, Option<Token>) = (first.count(), first.token());
    assert!(count == Some(2) && token.is_some());
    let cursor: String = first.next_cursor().expect("there is another").to_string();
    let cheapest: Option<Listing> = first.try_next().await?;
    assert_eq!(cheapest.expect("there is one").json::<Value>()?["ListingKey"], "L00000");
    let rest: Vec<Listing> = client.zip(zip).cursor(cursor).limit(9).collect().await?;
    assert_eq!(rest.len(), 1);

    let all = client.zip(ZIPS[0]).query(ZipQuery::default()).stream().await?;
    let etag: String = all.etag().expect("the header is set").to_string();
    let again: Option<ZipListings> = client.zip(ZIPS[0]).stream_if_changed(&etag).await?;
    assert!(again.is_none() && all.collect().await?.len() == 2);
    let none = client.zip(ZIPS[0]).min_beds(9).status("Active").property_type("Residential");
    assert_eq!(none.collect().await?, []);
    let wrong: Error = client.zip("9810").collect().await.expect_err("four digits");
    assert!(matches!(wrong, Error::Argument(_)));
    Ok(())
}

async fn bulk(client: Client) -> Done {
    let bulk = client.bulk().batch_lines(2).batch_bytes(1 << 20).in_flight(2);
    let bulk = bulk.held_bytes_max(1 << 20).deadline(Duration::from_secs(20)).will_resend();
    let bulk: Bulk = bulk.start();
    let put: Ack = bulk.put(listing(10, 1)).await?;
    let pushed: Ack = bulk.push(&Message::upsert(listing(11, 1))?).await;
    let deleted: Ack = bulk.delete("L00099").await?;
    let report: BulkReport = bulk.finish().await;
    for ack in [put, pushed, deleted] {
        ack.await?;
    }
    assert!(report.is_complete(), "{report:?}");
    let BulkReport { applied, unchanged, duplicate, stale, suspect, .. } = report;
    let done: u64 = applied + unchanged + duplicate + stale + suspect;
    assert_eq!((done, report.done()), (3, 3));
    let (not_done, unknown): (u64, u64) = (report.not_done, report.unknown);
    let failures: Vec<(u64, WriteError)> = report.failures;
    assert_eq!((not_done, unknown, failures.len()), (0, 0, 0));

    let lines = format!("{{\"op\":\"upsert\",\"listing\":{}}}\n{{}}", listing(12, 1));
    let answer: BulkAnswer = client.post(lines).at(TimeMs(super::recently())).will_resend().await?;
    assert_eq!((answer.applied, answer.rejected[0].line), (1, 2));
    Ok(())
}

async fn changes(client: Client) -> Done {
    let mut mirror: Mirror<Listing> = Mirror::new();
    let mut state: Changes = client.changes().from(Start::Beginning).until_now().follow()?;
    while let Some(event) = state.try_next().await? {
        mirror.apply(&event, Clone::clone);
        on_event(&event);
    }
    let token: Token = state.token().expect("the stream has a resume token");
    assert!(mirror.get(&"L00000".parse()?).is_some() && !mirror.is_empty());

    client.put("L00000", listing(0, 200)).await?;
    client.delete("L00000").await?;
    let filter = Filter::new().zip(ZIPS[0]).max_price(1_000);
    let later = client.changes().from(&token).filter(filter).history().until_now();
    let mut later = later.fields(["ListPrice"]).give_up_after(Duration::from_secs(20)).follow()?;
    let mut found: Vec<(Seq, Option<u64>, Option<FilterTransition>)> = Vec::new();
    while let Some(event) = later.try_next().await? {
        if let Event::Change(change) = &event {
            on_change(change);
            let price = change.before.as_ref().and_then(|before: &ListingSummary| before.price);
            found.push((change.seq, price, change.passage));
        }
    }
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].0 < found[1].0);
    assert_eq!((found[0].1, found[1].1), (Some(100), Some(200)));
    assert_eq!(
        (found[0].2, found[1].2),
        (Some(FilterTransition::Update), Some(FilterTransition::Leave))
    );
    let bare = client.changes().from(token).without_bodies().until_now().follow()?;
    drop(bare);
    Ok(())
}

/// Uses every event variant and its fields.
fn on_event(event: &Event) {
    match event {
        Event::Change(change) => on_change(change),
        Event::StateBegin => {}
        Event::ShardBegin { shard } | Event::ShardEnd { shard } => assert_ne!(shard.0, 0),
        Event::StateEnd { is_whole } => assert!(*is_whole),
        Event::Resolved { at } => assert_ne!(at.0, 0),
        Event::ShardResolved { shard, at } => assert!(shard.0 != 0 && at.0 != 0),
        Event::TrimmingSoon { shard } => panic!("the log of shard {shard} is short"),
        other => panic!("an event that was not there: {other:?}"),
    }
}

/// Uses every field of a change.
fn on_change(change: &Change) {
    let Change { shard, seq, what, id, zip, revision, at, .. } = change;
    let _: (&ShardId, &Seq, &ListingId, &Zip) = (shard, seq, id, zip);
    let _: (&Revision, &TimeMs) = (revision, at);
    match what {
        ChangeOp::Upsert(listing) => {
            assert!(listing.as_ref().is_some_and(|l| !l.body().is_empty()))
        }
        ChangeOp::Delete => {}
        ChangeOp::MovedTo(zip) => panic!("nothing moves to {zip}"),
        other => panic!("a change that was not there: {other:?}"),
    }
    let Change { before, changed, prev, passage, is_state, .. } = change;
    let _: (&Option<ListingSummary>, &Vec<String>, &Seq) = (before, changed, prev);
    let _: (&Option<FilterTransition>, &bool) = (passage, is_state);
    let ListingSummary { price, status, property_type, beds, baths, area, lat, lon, .. } =
        before.clone().unwrap_or_default();
    let _: (Option<u64>, Option<String>, Option<String>) = (price, status, property_type);
    let _: (Option<u16>, Option<f64>, Option<u32>) = (beds, baths, area);
    let _: (Option<f64>, Option<f64>) = (lat, lon);
}

async fn groups(client: Client) -> Done {
    let group: Group = client.group("alerts").member("a").session(Duration::from_secs(5));
    let options = GroupOptions::new().from(Start::Beginning).lease_hours(1);
    let created: Value = group.create(&options).await?;
    assert_eq!(created["name"], "alerts");
    let (seen, mut first) = tokio::sync::mpsc::channel::<usize>(1);
    let handler = move |batch: Batch| {
        // If the channel is full, the test has already been notified.
        let _ = seen.try_send(batch.changes().count());
        std::future::ready(Ok::<(), String>(()))
    };
    let stop = async move { assert!(first.recv().await.is_some()) };
    group.run_until(handler, stop).await?;
    let shown: Option<Value> = group.show().await?;
    assert!(shown.is_some_and(|shown| shown["shards"].is_array()));
    let _: Value = group.pause().await?;
    let _: Value = group.seek("now", true).await?;
    let _: Value = group.seek("now", false).await?;
    let _: Value = group.resume().await?;
    let all: Vec<Value> = client.admin().groups().await?;
    assert_eq!(all.len(), 1);
    group.delete().await?;
    assert_eq!(group.show().await?, None);
    let gone = group.without_bodies().run(async |_: Batch| Ok::<(), String>(())).await;
    assert!(gone.is_err(), "a deleted group cannot be joined");
    Ok(())
}

async fn quarantine(admin: Admin) -> Done {
    let message = |message_id: &str, body: String| QuarantinePut {
        message_id: message_id.to_string(),
        code: "bad_json".to_string(),
        detail: "not valid JSON".to_string(),
        body: body.into(),
        attributes: vec![("source".to_string(), "mls".to_string())],
        sent: TimeMs(super::recently()),
    };
    admin.quarantine_put(&[message("m1", "{".into()), message("m2", listing(20, 1))]).await?;
    let Page { items, next, .. } = admin.quarantine_list(1, None).await?;
    let next: String = next.expect("there is a next page");
    let rest: Page = admin.quarantine_list(1, Some(&next)).await?;
    assert_eq!((items.len(), rest.items.len()), (1, 1));
    let found: Option<Value> = admin.quarantine_get("m1").await?;
    assert_eq!(found.expect("was put")["attributes"], json!({"source": "mls"}));
    let corrected = format!("{{\"op\":\"upsert\",\"listing\":{}}}", listing(21, 1));
    let answer: Value = admin.quarantine_retry("m1", Some(corrected.into())).await?;
    assert_eq!(answer["outcome"], "applied");
    admin.quarantine_drop("m2").await?;
    assert_eq!(admin.quarantine_get("m2").await?, None);
    let refused: WriteError = admin.quarantine_retry("m2", None).await.expect_err("is gone");
    assert!(!refused.is_unknown());
    let suspects: Page = admin.suspects(10, None).await?;
    assert_eq!(suspects, Page::default());
    admin.suspect_clear(&"L00000".parse()?).await?;
    Ok(())
}

async fn operators(client: Client) -> Done {
    let admin: Admin = client.admin();
    let exported: ZipListings = admin.export_shard(ShardId(1)).await?;
    let _: Vec<Listing> = exported.collect().await?;
    let status: Value = admin.cluster().await?;
    let hashes: Value = admin.cluster_with_hashes().await?;
    assert!(hashes["shards"][1]["replicas"][0]["content"]["hash"].is_string());
    let shard = &status["shards"][1];
    let number = |value: &Value| value.as_u64().expect("a number");
    let leader = number(&shard["leader"]);
    let to = NodeId(leader % 3 + 1);
    let transferred: Value = admin.transfer_leader(ShardId(1), to).await?;
    assert_eq!(transferred["leader"], to.0);
    let impatient: Admin = client.with_deadline(Duration::from_millis(200)).admin();
    let refused: Result<Value, WriteError> =
        impatient.replace_replica(ShardId(1), ReplicaId(999_999), to).await;
    assert!(refused.is_err(), "there is no such replica");
    let order = json!({"shard": 1, "to": leader});
    let _: Value = admin.post_json("/v1/cluster/transfer-leader", &order).await?;
    Ok(())
}

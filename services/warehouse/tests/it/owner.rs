//! The warehouse owns its consumer group when it runs with an ordinary client certificate.

use std::path::Path;

use platbook_chaos_tests::authenticated::AuthenticatedStore;
use platbook_chaos_tests::beside::{program, suggested};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, wait};
use platbook_conformance::replace_dir;
use serde_json::{Value, json};

const CATCH_UP: &str = "warehouse --warehouse tables --until-now";
const VERIFY: &str = "warehouse verify --warehouse tables";

/// Loads ten listings in ten ZIPs, so that both shards receive some.
fn load(store: &AuthenticatedStore, dir: &Path, prefix: &str) {
    let listing = |zip: u32| {
        json!({"ListingKey": format!("{prefix}{zip}"), "PostalCode": zip.to_string()}).to_string()
    };
    let lines: Vec<String> = (98_101..98_111).map(listing).collect();
    std::fs::write(dir.join("copy.ndjson"), lines.join("\n")).unwrap();
    store.run("admin", "load copy.ndjson").unwrap();
}

/// Returns the name and the owner of the only group.
fn group(store: &AuthenticatedStore) -> (String, Value) {
    let mut group: Value = store.run("admin", "group list").unwrap().parse().unwrap();
    (group["name"].as_str().unwrap().to_string(), group["owner"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_consumer_cannot_join_and_the_warehouse_rewinds_its_own_group() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let store = AuthenticatedStore::start(dir).await.unwrap();
    std::fs::create_dir(dir.join("tables")).unwrap();
    let error = store.run("service", "warehouse status --warehouse tables").unwrap_err();
    let create = suggested(&error, "warehouse --warehouse").replace("LOCATION", "tables");
    load(&store, dir, "A");
    store.run("service", &format!("{create} --until-now")).unwrap();
    let (name, owner) = group(&store);
    assert_eq!(owner, "cert:spiffe://platbook/platbook/client/service");
    let refusal = store.run("other", &format!("group follow {name}")).unwrap_err();
    assert!(refusal.contains(owner.as_str().unwrap()), "{refusal}");

    replace_dir(&dir.join("tables"), &dir.join("earlier")).unwrap();
    load(&store, dir, "B");
    store.run("service", CATCH_UP).unwrap();
    replace_dir(&dir.join("earlier"), &dir.join("tables")).unwrap();
    store.run("service", CATCH_UP).unwrap();

    // This is the group of an earlier release after another consumer has taken changes from it.
    load(&store, dir, "C");
    store.run("admin", &format!("group delete {name}")).unwrap();
    store.run("other", &format!("group create {name}")).unwrap();
    store.run("service", CATCH_UP).unwrap();
    assert_eq!(group(&store).1, owner);
    store.run("service", VERIFY).unwrap();
}

fn start(dir: &Path, name: &str, flags: &[&str], env: Vec<(String, String)>) -> Process {
    let args = [name].iter().chain(flags).map(Into::into).collect();
    let (name, binary, logs) = (name.to_string(), program("platbook"), dir.join("logs"));
    Process::start(Program { name, binary, args, env, logs }).unwrap()
}

fn start_warehouse(store: &AuthenticatedStore, dir: &Path) -> Process {
    let to = format!("--warehouse={}", dir.join("tables").display());
    start(dir, "warehouse", &["--every=1", "--listen=127.0.0.1:0", &to], store.env("service"))
}

/// Waits until the only group has `members` members and has acknowledged everything.
async fn settled(store: &AuthenticatedStore, members: usize) {
    let settled = wait::until("the group has caught up", TIMEOUT, async || {
        let text = store.run("admin", "group list")?;
        let group: Value = text.parse().unwrap_or_default();
        let is_complete = group["members"].as_array().map(Vec::len) == Some(members);
        if is_complete && group["lag"] == "0" && group["lag_seconds"] == 0 {
            Ok(())
        } else {
            Err(text)
        }
    });
    settled.await.unwrap();
}

/// Waits until the warehouse suggests a seek, runs that as the operator and returns it.
async fn repair(store: &AuthenticatedStore, warehouse: &Process) -> String {
    let logged = wait::until("a seek is suggested", TIMEOUT, async || {
        let log = std::fs::read_to_string(warehouse.log()).unwrap();
        if log.contains("group seek") && log.ends_with('\n') { Ok(log) } else { Err(log) }
    });
    let seek = suggested(&logged.await.unwrap(), "group seek");
    store.run("admin", &seek).unwrap();
    store.run("service", &format!("{VERIFY} --within 60")).unwrap();
    seek
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logged_seek_returns_a_shared_group_to_the_position_of_the_tables() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let store = AuthenticatedStore::start(dir).await.unwrap();
    load(&store, dir, "A");
    store.run("service", CATCH_UP).unwrap();
    let (name, _) = group(&store);
    store.run("admin", &format!("group owner {name} --remove")).unwrap();
    load(&store, dir, "B");
    store.run("admin", &format!("group seek {name} --to now")).unwrap();
    assert!(!repair(&store, &start_warehouse(&store, dir)).await.ends_with("beginning"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logged_seek_works_after_another_consumer_has_taken_a_shard() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let store = AuthenticatedStore::start(dir).await.unwrap();
    load(&store, dir, "A");
    let warehouse = start_warehouse(&store, dir);
    settled(&store, 1).await;
    let (name, _) = group(&store);
    store.run("admin", &format!("group owner {name} --remove")).unwrap();
    let mut guest = start(dir, "group", &["follow", &name, "--session=3"], store.env("other"));
    settled(&store, 2).await;
    // The second copy arrives after the rebalance, so the tables' token lacks the guest's shard.
    for prefix in ["B", "C"] {
        load(&store, dir, prefix);
        settled(&store, 2).await;
    }
    guest.terminate(TIMEOUT).await.unwrap();
    assert!(repair(&store, &warehouse).await.ends_with("beginning"));
}

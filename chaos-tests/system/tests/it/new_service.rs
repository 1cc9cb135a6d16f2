//! Runs the two services of `docs/new-service.md` against a store that requires credentials.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use platbook_chaos_tests::authenticated::AuthenticatedStore;
use platbook_chaos_tests::beside::package_file;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, wait};
use platbook_client::Client;
use serde_json::json;
use tempfile::TempDir;

use crate::consumers::mirrored_prices;
use crate::python;

/// A store, and the ZIP and price that each of its listings should have.
struct Scenario {
    store: AuthenticatedStore,
    client: Client,
    expected: BTreeMap<u64, (u64, u64)>,
    dir: TempDir,
}

impl Scenario {
    async fn new() -> Scenario {
        let dir = tempfile::tempdir().unwrap();
        let store = AuthenticatedStore::start(dir.path()).await.unwrap();
        let token = store.certs("token writer --ca ca --allow write");
        let builder = Client::builder(format!("http://{}", store.router_address));
        let client = builder.bearer_token(&token).deadline(TIMEOUT).build().unwrap();
        Scenario { store, client, expected: BTreeMap::new(), dir }
    }

    fn start(&self, command: &[OsString], member: &str) -> Process {
        let path = |name: &str| self.dir.path().join(name).display().to_string();
        let mut args = command[1..].to_vec();
        args.extend([path("prices.db").into(), member.into()]);
        let mut env = vec![
            ("PLATBOOK_ROUTER".into(), format!("https://{}", self.store.router_address)),
            ("PLATBOOK_BEARER_FILE".into(), path("token")),
            ("SSL_CERT_FILE".into(), path("service/ca.crt")),
        ];
        env.extend(python::environment());
        let binary = command[0].clone().into();
        let logs = path("logs").into();
        Process::start(Program { name: member.to_string(), binary, args, env, logs }).unwrap()
    }

    /// Writes listings to ZIPs that depend on `round`, so that each round moves them.
    async fn write(&mut self, numbers: std::ops::Range<u64>, round: u64) {
        for number in numbers {
            let (zip, price) = (98_000 + number + round, 1_000 * round + number);
            let listing = json!({"PostalCode": zip.to_string(), "ListPrice": price});
            self.client.put_json(format!("L{number}"), &listing).await.unwrap();
            self.expected.insert(number, (zip, price));
        }
    }

    async fn delete(&mut self, numbers: std::ops::Range<u64>) {
        for number in numbers {
            self.client.delete(format!("L{number}")).await.unwrap();
            self.expected.remove(&number);
        }
    }

    async fn converge(&self, what: &str) {
        let rows = self.expected.iter();
        let expected: BTreeMap<_, _> =
            rows.map(|(number, (zip, price))| (format!("{zip} L{number}"), *price)).collect();
        wait::until(what, TIMEOUT, async || {
            let found = mirrored_prices(&self.dir.path().join("prices.db"))?;
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
        .unwrap();
    }
}

async fn assert_unauthorized(mut process: Process) {
    assert!(!process.ended_within(TIMEOUT).await.unwrap().success());
    let log = std::fs::read_to_string(process.log()).unwrap();
    assert!(log.to_lowercase().contains("unauthorized"), "{log}");
}

async fn stays_exact(command: &[OsString]) {
    let mut scenario = Scenario::new().await;
    let token_file = scenario.dir.path().join("token");
    std::fs::write(&token_file, "invalid").unwrap();
    assert_unauthorized(scenario.start(command, "refused")).await;
    let token = scenario.store.certs("token price-table --ca ca --allow read,follow");
    std::fs::write(&token_file, token).unwrap();

    scenario.write(0..30, 1).await;
    let mut members = ["a", "b"].map(|member| scenario.start(command, member));
    scenario.converge("the snapshot is stored").await;
    let group = scenario.store.run("admin", "group show price-table").unwrap();
    assert!(group.contains("token:platbook#price-table"), "{group}");

    // While one member is down, the other receives only one half of each move between them.
    members[0].kill().unwrap();
    scenario.write(0..30, 2).await;
    scenario.delete(0..5).await;
    members[0].start_again().unwrap();
    scenario.converge("moves and deletes are applied").await;

    // The seek skips these deletes, so only the sweep can find them.
    for member in &mut members {
        member.kill().unwrap();
    }
    scenario.store.run("admin", "cluster split 1").unwrap();
    scenario.delete(5..15).await;
    scenario.write(25..35, 3).await;
    scenario.store.run("admin", "group seek price-table --to beginning").unwrap();
    for member in &mut members {
        member.start_again().unwrap();
    }
    scenario.converge("the table is resynchronised").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_service_stays_exact_through_moves_kills_and_a_resync() {
    let script = package_file("../../docs/examples/price_table.py");
    stays_exact(&[python::interpreter().into(), script.into()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_service_stays_exact_through_moves_kills_and_a_resync() {
    let examples = Path::new(crate::platbook_path()).with_file_name("examples");
    stays_exact(&[examples.join("price_table").into()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_single_consumer_exits_when_it_is_refused() {
    let scenario = Scenario::new().await;
    let script = package_file("../../docs/examples/follow.py");
    std::fs::write(scenario.dir.path().join("token"), "invalid").unwrap();
    let command = [python::interpreter().into(), script.into()];
    assert_unauthorized(scenario.start(&command, "follow")).await;
}

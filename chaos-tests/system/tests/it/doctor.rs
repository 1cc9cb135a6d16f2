//! `platbook doctor` names each injected failure in time, and a bundle contains no secret.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Cluster, Process, Program, Scrape, http, wait};
use serde_json::{Value, json};

use crate::installation::{cluster, cluster_with_clocks, encrypted_cluster, listing, run};

/// The time from a failure to the end of a run that names it.
const DIAGNOSED_WITHIN: Duration = Duration::from_secs(30);
const RECOVERED_WITHIN: Duration = Duration::from_secs(90);

struct Doctor {
    flags: Vec<String>,
}

impl Doctor {
    fn of(cluster: &Cluster) -> Doctor {
        let router = format!("--router=http://{}", cluster.router_address);
        Doctor {
            flags: vec![router, format!("--monitor=ingest=http://{}", cluster.ingest_address)],
        }
    }

    fn run(&self) -> (Option<i32>, Value) {
        let output =
            Command::new(crate::platbook_path()).arg("doctor").args(&self.flags).output().unwrap();
        let report = serde_json::from_slice(&output.stdout);
        (output.status.code(), report.unwrap_or_else(|_| panic!("{output:?}")))
    }

    async fn passes(&self) -> Value {
        let passed =
            wait::until("the doctor passes", RECOVERED_WITHIN, async || match self.run() {
                (Some(0), report) => Ok(report),
                (_, report) => Err(report),
            });
        passed.await.unwrap()
    }

    /// Waits for a failure of `check` whose cause contains `text`, and returns its remedy.
    async fn names(&self, check: &str, text: &str) -> String {
        let started = Instant::now();
        let named = wait::until("the doctor names the cause", DIAGNOSED_WITHIN, async || {
            let (code, report) = self.run();
            let Some(finding) = finding(&report, text) else { return Err(report) };
            assert_eq!(code, Some(1), "{report}");
            assert_eq!(finding["check"], check);
            assert!(finding["severity"] == "problem" || finding["severity"] == "outage");
            Ok(finding["remedy"].as_str().unwrap().to_string())
        });
        let remedy = named.await.expect(text);
        assert!(started.elapsed() < DIAGNOSED_WITHIN, "{text}: {:?}", started.elapsed());
        remedy
    }
}

fn finding<'a>(report: &'a Value, text: &str) -> Option<&'a Value> {
    report["findings"].as_array()?.iter().find(|one| one["cause"].as_str().unwrap().contains(text))
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs the command that a remedy suggests.
fn apply(cluster: &Cluster, remedy: &str) -> String {
    let words: Vec<&str> = remedy.split('`').nth(1).expect(remedy).split(' ').skip(1).collect();
    succeeded(run(cluster, &words))
}

/// Starts a server on a free port, and returns it with its URL.
fn start(dir: &Path, args: &[&str]) -> (Process, String) {
    let address = free_addresses(1).unwrap().remove(0);
    let program = Program::new(
        format!("extra-{}", args[0]),
        crate::platbook_path(),
        args.iter().copied().chain(["--listen", &address]),
        dir,
    );
    (Process::start(program).unwrap(), format!("http://{address}"))
}

async fn post(cluster: &Cluster, path: &str, body: String) {
    let response = http::post(&cluster.router_address, path, &[], body).await.unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
}

fn upsert(number: usize) -> String {
    format!("{{\"op\":\"upsert\",\"listing\":{}}}\n", listing(number, 1))
}

fn certs(dir: &Path, words: &str) -> String {
    succeeded(
        Command::new(crate::platbook_path())
            .arg("certs")
            .args(words.split(' '))
            .current_dir(dir)
            .output()
            .unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_and_hung_processes_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path()).await;
    let (mut second, url) =
        start(dir.path(), &["router", "--nodes", &cluster.node_addresses.join(",")]);
    let mut doctor = Doctor::of(&cluster);
    doctor
        .flags
        .push(format!("--monitor=router-a=http://{},router-b={url}", cluster.router_address));
    let report = doctor.passes().await;
    assert_eq!(finding(&report, "No backup was checked").unwrap()["severity"], "unchecked");

    cluster.feed.kill().unwrap();
    doctor.names("feed", "The ingest service cannot read the queue").await;
    cluster.ingest.pause().unwrap();
    doctor.names("feed", "The ingest service is not responding").await;
    cluster.ingest.kill().unwrap();
    doctor.names("feed", "The ingest service is unreachable").await;
    cluster.router.kill().unwrap();
    doctor.names("processes", "The router-a service is unreachable").await;
    // The status now comes from the second router.
    cluster.nodes[2].kill().unwrap();
    doctor.names("cluster", "Node 3 is unreachable").await;
    cluster.nodes[1].pause().unwrap();
    doctor.names("cluster", "Quorum lost on 5 of 5 shards").await;
    second.pause().unwrap();
    doctor.names("cluster", "Cannot read the cluster's status").await;
    let remedy = doctor.names("cluster", "No node is known to have the listings").await;
    assert!(remedy.contains("restore the backup"), "{remedy}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_feed_is_named_across_a_restart_until_it_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path()).await;
    let doctor = Doctor::of(&cluster);
    for (price, sampled) in [(400_000, 60.0), (400, 120.0)] {
        let file = dir.path().join("messages.ndjson");
        // Messages of this size are forwarded unread.
        let line = |number| listing(price + number, price).replace("Quiet", &"so ".repeat(999));
        fs::write(&file, (0..60).map(line).collect::<Vec<_>>().join("\n")).unwrap();
        let send = ["feed", "send", "--no-sign-request", "--queue-url", &cluster.queue_url()];
        succeeded(Command::new(crate::platbook_path()).args(send).arg(&file).output().unwrap());
        let seen = wait::until("the listings are sampled", RECOVERED_WITHIN, async || {
            let page = http::get(&cluster.ingest_address, "/metrics", &[]).await.unwrap();
            let metrics = platbook_health::Scrape::parse(&page.text());
            let count = metrics.max("watch_listings_sampled_total").unwrap();
            if count >= sampled { Ok(()) } else { Err(count) }
        });
        seen.await.unwrap();
    }
    doctor.names("feed", "whose prices suddenly fail").await;
    cluster.ingest.terminate(RECOVERED_WITHIN).await.unwrap();
    cluster.ingest.start_again().unwrap();
    let remedy = doctor.names("feed", "whose prices suddenly fail").await;
    let report = doctor.run().1.to_string();
    let source = report.split("in source ").nth(1).unwrap().split(',').next().unwrap();
    assert!(!run(&cluster, &["feed", "accept", "another"]).status.success());
    assert!(apply(&cluster, &remedy.replace("SOURCE", source)).contains("see listing L004"));
    doctor.passes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_and_a_full_disk_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, clocks) = cluster_with_clocks(dir.path(), (3, 1), &[], 0).await;
    let doctor = Doctor::of(&cluster);
    let node = format!("node 2 ({})", cluster.node_addresses[1]);
    for (at, process) in [(1, node), (3, format!("router {}", cluster.router_address))] {
        doctor.passes().await;
        clocks.set(at, 600).unwrap();
        doctor.names("clocks", &format!("The clock of {process} is 10 minutes ahead")).await;
        clocks.set(at, 0).unwrap();
    }
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].start_with(&["--disk-free-percent-min=100".into()]).unwrap();
    doctor.names("disks", "Node 1 is read-only").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_runs_but_cannot_write_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let mut doctor = Doctor::of(&cluster);
    let to = dir.path().join("backup");
    let (_backup, url) =
        start(dir.path(), &["backup", "--every=1", "--to", to.to_str().unwrap(), &doctor.flags[0]]);
    doctor.flags.extend([format!("--monitor=backup={url}"), "--lag-seconds-max=8".to_string()]);
    doctor.passes().await;
    fs::rename(&to, dir.path().join("unmounted")).unwrap();
    fs::write(&to, "").unwrap();
    post(&cluster, "/v1/listings", upsert(1)).await;
    let remedy = doctor.names("backups", "seconds behind").await;
    assert!(remedy.contains("repair its destination"), "{remedy}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_sql_server_and_a_history_without_its_last_commits_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let mut doctor = Doctor::of(&cluster);
    let tables = format!("--warehouse={}", dir.path().join("tables").display());
    let catch_up = || succeeded(run(&cluster, &["warehouse", &tables, "--until-now"]));
    let commits = || {
        let log = fs::read_dir(dir.path().join("tables/listing_changes/_delta_log")).unwrap();
        Vec::from_iter(log.map(|file| file.unwrap().path()))
    };
    post(&cluster, "/v1/listings", upsert(1)).await;
    catch_up();
    let earlier = commits();
    post(&cluster, "/v1/listings", upsert(1).replace("Quiet", "Calm")).await;
    catch_up();
    let (mut sql, url) = start(dir.path(), &["sql", "serve", &tables]);
    doctor.flags.push(format!("--monitor=sql={}", url.replace("http:", "postgresql:")));
    let (_warehouse, url) =
        start(dir.path(), &["warehouse", &tables, "--off-host", "--every=1", &doctor.flags[0]]);
    doctor.flags.push(format!("--monitor=warehouse={url}"));
    let checked = wait::until("the history is restorable", RECOVERED_WITHIN, async || {
        let report = doctor.passes().await;
        if report["backups"][0]["state"] == "restorable" { Ok(()) } else { Err(report) }
    });
    checked.await.unwrap();
    sql.kill().unwrap();
    doctor.names("processes", "The sql service is unreachable").await;
    for commit in commits().iter().filter(|commit| !earlier.contains(commit)) {
        fs::remove_file(commit).unwrap();
    }
    doctor.names("backups", "has lost a file of the history").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_in_the_doctors_remedies_work() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let doctor = Doctor::of(&cluster);
    apply(&cluster, "`platbook group create pricing`");
    apply(&cluster, "`platbook group pause pricing`");
    apply(&cluster, &doctor.names("lag", "Group pricing is paused").await);
    quarantine(&cluster).await;
    let report = doctor.passes().await;
    let remedy = |text| finding(&report, text).unwrap()["remedy"].as_str().unwrap();
    assert!(apply(&cluster, remedy("There are quarantined messages")).contains("bad_json"));
    apply(&cluster, remedy("Group pricing has no members"));
    assert_eq!(finding(&doctor.passes().await, "pricing"), None);

    let status = http::get(&cluster.router_address, "/v1/cluster", &[]).await.unwrap().json();
    let shard = &status["shards"][1];
    let mut replicas = shard["replicas"].as_array().unwrap().iter();
    let follower = replicas.find(|replica| replica["node"] != shard["leader"]).unwrap();
    let words = format!("1 {} --on {}", follower["replica"], follower["node"]);
    apply(&cluster, &format!("`platbook cluster replace-replica {words}`"));
    doctor.passes().await;
}

async fn quarantine(cluster: &Cluster) {
    let message = json!({
        "message_id": "m", "code": "bad_json", "detail": "SECRET", "body": "SECRET", "sent": 1,
    });
    post(cluster, "/v1/quarantine", message.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = encrypted_cluster(dir.path()).await;
    certs(dir.path(), "issue operator admin --ca ca --out admin");
    let tls = format!("--tls={}", dir.path().join("admin").display());
    let doctor =
        Doctor { flags: vec![format!("--router=https://{}", cluster.router_address), tls] };
    doctor.passes().await;
    certs(dir.path(), "issue node node-2 --ca ca --out tls/node-2 --days 3");
    doctor.names("certificates", "Node 2 has a certificate that expires in 3 days").await;
}

const CONFIGURATION: &str = r#"
# The previous password was SECRET.
[alerts]
smtp = "smtps://mail:SECRET@127.0.0.1:465"
database = "host=127.0.0.1 password=SECRET"
bounce_secret = 31415926535
smtp_rate = 14
[search]
engine_url = "https://admin:SECRET@127.0.0.1:9200/?key=SECRET"
engine-api-key = "SECRET"
[console]
oidc_client_secret = "SECRET"
search = "http://SECRET,SECRET:x@127.0.0.1:8082"
monitor = ["a=http://u:SECRET@127.0.0.1:1", "http://u:SECRET=@127.0.0.1:1"]
setting_of_a_later_release = [{ value = "SECRET" }]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_no_secret_or_listing_and_works_during_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = encrypted_cluster(dir.path()).await;
    certs(dir.path(), "issue operator admin --ca ca --out admin");
    fs::write(dir.path().join("platbook.toml"), CONFIGURATION).unwrap();
    fs::write(dir.path().join("token"), "SECRET").unwrap();
    let body = json!({"ListingKey": "A", "PostalCode": "98103", "PublicRemarks": "SECRET"});
    post(&cluster, "/v1/listings", json!({"op": "upsert", "listing": body}).to_string()).await;
    quarantine(&cluster).await;
    let key = fs::read_to_string(dir.path().join("admin/tls.key")).unwrap();
    let router = format!("--router=https://{}", cluster.router_address);
    let monitor = format!("--monitor=ingest=https://u:SECRET@{}", cluster.ingest_address);
    let bundle = |args: &[&str]| {
        let mut command = Command::new(crate::platbook_path());
        command.args([
            "debug",
            "bundle",
            "--config=platbook.toml",
            "--tls=admin",
            &router,
            &monitor,
        ]);
        command.args(args).current_dir(dir.path());
        command.envs([("PLATBOOK_SMTP", "SECRET"), ("AWS_SECRET_ACCESS_KEY", "SECRET")]);
        succeeded(command.output().unwrap());
        assert_eq!(command.output().unwrap().status.code(), Some(1), "the archive exists");
        let files = unzip(&dir.path().join(args[0]));
        for secret in ["SECRET", "31415926535", key.lines().nth(1).unwrap()] {
            assert_eq!(files.iter().find(|(_, text)| text.contains(secret)), None);
        }
        files
    };
    let files = bundle(&["working.zip"]);
    for (name, text) in [
        ("configuration.toml", "https://***@127.0.0.1:9200/?***"),
        ("configuration.toml", "smtp_rate = 14"),
        ("environment.toml", "PLATBOOK_SMTP"),
        ("cluster.json", "\"leader\""),
        ("doctor.txt", "There are quarantined messages"),
        ("metrics/4-node-3.txt", "platbook_node_disk_free_bytes"),
    ] {
        assert!(files[name].contains(text), "{}", files[name]);
    }
    cluster.router.kill().unwrap();
    cluster.ingest.kill().unwrap();
    let files = bundle(&["outage.zip", "--bearer-file=token", "--deadline-ms=500"]);
    assert!(files["doctor.txt"].contains("The router service is unreachable"));
}

fn unzip(path: &Path) -> BTreeMap<String, String> {
    let mut archive = zip::ZipArchive::new(fs::File::open(path).unwrap()).unwrap();
    let entries = (0..archive.len()).map(|index| {
        let file = archive.by_index(index).unwrap();
        let name = file.enclosed_name().unwrap().display().to_string();
        (name, std::io::read_to_string(file).unwrap())
    });
    entries.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_count_each_live_listing_once_and_name_their_release() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let counted = async |expected: u64| {
        let reached = wait::until("the listings are counted", RECOVERED_WITHIN, async || {
            let mut sum = 0;
            for address in &cluster.node_addresses {
                sum += Scrape::of(address).await.unwrap().sum("platbook_node_listings", "") as u64;
            }
            if sum == expected { Ok(()) } else { Err(sum) }
        });
        reached.await.unwrap();
    };
    post(&cluster, "/v1/listings", (0..300).map(upsert).collect()).await;
    counted(300).await;
    succeeded(run(&cluster, &["cluster", "split", "1"]));
    succeeded(run(&cluster, &["delete", "L00007"]));
    counted(299).await;
    let report = Doctor::of(&cluster).passes().await;
    let processes = report["processes"].as_array().unwrap();
    let versions = processes.iter().filter_map(|process| process["version"].as_str());
    assert_eq!(versions.filter(|text| text.starts_with(env!("CARGO_PKG_VERSION"))).count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_a_server_rejects_are_named_until_they_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = encrypted_cluster(dir.path()).await;
    certs(dir.path(), "issue operator admin --ca ca --out admin");
    certs(dir.path(), "issue router extra --ca ca --out extra");
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(path("access.toml"), "").unwrap();
    let nodes = cluster.node_addresses.join(",");
    let args =
        ["router", "--nodes", &nodes, "--tls", &path("extra"), "--access", &path("access.toml")];
    let (_router, url) = start(dir.path(), &args);
    let router = format!("--router={}", url.replace("http:", "https:"));
    let doctor = Doctor { flags: vec![router, format!("--tls={}", path("admin"))] };
    doctor.passes().await;
    let certificate = fs::read(path("extra/tls.crt")).unwrap();
    fs::write(path("access.toml"), "[revoked").unwrap();
    fs::write(path("extra/tls.crt"), "garbage").unwrap();
    for cause in ["has rejected its access file", "has rejected its certificate files"] {
        doctor.names("certificates", cause).await;
        let detail = finding(&doctor.run().1, cause).unwrap()["detail"].to_string();
        assert!(detail.contains("; last error: "), "{detail}");
    }
    fs::write(path("access.toml"), "").unwrap();
    fs::write(path("extra/tls.crt"), certificate).unwrap();
    doctor.passes().await;
}

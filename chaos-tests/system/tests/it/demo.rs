//! Runs a small demo and checks its output and cleanup.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::operator::{now_ms, timestamp};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};

/// Three nodes, a router, a feed and an ingester.
const PARTS: usize = 6;

#[test]
fn a_small_demo_prints_every_count_and_succeeds() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let journal = dir.path().join("journal.ndjson").display().to_string();
    // The first stage succeeds only if it starts before the replay and is still running during it.
    let build = format!(
        "case $2 in platbook-search) \
         ! test -s {journal} && until test -s {journal}; do sleep 0.1; done; esac"
    );
    let output = Command::new(crate::platbook_path())
        .args(["demo", "--once", "--limit", "1500", "--rate", "1500", "--data"])
        .arg(dir.path())
        // If the test is killed, the kernel also kills the demo and its cluster.
        .env("PLATBOOK_PARENT", std::process::id().to_string())
        .env("PLATBOOK_BUILD_SERVICES", build)
        .env("XDG_STATE_HOME", dir.path())
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
    let figure = |name: &str| -> u64 {
        let line = stdout.lines().find(|line| line.starts_with(name));
        let line = line.unwrap_or_else(|| panic!("no `{name}` in\n{stdout}"));
        let figure = line[name.len()..].split_whitespace().next().unwrap_or_default();
        let digits: String = figure.chars().take_while(char::is_ascii_digit).collect();
        digits.parse().unwrap_or_else(|_| panic!("`{line}` has no figure"))
    };
    let sent = figure("sent ");
    assert!(sent > 1_500, "{stdout}");
    assert!(figure("received ") > sent, "the queue delivers some messages twice\n{stdout}");
    assert!(figure("duplicate ") > 0, "{stdout}");
    // The number of reordered messages depends on timing and may be 0, so only require that the
    // count is printed. The register's script tests cover stale messages.
    figure("stale ");
    assert!(figure("quarantined ") >= 8, "{stdout}");
    assert_eq!(figure("poison "), 8);
    assert_eq!(figure("nodes killed "), 1);
    assert_eq!(figure("ZIPs checked "), 70);
    assert!(stdout.contains("ZIPs checked  70/70") && stdout.contains("took "), "{stdout}");
    assert!(stderr.contains("SIGKILL"), "{stderr}");
    // The programs of the warehouse are built with the tests, and DuckDB is installed for them.
    let agreed = "median price of sales (platbook sql and DuckDB agree)";
    let last_week = timestamp(now_ms() - 7 * 86_400_000);
    let month = format!("\n{} ", &last_week[..7]);
    assert!(stdout.contains(agreed) && stdout.contains(&month), "{stdout}\n{stderr}");
    assert!((1..=9).all(|step| stderr.contains(&format!("step {step} of 9: "))), "{stderr}");
    let (_, after) = stdout.split_once(agreed).expect("the medians are printed");
    assert!(after.contains("\nprice history: http://"), "{stdout}\n{stderr}");
    assert!(stdout.contains("\nemail to console@localhost: Price cut: $"), "{stdout}\n{stderr}");
    let (_, opportunities) = stdout.split_once("top opportunities").expect("the section");
    assert!(opportunities.contains("-201405"), "no listing ID in {opportunities}");
}

#[tokio::test]
async fn an_interrupted_demonstration_leaves_nothing_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    // The other test may be starting on the default port at the same time.
    let address = free_addresses(1).expect("a free port").remove(0);
    let args = ["demo", "--rate", "200", "--listen", &address];
    let program = Program::new("demo", crate::platbook_path(), args, dir.path());
    let mut demo = Process::start(program).expect("it starts");
    let log = demo.log();
    wait::until("messages are on their way", TIMEOUT, async || {
        demo.check().expect("the command runs");
        let log = std::fs::read_to_string(&log).expect("a log");
        if log.contains(" in the queue") { Ok(()) } else { Err(log) }
    })
    .await
    .expect("the server becomes ready");
    let parts = children_of(demo.id());
    assert_eq!(parts.len(), PARTS, "{parts:?}");
    demo.interrupt().expect("the command runs");
    let status = demo.ended_within(TIMEOUT).await.expect("the process exits");
    assert_eq!(status.code(), Some(0));
    let left: Vec<u32> = parts.into_iter().filter(|part| name_of(*part) == "platbook").collect();
    assert!(left.is_empty(), "still running: {left:?}");
}

#[tokio::test]
async fn the_site_opens_before_sql_is_built_and_survives_the_kill_of_a_node_and_a_service() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let built = dir.path().join("built");
    // The loop also ends with the directory, if the test fails.
    let build = format!(
        "while [ $2 = platbook-sql ] && [ -d {} ] && [ ! -e {} ]; do sleep 0.1; done",
        dir.path().display(),
        built.display()
    );
    let address = free_addresses(1).expect("a free port").remove(0);
    let program = Program {
        name: "demo".to_string(),
        binary: PathBuf::from(crate::platbook_path()),
        args: ["demo", "--limit", "200", "--listen", &address].map(Into::into).to_vec(),
        env: vec![("PLATBOOK_BUILD_SERVICES".to_string(), build)],
        logs: dir.path().to_owned(),
    };
    let mut demo = Process::start(program).expect("the demo starts");
    let pid = demo.id();
    let mut text_after = async |marker: &str| {
        let found = wait::until(marker, TIMEOUT, async || {
            demo.check().expect("the demo is running");
            let log = std::fs::read_to_string(demo.log()).expect("a log");
            let rest = log.split_once(marker).and_then(|(_, rest)| rest.split_once('\n'));
            rest.map(|(line, _)| line.to_string()).ok_or(log)
        });
        found.await.expect("the demo prints the marker")
    };
    let page = text_after("open the web application at http://").await;
    let console = page.strip_suffix("/opportunities").expect("it opens on the opportunities");
    let listed = http::get(console, "/api/opportunities", &[]).await.expect("the site is open");
    assert_eq!(listed.status, 200, "{}", listed.text());
    std::fs::write(built, "").expect("the build of SQL ends");
    let port = |address: &str| address.rsplit(':').next()?.parse::<u16>().ok();
    assert_eq!(port(console), port(&address).map(|port| port + 3));
    assert_eq!(text_after("export PLATBOOK_ROUTER=http://").await, address);
    let monitored = text_after("export PLATBOOK_MONITOR=").await;
    assert!(monitored.contains("backup=http://") && monitored.contains("ingest=http://"));
    let kill = text_after("stop a node: ").await;
    let comps = children_of(pid).into_iter().find(|child| name_of(*child) == "platbook-comps");
    let kill = format!("{kill} {}", comps.expect("comps runs"));
    assert!(Command::new("sh").args(["-c", &kill]).status().expect("a shell").success());
    text_after("exited; restarting").await;
    let changed = wait::until("the market changes", TIMEOUT, async || {
        let response = http::get(&address, "/v1/changes?live=long-poll&wait=3", &[]).await;
        let events = response.map_err(|error| error.to_string())?.text();
        events.contains("ListPrice").then_some(()).ok_or(events)
    });
    changed.await.expect("the feed continues");
    text_after("restarted comps").await;
    let valued = wait::until("the opportunities return", TIMEOUT, async || {
        let response = http::get(console, "/api/opportunities", &[]).await;
        let response = response.map_err(|error| error.to_string())?;
        (response.status == 200).then_some(()).ok_or_else(|| response.text())
    });
    valued.await.expect("the service is back");
    demo.interrupt().expect("the demo is running");
    assert_eq!(demo.ended_within(TIMEOUT).await.expect("the demo exits").code(), Some(0));
}

/// Processes whose parent is `parent`.
fn children_of(parent: u32) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").expect("Linux has it");
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_child = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // The state and the parent ID follow the parenthesized process name.
        let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        rest.split_whitespace().nth(1) == Some(&parent.to_string())
    };
    pids.filter(is_child).collect()
}

fn name_of(pid: u32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default().trim().to_string()
}

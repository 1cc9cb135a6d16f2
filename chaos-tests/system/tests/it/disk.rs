//! Tests a running cluster with full disks and with failing `fdatasync` calls.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::installation::{cluster, cluster_with, listing};
use platbook_chaos_tests::{Cluster, Scrape, http, wait};
use xxhash_rust::xxh3::xxh3_64;

/// Smaller than the log of a node with a large disk.
const DISK_MIB: u64 = 320;
/// Allows time for the once-per-second disk check and for leadership transfers.
const TIMEOUT: Duration = Duration::from_secs(20);

/// One tmpfs per node, unmounted on drop.
struct Disks(Vec<PathBuf>);

impl Disks {
    /// Mounts the file systems, or returns `None` if mounting is not permitted.
    fn mount(dir: &Path) -> Option<Disks> {
        let mut disks = Disks(Vec::new());
        for node in 1..=3 {
            let path = dir.join(format!("node-{node}"));
            std::fs::create_dir_all(&path).expect("a directory");
            let size = format!("size={DISK_MIB}m");
            let mut mount = Command::new("mount");
            mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&path);
            if !mount.output().is_ok_and(|output| output.status.success()) {
                return None;
            }
            disks.0.push(path);
        }
        Some(disks)
    }

    /// Reduces free space below the node's 5% threshold.
    fn fill(&self, at: usize) {
        self.leave_free(at, 3);
    }

    fn leave_free(&self, at: usize, percent: u64) {
        let found = nix::sys::statvfs::statvfs(&self.0[at]).expect("it is mounted");
        let block = found.fragment_size();
        let (free, all) = (found.blocks_available() * block, found.blocks() * block);
        let filler = free.saturating_sub(all * percent / 100);
        let file = std::fs::File::create(self.0[at].join("filler")).expect("a file");
        nix::fcntl::fallocate(&file, nix::fcntl::FallocateFlags::empty(), 0, filler as i64)
            .expect("the filler file is allocated");
    }

    fn clear(&self, at: usize) {
        std::fs::remove_file(self.0[at].join("filler")).expect("the filler file exists");
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for path in &self.0 {
            // Unmount lazily, because an exiting process may still have files open.
            let _ = Command::new("umount").arg("-l").arg(path).status();
        }
    }
}

async fn metric(cluster: &Cluster, at: usize, name: &str) -> Result<f64, String> {
    let scrape = Scrape::of(&cluster.node_addresses[at]).await.map_err(|e| e.to_string())?;
    Ok(scrape.sum(name, ""))
}

/// Waits until a metric of a node has this value.
async fn until(cluster: &Cluster, at: usize, name: &str, wanted: f64) {
    wait::until(&format!("{name} of node {} is {wanted}", at + 1), TIMEOUT, async || {
        let found = metric(cluster, at, name).await?;
        if found == wanted { Ok(()) } else { Err(format!("it is {found}")) }
    })
    .await
    .expect("the metric reaches the value");
}

/// Writes listings to every shard and returns the status and body of each response.
async fn put_all(cluster: &Cluster, price: usize) -> Vec<(u16, String)> {
    let mut responses = Vec::new();
    for number in 0..24 {
        let body = format!("{{\"op\":\"upsert\",\"listing\":{}}}", listing(number, price));
        let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await;
        let response = response.expect("a response");
        responses.push((response.status, response.text()));
    }
    responses
}

async fn count(cluster: &Cluster) -> usize {
    let path = "/v1/zips/98103/listings";
    let response = http::get(&cluster.router_address, path, &[]).await.expect("a response");
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_slice::<Vec<serde_json::Value>>(&response.body).expect("listings").len()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs permission to mount file systems: run `make test-privileged`"]
async fn nodes_are_read_only_while_their_disks_are_nearly_full() {
    let dir = tempfile::tempdir().expect("a directory");
    let disks = Disks::mount(dir.path()).expect("permission to mount file systems");
    let cluster = cluster(dir.path()).await;
    let applied = |responses: Vec<(u16, String)>| {
        for (status, text) in responses {
            assert_eq!(status, 200, "{text}");
            assert!(text.contains("\"applied\":1"), "{text}");
        }
    };
    applied(put_all(&cluster, 1).await);
    let listings = count(&cluster).await;

    // With one full disk, the node gives up leadership and writes still succeed.
    disks.fill(0);
    until(&cluster, 0, "platbook_node_read_only", 1.0).await;
    until(&cluster, 0, "platbook_node_replicas_leading", 0.0).await;
    applied(put_all(&cluster, 2).await);

    // With all disks full, writes are rejected, reads succeed and no node exits.
    disks.fill(1);
    disks.fill(2);
    for at in 0..3 {
        until(&cluster, at, "platbook_node_read_only", 1.0).await;
    }
    for (status, text) in put_all(&cluster, 3).await {
        assert_eq!(status, 507, "{text}");
        assert!(text.contains("disk_full"), "{text}");
    }
    assert_eq!(count(&cluster).await, listings);

    (0..3).for_each(|at| disks.clear(at));
    for at in 0..3 {
        until(&cluster, at, "platbook_node_read_only", 0.0).await;
    }
    applied(put_all(&cluster, 4).await);
    cluster.stop().await.expect("no node has crashed");
}

/// Writes about 2 MiB of incompressible data as 16 new listings, and returns the status and the
/// number applied.
async fn put_noise(cluster: &Cluster, batch: u64) -> (u16, u64) {
    let lines = (batch * 16..(batch + 1) * 16).map(|id| {
        let word = |at: u64| format!("{:016x}", xxh3_64(&(id << 32 | at).to_le_bytes()));
        let noise: String = (0..16_000).map(word).collect();
        format!("{{\"ListingKey\":\"{id}\",\"PostalCode\":\"10001\",\"Noise\":\"{noise}\"}}\n")
    });
    let body: String = lines.collect();
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await;
    let response = response.expect("a response");
    (response.status, response.json()["applied"].as_u64().unwrap_or(0))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs permission to mount file systems: run `make test-privileged`"]
async fn nodes_survive_and_restart_when_writes_fill_their_disks() {
    fill_disks_with_writes(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs permission to mount file systems: run `make test-privileged`"]
async fn nodes_with_universal_compaction_survive_when_writes_fill_their_disks() {
    fill_disks_with_writes(&["--compaction", "universal"]).await;
}

async fn fill_disks_with_writes(node_flags: &[&str]) {
    let dir = tempfile::tempdir().expect("a directory");
    let disks = Disks::mount(dir.path()).expect("permission to mount file systems");
    let mut cluster = cluster_with(dir.path(), node_flags).await;
    put_all(&cluster, 1).await;

    // A full follower stops replicating, and catches up once it has space.
    disks.fill(0);
    until(&cluster, 0, "platbook_node_read_only", 1.0).await;
    until(&cluster, 0, "platbook_node_replicas_leading", 0.0).await;
    for batch in 0..10 {
        assert_eq!(put_noise(&cluster, batch).await, (200, 16));
    }
    disks.clear(0);
    cluster.verify().await.expect("all replicas are identical");

    let mut batch = 10;
    while put_noise(&cluster, batch).await.0 != 507 {
        cluster.check().expect("no node has stopped");
        batch += 1;
        assert!(batch < DISK_MIB, "writes are never refused");
    }
    cluster.kill_all_nodes().expect("the nodes are killed");
    cluster.restart_all_nodes().await.expect("the nodes restart on full disks");
    assert_eq!(count(&cluster).await, 8);
    cluster.stop().await.expect("no node has crashed");
}

/// Stops the first node once its log takes little space. A log that shrank after the next start
/// could free enough room for a snapshot.
async fn stop_with_a_short_log(cluster: &mut Cluster, data: &Path) {
    let trimmed = wait::until("the log is trimmed", TIMEOUT, async || {
        let files = std::fs::read_dir(data.join("log")).expect("the log's directory").flatten();
        let bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        if bytes < 33 << 20 { Ok(()) } else { Err(format!("it has {bytes} bytes")) }
    });
    trimmed.await.expect("at most four segments remain");
    cluster.nodes[0].terminate(TIMEOUT).await.expect("the node stops");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs permission to mount file systems: run `make test-privileged`"]
async fn a_follower_without_room_gives_up_its_copy_only_to_a_current_majority() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut disks = Disks::mount(dir.path()).expect("permission to mount file systems");
    // Only the first node has a small disk.
    drop(Disks(disks.0.split_off(1)));
    let flags =
        ["--log-bytes-max=8388608", "--log-segment-bytes=8388608", "--memory-max=134217728"];
    let mut cluster = cluster_with(dir.path(), &flags).await;
    for batch in 0..62 {
        if batch == 30 {
            stop_with_a_short_log(&mut cluster, &disks.0[0]).await;
        }
        assert_eq!(put_noise(&cluster, batch).await, (200, 16));
    }
    for at in [1, 2] {
        let trimmed = wait::until("the log is trimmed", TIMEOUT, async || {
            let bytes = metric(&cluster, at, "platbook_log_disk_bytes").await?;
            if bytes < 45e6 { Ok(()) } else { Err(format!("it has {bytes} bytes")) }
        });
        trimmed.await.expect("the stopped node needs a snapshot");
    }
    disks.leave_free(0, 33);

    cluster.nodes[1].terminate(TIMEOUT).await.expect("the node stops");
    cluster.start_node(0).expect("the node starts");
    let explained = wait::until("the status explains", TIMEOUT, async || {
        let status = http::get(&cluster.router_address, "/v1/cluster", &[]).await;
        let problems = status.map_err(|error| error.to_string())?.json()["problems"].to_string();
        if problems.contains("no current majority without it") { Ok(()) } else { Err(problems) }
    });
    explained.await.expect("the node keeps its copy");

    cluster.start_node(1).expect("the node starts");
    cluster.ready().await.expect("the follower catches up");
    until(&cluster, 0, "platbook_node_repairs_blocked", 0.0).await;
    cluster.verify().await.expect("all replicas are identical");
    cluster.stop().await.expect("no node has crashed");
}

/// Makes a running process's next `fdatasync` fail. Returns `None` if tracing is not permitted.
fn fail_next_sync(pid: u32) -> Option<Child> {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync"]);
    strace.args(["-e", "inject=fdatasync:error=EIO", "-p", &pid.to_string()]);
    let strace = strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = strace.spawn().ok()?;
    // Wait until strace has attached or exited.
    loop {
        if child.try_wait().ok()?.is_some() {
            return None;
        }
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        if !status.lines().any(|line| line == "TracerPid:\t0") {
            return Some(child);
        }
        std::thread::yield_now();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs permission to trace processes: run `make test-privileged`"]
async fn a_node_whose_disk_does_not_sync_stops_and_the_others_lose_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let applied = |responses: Vec<(u16, String)>| {
        for (status, text) in responses {
            assert_eq!(status, 200, "{text}");
        }
    };
    applied(put_all(&cluster, 1).await);
    let mut strace = fail_next_sync(cluster.nodes[0].pid()).expect("permission to use strace");
    // No write fails, because requests in flight on this node are retried on another.
    applied(put_all(&cluster, 2).await);
    let status = cluster.nodes[0].ended_within(TIMEOUT).await.expect("the node ends by itself");
    strace.wait().expect("strace ends with it");
    assert_eq!(status.code(), Some(1), "a node without a durable log must exit");
    let log = std::fs::read_to_string(cluster.nodes[0].log()).expect("a log");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("node stopped itself") && last.contains("os error 5"), "{last}");
    applied(put_all(&cluster, 3).await);
    let listings = count(&cluster).await;

    cluster.restart_node(0).await.expect("the node restarts on a working disk");
    applied(put_all(&cluster, 4).await);
    assert_eq!(count(&cluster).await, listings);
    cluster.verify().await.expect("all replicas are identical");
    cluster.stop().await.expect("no other node has ended");
}

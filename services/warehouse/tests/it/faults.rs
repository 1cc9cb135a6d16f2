//! Storage and clock faults are reported and lose no data.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::store;
use crate::store::{Warehouse, client, cluster, program, put};
use platbook_chaos_tests::run::Clocks;
use serde_json::{Value, json};

/// The newest commit of a table.
fn newest(log: &Path) -> (u64, PathBuf) {
    let files = std::fs::read_dir(log).expect("a log").flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let version = names.filter_map(|name| name.strip_suffix(".json")?.parse().ok()).max();
    let version = version.expect("a commit");
    (version, log.join(format!("{version:020}.json")))
}

/// Runs a command that must fail, and returns its standard error.
fn error(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{error}");
    error
}

/// A small tmpfs that is unmounted on drop.
struct Disk(PathBuf);

impl Disk {
    /// Returns `None` if mounting is not permitted.
    fn mount(path: PathBuf) -> Option<Disk> {
        std::fs::create_dir_all(&path).expect("a directory");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"]).arg(&path);
        mount.output().is_ok_and(|output| output.status.success()).then_some(Disk(path))
    }

    /// Fills the file system and returns the path of the filler file.
    fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let mut file = std::fs::File::create(&filler).expect("a file");
        let full = std::io::copy(&mut std::io::repeat(0), &mut file).expect_err("it has an end");
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        filler
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because an exiting process may still use it.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Runs the writer until it reports the full disk.
fn follow_on_a_full_disk(warehouse: &Warehouse) {
    let mut command = warehouse.command(&["--every", "1"]);
    let mut process = command.stdout(Stdio::null()).spawn().expect("the program starts");
    let log = BufReader::new(process.stderr.take().expect("is piped"));
    let is_said = |line: &String| {
        line.contains("nothing is committed") && line.contains("No space left on device")
    };
    let said = log.lines().map_while(Result::ok).find(is_said);
    assert!(said.is_some(), "the process has ended without a word about it");
    process.kill().expect("it still runs");
    process.wait().expect("has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_are_reported_and_lose_no_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    let disk = Disk::mount(warehouse.dir.clone());
    let write = async |price: usize| {
        for number in 0..30 {
            put(&client, number, price).await;
        }
    };
    write(1).await;
    warehouse.catch_up();

    write(2).await;
    match &disk {
        Some(disk) => {
            let filler = disk.fill();
            follow_on_a_full_disk(&warehouse);
            std::fs::remove_file(filler).expect("it was filled");
        }
        None => skipped("a full disk: file systems cannot be mounted here"),
    }
    warehouse.catch_up();

    // The clock of the warehouse goes back an hour.
    write(3).await;
    let clocks = Clocks::find(dir.path(), 1).expect("a file").expect("make setup installs it");
    clocks.set(0, -3_600).expect("is set");
    let mut late = warehouse.command(&["--until-now"]);
    store::succeeded(&late.envs(clocks.env(0)).output().expect("the program runs"));
    write(4).await;
    warehouse.catch_up();

    // Corrupt a commit file.
    let log = warehouse.dir.join("listing_changes/_delta_log");
    let (version, path) = newest(&log);
    let whole = std::fs::read(&path).expect("is there");
    std::fs::write(&path, &whole[..whole.len() / 2]).expect("is written");
    let name = format!("{version:020}.json");
    let mut status = Command::new(program("platbook-warehouse"));
    assert!(error(status.args(["status", "--warehouse"]).arg(&warehouse.dir)).contains(&name));
    assert!(error(&mut warehouse.command(&["--until-now"])).contains(&name));
    std::fs::write(&path, &whole).expect("is written");

    // Change the type of a column, as another writer might.
    let first = std::fs::read_to_string(log.join(format!("{:020}.json", 1))).expect("is there");
    let columns = first.lines().find(|line| line.contains("metaData")).expect("it adds columns");
    let revision = r#"\"name\":\"revision\",\"nullable\":true,\"type\":\"long\""#;
    assert!(columns.contains(revision), "{columns}");
    let changed = columns.replace(revision, &revision.replace("long", "string"));
    let later = log.join(format!("{:020}.json", version + 1));
    std::fs::write(&later, changed).expect("is written");
    let refusal = error(&mut warehouse.command(&["--until-now"]));
    assert!(refusal.contains("`revision`") && refusal.contains("string"), "{refusal}");
    std::fs::remove_file(&later).expect("is there");

    write(5).await;
    warehouse.catch_up();
    let equal = json!({"listings": 30, "missing": 0, "outdated": 0, "gone": 0});
    assert_eq!(warehouse.verify(), equal);
    let found: Value = warehouse.query(
        "SELECT count(*), count(DISTINCT shard || ' ' || seq) FROM listing_changes \
         WHERE reason = 'feed'",
    );
    assert!(found[0][0] == found[0][1] && found[0][0].as_u64() >= Some(120), "{found}");
}

#[allow(clippy::print_stderr, reason = "the output should say why a part was skipped")]
fn skipped(why: &str) {
    eprintln!("skipped: {why}");
}

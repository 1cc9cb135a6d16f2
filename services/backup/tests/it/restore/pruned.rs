//! A backup that has lost a file takes a new snapshot.

use std::path::{Path, PathBuf};

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, wait};

use crate::backup::{Backup, empty_cluster, listings, report};
use crate::store::{client, program, put};

fn first_file(series: &Path) -> PathBuf {
    let files = series.read_dir().expect("it exists").map(|file| file.expect("a file").path());
    files.min().expect("a file")
}

/// Deletes the first of several files.
fn prune(series: &Path) {
    std::fs::remove_file(first_file(series)).expect("it exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pruned_backup_still_belongs_to_its_cluster_and_the_next_run_renews_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = empty_cluster(&dir.path().join("store"), 1, &[]).await;
    let backup = Backup::of(&cluster, &dir.path().join("backup"), &[]);
    for number in 0..2 {
        put(&client(&cluster), number, 1).await;
        backup.catch_up();
    }
    prune(&backup.place.join("00000001"));
    let other = empty_cluster(&dir.path().join("other"), 1, &[]).await;
    let mut foreign = backup.command("platbook-backup");
    foreign.args(["--until-now", &format!("--router=http://{}", other.router_address), "--to"]);
    for (output, cause) in [
        (foreign.arg(&backup.place).output().expect("it runs"), "belongs to another cluster"),
        (backup.restore(&other, &[]), "file 00000001 of series 00000001 is missing"),
    ] {
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
    backup.catch_up();

    // An emptied file is as useless as a deleted one.
    put(&client(&cluster), 0, 2).await;
    backup.catch_up();
    std::fs::write(first_file(&backup.place.join("00000002")), "").expect("it is emptied");
    backup.catch_up();
    assert_eq!(report(&backup.restore(&other, &[]))["listings"], 2);

    // Only reading shows that a file is corrupt, and its series then has no restorable time.
    std::fs::write(first_file(&backup.place.join("00000003")), "cut").expect("it is replaced");
    let (output, rows) = backup.verify();
    let series = rows.last().expect("a series");
    assert!(!output.status.success() && series["series"] == 3, "{output:?}");
    assert!(series["from"].is_null() && series["until"].is_null(), "{series}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_member_of_a_group_renews_only_the_pruned_partition() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = empty_cluster(&dir.path().join("store"), 1, &[]).await;
    let backup = Backup::of(&cluster, &dir.path().join("backup"), &[]);
    for number in 0..9 {
        put(&client(&cluster), number, 1).await;
    }
    let router = format!("--router=http://{}", cluster.router_address);
    let to = format!("--to={}", backup.place.display());
    let args = ["--every=1", "--group=backup", "--listen=127.0.0.1:0", &router, &to];
    let member =
        Process::start(Program::new("backup", program("platbook-backup"), args, dir.path()));
    let _member = member.expect("it starts");
    backup.reaches(0).await;
    prune(&backup.place.join("slots/00000-32767/00000001"));
    let renewed = wait::until("the partition has a new snapshot", TIMEOUT, async || {
        let rows = backup.verify().1;
        let complete = rows.iter().filter(|row| row["until"].is_string());
        let series: Vec<_> = complete.filter_map(|row| row["series"].as_u64()).collect();
        if series == [2, 1] { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    renewed.await.expect("it has");
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    report(&backup.restore(&restored, &[]));
    assert_eq!(listings(&client(&restored)).await, listings(&client(&cluster)).await);
}

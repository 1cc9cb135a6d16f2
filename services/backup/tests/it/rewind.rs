//! A backup meets a store whose disk was restored, or that has only declared a rewind.

use std::process::Stdio;

use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, wait};

use crate::backup::{Backup, empty_cluster, report};
use crate::store::{client, program, put, quiet_moment, succeeded};

fn router_flag(cluster: &Cluster) -> String {
    format!("--router=http://{}", cluster.router_address)
}

fn declare_rewind(backup: &Backup, cluster: &Cluster) {
    let mut command = backup.command("platbook");
    command.args(["cluster", "declare-rewind", &router_flag(cluster)]);
    succeeded(&command.output().expect("it runs"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_exits_when_the_store_has_lost_what_it_has_backed_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, place) = (dir.path().join("store"), dir.path().join("backup"));
    let mut cluster = empty_cluster(&store, 1, &[]).await;
    let backup = Backup::of(&cluster, &place, &[]);
    let mut command = backup.command("platbook-backup");
    command.args(["--group", "g", "--member", "m", "--every", "1", "--to"]).arg(&place);
    command.arg(router_flag(&cluster));
    for is_rewound in [false, true] {
        if is_rewound {
            let mut member = command.spawn().expect("the member starts");
            put(&client(&cluster), 0, 1).await;
            backup.reaches(quiet_moment().await).await;
            member.kill().and_then(|()| member.wait()).expect("the member stops");
        }
        let mut disks = Processes { cluster: &mut cluster, dir: &store };
        disks.kill(0).await.expect("the node stops");
        let copied = if is_rewound { disks.restore(0).await } else { disks.snapshot(0).await };
        copied.expect("the disk is copied");
        disks.restart_routers().await.expect("the router forgets what it has seen");
        disks.start(0).await.expect("the node starts");
        cluster.ready().await.expect("the cluster is ready");
    }
    let mut member = command.stderr(Stdio::piped()).spawn().expect("the member starts");
    let ended = wait::until("the member exits", TIMEOUT, async || {
        member.try_wait().expect("a status").ok_or("it is running")
    })
    .await;
    member.kill().expect("the member stops");
    let output = member.wait_with_output().expect("its log");
    assert_eq!(ended.expect("it does not retry").code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("disks were restored"), "{output:?}");

    // The new history reaches the same sequence numbers, so only the eras reveal the loss.
    for price in 2..5 {
        put(&client(&cluster), 0, price).await;
    }
    declare_rewind(&backup, &cluster);
    let mut command = backup.command("platbook-backup");
    command.args(["--until-now", &router_flag(&cluster), "--to"]).arg(&place);
    let output = command.output().expect("it runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("disks were restored"), "{output:?}");
}

/// A store declares such a rewind after it has repaired a replica.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_backup_takes_a_new_snapshot_after_a_rewind_that_lost_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = empty_cluster(&dir.path().join("store"), 1, &[]).await;
    put(&client(&cluster), 0, 1).await;
    let running = [("alone", None), ("member", Some("--group=g"))].map(|(name, group)| {
        let backup = Backup::of(&cluster, &dir.path().join(name), &[]);
        let to = format!("--to={}", backup.place.display());
        let args = ["--every=1", "--listen=127.0.0.1:0", &router_flag(&cluster), &to];
        let process = Process::start(Program::new(
            name,
            program("platbook-backup"),
            args.into_iter().chain(group),
            dir.path(),
        ));
        (backup, process.expect("it starts"))
    });
    for (backup, _) in &running {
        backup.reaches(0).await;
    }
    declare_rewind(&running[0].0, &cluster);
    for (backup, _) in &running {
        let renewed = wait::until("a second series", TIMEOUT, async || {
            let rows = backup.verify().1;
            let new = rows.iter().filter(|row| row["series"] == 2 && row["until"].is_string());
            if 2 * new.count() == rows.len() { Ok(()) } else { Err(format!("{rows:?}")) }
        });
        renewed.await.expect("every partition has one");
    }
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    assert_eq!(report(&running[1].0.restore(&restored, &[]))["listings"], 1);
}

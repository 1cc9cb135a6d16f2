//! Tests the modes of the files that programs create.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::store;

/// Returns the union of the modes of a file, or of everything in a directory.
fn modes(path: &Path) -> u32 {
    let entries = path.read_dir().into_iter().flatten().flatten();
    // A running node may delete a file at any time.
    let own = path.metadata().map_or(0, |found| found.mode() & 0o777);
    entries.fold(own, |all, entry| all | modes(&entry.path()))
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_private_under_any_umask_unless_the_tables_admit_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = store(dir, 1).await.unwrap();
    for name in ["shared", "old-backup"] {
        fs::create_dir(dir.join(name)).unwrap();
        fs::set_permissions(dir.join(name), Permissions::from_mode(0o755)).unwrap();
    }
    let script = r#"umask 0
        echo '{"ListingKey":"A","PostalCode":"98103"}' | "$0" put -
        "$0" export --to export
        for to in backup old-backup; do "$0" backup --to $to --until-now; done
        for to in tables shared; do "$0" warehouse --warehouse $to --until-now; done"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, crate::platbook_path()]).current_dir(dir);
    let router = format!("http://{}", cluster.router_address);
    let output = shell.env("PLATBOOK_ROUTER", router).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    for name in ["export", "backup", "tables"] {
        assert_eq!(modes(&dir.join(name)) & 0o477, 0o400, "{name}");
    }
    for (name, contents) in [("old-backup", 0o700), ("shared", 0o755)] {
        assert_eq!(dir.join(name).metadata().unwrap().mode() & 0o777, 0o750, "{name}");
        let entries = dir.join(name).read_dir().unwrap().flatten();
        assert_eq!(entries.fold(0, |all, entry| all | modes(&entry.path())), contents, "{name}");
    }
}

//! A load that cannot reach the store says so, instead of retrying in silence.

use std::process::Command;

use tokio::net::TcpSocket;

use crate::installation::listing;

#[test]
fn a_load_names_an_unreachable_router_once_while_it_retries() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("copy.ndjson");
    std::fs::write(&file, listing(0, 100_000)).expect("written");
    // A socket that does not listen refuses connections, and keeps its port from other tests.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let router = socket.local_addr().expect("it is bound").to_string();

    // The first request is normally a read, and with `--overwrite` a write.
    for flags in [&[][..], &["--overwrite"]] {
        let mut load = Command::new(crate::platbook_path());
        load.arg("load").arg(&file).args(["--router", &format!("http://{router}")]).args(flags);
        let output = load.args(["--deadline-ms", "100", "--patience", "3"]).output();
        let output = output.expect("the command runs");
        let said = String::from_utf8_lossy(&output.stderr);
        let warnings = Vec::from_iter(said.lines().filter(|line| line.contains("retrying")));
        assert!(matches!(warnings[..], [line] if line.contains(&router)), "{flags:?}: {said}");
        assert!(said.contains("timed out without progress"), "{flags:?}: {said}");
        assert_eq!(output.status.code(), Some(1));
    }
}

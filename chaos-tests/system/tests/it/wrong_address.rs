//! Commands that follow a stream retry for ever, so they must say when no router responds.

use std::process::{Command, Stdio};

use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

/// Runs a command until it has named `router`, and returns what it has said.
async fn warning(args: &[&str], router: &str) -> String {
    let said = tempfile::NamedTempFile::new().expect("a file");
    let mut command = Command::new(crate::platbook_path());
    command.args(args).args(["--router", &format!("http://{router}")]);
    command.stdout(Stdio::null()).stderr(said.reopen().expect("the file opens"));
    let mut child = command.spawn().expect("the command starts");
    let named = wait::until("the command names the address", TIMEOUT, async || {
        let said = std::fs::read_to_string(said.path()).expect("the file is readable");
        if said.contains(router) { Ok(said) } else { Err(said) }
    });
    let named = named.await;
    let has_ended = child.try_wait().expect("a status").is_some();
    child.kill().and_then(|()| child.wait()).expect("the command ends");
    assert!(!has_ended, "{args:?} must keep retrying: {named:?}");
    named.expect("a warning")
}

#[tokio::test]
async fn a_stream_names_an_address_that_refuses_connections() {
    // A socket that does not listen refuses connections, and keeps its port from other tests.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let router = socket.local_addr().expect("it is bound").to_string();
    for command in [&["changes"][..], &["group", "follow", "g"]] {
        let said = warning(&[command, &["--deadline-ms", "100"]].concat(), &router).await;
        assert!(said.contains("cannot open the change stream"), "{said}");
    }
}

#[tokio::test]
async fn a_stream_names_an_address_that_responds_with_a_page() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let router = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let page = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 6\r\n\r\n<html>";
            if stream.read(&mut [0; 4_096]).await.is_ok() {
                // The command may have been killed.
                let _ = stream.write_all(page).await;
            }
        }
    });
    let said = warning(&["changes", "--http1"], &router).await;
    assert!(said.contains("the change stream keeps breaking"), "{said}");
}

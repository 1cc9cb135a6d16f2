//! The queue against an independent client (boto3). `PLATBOOK_PYTHON` names a Python that has it;
//! `make test` sets it.

use std::time::Duration;

use platbook_queue::{ServeConfig, Server};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_feed_is_compatible_with_boto3() {
    let listen = "127.0.0.1:0".parse().expect("an address");
    let server = Server::bind(ServeConfig { listen, ..ServeConfig::default() }).await;
    let server = server.expect("binds");
    let endpoint = format!("http://{}", server.local_addr());
    let stop = CancellationToken::new();
    let serving = tokio::spawn(server.run(stop.clone()));
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let ended =
        Command::new(python).args(["tests/python/feed.py", &endpoint]).kill_on_drop(true).output();
    let ended = tokio::time::timeout(TIMEOUT, ended).await.expect("ends").expect("runs");
    let output = String::from_utf8_lossy(&ended.stdout).into_owned()
        + &String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{output}");
    stop.cancel();
    serving.await.expect("no panic").expect("no failure");
}

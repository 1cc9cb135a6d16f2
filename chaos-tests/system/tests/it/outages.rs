//! Every service waits for dependencies that are unreachable when it starts, and says why.

use std::path::Path;
use std::time::Duration;

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, http, wait};
use tokio::net::TcpSocket;

use crate::installation::cluster;

const REPORTED_WITHIN: Duration = Duration::from_secs(90);

/// Commands in which `DOWN` is an address that refuses connections, each with words that its
/// metrics or its log then contain.
const SERVICES: [(&str, &str); 10] = [
    ("warehouse --warehouse s3://data/tables", "Last error: cannot open the storage"),
    ("backup --to s3://data/backup", "Last error: cannot open the storage"),
    ("sql serve --warehouse s3://data/tables", "waiting for the warehouse"),
    ("ingest --queue-url http://DOWN/0/listings", "queue_unavailable Last error: "),
    ("kafka --brokers DOWN", "the Kafka client reported an error"),
    ("search --engine-url http://DOWN", "Last error: "),
    ("alerts --database postgres://a@DOWN/a --smtp smtp://DOWN", "waiting for the database"),
    ("comps --data comps --router http://DOWN", "Last error: "),
    ("console --router http://DOWN --oidc-issuer http://DOWN --alerts http://DOWN", "Last error: "),
    ("router --nodes DOWN", "platbook_router_connections"),
];

fn start(dir: &Path, command: &str, router: &str, down: &str) -> (Process, String) {
    let address = free_addresses(1).unwrap().remove(0);
    let data = format!("--data={}/", dir.display());
    let command = command.replace("DOWN", down).replace("--data ", &data);
    let args: Vec<&str> = command.split(' ').chain(["--listen", &address]).collect();
    let env = [
        ("PLATBOOK_ROUTER", format!("http://{router}")),
        ("AWS_ENDPOINT_URL", format!("http://{down}")),
        ("AWS_ACCESS_KEY_ID", "test".to_string()),
        ("AWS_SECRET_ACCESS_KEY", "test".to_string()),
        ("AWS_REGION", "us-east-1".to_string()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_string()),
    ];
    let program = Program {
        name: format!("waiting-{}", args[0]),
        binary: crate::platbook_path().into(),
        args: args.into_iter().map(Into::into).collect(),
        env: env.map(|(name, value)| (name.to_string(), value)).into(),
        logs: dir.to_owned(),
    };
    (Process::start(program).unwrap(), address)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_exits_because_a_dependency_is_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    // A socket that is bound but not listening refuses connections.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let down = socket.local_addr().unwrap().to_string();
    let mut started =
        SERVICES.map(|(command, _)| start(dir.path(), command, &cluster.router_address, &down));
    for ((command, words), (process, address)) in SERVICES.into_iter().zip(&mut started) {
        let log = process.log();
        let reported = wait::until("the outage is reported", REPORTED_WITHIN, async || {
            process.check().expect(command);
            let mut text = std::fs::read_to_string(&log).unwrap();
            // A service that has not started does not answer on its port yet.
            if !text.contains(words) && !words.starts_with("waiting") {
                let page = http::get(address, "/metrics", &[]).await;
                text.extend(page.map(|page| page.text()));
            }
            if text.contains(words) { Ok(()) } else { Err(text) }
        });
        reported.await.expect(command);
    }
    for (process, _) in &mut started {
        process.check().unwrap();
    }
}

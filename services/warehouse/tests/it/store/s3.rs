//! An S3-compatible test server: moto, or the MinIO program that `MINIO` names.

use std::process::{Child, Command, Stdio};

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{http, wait};

use super::{python, succeeded};

const CREATE: &str = "import boto3, sys; boto3.client('s3').create_bucket(Bucket=sys.argv[1])";

/// The environment variables that point a client at the server.
pub(crate) type Env = [(&'static str, String); 5];

/// A server process that is killed on drop.
pub(crate) struct Server(Child, tempfile::TempDir);

impl Server {
    pub(crate) fn signal(&self, name: &str) {
        let pid = self.0.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status();
        assert!(sent.expect("every system has it").success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The server may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the server, with an empty bucket.
pub(crate) async fn start(bucket: &str) -> (Server, Env) {
    let address = free_addresses(1).expect("a port").remove(0);
    let (host, port) = address.split_once(':').expect("host and port");
    let mut command = python();
    command.args(["-m", "moto.server", "-H", host, "-p", port]);
    let dir = tempfile::tempdir().expect("a directory");
    let minio = std::env::var_os("MINIO");
    if let Some(program) = &minio {
        command = Command::new(program);
        command
            .args(["server", "data", "--certs-dir", "certs", "--address", &address])
            .current_dir(&dir);
        command.envs([("MINIO_ROOT_USER", "test"), ("MINIO_ROOT_PASSWORD", "test-secret")]);
        command.envs(
            ["UPDATE", "CALLHOME_ENABLE", "BROWSER"].map(|name| (format!("MINIO_{name}"), "off")),
        );
    }
    let command = command.stdout(Stdio::null()).stderr(Stdio::null());
    let server = Server(command.spawn().expect("it starts"), dir);
    let probe = if minio.is_some() { "/minio/health/cluster" } else { "/" };
    wait::until("the bucket's server answers", TIMEOUT, async || {
        let response = http::get(&address, probe, &[]).await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await
    .expect("it does");
    let env = [
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", "test".to_string()),
        ("AWS_SECRET_ACCESS_KEY", "test-secret".to_string()),
        ("AWS_REGION", "us-east-1".to_string()),
        ("AWS_DEFAULT_REGION", "us-east-1".to_string()),
    ];
    succeeded(&python().args(["-c", CREATE, bucket]).envs(env.clone()).output().expect("a Python"));
    (server, env)
}

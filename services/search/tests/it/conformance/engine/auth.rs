//! Runs the service through an independent HTTPS gateway that checks every request's credentials.

use std::fs::{self, File};
use std::process::Stdio;

use platbook_chaos_tests::beside::package_file;
use platbook_chaos_tests::beside::program;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::faults::{Site, expect_ids};
use crate::service::Service;

const GATEWAY: &str = "tests/engine/gateway.py";
const AWS: [(&str, &str); 6] = [
    ("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE"),
    ("AWS_SECRET_ACCESS_KEY", "example/secret"),
    ("AWS_SESSION_TOKEN", "session/token+1="),
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AWS_CONFIG_FILE", "/dev/null"),
    ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
];

#[tokio::test(flavor = "multi_thread")]
async fn signatures_api_keys_and_a_private_ca_are_accepted_by_a_gateway() {
    let site = Site::start().await;
    let dir = site.dir.path();
    let log = dir.join("gateway.log");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let mut gateway = Command::new(python);
    gateway.args([&package_file(GATEWAY), &site.engine.address]).arg(dir).kill_on_drop(true);
    gateway.stdout(Stdio::piped()).stderr(File::create(&log).unwrap());
    let mut gateway = gateway.spawn().unwrap();
    let port = BufReader::new(gateway.stdout.take().unwrap()).lines().next_line().await.unwrap();
    let port = port.unwrap_or_else(|| panic!("{}", fs::read_to_string(&log).unwrap()));
    let url = format!("--engine-url=https://127.0.0.1:{port}");
    let index = format!("--engine-index={}", site.engine.name);
    let ca = format!("--engine-ca={}", dir.join("ca.pem").display());
    let flags = vec![url.clone(), index.clone(), ca.clone()];

    site.put("a", "Seattle").await;
    let signed = [flags.clone(), vec!["--engine-aws-region=us-west-2".to_string()]].concat();
    let indexer = Service::with_env(&site.cluster, dir, signed, &[], &AWS);
    let key = [("PLATBOOK_ENGINE_API_KEY", "aWQ6a2V5==\n")];
    let api = Service::with_env(&site.cluster, &dir.join("api"), flags, &["--role=api"], &key);
    expect_ids(&api, "a").await;
    expect_ids(&indexer, "a").await;
    let (is_equal, report) = tokio::task::block_in_place(|| indexer.verify(&[]));
    assert!(is_equal, "{report}");
    let rejections = fs::read_to_string(&log).unwrap();
    assert!(!rejections.contains("rejected"), "{rejections}");

    for (flags, expected) in [
        (vec![ca.as_str(), "--engine-aws-region=us-east-1"], "access denied"),
        (vec![ca.as_str(), "--engine-api-key=secret"], "access denied"),
        (vec!["--engine-aws-region=us-west-2"], "UnknownIssuer"),
    ] {
        let mut rebuild = Command::new(program("platbook-search"));
        let output = rebuild.args(["rebuild", &url, &index]).args(flags).envs(AWS).output();
        let error = String::from_utf8(output.await.unwrap().stderr).unwrap();
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    }
}

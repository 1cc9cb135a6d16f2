//! Tests the binary's exit codes, output streams and signal handling.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};

const BINARY: &str = env!("CARGO_BIN_EXE_platbook");

fn platbook(args: &[&str]) -> Output {
    Command::new(BINARY).args(args).output().expect("the binary runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn data_goes_to_stdout_and_is_json_in_a_pipe() {
    let output = platbook(&["version"]);
    assert_eq!(output.status.code(), Some(0));
    let version: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    // make sets the variable for both the build and the test.
    let commit = std::env::var("PLATBOOK_COMMIT").ok().filter(|commit| !commit.is_empty());
    assert_eq!(version["commit"].as_str(), commit.as_deref());
    assert_eq!(stderr(&output), "");
}

/// Installs a stand-in with the real build script, because the real program takes minutes.
#[test]
fn an_installation_from_git_names_its_commit() {
    let dir = tempfile::tempdir().expect("a directory");
    let source = dir.path().join("source");
    std::fs::create_dir_all(source.join("ops/cli/src")).expect("the directories");
    for (name, text) in [
        ("Cargo.toml", "[package]\nname = 'probe'\nversion = '0.1.0'\nedition = '2024'"),
        ("src/main.rs", r#"fn main() { println!("{}", env!("PLATBOOK_COMMIT")); }"#),
        ("build.rs", &platbook_chaos_tests::beside::package_text("build.rs")),
    ] {
        std::fs::write(source.join("ops/cli").join(name), text).expect("the file is written");
    }
    let run = |program: &str, words: &str| {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).current_dir(&source);
        for name in ["PLATBOOK_COMMIT", "CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER"] {
            command.env_remove(name);
        }
        let output = command.env("CARGO_HOME", dir.path().join("home")).output().expect("it runs");
        assert!(output.status.success(), "{program} {words}: {}", stderr(&output));
        output.stdout
    };
    run("git", "init --quiet");
    run("git", "add .");
    run("git", "-c user.name=test -c user.email=test@example.com commit --no-gpg-sign -m test");
    run("cargo", &format!("install --debug --git file://{} probe", source.display()));
    let installed = dir.path().join("home/bin/probe");
    assert_eq!(run(&installed.to_string_lossy(), ""), run("git", "rev-parse --short=8 HEAD"));
}

#[test]
fn a_usage_error_exits_with_2_and_names_the_argument() {
    for (args, named) in [
        (vec!["version", "--speed"], "--speed"),
        (vec!["fly"], "fly"),
        (vec!["zip", "9810"], "five digits"),
        (vec!["--config", "/nowhere.toml", "version"], "/nowhere.toml"),
    ] {
        let output = platbook(&args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(stderr(&output).contains(named), "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn an_unknown_configuration_key_is_reported_in_one_line() {
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("platbook.toml");
    std::fs::write(&file, "[feed.serve]\nspeed = 1\n").expect("temp file");
    let output = Command::new(BINARY)
        .args(["feed", "serve", "--config"])
        .arg(&file)
        .output()
        .expect("the binary runs");
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(stderr(&output).lines().count(), 1, "{}", stderr(&output));
    assert!(stderr(&output).contains("unknown key `feed.serve.speed`"), "{}", stderr(&output));
}

#[test]
fn a_top_level_key_is_judged_alike_when_no_other_program_is_installed() {
    let dir = tempfile::tempdir().expect("temp dir");
    // On the binary's own file system, a link saves copying it.
    let alone = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let binary = alone.path().join("platbook");
    std::fs::hard_link(BINARY, &binary).expect("a link");
    let file = dir.path().join("platbook.toml");
    for (text, code) in [("engine_shards = 2", 0), ("engine_shrads = 2", 2)] {
        std::fs::write(&file, text).expect("temp file");
        let mut command = Command::new(&binary);
        let output = command.env_clear().args(["version", "--config"]).arg(&file).output();
        let output = output.expect("the binary runs");
        assert_eq!(output.status.code(), Some(code), "{text}: {}", stderr(&output));
    }
}

#[test]
fn a_server_without_tls_refuses_a_non_loopback_address() {
    let ingest = &["ingest", "--queue-url", "http://127.0.0.1:9/0/q"];
    for server in [&["feed", "serve"][..], &["router", "--nodes", "127.0.0.1:9"], ingest] {
        let output = platbook(&[server, &["--listen", "0.0.0.0:0"]].concat());
        assert_eq!(output.status.code(), Some(2), "{server:?}");
        assert!(stderr(&output).contains("--insecure"), "{}", stderr(&output));
    }
}

#[test]
fn an_unreachable_router_is_reported_in_one_line() {
    let args = ["zip", "98101", "--router", "http://127.0.0.1:9", "--deadline-ms", "100"];
    let output = platbook(&args);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(stderr(&output).lines().count(), 1, "{}", stderr(&output));
}

fn feed(dir: &std::path::Path, address: &str) -> Program {
    Program::new(
        "feed",
        BINARY,
        ["feed", "serve", "--log-format", "json", "--listen", address],
        dir,
    )
}

fn free_address() -> String {
    platbook_chaos_tests::cluster::free_addresses(1).expect("a free port").remove(0)
}

async fn ready(address: &str) {
    let look = async || http::ready(address).await;
    wait::until("the feed is ready", TIMEOUT, look).await.expect("the server becomes ready");
}

#[tokio::test]
async fn sigterm_drains_and_exits_with_0_and_logs_are_json_lines() {
    let dir = tempfile::tempdir().expect("temp dir");
    let address = free_address();
    let mut process = Process::start(feed(dir.path(), &address)).expect("starts");
    ready(&address).await;
    let status = process.terminate(Duration::from_secs(10)).await.expect("ends in time");
    assert_eq!(status.code(), Some(0));
    let log = std::fs::read_to_string(process.log()).expect("a log");
    for line in log.lines() {
        let line: serde_json::Value = serde_json::from_str(line).expect("a JSON line");
        assert!(line["level"].is_string(), "{line}");
    }
    assert!(log.contains("draining"), "{log}");
}

#[tokio::test]
async fn a_killed_process_can_be_restarted() {
    let dir = tempfile::tempdir().expect("temp dir");
    let address = free_address();
    let mut process = Process::start(feed(dir.path(), &address)).expect("starts");
    ready(&address).await;
    process.kill().expect("the kill succeeds");
    assert!(process.is_killed() && process.check().is_err());
    process.start_again().expect("starts");
    ready(&address).await;
    assert!(!process.is_killed() && process.check().is_ok());
}

#[tokio::test]
async fn a_child_process_exits_with_its_parent() {
    let address = free_address();
    let script = "PLATBOOK_PARENT=$$ \"$0\" feed serve --listen \"$1\" & wait";
    let mut parent = Command::new("sh")
        .args(["-c", script, BINARY, &address])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("sh runs");
    ready(&address).await;
    parent.kill().expect("sh is killed");
    parent.wait().expect("sh is gone");
    let look = async || match http::get(&address, "/readyz", &[]).await {
        Ok(response) => Err(format!("still responding with {}", response.status)),
        Err(_) => Ok(()),
    };
    wait::until("the child exits", TIMEOUT, look).await.expect("no timeout");
}

#[test]
fn trace_logs_contain_no_aws_credentials() {
    let dir = tempfile::tempdir().expect("temp dir");
    let queue = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = queue.local_addr().expect("it is bound");
    // This queue rejects the signature and quotes the signed request.
    std::thread::spawn(move || {
        let body = r#"{"__type":"SignatureDoesNotMatch","message":"x-amz-security-token:s3cret"}"#;
        let (mut stream, _) = queue.accept()?;
        stream.peek(&mut [0])?;
        write!(stream, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        std::io::copy(&mut stream, &mut std::io::sink())
    });
    let file = dir.path().join("messages.ndjson");
    std::fs::write(&file, "{}\n").expect("temp file");
    let output = Command::new(BINARY)
        .args(["feed", "send", "--log", "trace", "--queue-url"])
        .arg(format!("http://{address}/000000000000/listings"))
        .arg(file)
        .envs([("AWS_ACCESS_KEY_ID", "test"), ("AWS_EC2_METADATA_DISABLED", "true")])
        .envs([("AWS_SECRET_ACCESS_KEY", "s3cret-key"), ("AWS_SESSION_TOKEN", "s3cret-token")])
        .output()
        .expect("the binary runs");
    let log = stderr(&output);
    assert!(log.contains("SignatureDoesNotMatch") && !log.contains("s3cret"), "{log}");
}

#[test]
fn global_flags_may_precede_the_subcommand_of_a_service() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_platbook"))
        .args(["--config", "/dev/null", "search", "verify", "--help"])
        .output()
        .expect("the command runs");
    let help = String::from_utf8_lossy(&output.stdout);
    assert!(help.contains("Usage: platbook search verify"), "{output:?}");
}

#[test]
fn help_describes_commands_and_separate_programs() {
    for words in [&[][..], &["cluster", "drain"], &["warehouse", "verify"], &["search", "find"]] {
        let output = platbook(&[&["help"], words].concat());
        assert!(output.status.success(), "{}", stderr(&output));
        assert_eq!(output.stdout, platbook(&[words, &["--help"]].concat()).stdout, "{words:?}");
    }
    assert_eq!(platbook(&["help", "fly"]).status.code(), Some(2));
    let bare = platbook(&[]);
    assert!(bare.status.code() == Some(2) && stderr(&bare).contains("platbook demo"), "{bare:?}");
}

#[test]
fn bash_completes_a_command() {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(platbook reco); COMP_CWORD=1
        _platbook platbook reco platbook; echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash").args(["-c", script, BINARY]).output().expect("bash runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "reconcile\n", "{}", stderr(&output));
}

#[test]
fn a_renamed_flag_keeps_its_configuration_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("platbook.toml");
    for (command, text) in [
        ("warehouse", "[warehouse]\nto = 'tables'\nat = 'other'"),
        ("warehouse", "[warehouse]\nwarehouse = 'tables'"),
        ("warehouse", "to = 'other'\n[warehouse]\nwarehouse = 'tables'"),
        ("warehouse status", "to = 'other'\nat = 'tables'"),
        ("sql", "at = 'tables'\nwarehouse = 'other'"),
        ("sql serve", "warehouse = 'tables'"),
    ] {
        std::fs::write(&file, text).expect("the file is written");
        let flags = ["--config", file.to_str().expect("a path"), "--help"];
        let output = platbook(&Vec::from_iter(command.split(' ').chain(flags)));
        let help = String::from_utf8_lossy(&output.stdout);
        assert!(help.contains("[default: tables]"), "{text}: {help}{}", stderr(&output));
    }
}

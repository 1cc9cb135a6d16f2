//! Tests the installation methods. The package is unpacked and used without the build directory.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};
use serde_json::Value;

/// Replaces 127.0.0.1 in the packaged settings, so that the test can use their real ports.
const HOST: &str = "127.0.0.89";
const PATH: &str = "/usr/bin:/bin";

fn repository() -> PathBuf {
    package_path("../..")
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Runs the unpacked `platbook` in an empty environment.
fn platbook(root: &Path) -> Command {
    let mut command = Command::new(root.join("usr/bin/platbook"));
    command.current_dir(root).env_clear().env("PATH", PATH).env("TMPDIR", root).env("HOME", root);
    command.env("PLATBOOK_PARENT", std::process::id().to_string());
    command
}

#[tokio::test]
async fn the_package_is_a_complete_installation() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = build_and_unpack(dir.path());
    every_listed_command_runs(&root);
    all_services_run_with_the_packaged_settings(&root).await;
    let demo = stdout(platbook(&root).args(["demo", "--once", "--limit=1500", "--rate=1500"]));
    for result in ["median price of sales", "mail to ", "price history: "] {
        assert!(demo.contains(result), "no `{result}` in {demo}");
    }
}

fn packager(dir: &Path) -> Command {
    let programs = Path::new(crate::platbook_path()).parent().expect("a directory");
    let mut script = Command::new(repository().join("ops/package/package.sh"));
    script.arg(programs).arg(dir).env("PACK_QUICKLY", "1");
    script
}

fn unpack(deb: &str, dir: &Path) -> PathBuf {
    let root = dir.join("root");
    stdout(Command::new("dpkg-deb").arg("--extract").arg(deb).arg(&root));
    root
}

/// Unpacks a new Debian package. Compressing the archive too would take most of the time.
pub(crate) fn install(dir: &Path) -> PathBuf {
    unpack(stdout(packager(dir).env("DEB_ONLY", "1")).trim(), dir)
}

fn build_and_unpack(dir: &Path) -> PathBuf {
    let packages = stdout(&mut packager(dir));
    let (deb, tar) = packages.trim().split_once('\n').expect("two packages");
    let listed = stdout(Command::new("tar").args(["--list", "--file", tar]));
    assert!(listed.lines().any(|file| file.ends_with("/bin/platbook-sql")), "{listed}");
    let depends = stdout(Command::new("dpkg-deb").args(["--field", deb, "Depends"]));
    assert!(depends.contains("libc6 (>= "), "{depends}");
    assert!(depends.split(", ").any(|name| name.trim() == "ca-certificates"), "{depends}");
    let postrm = stdout(Command::new("dpkg-deb").args(["--info", deb, "postrm"]));
    assert_eq!(postrm, fs::read_to_string(repository().join("ops/package/postrm")).unwrap());
    let version = stdout(Command::new("dpkg-deb").args(["--field", deb, "Version"]));
    let commit = std::env::var("PLATBOOK_COMMIT").unwrap_or_default();
    assert!(version.starts_with(env!("CARGO_PKG_VERSION")), "{version}");
    assert!(version.trim_end().ends_with(&commit), "{version} does not name {commit}");

    let root = unpack(deb, dir);
    let page = root.join("usr/share/man/man1/platbook-search.1.gz");
    let page = stdout(Command::new("gzip").args(["--decompress", "--stdout"]).arg(page));
    assert!(page.contains("engine\\-url"), "{page}");
    for file in ["doc/platbook/docs/operating.md", "platbook/monitoring/alarms.yml"] {
        assert!(root.join("usr/share").join(file).is_file(), "{file} is missing");
    }
    root
}

fn every_listed_command_runs(root: &Path) {
    let help = stdout(platbook(root).arg("--help"));
    let groups = help.split("\n\n").filter_map(|section| section.split_once(" commands:\n"));
    let entries = groups.flat_map(|(_, entries)| entries.lines());
    let names: Vec<&str> = entries.filter_map(|entry| entry.split_whitespace().next()).collect();
    assert!(["demo", "sql", "bench"].iter().all(|name| names.contains(name)), "{help}");
    for name in names {
        // A command that is a separate program prints its own help.
        let help = stdout(platbook(root).args([name, "--help"]));
        assert!(help.contains(&format!("Usage: platbook {name}")), "{help}");
        assert!(root.join(format!("usr/share/man/man1/platbook-{name}.1.gz")).is_file(), "{name}");
    }
}

async fn all_services_run_with_the_packaged_settings(root: &Path) {
    let config = root.join("etc/platbook/platbook.toml");
    let text = fs::read_to_string(&config).expect("the settings are packaged");
    let text =
        text.replace("127.0.0.1", HOST).replace("/var/", &format!("{}/var/", root.display()));
    fs::write(&config, &text).expect("the settings are writable");
    fs::create_dir_all(root.join("var/lib/platbook")).expect("the unit's state directory");
    let settings: toml::Table = text.parse().expect("TOML");
    let address = |name: &str| settings[name]["listen"].as_str().expect("an address");
    let env = [
        ("PATH", PATH.to_string()),
        ("PLATBOOK_CONFIG", config.display().to_string()),
        ("PLATBOOK_ROUTER", format!("http://{}", address("router"))),
        ("PLATBOOK_QUEUE_URL", format!("http://{HOST}:9324/000000000000/listings")),
        ("PLATBOOK_NO_SIGN_REQUEST", "true".to_string()),
    ]
    .map(|(name, value)| (name.to_string(), value));
    let start = |args: &[&str]| {
        let program = Program {
            name: args[0].to_string(),
            binary: root.join("usr/bin/platbook"),
            args: args.iter().map(Into::into).collect(),
            env: env.to_vec(),
            logs: root.join("logs"),
        };
        Process::start(program).expect("the service starts")
    };
    let run = |args: &[&str]| stdout(platbook(root).envs(env.clone()).args(args));

    let _feed = start(&["feed", "serve", "--listen", &format!("{HOST}:9324")]);
    let names = ["node", "router", "ingest", "backup", "search", "comps", "alerts", "console"];
    let mut services = Vec::from(names.map(|name| start(&[name])));
    services.push(start(&["warehouse", "--every=1"]));
    for service in &mut services {
        let address = address(service.name());
        wait_for(service, address, "/readyz", "").await;
    }
    // The bridge cannot become ready without a real broker, but it must bind its own port.
    let broker = TcpListener::bind((HOST, 0)).expect("a free port");
    let mut kafka = start(&["kafka", "--brokers", &broker.local_addr().unwrap().to_string()]);
    wait_for(&mut kafka, address("kafka"), "/healthz", "").await;

    let listing = r#"{"ListingKey":"P1","PostalCode":"98103","ListPrice":512345}"#;
    fs::write(root.join("feed.ndjson"), listing).expect("a file");
    run(&["feed", "send", "feed.ndjson"]);
    let console = services.iter_mut().find(|service| service.name() == "console").unwrap();
    for path in ["/api/search?zip=98103", "/api/history/P1"] {
        wait_for(console, address("console"), path, "512345").await;
    }
    assert!(run(&["sql", "SELECT list_price FROM listing_changes"]).contains("512345"));
    run(&["warehouse", "verify"]);
    let verify = async || {
        let output = platbook(root).envs(env.clone()).args(["backup", "verify"]).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    };
    wait::until("the first backup is complete", TIMEOUT, verify).await.expect("a valid backup");
    services.iter_mut().try_for_each(Process::check).expect("every service is still running");
}

/// Waits for a successful response that contains `text`.
async fn wait_for(service: &mut Process, address: &str, path: &str, text: &str) {
    let poll = async || {
        service.check().expect("the service is running");
        let response = http::get(address, path, &[]).await.map_err(|error| error.to_string())?;
        let body = response.text();
        if response.status == 200 && body.contains(text) { Ok(()) } else { Err(body) }
    };
    wait::until(&format!("{address}{path}"), TIMEOUT, poll).await.expect("the expected response");
}

#[test]
fn removing_the_package_disables_its_units_but_an_upgrade_does_not() {
    let own = ["platbook.service", "platbook@node.service", "platbook-router.service"];
    for (action, remaining) in [("upgrade", 3), ("failed-upgrade", 3), ("remove", 0), ("purge", 0)]
    {
        let root = tempfile::tempdir().expect("a directory");
        let wants = root.path().join("etc/systemd/system/multi-user.target.wants");
        fs::create_dir_all(&wants).expect("a directory");
        for unit in own.iter().chain(&["ssh.service"]) {
            std::os::unix::fs::symlink("gone", wants.join(unit)).expect("a link");
        }
        let script = repository().join("ops/package/postrm");
        stdout(Command::new("sh").arg(script).arg(action).env("DPKG_ROOT", root.path()));
        let is_enabled = |unit: &&str| wants.join(unit).is_symlink();
        assert_eq!(own.into_iter().filter(is_enabled).count(), remaining, "{action}");
        assert!(is_enabled(&"ssh.service"), "{action}");
    }
}

#[test]
fn the_list_of_distributed_programs_has_every_binary() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(repository()).args(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&stdout(&mut cargo)).expect("JSON");
    let mut binaries = BTreeSet::new();
    for package in metadata["packages"].as_array().unwrap() {
        for target in package["targets"].as_array().unwrap() {
            // The simulator needs a feature, and is not distributed.
            if target["kind"][0] == "bin" && target["required-features"].is_null() {
                binaries.insert(target["name"].as_str().unwrap());
            }
        }
    }
    let read = |path| fs::read_to_string(repository().join(path)).expect(path);
    assert_eq!(read("ops/package/programs.txt").lines().collect::<BTreeSet<_>>(), binaries);
}

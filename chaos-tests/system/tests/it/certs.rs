//! Tests `platbook certs` and checks its output with OpenSSL.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

fn certs(dir: &Path, words: &str) -> Output {
    let mut command = Command::new(crate::platbook_path());
    command.arg("certs").args(words.split(' ')).current_dir(dir).output().expect("the command runs")
}

/// Runs a command that must succeed and returns its standard output.
fn run_ok(dir: &Path, words: &str) -> String {
    let output = certs(dir, words);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words}: {error}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a command that must fail and returns its standard error.
fn run_err(dir: &Path, words: &str) -> String {
    let output = certs(dir, words);
    assert!(!output.status.success(), "{words} has to fail");
    String::from_utf8(output.stderr).expect("text")
}

fn openssl(dir: &Path, words: &str) -> String {
    let output = Command::new("openssl").args(words.split(' ')).current_dir(dir).output();
    let output = output.expect("openssl is installed");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    said
}

#[test]
fn openssl_accepts_issued_certificates_and_the_ca_is_never_overwritten() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    assert!(run_ok(dir, "init ca --domain prod").contains("platbook certs issue node 1 --ca ca"));
    run_ok(dir, "issue router a --ca ca --out r --host router.example.com 10.0.0.7");
    let verify =
        "verify -x509_strict -verify_hostname router.example.com -CAfile ca/ca.crt r/tls.crt";
    assert!(openssl(dir, verify).contains("OK"));
    let names = openssl(dir, "x509 -in r/tls.crt -noout -ext subjectAltName");
    for name in ["spiffe://prod/platbook/router/a", "IP Address:10.0.0.7", "DNS:localhost"] {
        assert!(names.contains(name), "{names}");
    }
    let mode = |file: &str| fs::metadata(dir.join(file)).expect("the file exists").mode() & 0o777;
    assert_eq!((mode("ca/ca.key"), mode("r/tls.key"), mode("r/tls.crt")), (0o600, 0o600, 0o644));
    let shown: Value = serde_json::from_str(&run_ok(dir, "show r -o json")).expect("JSON");
    assert_eq!(shown[0]["id"], "spiffe://prod/platbook/router/a");
    assert!(shown[0]["days_left"] == 30 || shown[0]["days_left"] == 29, "{shown}");

    let before = fs::read(dir.join("ca/ca.key")).expect("the key");
    assert!(run_err(dir, "init ca").contains("exists"));
    assert_eq!(fs::read(dir.join("ca/ca.key")).expect("the key"), before);
    assert!(run_err(dir, "issue king a --ca ca --out k").contains("invalid role"));
    assert!(run_err(dir, "issue node a/b --ca ca --out k").contains("invalid certificate name"));
    assert!(run_err(dir, "init other --domain a/b").contains("--domain"));
}

#[test]
fn a_client_only_browses_unless_it_is_allowed_more_and_a_renewal_narrows_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let shown = |path: &str| {
        let rows: Value =
            serde_json::from_str(&run_ok(dir, &format!("show {path} -o json"))).unwrap();
        serde_json::from_value::<Vec<String>>(rows[0]["permissions"].clone()).unwrap().join(",")
    };
    run_ok(dir, "init ca");
    // Earlier releases and other CAs state no permissions.
    fs::create_dir(dir.join("c")).expect("a directory");
    openssl(
        dir,
        "req -x509 -key ca/ca.key -subj /OU=Sales -out c/tls.crt \
         -addext subjectAltName=URI:spiffe://other/platbook/client/old",
    );
    assert_eq!(shown("c"), "read,write,follow");
    for (words, allowed) in [
        ("old", "read,write,follow"),
        ("analyst", "browse"),
        ("analyst --allow read,follow", "read,follow"),
        ("analyst --host example.com", "read,follow"),
    ] {
        let printed = run_ok(dir, &format!("issue client {words} --ca ca --out c"));
        assert!(printed.ends_with(&format!(", allows {allowed}\n")), "{printed}");
        assert_eq!(shown("c"), allowed);
    }
    let subject = openssl(dir, "x509 -in c/tls.crt -noout -subject -nameopt RFC2253");
    assert!(subject.contains("OU=platbook:read platbook:follow"), "{subject}");
    assert!(run_err(dir, "issue node 1 --allow read --ca ca --out n").contains("role client"));
    fs::write(dir.join("token"), run_ok(dir, "token a --ca ca --allow browse,account")).unwrap();
    assert_eq!(shown("token"), "browse,account");
}

#[test]
fn an_encrypted_key_requires_its_passphrase_and_opens_in_openssl() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::write(dir.join("secret"), "correct horse\n").expect("the write succeeds");
    fs::write(dir.join("wrong"), "battery\n").expect("the write succeeds");
    run_ok(dir, "init ca --passphrase-file secret");
    openssl(dir, "pkey -in ca/ca.key -passin file:secret -noout");
    assert!(run_err(dir, "issue node 1 --ca ca --out n").contains("--passphrase-file"));
    let wrong = run_err(dir, "issue node 1 --ca ca --out n --passphrase-file wrong");
    assert!(wrong.contains("wrong passphrase"), "{wrong}");
    run_ok(dir, "issue node 1 --ca ca --out n --passphrase-file secret");
    let token = run_ok(dir, "token me --ca ca --allow read,write --passphrase-file secret");
    assert_eq!(token.trim().split('.').count(), 3);
}

#[test]
fn an_openssl_ca_issues_certificates_and_kubernetes_secrets() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::create_dir(dir.join("ca")).expect("creation succeeds");
    let subject = "/O=Example/CN=Intranet";
    openssl(dir, "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out ca/ca.key");
    openssl(dir, &format!("req -x509 -key ca/ca.key -days 9 -subj {subject} -out ca/ca.crt"));
    run_ok(dir, "issue node 1 --ca ca --out n");
    assert!(openssl(dir, "verify -CAfile ca/ca.crt n/tls.crt").contains("OK"));
    let secret = run_ok(dir, "issue node My_Node --ca ca --kubernetes");
    for line in
        ["name: platbook-node-my-node", "  tls.crt: LS0t", "  tls.key: LS0t", "  ca.crt: LS0t"]
    {
        assert!(secret.contains(line), "{secret}");
    }
}

#[test]
fn a_ca_rotation_keeps_the_host_names_and_both_cas() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let read = |file: &str| fs::read_to_string(dir.join(file)).expect("the file exists");
    let names = || openssl(dir, "x509 -in r/tls.crt -noout -ext subjectAltName");
    for ca in ["old", "new", "unrelated"] {
        run_ok(dir, &format!("init {ca}"));
    }
    run_ok(dir, "issue client c --ca old --out c");
    run_ok(dir, "issue router a --ca old --out r --host router.example.com 10.0.0.7");
    let before = names();
    fs::write(dir.join("r/ca.crt"), read("old/ca.crt") + &read("new/ca.crt")).expect("a file");
    for ca in ["old", "new"] {
        run_ok(dir, &format!("issue router a --ca {ca} --out r"));
        openssl(dir, "verify -CAfile r/ca.crt r/tls.crt c/tls.crt new/ca.crt");
        assert_eq!(names(), before);
    }
    run_ok(dir, "issue router a --ca new --out r --host other.example.com");
    assert!(names().contains("other.example.com") && !names().contains("router.example.com"));

    let output = run_ok(dir, "issue router b --ca unrelated --out r");
    assert!(output.contains("no longer trusted"), "{output}");
    assert_eq!(read("r/ca.crt"), read("unrelated/ca.crt"));
    assert!(!names().contains("example.com"), "another holder inherits no names");
}

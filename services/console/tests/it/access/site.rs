//! An installation on loopback in which every server uses TLS and requires credentials.

use std::collections::HashMap;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::{Request, Response};
use http_body_util::BodyExt;
use platbook_chaos_tests::beside::program;
pub(crate) use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, cluster, wait};
use platbook_http::{Client, StreamingBody};
use platbook_server::access::crypto;
use platbook_tls::{Identity, IdentityUsage, Source};
use serde_json::json;
use tempfile::TempDir;

const GUARD: &str = "--auth --access access.toml";

/// The processes and their working directory. Dropping it kills them.
pub(crate) struct Site {
    processes: Vec<Process>,
    addresses: HashMap<&'static str, String>,
    /// The soft and hard open-file limits of processes that are started from now on.
    pub(crate) open_files: Option<(u32, u32)>,
    /// A port that never responds, used in place of the queue, the provider and the Kafka broker.
    silent: TcpListener,
    dir: TempDir,
}

impl Site {
    /// Creates a CA and starts one node and a router.
    pub(crate) async fn with_store() -> Site {
        let mut site = Site {
            processes: Vec::new(),
            addresses: HashMap::new(),
            open_files: None,
            silent: TcpListener::bind("127.0.0.1:0").expect("a free port"),
            dir: tempfile::tempdir().expect("a directory"),
        };
        site.run("certs init ca");
        for (role, name) in [("node", "1"), ("router", "a"), ("operator", "services")] {
            site.certificate(role, name);
        }
        site.create_issuer();
        site.write_access_file("former");
        let node = "node --id 1 --data node --shards 2 --peers 1={address} --tls node-1";
        site.start("node", &format!("{node} {GUARD}"), "/readyz").await;
        let router = format!("router --nodes {} --tls router-a {GUARD}", site.address("node"));
        site.start("router", &router, "/readyz").await;
        site
    }

    pub(crate) fn write_access_file(&self, revoked: &str) {
        let rules = format!(
            r#"issuers.platbook.subjects.partner = {{ zips = ["981"], allow = ["account"] }}
            issuers.external = {{ audience = "platbook", jwks = "keys.json" }}
            certificates."spiffe://platbook/platbook/client/partner".zips = ["981"]
            revoked.subjects = ["{revoked}", "spiffe://platbook/platbook/client/lost"]"#
        );
        fs::write(self.dir.path().join("access.toml"), rules).expect("a writable file");
    }

    pub(crate) async fn start_web_services(&mut self, console_flags: &str) {
        let flags = format!("{} {GUARD}", self.client_flags());
        self.start("search", &format!("search --data index {flags}"), "/readyz").await;
        self.start("alerts", &format!("alerts --confirm --data saved {flags}"), "/readyz").await;
        let urls = format!("--search {} --alerts {}", self.url("search"), self.url("alerts"));
        let console = format!("console --operator {urls} {flags} {console_flags}");
        self.start("console", &console, "/readyz").await;
    }

    /// Starts the services that serve only probes and metrics.
    pub(crate) async fn start_background_services(&mut self) {
        let silent = self.silent.local_addr().expect("an address");
        for (name, flags) in [
            ("ingest", format!("--queue-url http://{silent}/000000000000/listings")),
            ("warehouse", format!("--warehouse tables {GUARD}")),
            ("comps", format!("--data comps {GUARD}")),
            ("backup", format!("--to backup {GUARD}")),
            ("kafka", format!("--brokers {silent} --topic listings {GUARD}")),
            ("pull", format!("--url http://{silent}/odata {GUARD}")),
        ] {
            self.start(name, &format!("{name} {flags} {}", self.client_flags()), "/healthz").await;
        }
    }

    /// Starts a `platbook` command on a free port and waits until `probe` succeeds, or without one
    /// until the port is open.
    pub(crate) async fn start(&mut self, name: &'static str, command: &str, probe: &str) {
        let address = cluster::free_addresses(1).expect("a free port").remove(0);
        let limits =
            self.open_files.map(|(soft, hard)| format!("ulimit -Sn {soft}; ulimit -Hn {hard};"));
        let script = format!(
            r#"{} cd "$1" && exec "$0" {} --listen {address}"#,
            limits.unwrap_or_default(),
            command.replace("{address}", &address)
        );
        let env = [
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let dir = self.dir.path();
        let mut process = Process::start(Program {
            name: name.to_string(),
            binary: "/bin/sh".into(),
            args: vec!["-c".into(), script.into(), program("platbook").into(), dir.into()],
            env: env.map(|(name, value)| (name.to_string(), value.to_string())).into(),
            logs: dir.join("logs"),
        })
        .expect("the process starts");
        let started = wait::until(name, TIMEOUT, async || {
            process.check().expect("the process is running");
            if probe.is_empty() {
                return TcpStream::connect(&address).map(drop).map_err(|error| error.to_string());
            }
            let response = platbook_chaos_tests::http::get(&address, probe, &[]).await;
            let response = response.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
        started.await.expect("the probe succeeds");
        self.processes.push(process);
        self.addresses.insert(name, address);
    }

    /// Runs a `platbook` command to completion and returns its output.
    pub(crate) fn run(&self, arguments: &str) -> String {
        let mut command = Command::new(program("platbook"));
        let output = command.args(arguments.split(' ')).current_dir(&self.dir).output();
        let output = output.expect("the command starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments}: {stderr}");
        String::from_utf8_lossy(&output.stdout).trim().to_string()
    }

    pub(crate) fn path(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn address(&self, service: &str) -> &str {
        &self.addresses[service]
    }

    pub(crate) fn url(&self, service: &str) -> String {
        format!("https://{}", self.address(service))
    }

    pub(crate) fn client_flags(&self) -> String {
        format!("--router {} --tls operator-services", self.url("router"))
    }

    pub(crate) fn certificate(&self, role: &str, name: &str) -> User {
        self.run(&format!("certs issue {role} {name} --ca ca --out {role}-{name}"));
        self.user(&format!("{role}-{name}"), None)
    }

    pub(crate) fn token(&self, subject: &str, allow: &str) -> User {
        self.bearer(Some(self.run(&format!("certs token {subject} --ca ca --allow {allow}"))))
    }

    pub(crate) fn bearer(&self, token: Option<String>) -> User {
        self.user("ca", token)
    }

    /// Creates a second CA, whose key is trusted only for tokens of the issuer `external`.
    fn create_issuer(&self) {
        self.run("certs init other");
        // A PKCS #8 document for P-256 ends with the coordinates of the public key.
        let key = self.issuer_key();
        let coordinates: Vec<String> =
            key.rchunks(32).take(2).map(|bytes| BASE64_URL_SAFE_NO_PAD.encode(bytes)).collect();
        let keys = json!({"keys": [
            {"kty": "EC", "crv": "P-256", "kid": "1", "x": coordinates[1], "y": coordinates[0]},
        ]});
        fs::write(self.dir.path().join("keys.json"), keys.to_string()).expect("a writable file");
    }

    fn issuer_key(&self) -> Vec<u8> {
        let pem = fs::read_to_string(self.dir.path().join("other/ca.key")).expect("a key file");
        pkcs8::Document::from_pem(&pem).expect("PEM").1.into_vec()
    }

    /// Returns `ada` with a one-hour `account` token that `external` issued `age_hours` ago.
    pub(crate) fn external_token(&self, age_hours: u64) -> User {
        let issued = UNIX_EPOCH.elapsed().expect("a valid clock").as_secs() - age_hours * 3_600;
        let claims = json!({
            "iss": "external", "aud": "platbook", "sub": "ada", "iat": issued,
            "exp": issued + 3_600, "scope": "openid platbook:account",
        });
        self.bearer(Some(crypto::sign(&self.issuer_key(), "1", &claims).expect("a signature")))
    }

    pub(crate) fn user(&self, tls: &str, token: Option<String>) -> User {
        let source = Source::directory(self.dir.path().join(tls));
        let identity = Identity::open(source, IdentityUsage::Client).expect("valid TLS files");
        let http = Client::with_tls(identity.client_config().expect("a configuration"));
        User { http, header: token.map(|token| ("authorization", format!("Bearer {token}"))) }
    }
}

/// An HTTPS client with one credential.
pub(crate) struct User {
    http: Client,
    header: Option<(&'static str, String)>,
}

impl User {
    pub(crate) fn with_header(self, name: &'static str, value: &str) -> User {
        User { header: Some((name, value.to_string())), ..self }
    }

    /// Sends a request and returns as soon as the response headers arrive.
    pub(crate) async fn open(
        &self,
        method: &str,
        url: &str,
        body: &str,
    ) -> Response<StreamingBody> {
        self.try_open(method, url, body).await.expect("a response")
    }

    /// Like [`User::open`], but returns a failure of the connection.
    pub(crate) async fn try_open(
        &self,
        method: &str,
        url: &str,
        body: &str,
    ) -> Result<Response<StreamingBody>, String> {
        // Reusing connections would race with servers that close them after a rejection.
        let mut request = Request::builder().method(method).uri(url).header("connection", "close");
        if let Some((name, value)) = &self.header {
            request = request.header(*name, value);
        }
        let request = request.body(body.to_string()).expect("a valid request");
        self.http.stream(request, TIMEOUT, TIMEOUT).await.map_err(|error| error.to_string())
    }

    pub(crate) async fn call(&self, method: &str, url: &str, body: &str) -> (u16, String) {
        let (head, mut body) = self.open(method, url, body).await.into_parts();
        (head.status.as_u16(), read_until(&mut body, None).await)
    }
}

/// Reads a body until it contains `needle`, or to its end if `needle` is `None`.
pub(crate) async fn read_until(body: &mut StreamingBody, needle: Option<&str>) -> String {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut text = String::new();
    while !needle.is_some_and(|needle| text.contains(needle)) {
        match tokio::time::timeout_at(deadline, body.frame()).await {
            Ok(Some(Ok(frame))) => {
                text += &String::from_utf8_lossy(&frame.into_data().unwrap_or_default());
            }
            Ok(None) if needle.is_none() => break,
            other => panic!("waiting for {needle:?} after {text:?}: {other:?}"),
        }
    }
    text
}

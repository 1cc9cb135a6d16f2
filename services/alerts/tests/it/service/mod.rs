//! Runs the alerts service against a store and an independent SMTP server (aiosmtpd).

pub(crate) mod postgres;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::{self, package_path, program};
pub(crate) use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, cluster, http, wait};
use platbook_client::Client;
use serde_json::{Value, json};

use self::postgres::Postgres;

pub(crate) const LISTING_PAGE: &str = "https://homes.example.com/{id}";
/// The sum of `VALID_FOR` and `RENDER_TIME_MAX` in `deliver::recheck`, rounded up.
const CHECK_SECONDS_MAX: f64 = 6.0;

/// The database that a test runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    /// The embedded file, or PostgreSQL if `ALERTS_BACKEND` is `postgres`.
    Selected,
    Postgres,
}

/// Starts PostgreSQL if it is the back end under test.
pub(crate) async fn database(backend: Backend) -> Option<Postgres> {
    let is_selected = std::env::var("ALERTS_BACKEND").is_ok_and(|name| name == "postgres");
    if is_selected || backend == Backend::Postgres {
        return Some(Postgres::start().await);
    }
    None
}

/// Returns a client whose deadline outlasts the faults that tests inject.
pub(crate) fn client(cluster: &Cluster) -> Client {
    let url = format!("http://{}", cluster.router_address);
    Client::builder(url).deadline(TIMEOUT).build().expect("valid URL")
}

pub(crate) fn python() -> PathBuf {
    std::env::var_os("PLATBOOK_PYTHON").map_or("python3".into(), PathBuf::from)
}

pub(crate) fn script(name: &str) -> PathBuf {
    package_path("tests/python").join(name)
}

pub(crate) fn free_address() -> String {
    cluster::free_addresses(1).expect("a free port").remove(0)
}

/// Runs `platbook certs` in `dir` and returns its output.
pub(crate) fn certs(dir: &Path, args: &str) -> String {
    let mut command = Command::new(program("platbook"));
    let output = command.current_dir(dir).arg("certs").args(args.split(' ')).output().unwrap();
    assert!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_string()
}

/// The SMTP server of `tests/python/mail_server.py`.
pub(crate) struct Relay {
    pub(crate) process: Process,
    pub(crate) address: String,
    inbox: PathBuf,
}

impl Relay {
    pub(crate) async fn start(dir: &Path, tls_args: &[&str]) -> Relay {
        let address = free_address();
        let inbox = dir.join("inbox");
        std::fs::create_dir_all(&inbox).unwrap();
        let port = address.rsplit(':').next().unwrap();
        let mut args = vec![script("mail_server.py").into(), inbox.clone().into(), port.into()];
        args.extend(tls_args.iter().map(Into::into));
        let process = Process::start(Program {
            name: "mail-server".to_string(),
            binary: python(),
            args,
            env: Vec::new(),
            logs: dir.join("logs"),
        });
        let process = process.expect("Python starts");
        let connect = async || tokio::net::TcpStream::connect(&address).await;
        wait::until("the relay listens", TIMEOUT, connect).await.unwrap();
        Relay { process, address, inbox }
    }

    /// Overrides the reply to `MAIL`, `RCPT` or `DATA`. An empty reply restores normal behavior.
    pub(crate) fn set_reply(&self, command: &str, reply: &str) {
        let draft = self.inbox.join("reply");
        std::fs::write(&draft, reply).unwrap();
        std::fs::rename(draft, self.inbox.join(command)).unwrap();
    }

    /// Returns the received emails, oldest first.
    pub(crate) fn mails(&self) -> Vec<Value> {
        let output = Command::new(python()).arg(script("read_mails.py")).arg(&self.inbox).output();
        let output = output.expect("Python starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Deletes the received emails.
    pub(crate) fn clear(&self) {
        self.files().for_each(|path| std::fs::remove_file(path).unwrap());
    }

    pub(crate) fn count(&self) -> usize {
        self.files().count()
    }

    /// Returns the time since the latest email arrived.
    pub(crate) fn idle_for(&self) -> Duration {
        let age = |path: PathBuf| {
            path.metadata().unwrap().modified().unwrap().elapsed().unwrap_or_default()
        };
        self.files().map(age).min().unwrap_or(Duration::MAX)
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let paths = std::fs::read_dir(&self.inbox).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "eml"))
    }
}

/// The service and its relay.
pub(crate) struct Alerts {
    pub(crate) process: Process,
    pub(crate) relay: Relay,
    pub(crate) address: String,
    /// The server that [`Alerts::start`] started, if the tests run on PostgreSQL.
    pub(crate) postgres: Option<Postgres>,
}

impl Alerts {
    /// Starts an unencrypted relay and the service, which coalesces changes for one second.
    pub(crate) async fn start(cluster: &Cluster, dir: &Path, flags: &[&str]) -> Alerts {
        Alerts::start_on(Backend::Selected, cluster, dir, flags).await
    }

    /// Like [`Alerts::start`], on the given back end.
    pub(crate) async fn start_on(
        backend: Backend,
        cluster: &Cluster,
        dir: &Path,
        flags: &[&str],
    ) -> Alerts {
        let postgres = database(backend).await;
        let url = postgres.as_ref().map(Postgres::url);
        let mut alerts = Alerts::on(cluster, dir, url.as_deref(), flags).await;
        alerts.postgres = postgres;
        alerts
    }

    /// Like [`Alerts::start`], but uses the given database, or the embedded file.
    pub(crate) async fn on(
        cluster: &Cluster,
        dir: &Path,
        database: Option<&str>,
        flags: &[&str],
    ) -> Alerts {
        let relay = Relay::start(dir, &[]).await;
        let url = format!("smtp://{}", relay.address);
        let mut env = vec![("PLATBOOK_SMTP", &url[..])];
        env.extend(database.map(|url| ("PLATBOOK_DATABASE", url)));
        Alerts::with_relay(cluster, dir, relay, flags, &env).await
    }

    pub(crate) async fn with_relay(
        cluster: &Cluster,
        dir: &Path,
        relay: Relay,
        flags: &[&str],
        env: &[(&str, &str)],
    ) -> Alerts {
        Alerts::launch(cluster, dir, relay, &[&["--wait", "1"], flags].concat(), env).await
    }

    /// Like [`Alerts::with_relay`], but does not set `--wait`.
    pub(crate) async fn launch(
        cluster: &Cluster,
        dir: &Path,
        relay: Relay,
        flags: &[&str],
        env: &[(&str, &str)],
    ) -> Alerts {
        let address = free_address();
        let router = format!("http://{}", cluster.router_address);
        let data = dir.join("alerts").display().to_string();
        let locations = ["--router", &router, "--listen", &address, "--data", &data];
        let settings = ["--listing-page", LISTING_PAGE];
        let process = Process::start(Program {
            name: "alerts".to_string(),
            binary: program("platbook-alerts"),
            args: locations.iter().chain(&settings).chain(flags).map(Into::into).collect(),
            env: env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            logs: dir.join("logs"),
        });
        let alerts = Alerts {
            process: process.expect("the service starts"),
            relay,
            address,
            postgres: None,
        };
        alerts.ready().await;
        alerts
    }

    pub(crate) async fn ready(&self) {
        beside::ready(&self.address)
            .await
            .unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.process.log()).unwrap()
    }

    /// Sends a request such as `GET /path`, and returns the status and the body.
    pub(crate) async fn call(
        &self,
        token: Option<&str>,
        request: &str,
        body: &str,
    ) -> (u16, String) {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = bearer.iter().map(|value| ("authorization", &value[..])).collect();
        let mut connection = http::Connection::to(&self.address);
        let response = match request.split_once(' ').unwrap() {
            ("GET", path) => connection.get(path, &headers).await,
            ("PUT", path) => connection.put(path, &headers, body.to_string()).await,
            ("POST", path) => http::post(&self.address, path, &headers, body.to_string()).await,
            ("DELETE", path) => connection.delete(path, &headers).await,
            _ => panic!("unsupported request {request}"),
        };
        let response = response.expect(request);
        (response.status, response.text())
    }

    /// Saves a search, and returns the status and the body of the response.
    pub(crate) async fn save(&self, path: &str, search: &Value) -> (u16, Value) {
        let request = format!("PUT /v1/users/{path}");
        let (status, body) = self.call(None, &request, &search.to_string()).await;
        (status, serde_json::from_str(&body).unwrap())
    }

    /// Saves the search `home` for `USER@example.com`.
    pub(crate) async fn subscribe(&self, user: &str, zip: &str) {
        let search = json!({"email": format!("{user}@example.com"), "zip": zip});
        assert_eq!(self.save(&format!("{user}/searches/home"), &search).await.0, 200);
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let (status, body) = self.call(None, &format!("POST {path}"), &body.to_string()).await;
        (status, serde_json::from_str(&body).unwrap())
    }

    /// Sends a request without a body, and returns the status.
    pub(crate) async fn status(&self, request: &str) -> u16 {
        self.call(None, request, "").await.0
    }

    /// Waits until a user's delivery log has exactly the events `ID:KIND`, in any order, and
    /// returns the text of the emails.
    pub(crate) async fn expect_events(&self, user: &str, events: &str) -> String {
        let mut expected: Vec<_> = events.split_whitespace().collect();
        expected.sort_unstable();
        let check = async || {
            let log = self.get(&format!("/v1/users/{user}/mails")).await;
            let mails = log["mails"].as_array().unwrap();
            let listings = mails.iter().flat_map(|mail| mail["listings"].as_array().unwrap());
            let events = listings.map(|one| format!("{}:{}", one["id"], one["because"]["kind"]));
            let mut found: Vec<_> = events.map(|event| event.replace('"', "")).collect();
            found.sort();
            let text: String = mails.iter().map(|mail| mail["text"].as_str().unwrap()).collect();
            if found.len() < expected.len() {
                return Err(format!("{found:?}\n{}", self.log()));
            }
            assert_eq!(found, expected, "{user}");
            Ok(text)
        };
        wait::until(&format!("{user} receives {events}"), TIMEOUT, check).await.unwrap()
    }

    /// Waits until the first of a user's favourites or entries has these listings.
    pub(crate) async fn expect_listings(&self, path: &str, expected: &[&str]) {
        let check = async || {
            let page = self.get(&format!("/v1/users/{path}")).await;
            let found = &page[path.split('/').nth(1).unwrap()][0]["listings"];
            if *found == json!(expected) { Ok(()) } else { Err(format!("{page}\n{}", self.log())) }
        };
        wait::until(&format!("{path} has {expected:?}"), TIMEOUT, check).await.unwrap();
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        let (status, body) = self.call(None, &format!("GET {path}"), "").await;
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns the value of `platbook_alerts_NAME`.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let (_, page) = self.call(None, "GET /metrics", "").await;
        let prefix = format!("platbook_alerts_{name} ");
        page.lines().find_map(|line| line.strip_prefix(&prefix)).expect(name).parse().unwrap()
    }

    pub(crate) async fn wait_for_metric(&self, name: &str, holds: impl Fn(f64) -> bool) {
        let check = async || {
            let value = self.metric(name).await;
            if holds(value) { Ok(()) } else { Err(format!("{value}\n{}", self.log())) }
        };
        wait::until(name, TIMEOUT, check).await.unwrap();
    }

    /// Lets the relay accept `MAIL` again, once every email that was checked before this call needs
    /// another check. No metric counts an email between its check and its attempt.
    pub(crate) async fn end_outage(&self) {
        let expiry = self.metric("delivery_stalled_seconds").await + CHECK_SECONDS_MAX;
        self.wait_for_metric("delivery_stalled_seconds", |seconds| seconds > expiry).await;
        self.relay.set_reply("MAIL", "");
    }

    /// Waits until at least `count` emails have arrived, and returns all of them.
    pub(crate) async fn wait_for(&self, count: usize) -> Vec<Value> {
        let check = async || {
            let arrived = self.relay.count();
            if arrived >= count { Ok(()) } else { Err(format!("{arrived}\n{}", self.log())) }
        };
        wait::until(&format!("{count} emails"), TIMEOUT, check).await.unwrap();
        self.relay.mails()
    }

    /// Like [`Alerts::wait_for`], but also waits until the emails are in the delivery log.
    pub(crate) async fn wait_for_logged(&self, count: usize) -> Vec<Value> {
        let mails = self.wait_for(count).await;
        self.wait_for_metric("outbox", |queued| queued == 0.0).await;
        mails
    }

    /// Returns the path of the confirmation or unsubscribe link in an email.
    pub(crate) fn link(&self, mail: &Value) -> String {
        let (_, rest) = mail["text"].as_str().unwrap().split_once(&self.address).expect("a link");
        rest.split_whitespace().next().unwrap().to_string()
    }
}

/// Runs a subcommand of the service in `dir`, and returns its output or its error message.
pub(crate) fn run(dir: &Path, args: &str) -> Result<String, String> {
    let mut command = Command::new(program("platbook-alerts"));
    let output = command.current_dir(dir).args(args.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns the IDs of the listings that an email links to.
pub(crate) fn listing_ids(mail: &Value) -> Vec<String> {
    let prefix = LISTING_PAGE.trim_end_matches("{id}");
    let words = mail["text"].as_str().unwrap().split_whitespace();
    words.filter_map(|word| word.strip_prefix(prefix)).map(String::from).collect()
}

/// Returns an active listing as JSON.
pub(crate) fn home(zip: &str, price: u64, remarks: &str) -> String {
    let home = json!({
        "PostalCode": zip, "City": "Seattle", "StateOrProvince": "WA", "ListPrice": price,
        "StandardStatus": "Active", "StreetNumber": "12", "StreetName": "Main",
        "PublicRemarks": remarks, "BedroomsTotal": 3,
    });
    home.to_string()
}

//! An installation for members only. Of its two consoles, `replica` trusts local clients, as a
//! console behind a proxy may, so that only the members' guard protects it.

use std::fs;

use platbook_chaos_tests::{cluster, wait};
use serde_json::{Value, json};

use crate::access::site::{Site, TIMEOUT, User};

pub(crate) const LISTING: &str = r#"{"PostalCode":"98103","StandardStatus":"Active",
    "ListPrice":500000,"UnparsedAddress":"1 Main St"}"#;

pub(crate) struct Firm {
    pub(crate) site: Site,
    /// Acts for all users at the alerts service.
    pub(crate) back_end: User,
    /// The public port of `replica`.
    public: String,
}

impl Firm {
    pub(crate) async fn start() -> Firm {
        let mut site = Site::with_store().await;
        let client = site.client_flags();
        let alerts = format!("alerts --data saved --smtp maildir:mail --wait 1 --auth {client}");
        site.start("alerts", &alerts, "/readyz").await;
        let console = format!(
            "console --members @example.com --public-url https://homes.example --session-key {} \
             --operator --alerts {} {client}",
            "k".repeat(32),
            site.url("alerts"),
        );
        site.start("console", &format!("{console} --auth"), "/readyz").await;
        let public = cluster::free_addresses(1).expect("a free port").remove(0);
        let replica = format!("{console} --public-listen {public} --behind-proxy");
        site.start("replica", &replica, "/readyz").await;
        let firm = Firm { back_end: site.token("app", "users,write"), site, public };
        firm.json(&firm.back_end, "router PUT /v1/listings/home", LISTING).await;
        firm
    }

    pub(crate) fn url(&self, service: &str) -> String {
        if service == "public" { format!("http://{}", self.public) } else { self.site.url(service) }
    }

    /// Splits a request of the form `SERVICE METHOD PATH` into its method and URL.
    fn resolve<'a>(&self, request: &'a str) -> (&'a str, String) {
        let words: Vec<&str> = request.split(' ').collect();
        (words[1], self.url(words[0]) + words[2])
    }

    pub(crate) async fn status(&self, user: &User, request: &str, body: impl ToString) -> u16 {
        let (method, url) = self.resolve(request);
        user.open(method, &url, &body.to_string()).await.status().as_u16()
    }

    /// Sends a request that must succeed.
    pub(crate) async fn json(&self, user: &User, request: &str, body: impl ToString) -> Value {
        let (method, url) = self.resolve(request);
        let (status, text) = user.call(method, &url, &body.to_string()).await;
        assert!(status < 300, "{request}: {status} {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub(crate) fn stranger(&self) -> User {
        self.site.bearer(None)
    }

    /// Returns the token in the link that the terminal shows, if it shows one.
    pub(crate) fn setup_token(&self, more: &str) -> Option<String> {
        let flags = format!("--alerts {} --tls operator-services", self.site.url("alerts"));
        Some(self.site.run(&format!("console invite {more} {flags}")).split_once('#')?.1.into())
    }

    pub(crate) async fn redeem(&self, path: &str, body: &Value) -> User {
        let url = self.site.url("console") + path;
        let response = self.stranger().open("POST", &url, &body.to_string()).await;
        assert_eq!(response.status(), 200);
        let cookie = response.headers()["set-cookie"].to_str().expect("text").split(';').next();
        self.stranger().with_header("cookie", cookie.expect("a cookie"))
    }

    /// Waits for an email, and deletes it.
    pub(crate) async fn take_email(&self, to: &str) -> String {
        let taken = wait::until("an email arrives", TIMEOUT, async || {
            for entry in fs::read_dir(self.site.path("mail/new")).into_iter().flatten().flatten() {
                let text = fs::read_to_string(entry.path()).expect("an email");
                if text.contains(&format!("To: {to}")) {
                    fs::remove_file(entry.path()).expect("a deletable file");
                    return Ok(text.replace('\r', "").replace("=\n", ""));
                }
            }
            Err(to.to_string())
        });
        taken.await.expect("an email")
    }

    /// Returns the body that redeems the link in an email.
    pub(crate) async fn take_link(&self, to: &str) -> Value {
        let text = self.take_email(to).await;
        json!({"token": text.split_once("/sign-in#").expect("a link").1.lines().next()})
    }

    pub(crate) async fn request_link(&self, email: &str) -> Value {
        self.json(&self.stranger(), "console POST /auth/link", json!({"email": email})).await;
        self.take_link(email).await
    }
}

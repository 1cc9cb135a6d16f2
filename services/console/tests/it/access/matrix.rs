//! Calls every route in `routes.txt` with every kind of credential.

use std::fmt;

use http::header::CONTENT_TYPE;
use platbook_protocol::problem::Problem;

use crate::access::site::{Site, User};

/// Valid tokens: a label, the subject and the permissions. `ada` owns the data under `{user}`.
const TOKENS: [(&str, &str, &str); 12] = [
    ("browse", "app", "browse"),
    ("private", "app", "private"),
    ("read", "app", "read"),
    ("write", "app", "write"),
    ("ingest", "app", "ingest"),
    ("users", "app", "users"),
    ("follow", "app", "follow"),
    ("operate", "app", "operate"),
    ("owner", "ada", "account"),
    ("owner-read", "ada", "read"),
    ("other-user", "bob", "read,account"),
    ("limited", "partner", "read,write,follow,operate,account"),
];
/// Certificates: a label, the role and the name. The access file names the last two.
const CERTIFICATES: [(&str, &str, &str); 6] = [
    ("client", "client", "analyst"),
    ("operator", "operator", "admin"),
    ("node", "node", "2"),
    ("router", "router", "b"),
    ("limited-client", "client", "partner"),
    ("revoked-client", "client", "lost"),
];
/// Tokens that no server accepts, whatever its access file contains.
const INVALID: [&str; 3] = ["malformed", "expired", "untrusted"];
/// Sent with every PUT and POST. No administrative route accepts it, so the cluster is unchanged.
const BODY: &str = r#"{"zip":["98103"]}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The request passed access control. Its handler may still reject the sample arguments.
    Admitted,
    Rejected(u16),
}

/// The specification: which credentials each policy admits.
fn expected(policy: &str, credential: &str) -> Outcome {
    let is_one_of = |labels: &str| labels.split(' ').any(|label| label == credential);
    let is_unauthenticated = INVALID.contains(&credential) || is_one_of("none revoked");
    let is_reader = is_one_of("browse read private owner-read other-user client service operator");
    let is_admitted = match policy {
        "public" => true,
        // The ingester has neither `--auth` nor `--access`.
        "loopback" if credential == "external-owner" => return Outcome::Rejected(401),
        "loopback" => !INVALID.contains(&credential),
        "known" => !is_unauthenticated && credential != "revoked-client",
        "read" => is_reader || is_one_of("limited limited-client"),
        "read-all" => is_reader,
        "write-all" => is_one_of("ingest write service operator"),
        "users-all" => is_one_of("users operator"),
        "follow" => is_one_of("follow service operator limited"),
        "follow-all" => is_one_of("follow service operator"),
        "stream-all" => is_one_of("follow ingest write service operator"),
        "operate-all" => is_one_of("operate operator"),
        "account" => is_one_of("owner external-owner users operator"),
        "own-account" => is_one_of("owner external-owner other-user limited users operator"),
        "cluster" => is_one_of("node router"),
        "node" => is_one_of("node"),
        _ => panic!("unknown policy `{policy}`"),
    };
    // A 401 would ask for a bearer token, which a node's routes never accept.
    let lacks_certificate = credential == "none" && matches!(policy, "node" | "cluster");
    if is_admitted {
        Outcome::Admitted
    } else if is_unauthenticated && !lacks_certificate {
        Outcome::Rejected(401)
    } else {
        Outcome::Rejected(403)
    }
}

/// One method of one row of the table.
pub(crate) struct Route {
    pub(crate) service: &'static str,
    policy: &'static str,
    pub(crate) method: &'static str,
    pub(crate) target: &'static str,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.target.split('?').next().unwrap_or_default();
        write!(f, "{} {} {path}", self.service, self.method)
    }
}

pub(crate) fn routes() -> Vec<Route> {
    let lines = include_str!("../../access/routes.txt").lines();
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.flat_map(|row| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [service, policy, methods, target] = columns[..] else { panic!("invalid row: {row}") };
        methods.split(',').map(move |method| Route { service, policy, method, target })
    })
    .collect()
}

fn credentials(site: &Site) -> Vec<(&'static str, User)> {
    let untrusted = site.run("certs token ada --ca other --allow read,write,follow,operate");
    site.run("certs issue client app --ca ca --out service --allow read,write,follow");
    let mut all = vec![
        ("service", site.user("service", None)),
        ("none", site.bearer(None)),
        ("malformed", site.bearer(Some("not-a-token".to_string()))),
        ("expired", site.external_token(2)),
        ("external-owner", site.external_token(0)),
        ("untrusted", site.bearer(Some(untrusted))),
        ("revoked", site.token("former", "read,write,follow,operate,account")),
    ];
    all.extend(TOKENS.map(|(label, subject, allow)| (label, site.token(subject, allow))));
    all.extend(CERTIFICATES.map(|(label, role, name)| (label, site.certificate(role, name))));
    all
}

async fn call(site: &Site, user: &User, method: &str, route: &Route) -> Outcome {
    let target = route.target.replace("{zip}", "98103").replace("{user}", "ada");
    let url = site.url(route.service) + &target.replace(['{', '}', '*'], "");
    let body = if matches!(method, "PUT" | "POST") { BODY } else { "" };
    let response = user.open(method, &url, body).await;
    let media_type = response.headers().get(CONTENT_TYPE);
    let is_problem = media_type.is_some_and(|value| value == Problem::MEDIA_TYPE);
    match response.status().as_u16() {
        // After access control, a node rejects calls that lack its protocol headers in plain text.
        403 if route.service == "node" && !is_problem => Outcome::Admitted,
        status @ (401 | 403 | 405 | 429 | 500) => Outcome::Rejected(status),
        _ => Outcome::Admitted,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_admits_exactly_the_credentials_of_its_policy() {
    let mut site = Site::with_store().await;
    site.start_web_services("").await;
    site.start_background_services().await;
    // In an empty cluster, the requests below would run a restore, which stops the backup.
    let url = site.url("router") + "/v1/listings/resident";
    let writer = site.token("loader", "write");
    assert_eq!(writer.call("PUT", &url, r#"{"PostalCode":"98199"}"#).await.0, 200);
    let credentials = credentials(&site);
    let mut failures = Vec::new();
    for route in routes() {
        let method = if route.method == "ANY" { "GET" } else { route.method };
        for (label, user) in &credentials {
            let expected = expected(route.policy, label);
            let actual = call(&site, user, method, &route).await;
            if actual != expected {
                failures.push(format!("{route} as {label}: expected {expected:?}, got {actual:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

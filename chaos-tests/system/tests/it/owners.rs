//! The owners of consumer groups, on a router that requires credentials.

use platbook_chaos_tests::authenticated::AuthenticatedStore;
use platbook_chaos_tests::beside::suggested;
use platbook_chaos_tests::http::{self, Connection};
use serde_json::{Value, json};

use crate::installation::listing;

const SERVICE: &str = "cert:spiffe://platbook/platbook/client/service";

/// A caller with a bearer token.
struct User {
    address: String,
    authorization: String,
    prefer: &'static str,
}

impl User {
    fn new(store: &AuthenticatedStore, subject: &str, allow: &str) -> User {
        let token = store.certs(&format!("token {subject} --ca ca --allow {allow}"));
        let address = store.router_address.clone();
        User { address, authorization: format!("Bearer {token}"), prefer: "wait=1" }
    }

    fn owning(self) -> User {
        User { prefer: "wait=1, ownership", ..self }
    }

    /// Sends a request such as `POST g/seek`. Returns the status and the last line of the body.
    async fn call(&self, request: &str, body: Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let path = format!("/v1/groups/{path}");
        let headers = [("authorization", self.authorization.as_str()), ("prefer", self.prefer)];
        let mut connection = Connection::to(&self.address);
        let response = match method {
            "GET" => connection.get(&path, &headers).await,
            "DELETE" => connection.delete(&path, &headers).await,
            _ => http::post(&self.address, &path, &headers, body.to_string()).await,
        };
        let response = response.unwrap();
        let last = response.text().lines().last().and_then(|line| line.parse().ok());
        (response.status, last.unwrap_or_default())
    }

    async fn status(&self, request: &str, body: Value) -> u16 {
        self.call(request, body).await.0
    }

    /// Joins the group `g`, reads it to its end and returns the body of an acknowledgement.
    async fn read(&self, member: &str) -> Value {
        let request = format!("GET g/changes?member={member}&live=false");
        let (status, end) = self.call(&request, Value::Null).await;
        assert_eq!(status, 200, "{end}");
        json!({"token": end["token"]})
    }
}

fn show(store: &AuthenticatedStore) -> Value {
    store.run("admin", "group show g").unwrap().parse().unwrap()
}

fn write(store: &AuthenticatedStore, dir: &std::path::Path, number: usize) {
    std::fs::write(dir.join("listing.json"), listing(number, 1)).unwrap();
    store.run("admin", "put listing.json").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_consumes_a_group_and_only_an_operator_hands_it_over() {
    let dir = tempfile::tempdir().unwrap();
    let store = AuthenticatedStore::start(dir.path()).await.unwrap();
    let owner = User::new(&store, "app", "follow").owning();
    let stranger = User::new(&store, "guest", "read,write,follow").owning();
    let operator = User::new(&store, "admin", "follow,operate");
    let (status, created) = owner.call("POST g", json!({})).await;
    assert_eq!((status, &created["owner"]), (201, &json!("token:platbook#app")), "{created}");
    assert_eq!(created["query"], json!({}));
    assert_eq!(owner.status("POST g", json!({})).await, 200);
    write(&store, dir.path(), 0);
    let position = owner.read("m").await;

    let before = show(&store);
    let beginning = || json!({"to": "beginning"});
    for (request, body, is_for_operators) in [
        ("GET g/changes?member=x&live=false", Value::Null, false),
        ("POST g/changes", json!({"member": "m", "live": false}), false),
        ("POST g/members/x", Value::Null, false),
        ("POST g/ack", position.clone(), false),
        ("POST g", json!({}), true),
        ("DELETE g/members/m", Value::Null, true),
        ("POST g/seek", beginning(), true),
        ("POST g/seek", json!({"to": "now", "dry_run": true}), true),
        ("DELETE g", Value::Null, true),
    ] {
        let (status, problem) = stranger.call(request, body.clone()).await;
        assert_eq!((status, &problem["owner"]), (403, &created["owner"]), "{request}: {problem}");
        if !is_for_operators {
            assert_eq!(operator.status(request, body).await, 403, "{request}");
        }
    }
    for request in ["POST g/pause", "POST g/resume", "POST g/owner"] {
        assert_eq!(owner.status(request, json!({"owner": null})).await, 403, "{request}");
    }
    assert_eq!(User::new(&store, "app", "read").status("POST g/seek", beginning()).await, 403);
    for invalid in [json!({}), json!({"owner": "app"}), json!({"owner": ""})] {
        assert_eq!(operator.status("POST g/owner", invalid).await, 400);
    }
    let after = show(&store);
    assert!(["generation", "lag", "owner"].iter().all(|field| after[field] == before[field]));

    assert_eq!(owner.status("POST g/ack", position).await, 200);
    assert_eq!(owner.status("POST g/seek", beginning()).await, 200);
    assert_eq!(operator.status("POST g/seek", json!({"to": "now"})).await, 200);
    let log = std::fs::read_to_string(dir.path().join("logs/node.log")).unwrap();
    let is_audited = |line: &str| line.contains("/g/seek") && line.contains("\"status\":200");
    assert_eq!(log.lines().filter(|line| is_audited(line)).count(), 2, "{log}");

    // The previous owner cannot acknowledge what it read before the group was handed over.
    write(&store, dir.path(), 1);
    let position = owner.read("m").await;
    let refusal = store.run("service", "group follow g").unwrap_err();
    store.run("admin", &suggested(&refusal, "group owner")).unwrap();
    assert_ne!(owner.status("POST g/ack", position).await, 200);
    let handed = show(&store);
    assert_eq!((&handed["owner"], &handed["lag"]), (&json!(SERVICE), &json!("1")));
    assert!(store.run("other", "group list -o table").unwrap().contains(SERVICE));

    // A renewed certificate is the same identity, and a token with the same name is not.
    let namesake = User::new(&store, SERVICE.trim_start_matches("cert:"), "follow");
    assert_eq!(namesake.status("POST g/members/x", Value::Null).await, 403);
    store.certs("issue client service --ca ca --out service");
    assert!(store.run("service", "group follow g --limit 1").unwrap().contains("L00001"));
    store.run("service", "group delete g").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_adopts_an_existing_group_at_its_position_and_a_follower_cannot() {
    let dir = tempfile::tempdir().unwrap();
    let store = AuthenticatedStore::start(dir.path()).await.unwrap();
    let follower = User::new(&store, "guest", "follow");
    let writer = User::new(&store, "app", "write,follow").owning();
    assert_eq!(follower.status("POST g", json!({})).await, 201);
    write(&store, dir.path(), 0);
    assert_eq!(follower.status("POST g/ack", follower.read("guest").await).await, 200);
    write(&store, dir.path(), 1);

    let follower = follower.owning();
    let (status, group) = follower.call("POST g", json!({})).await;
    assert_eq!((status, &group["owner"]), (200, &Value::Null));
    let position = follower.read("guest").await;
    assert_eq!(follower.status("POST g/seek", json!({"to": "now"})).await, 403);
    assert_eq!(follower.status("DELETE g", Value::Null).await, 403);
    assert_eq!(writer.status("POST g", json!({"zip": "98103"})).await, 409);
    assert_eq!(show(&store)["owner"], Value::Null);

    // Joining adopts the group, removes the other members and fences their acknowledgements.
    writer.read("m").await;
    assert_ne!(follower.status("POST g/ack", position).await, 200);
    let adopted = show(&store);
    assert_eq!((&adopted["owner"], &adopted["lag"]), (&json!("token:platbook#app"), &json!("1")));
    assert_eq!(adopted["members"].as_array().map(Vec::len), Some(1));

    // An operator's decision to share the group is not undone by the next adoption.
    store.run("admin", "group owner g --remove").unwrap();
    writer.read("m").await;
    follower.read("guest").await;
    assert_eq!(show(&store)["owner"], Value::Null);

    store.run("admin", &suggested(group["warning"].as_str().unwrap(), "group owner")).unwrap();
    assert_eq!(follower.status("POST g/seek", json!({"to": "now"})).await, 200);

    store.run("other", "group create shared").unwrap();
    assert!(store.run("service", "group create shared --owned").unwrap().contains(SERVICE));
}

//! With `--members`, every route refuses strangers and removed members. `scan` ensures that the
//! table of routes is complete, so a new route is tested without a change here.

use std::process::Command;

use http_body_util::BodyExt;
use platbook_chaos_tests::wait;
use serde_json::{Value, json};

use crate::access::firm::{Firm, LISTING};
use crate::access::matrix;
use crate::access::site::{TIMEOUT, User};

/// All that answers without a member. Each route has no data, or needs a secret of its own.
const PUBLIC: &str = "GET /healthz, GET /readyz, GET /api/about, GET /api/shares/{token}, \
    POST /auth/link, POST /auth/session, DELETE /auth/session, POST /auth/setup, GET /auth/oidc, \
    GET /auth/callback, GET /u/{link}, POST /u/{link}, GET /c/{link}, POST /c/{link}, \
    POST /b/{secret}";
const ANALYST: &str = "analyst@example.com";
const ENDLESS: &str = "SELECT max(n) FROM generate_series(1, 1000000000000) AS t(n)";
const PURPOSES: [&str; 3] = ["sql", "read", "load"];

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Returns a path for each page of the web application's router.
fn pages() -> Vec<String> {
    let patterns = include_str!("../../../web/app.js").split("[/^").skip(1);
    let patterns = patterns.filter_map(|rest| rest.split_once("$/"));
    patterns.map(|(pattern, _)| pattern.replace("([^/]+)", "home").replace('\\', "")).collect()
}

/// Asserts that every route and page refuses `user`.
async fn assert_shut_out(firm: &Firm, service: &str, user: &User) {
    let mut failures = Vec::new();
    for route in matrix::routes().iter().filter(|route| route.service == "console") {
        let name = format!("{} {}", route.method, route.target);
        // The server itself serves the metrics, which hold no listing, to clients that it trusts.
        let is_public = PUBLIC.split(", ").any(|public| public == name)
            || (service == "replica" && route.target == "/metrics");
        let path = route.target.replace("{zip}", "98103").replace("{id}", "home");
        let url = firm.url(service) + &path.replace(['{', '}', '*'], "");
        for method in route.method.replace("ANY", "GET,POST,PUT,DELETE").split(',') {
            if is_public {
                let (status, body) = user.call(method, &url, "").await;
                assert!(!body.contains("Main St") && !body.contains(ANALYST), "{name}: {body}");
                assert!(status != 401, "{name} is not public");
            } else {
                let status = user.open(method, &url, "").await.status().as_u16();
                failures.extend((status != 401).then(|| format!("{name}: {status}")));
            }
        }
    }
    assert!(failures.is_empty(), "{service} must answer 401: {failures:#?}");
    assert!(pages().contains(&"/listing/home".to_string()));
    for page in pages() {
        let status = firm.status(user, &format!("{service} GET {page}"), "").await;
        assert_eq!(status, if page == "/sign-in" { 200 } else { 303 }, "{page}");
    }
}

async fn first_administrator(firm: &Firm) -> User {
    assert_eq!(firm.setup_token("--first --administrator a@example.org"), None);
    let setup = json!({"token": firm.setup_token("--first"), "email": "Owner@example.org"});
    let owner = firm.redeem("/auth/setup", &setup).await;
    assert_eq!(firm.status(&firm.stranger(), "replica POST /auth/setup", setup).await, 404);
    assert_eq!(firm.setup_token("--first"), None);
    firm.json(&owner, "replica GET /api/operations", "").await;
    assert_eq!(firm.status(&owner, "console DELETE /api/members/owner@example.org", "").await, 403);
    owner
}

/// Returns the secrets of a key for each of the [`PURPOSES`], and checks what they allow.
async fn create_keys(firm: &Firm, owner: &User) -> Vec<String> {
    let mut secrets = Vec::new();
    for purpose in PURPOSES {
        let key = json!({"name": purpose, "purpose": purpose, "owner": ANALYST});
        let secret = text(&firm.json(owner, "console POST /api/keys", key).await["secret"]).into();
        secrets.push(secret);
        let program = firm.site.bearer(secrets.last().cloned());
        for (needed, request, body) in [
            ("read", "replica GET /v1/zips/98103/listings", ""),
            ("load", "replica PUT /v1/listings/home", LISTING),
            ("", "replica GET /v1/quarantine", ""),
            ("", "replica POST /v1/restore/begin", ""),
            ("", "replica GET /api/account/entries/notes", ""),
            ("", "replica GET /api/members", ""),
        ] {
            let status = firm.status(&program, request, body).await;
            assert_eq!(status, if needed == purpose { 200 } else { 403 }, "{purpose}: {request}");
        }
    }
    secrets
}

/// Checks that `reader` has the public view, and returns a key that has the grant `private`.
async fn private_key(firm: &Firm, owner: &User, reader: &User) -> User {
    let hidden = json!({"PostalCode": "98115", "InternetEntireListingDisplayYN": false,
        "PrivateRemarks": "lockbox"});
    firm.json(&firm.back_end, "router PUT /v1/listings/hidden", hidden).await;
    let mut key = json!({"name": "all", "purpose": "load", "owner": ANALYST, "private": true});
    assert_eq!(firm.status(owner, "console POST /api/keys", &key).await, 400);
    key["purpose"] = "read".into();
    let created = firm.json(owner, "console POST /api/keys", key).await;
    let private = firm.site.bearer(Some(text(&created["secret"]).into()));
    for (user, is_private) in [(reader, false), (&private, true)] {
        assert_eq!(firm.json(user, "replica GET /auth/key", "").await["private"], is_private);
        for path in ["zips/98115/listings", "listings/hidden", "listings?ids=hidden"] {
            let (_, body) =
                user.call("GET", &format!("{}/v1/{path}", firm.url("public")), "").await;
            assert_eq!(body.contains("lockbox"), is_private, "{path}: {body}");
        }
    }
    let (status, body) = reader.call("GET", &(firm.url("public") + "/v1/changes"), "").await;
    assert!(status == 403 && body.contains("`private`") && body.contains("Members"), "{body}");
    assert_eq!(firm.status(reader, "replica GET /v1/cluster?hashes=true", "").await, 403);
    private
}

/// Signs out on one console, and checks on the other that a copy of the cookie is useless.
async fn signing_out_revokes_the_cookie(firm: &Firm) {
    let email = "leaver@example.com";
    let copy = firm.redeem("/auth/session", &firm.request_link(email).await).await;
    let phone = firm.redeem("/auth/session", &firm.request_link(email).await).await;
    firm.json(&copy, "console DELETE /auth/session", "").await;
    assert_eq!(firm.status(&copy, "replica GET /api/listings?ids=home", "").await, 401);
    // The user's other sessions continue.
    firm.json(&phone, "replica DELETE /api/account", "").await;
}

/// Returns a stranger who has a link from `author`.
async fn guest(firm: &Firm, author: &User) -> User {
    let shared = json!({"listing": "home", "edits": ""});
    let link = firm.json(author, "console POST /api/account/shares", shared).await;
    let guest = firm.stranger().with_header("platbook-share", text(&link["token"]));
    firm.json(&guest, "replica GET /api/listings?ids=home", "").await;
    for request in ["replica GET /api/listings?ids=other", "replica GET /api/zips/98103"] {
        assert_eq!(firm.status(&guest, request, "").await, 401, "{request}");
    }
    guest
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_a_stranger_and_all_that_a_removed_member_held() {
    let firm = Firm::start().await;
    let stranger = firm.stranger();
    for service in ["console", "replica", "public"] {
        assert_shut_out(&firm, service, &stranger).await;
    }
    let owner = first_administrator(&firm).await;
    let analyst = firm.redeem("/auth/session", &firm.request_link(ANALYST).await).await;
    let unused_link = firm.request_link(ANALYST).await;
    let user = firm.json(&analyst, "replica GET /api/about", "").await["user"].take();
    for request in [
        "GET /api/members",
        "PUT /api/members/a@b.c",
        "POST /api/keys",
        "GET /api/operations",
        "GET /api/settings",
        "PUT /api/settings",
    ] {
        assert_eq!(firm.status(&analyst, &format!("replica {request}"), "").await, 403);
    }
    let secrets = create_keys(&firm, &owner).await;
    let reader = firm.site.bearer(Some(secrets[1].clone()));
    std::fs::write(firm.site.path("key"), &secrets[1]).unwrap();
    let export = format!("export --router {} --bearer-file key", firm.url("public"));
    assert!(firm.site.run(&export).contains("Main St"));
    let follower = private_key(&firm, &owner, &reader).await;
    signing_out_revokes_the_cookie(&firm).await;
    let guest = guest(&firm, &analyst).await;
    for member in [&analyst, &owner] {
        firm.json(member, "console PUT /api/account/searches/a", json!({"zip": ["98004"]})).await;
    }
    // Single sign-on gives the same person a second account.
    let second = json!({"email": "Analyst@example.com"});
    firm.json(&firm.back_end, "alerts PUT /v1/users/sso/account", second).await;
    let public = firm.url("public");
    let streams = [
        analyst.open("GET", &format!("{public}/api/live?zip=98103"), "").await,
        follower.open("GET", &format!("{public}/v1/changes?zip=98103"), "").await,
    ];

    firm.json(&owner, &format!("console DELETE /api/members/{ANALYST}"), "").await;
    assert_shut_out(&firm, "console", &analyst).await;
    for stream in streams {
        assert_eq!(stream.status(), 200);
        let end = tokio::time::timeout(TIMEOUT / 4, stream.into_body().collect()).await;
        assert!(end.expect("the stream ends").is_err(), "the stream looks complete");
    }
    for (service, user) in [("replica", &analyst), ("public", &analyst), ("public", &reader)] {
        assert_shut_out(&firm, service, user).await;
    }
    assert_eq!(firm.status(&stranger, "console POST /auth/session", unused_link).await, 404);
    for email in [ANALYST, "analyst+again@example.com", "stranger@example.net"] {
        let body = json!({"email": email});
        assert_eq!(firm.status(&stranger, "replica POST /auth/link", body).await, 403, "{email}");
    }
    assert_eq!(firm.status(&firm.back_end, "alerts GET /v1/users/sso/account", "").await, 404);
    let listing = LISTING.replace("98103", "98004");
    firm.json(&firm.back_end, "router PUT /v1/listings/new", listing).await;
    firm.take_email("owner@example.org").await;
    for list in ["searches", "mails"] {
        let request = format!("alerts GET /v1/users/{}/{list}", text(&user));
        assert_eq!(firm.json(&firm.back_end, &request, "").await[list], json!([]));
    }

    // A new invitation revives nothing.
    firm.json(&owner, &format!("console PUT /api/members/{ANALYST}"), "").await;
    let returned = firm.redeem("/auth/session", &firm.take_link(ANALYST).await).await;
    for (user, status) in [(returned, 200), (analyst, 401), (reader, 401), (guest, 404)] {
        assert_eq!(firm.status(&user, "replica GET /api/listings?ids=home", "").await, status);
    }
    an_interrupted_removal_is_finished(&firm).await;
}

/// Stores what a console leaves behind if it dies in the middle of a removal.
async fn an_interrupted_removal_is_finished(firm: &Firm) {
    let version = firm.json(&firm.back_end, "alerts GET /v1/roster", "").await["version"].take();
    let roster = json!({"removed": [ANALYST], "erasures": {ANALYST: {"since": 0, "users": []}}});
    let change = json!({"replaces": version, "text": roster.to_string()});
    firm.json(&firm.back_end, "alerts PUT /v1/roster", change).await;
    let erased = wait::until("only the owner's account remains", TIMEOUT, async || {
        let found =
            firm.json(&firm.back_end, "alerts GET /v1/accounts", "").await["accounts"].take();
        let is_done = found[0]["email"] == "owner@example.org" && found[1].is_null();
        if is_done { Ok(()) } else { Err(found) }
    });
    erased.await.expect("a console finishes the removal");
    // The same write has dropped the rules that the alerts service applies to emails.
    let published = wait::until("the roster has the rules", TIMEOUT, async || {
        let roster = firm.json(&firm.back_end, "alerts GET /v1/roster", "").await;
        if text(&roster["text"]).contains(r#"["@example.com"]"#) { Ok(()) } else { Err(roster) }
    });
    published.await.expect("a console publishes its settings again");
}

#[tokio::test(flavor = "multi_thread")]
async fn psql_needs_an_sql_key_and_its_query_ends_when_the_key_is_revoked() {
    let mut firm = Firm::start().await;
    let owner = first_administrator(&firm).await;
    let secrets = create_keys(&firm, &owner).await;
    firm.site
        .run(&format!("warehouse --warehouse tables --until-now {}", firm.site.client_flags()));
    let flags = format!("--tls operator-services --keys {}", firm.site.url("console"));
    firm.site.start("sql", &format!("sql serve --warehouse tables --seconds 60 {flags}"), "").await;
    let psql = |password: &str| {
        let mut command = Command::new("psql");
        command.arg("-XAtw").arg(format!("postgresql://{}", firm.site.address("sql")));
        command.args(["-c", "SELECT id FROM listing_changes"]).env("PGPASSWORD", password);
        command
    };
    let expect = |mut command: Command, expected: &str| {
        let output = command.output().expect("psql is installed");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(said.contains(expected), "{said}");
    };
    expect(psql(""), "no password");
    expect(psql(&secrets[1]), "not for SQL");
    expect(psql(&secrets[0]), "home\n");

    let session = firm.site.path("session");
    let mut endless = psql(&secrets[0]);
    endless.arg("-o").arg(&session).args(["-c", ENDLESS]);
    // The revocation normally ends the session, but it may overtake the second query.
    let ended = tokio::task::spawn_blocking(move || endless.output().unwrap().stderr);
    let started = wait::until("the session has begun", TIMEOUT, async || {
        std::fs::read(&session).ok().filter(|rows| !rows.is_empty()).ok_or("no rows")
    });
    started.await.unwrap();
    let key = firm.json(&owner, "console GET /api/members", "").await["keys"][0].take();
    firm.json(&owner, &format!("console DELETE /api/keys/{}", text(&key["id"])), "").await;
    let said = String::from_utf8(ended.await.unwrap()).unwrap();
    assert!(said.contains("credentials have ended") || said.contains("was revoked"), "{said}");
    expect(psql(&secrets[0]), "unknown or was revoked");
}

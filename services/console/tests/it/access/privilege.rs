//! The identities that `platbook setup` creates, and open streams when the access file changes.

use std::fs;

use platbook_chaos_tests::wait;

use crate::access::site::{Site, TIMEOUT, User, read_until};

const LISTING: &str = r#"{"PostalCode":"98103"}"#;

/// Returns the access file that `setup` generates for a host with every service that has users.
fn generated_rules(site: &Site) -> String {
    let hosts = "[hosts]\na = { node = 1, run = ['router', 'alerts', 'console'] }";
    fs::write(site.path("site.toml"), hosts).unwrap();
    site.run("setup site.toml --out site");
    fs::read_to_string(site.path("site/hosts/a/access.toml")).unwrap()
}

fn replace_rules(site: &Site, rules: &str) {
    fs::write(site.path("access.new"), rules).unwrap();
    fs::rename(site.path("access.new"), site.path("access.toml")).unwrap();
}

async fn until_status(user: &User, url: &str, expected: u16) {
    let check = async || {
        // A read that is in flight when its caller's access is narrowed is aborted.
        let found = user.try_open("GET", url, "").await?.status();
        (found == expected).then_some(()).ok_or(found.to_string())
    };
    wait::until("the new rules apply", TIMEOUT, check).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_console_acts_for_users_and_removing_an_entry_widens_nothing() {
    let mut site = Site::with_store().await;
    let ingester = site.certificate("client", "ingest");
    let listing = site.url("router") + "/v1/listings/a";
    let (status, refusal) = ingester.call("PUT", &listing, LISTING).await;
    assert!(status == 403 && refusal.contains("`ingest`"), "{status}: {refusal}");

    replace_rules(&site, &generated_rules(&site));
    let flags = format!("{} --auth --access access.toml", site.client_flags());
    site.start("alerts", &format!("alerts --data saved {flags}"), "/readyz").await;
    let clients = "ingest pull search comps alerts warehouse backup kafka console prometheus";
    let clients = clients.split(' ').map(|name| ("client", name));
    for (role, name) in clients.chain([("node", "2"), ("router", "b")]) {
        let identity = site.certificate(role, name);
        for (method, path) in [("GET", "/v1/users/ada/searches"), ("POST", "/v1/sign-in-links")] {
            let (status, _) = identity.call(method, &(site.url("alerts") + path), "").await;
            assert_eq!(status == 403, name != "console", "{name}: {path}: {status}");
        }
    }
    until_status(&ingester, &listing, 403).await;
    assert_eq!(ingester.call("PUT", &listing, LISTING).await.0, 200);

    replace_rules(&site, "");
    until_status(&ingester, &listing, 200).await;
    assert!(ingester.call("GET", &listing, "").await.1.contains("@platbook.view"));
    assert_eq!(ingester.call("PUT", &listing, LISTING).await.0, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn narrowing_a_subject_ends_its_streams_and_no_others() {
    let mut site = Site::with_store().await;
    let flags = format!("{} --auth --access access.toml", site.client_flags());
    site.start("console", &format!("console {flags}"), "/readyz").await;
    let router = site.url("router");
    let partner = site.token("member", "read,follow");
    let other = site.token("other", "read,follow");
    assert!(partner.call("POST", &format!("{router}/v1/groups/g"), "{}").await.0 < 300);
    let changes = format!("{router}/v1/changes?zip=98103");
    let live = site.url("console") + "/api/live?zip=98103";
    let mut streams = Vec::new();
    for url in [&changes, &format!("{router}/v1/groups/g/changes?member=m"), &live] {
        let response = partner.open("GET", url, "").await;
        assert_eq!(response.status(), 200, "{url}");
        streams.push(response.into_body());
    }
    let mut unaffected = other.open("GET", &changes, "").await.into_body();

    replace_rules(&site, "issuers.platbook.subjects.member.zips = ['100']");
    until_status(&partner, &changes, 403).await;
    until_status(&partner, &live, 403).await;
    let later = format!("{router}/v1/listings/LATER");
    assert_eq!(site.token("feed", "ingest").call("PUT", &later, LISTING).await.0, 200);
    read_until(&mut unaffected, Some("LATER")).await;
    for mut stream in streams {
        let rest = read_until(&mut stream, None).await;
        assert!(!rest.contains("LATER"), "{rest}");
    }
}

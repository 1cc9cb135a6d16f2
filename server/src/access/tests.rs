//! Tests of what a change of the access file does to admitted callers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use platbook_tls::{PeerCertificate, Role};

use super::caller::Caller;
use super::credential::Credential;
use super::credentials::Access;
use super::guarded_body::{GuardedBody, recipient};
use super::permission::{Grant, Permission, Permissions, RequiredAccess};
use super::rules::Rules;
use super::token::Verified;
use super::view::{VIEW_HEADER, View};
use crate::clock::Clock;

const ID: &str = "spiffe://a/platbook/client/b";
const ISSUER: &str = "issuers.i = { audience = 'a', jwks = 'k' }";
const RELOAD: Duration = Duration::from_secs(5);

fn shown(id: &str) -> PeerCertificate {
    PeerCertificate { id: id.into(), role: Role::of_id(id), scope: None, ends: u64::MAX }
}

fn token(scope: &str) -> Credential {
    let scope = scope.split(' ').map(|name| name.parse::<Grant>().unwrap()).collect();
    let token = Verified { issuer: "i".into(), subject: "s".into(), scope, ..Verified::default() };
    Credential::of_token(&Verified { ends: 1_000, ..token })
}

fn of_certificate(entry: &str) -> String {
    format!("certificates.'{ID}' = {{ {entry} }}")
}

fn of_subject(entry: &str) -> String {
    format!("issuers.i = {{ audience = 'a', jwks = 'k', subjects.s = {{ {entry} }} }}")
}

fn rules(text: &str) -> Rules {
    Rules::parse(text, None, &Rules::default()).unwrap()
}

fn keeps(credential: &Credential, before: &str, now: &str) -> bool {
    let before = rules(before);
    credential.keeps_access(&before, &Rules::parse(now, None, &before).unwrap())
}

/// An access file, and a caller that was admitted under its first version.
struct Admitted {
    file: tempfile::NamedTempFile,
    access: Arc<Access>,
    caller: Caller,
}

impl Admitted {
    fn with(entry: &str) -> Admitted {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), of_certificate(entry)).unwrap();
        let access = Access::open(Some(file.path()), None, Clock::system()).unwrap();
        let caller = access.of_certificate(&shown(ID), None).unwrap();
        Admitted { file, access, caller }
    }

    fn change(&self, entry: &str) {
        std::fs::write(self.file.path(), of_certificate(entry)).unwrap();
    }
}

#[test]
fn a_writer_of_listings_acts_for_no_user() {
    for (allow, acts_for_all) in
        [("'ingest'", false), ("'write'", false), ("'ingest','users'", true)]
    {
        let caller = Admitted::with(&format!("allow = [{allow}]")).caller;
        assert_eq!(caller.check(RequiredAccess::Permission(Permission::Write)), Ok(()));
        assert!(caller.check(RequiredAccess::Permission(Permission::Read)).is_err());
        assert_eq!(caller.may_act_for_all(), acts_for_all, "{allow}");
        assert_eq!(caller.may_act_for("ada"), acts_for_all, "{allow}");
    }
}

#[test]
fn access_is_lost_exactly_when_an_entry_allows_less() {
    let certificate = Credential::of_certificate(&shown(ID), None);
    for (before, now, is_kept) in [
        ("zips = ['981']", "zips = ['100']", false),
        ("zips = ['981']", "zips = ['9810']", false),
        ("zips = ['981', '100']", "zips = ['981']", false),
        ("zips = ['981']", "zips = []", false),
        ("", "zips = ['9']", false),
        ("allow = ['read', 'follow']", "allow = ['read']", false),
        ("allow = ['write']", "allow = ['ingest']", false),
        ("zips = ['981']", "zips = ['100', '98']", true),
        ("zips = ['981']", "", true),
        ("allow = ['read']", "allow = ['follow', 'read']", true),
        ("allow = ['ingest', 'users']", "allow = ['write']", false),
        ("allow = ['ingest']", "allow = ['write']", true),
        ("allow = ['private']", "allow = ['read']", false),
        ("allow = ['read']", "allow = ['browse']", false),
        ("allow = ['browse', 'read']", "allow = ['private']", true),
        ("", "requests_per_second = 1", true),
    ] {
        let kept = keeps(&certificate, &of_certificate(before), &of_certificate(now));
        assert_eq!(kept, is_kept, "certificate: {before} to {now}");
        let kept = keeps(&token("account"), &of_subject(before), &of_subject(now));
        assert_eq!(kept, is_kept, "token: {before} to {now}");
    }
}

#[test]
fn access_is_lost_with_the_entry_the_role_or_the_issuer_that_gave_it() {
    let following = of_subject("allow = ['follow']");
    assert!(keeps(&token("follow"), &following, ISSUER), "the scope still grants it");
    assert!(!keeps(&token("read"), &following, ISSUER));
    for now in [
        "",
        "issuers.i = { audience = 'other', jwks = 'k' }",
        "issuers.i = { audience = 'a', jwks = 'other' }",
        "issuers.i = { audience = 'a', jwks = 'k', provider = 'cognito' }",
        &format!("{ISSUER}\nrevoked.subjects = ['s']"),
    ] {
        assert!(!keeps(&token("read"), ISSUER, now), "{now}");
    }
    let foreign = Credential::of_certificate(&shown("spiffe://a/b"), None);
    assert!(!keeps(&foreign, "certificates.'spiffe://a/b'.role = 'router'", ""));
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_with_the_reload_that_narrows_its_caller() {
    let admitted = Admitted::with("zips = ['981']");
    let mut ended = std::pin::pin!(admitted.caller.ended());
    admitted.change("zips = ['98']");
    assert!(tokio::time::timeout(RELOAD * 5 / 2, &mut ended).await.is_err());
    // Another request reloads the file between two of the stream's own checks.
    let other = admitted.access.of_certificate(&shown(ID), None).unwrap();
    admitted.change("zips = ['100']");
    tokio::time::advance(RELOAD / 5).await;
    let mut later = std::pin::pin!(other.ended());
    assert!((&mut later).now_or_never().is_none());
    tokio::time::advance(RELOAD / 2).await;
    admitted.access.rules();
    assert!(later.now_or_never().is_some() && ended.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_download_fails_at_the_next_frame_unless_its_handler_ends_it() {
    for is_watched in [false, true] {
        let admitted = Admitted::with("allow = ['follow']");
        let frames = stream::repeat_with(|| Ok::<_, Infallible>(Frame::data(Bytes::from("a"))));
        let mut body = GuardedBody::new(StreamBody::new(frames), Some(admitted.caller.clone()));
        if is_watched {
            assert!(admitted.caller.ended().now_or_never().is_none());
        }
        assert!(body.frame().await.unwrap().is_ok());
        admitted.change("allow = []");
        tokio::time::advance(RELOAD).await;
        assert_eq!(body.frame().await.unwrap().is_ok(), is_watched);
    }
}

#[test]
fn the_outcome_of_a_write_is_never_withheld() {
    let needs =
        |_: &http::Method, path: &str| RequiredAccess::Permission(path[1..].parse().unwrap());
    let caller = Admitted::with("").caller;
    for (method, path, is_guarded) in [
        ("GET", "/operate", true),
        ("POST", "/follow", true),
        ("POST", "/read", true),
        ("POST", "/browse", true),
        ("POST", "/write", false),
        ("DELETE", "/operate", false),
    ] {
        let request = Request::builder().method(method).uri(path).extension(caller.clone());
        let found = recipient(&request.body(()).unwrap(), needs);
        assert_eq!(found.is_some(), is_guarded, "{method} {path}");
    }
}

#[test]
fn a_certificate_has_its_own_scope_unless_its_entry_replaces_it() {
    let permissions = |scope: Option<&str>, text: &str| {
        let shown = PeerCertificate { scope: scope.map(String::from), ..shown(ID) };
        Credential::of_certificate(&shown, None).entry(&rules(text)).unwrap().permissions()
    };
    let of = |names: &str| Permissions::of_scope([names], "");
    let (browse, limited) = (Some("platbook:browse"), of_certificate("zips = ['981']"));
    assert_eq!(permissions(browse, ""), of("browse"));
    assert_eq!(permissions(browse, &limited), of("browse"));
    assert_eq!(permissions(browse, &of_certificate("allow = ['follow']")), of("follow"));
    assert_eq!(permissions(Some("platbook:"), ""), of(""));
    assert_eq!(permissions(Some("platbook:read platbook:later"), ""), of("read"));
    assert_eq!(permissions(None, &limited), of("read write follow"), "issued without a scope");
}

#[test]
fn only_a_grant_widens_the_view() {
    for (allow, is_full_over_http, is_full_in_sql) in [
        ("'browse', 'ingest', 'users', 'account'", false, false),
        ("'read'", true, false),
        ("'follow'", true, false),
        ("'private'", true, true),
    ] {
        let caller = Admitted::with(&format!("allow = [{allow}]")).caller;
        assert_eq!(View::of_session(Some(&caller)) != View::Public, is_full_in_sql, "{allow}");
        let mut request = Request::builder().extension(caller).body(()).unwrap();
        let view =
            |request: &Request<()>| View::of_request(request.extensions(), request.headers());
        assert_eq!(view(&request) != View::Public, is_full_over_http, "{allow}");
        request.headers_mut().insert(VIEW_HEADER, "full".parse().unwrap());
        assert_eq!(view(&request), View::Public, "the header can only narrow");
    }
}

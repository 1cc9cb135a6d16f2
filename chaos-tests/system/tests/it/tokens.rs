//! Tests that a change stream continues after its bearer token expires and is replaced.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::installation::{encrypted_cluster, put};
use platbook_chaos_tests::Scrape;
use platbook_client::{Client, Event};
use platbook_server::access::{OWN_AUDIENCE, OWN_ISSUER, crypto};
use platbook_tls::Certificate;

/// The grace period after a token's expiry.
const SKEW_SECONDS: u64 = 60;
/// The lifetime of the first token.
const FIRST_SECONDS: u64 = 6;
const LATER: Duration = Duration::from_secs(60);

/// Writes a token, signed by the CA in `dir`, that is accepted for `accepted_seconds`.
fn write_token(dir: &Path, accepted_seconds: u64) {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let ends = now + accepted_seconds - SKEW_SECONDS;
    let claims = serde_json::json!({
        "iss": OWN_ISSUER, "aud": OWN_AUDIENCE, "sub": "reader",
        "iat": now - SKEW_SECONDS, "exp": ends, "scope": "platbook:read platbook:follow",
    });
    let pem = fs::read_to_string(dir.join("ca/ca.key")).expect("the authority's key");
    let (_, key) = pkcs8::Document::from_pem(&pem).expect("PEM");
    let certificate = fs::read(dir.join("ca/ca.crt")).expect("its certificate");
    let certificate = &Certificate::read_all(&certificate).expect("PEM")[0];
    let token = crypto::sign(key.as_bytes(), &certificate.fingerprint, &claims).expect("is signed");
    fs::write(dir.join("new"), token)
        .and_then(|()| fs::rename(dir.join("new"), dir.join("token")))
        .expect("the write succeeds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_resumes_with_a_renewed_bearer_token_without_gaps() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = encrypted_cluster(dir.path()).await;
    let url = format!("http://{}", cluster.router_address);
    let writer = Client::new(&url).expect("a valid url");
    write_token(dir.path(), FIRST_SECONDS);
    let reader = Client::builder(&url).bearer_token_file(dir.path().join("token")).build();
    let mut changes = reader.expect("a valid url").changes().follow().expect("valid");
    let refused = async || {
        let scrape = Scrape::of(&cluster.router_address).await.expect("metrics");
        scrape.sum("platbook_access_refused_total", "reason=\"expired\"")
    };
    let (mut written, mut read) = (0, Vec::new());
    let from = Instant::now();
    while refused().await == 0.0 || written < 10 {
        assert!(from.elapsed() < LATER, "the first token was never refused");
        put(&writer, written, 1).await;
        if written == 1 {
            // The reader has connected with the first token.
            write_token(dir.path(), 600);
        }
        written += 1;
        while read.len() < written {
            let event = tokio::time::timeout(LATER, changes.try_next()).await.expect("in time");
            if let Some(Event::Change(change)) = event.expect("the read succeeds") {
                read.push(change.id.to_string());
            }
        }
    }
    let expected: Vec<String> = (0..written).map(|number| format!("L{number:05}")).collect();
    assert_eq!(read, expected, "each once, in order");
}

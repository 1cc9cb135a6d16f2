//! Event streams cannot take the connections or file descriptors that probes need.

use platbook_chaos_tests::wait;

use crate::access::site::{Site, TIMEOUT};

/// Asserts that `service` accepts exactly `limit` streams and still serves its liveness probe.
async fn check_limit(site: &Site, service: &str, path: &str, limit: usize) {
    let user = site.token("app", "read,follow");
    let url = site.url(service) + path;
    let mut streams = Vec::new();
    for _ in 0..limit {
        let response = user.open("GET", &url, "").await;
        assert_eq!(response.status(), 200, "{service} with {} streams", streams.len());
        streams.push(response);
    }
    let rejected = user.open("GET", &url, "").await;
    assert_eq!(rejected.status(), 429, "{service}");
    assert!(rejected.headers().contains_key("retry-after"));
    assert_eq!(user.call("GET", &(site.url(service) + "/healthz"), "").await.0, 200);
    streams.pop();
    let reopened = wait::until("a closed stream frees its slot", TIMEOUT, async || {
        let status = user.open("GET", &url, "").await.status();
        if status == 200 { Ok(()) } else { Err(status) }
    });
    reopened.await.expect("a free slot");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_stay_below_the_connection_limit_and_the_open_file_limit() {
    let mut site = Site::with_store().await;
    let console = format!("console {}", site.client_flags());
    site.start("configured", &format!("{console} --connections-max 8"), "/readyz").await;
    check_limit(&site, "configured", "/api/live?zip=98103", 6).await;

    // A server raises the soft limit to 128, which allows 96 connections and 72 streams.
    site.open_files = Some((64, 128));
    site.start("small-console", &console, "/readyz").await;
    check_limit(&site, "small-console", "/api/live?zip=98103", 72).await;
    let router = format!("router --nodes {} --tls router-a", site.address("node"));
    site.start("small-router", &router, "/readyz").await;
    check_limit(&site, "small-router", "/v1/changes?zip=98103", 72).await;
}

//! A restore into a cluster whose nodes tell routers from nodes by their certificates.

use super::Site;
use crate::backup::listings;
use crate::store::{put, succeeded};

#[tokio::test(flavor = "multi_thread")]
async fn a_router_with_its_own_certificate_can_restore() {
    let mut site = Site::start("clocked").await;
    put(&site.client, 1, 5).await;
    let expected = listings(&site.client).await;
    site.back_up();
    let dir = site.dir.path().display().to_string();
    let issue = |role| format!("certs issue {role} 1 --ca={dir}/ca --out={dir}/{role}");
    for words in [format!("certs init {dir}/ca"), issue("node"), issue("router")] {
        succeeded(&site.run("platbook", &Vec::from_iter(words.split(' '))));
    }
    site.router = None;
    site.replace_node("secured", &format!("--tls={dir}/node"));
    let args = format!("router --listen={} --nodes={} --tls", site.address, site.node_address);
    site.router =
        Some(site.spawn("router", "platbook", &args, Some(format!("{dir}/router").into())));
    site.client.admin().restore_status().await.expect("the cluster starts");
    site.restore();
    assert_eq!(listings(&site.client).await, expected);
}

//! Checks the OpenAPI document with an independent client generator.

use std::collections::BTreeSet;
use std::process::Command;

use platbook_chaos_tests::beside::store;
use platbook_criteria::catalog::{Values, with_filters};
use platbook_criteria::{MAY_REPEAT, Measure};

use crate::service::{Alerts, client, home, python, script};

#[test]
fn the_document_lists_every_route_and_criterion() {
    let document = with_filters(include_str!("../../../src/api/openapi.json"), Values::Stored);
    let routes = include_str!("../../../src/api.rs").split(".route(").skip(1);
    let routes = routes.map(|route| route.split('"').nth(1).unwrap());
    let routes: BTreeSet<_> = routes.chain(["/healthz", "/readyz", "/metrics"]).collect();
    assert_eq!(routes, document["paths"].as_object().unwrap().keys().map(String::as_str).collect());
    let criteria = &document["components"]["schemas"]["Criteria"]["properties"];
    let ranges = Measure::ALL.iter().map(|measure| format!("min_{}", measure.name()));
    for name in ranges.chain(MAY_REPEAT.map(String::from)) {
        assert!(criteria[&name].is_object(), "{name} is not documented");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_client_calls_every_operation() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &[]).await;
    alerts.subscribe("ada", "98103").await;
    client(&cluster).put("a", home("98103", 1_000, "")).await.unwrap();
    alerts.expect_events("ada", "a:new").await;
    let mut command = Command::new(python());
    command.arg(script("generated_client.py")).arg(format!("http://{}", alerts.address));
    let output = command.current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

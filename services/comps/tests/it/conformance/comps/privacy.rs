//! Opt-outs and ZIP limits. The console's access tests cover the permission of each route.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn opt_outs_and_zip_limits_conceal_subjects_and_comparables() {
    let store = Store::start().await;
    let mut closed = sales("98074");
    let sale =
        closed.remove(closed.iter().position(|sale| id(sale) == "20150508-0629811340").unwrap());
    let home = offer(&sale, 0.7);
    store.write(&closed).await;
    store.write(std::slice::from_ref(&home)).await;
    let service = store.comps("comps", "");
    service.settle().await;
    let before = service.estimate(&home, "").await;
    let nearest = [0, 1, 2].map(|index| {
        closed.iter().find(|sale| id(sale) == id(&before["comparables"][index])).unwrap()
    });
    let hidden = json!({"InternetEntireListingDisplayYN": "N"});
    let withheld = json!({"InternetAddressDisplayYN": false});
    let changes = [hidden.clone(), withheld.clone(), json!({"PostalCode": "10001"})];
    store.write(&[0, 1, 2].map(|index| with(nearest[index], changes[index].clone()))).await;
    service.settle().await;
    let shown = |valuation: Value| {
        assert_grid_reproduces(&valuation);
        assert_eq!(valuation["estimate"], before["estimate"]);
        (
            nearest.map(|sale| valuation.to_string().contains(id(sale))),
            valuation["others"]["count"] == 5,
        )
    };
    let probe = format!("comparables=100&exclude={}", id(nearest[0]));
    assert_eq!(shown(service.estimate(&home, &probe).await), ([false, false, true], true));
    assert_eq!(shown(service.estimate(&home, "view=full").await).0, [true; 3]);
    assert_eq!(service.estimate(&home, "comparables=100&max_km=2").await["others"]["count"], 0);
    let added = format!("/v1/estimates/{}?include={}", id(&home), id(nearest[0]));
    assert_eq!(http::get(&service.address, &added, &[]).await.unwrap().status, 400);
    assert_eq!(shown(service.estimate(&home, "visible_zips=2,980").await).0, [false; 3]);
    assert_eq!(shown(as_partner(&store, &home, nearest[2]).await).0, [true, true, false]);

    let opted_out = json!({"InternetAutomatedValuationDisplayYN": false});
    let auction = json!({"SpecialListingConditions": ["Auction"]});
    for (change, pointer, expected, omitting, listing) in [
        (opted_out, "/abstained/reason", json!("opted_out"), "", Some("view=full")),
        (auction, "/distressed", json!(true), "", Some("distressed=true")),
        (json!({"ListPrice": 50_000}), "/level", json!("suspect"), "", Some("level=suspect")),
        (withheld, "/comparables", json!([]), "bounds=47,-123,48,-121", Some("")),
        (hidden, "/status", json!(404), "", None),
    ] {
        let start = service.get("/v1/opportunities/changes").await;
        store.write(&[with(&home, change)]).await;
        service.settle().await;
        let response =
            http::get(&service.address, &format!("/v1/estimates/{}", id(&home)), &[]).await;
        assert_eq!(response.unwrap().json().pointer(pointer), Some(&expected));
        assert_eq!(service.get(&format!("/v1/opportunities?{omitting}")).await["total"], 0);
        let cursor = start["cursor"].as_str().unwrap();
        let page =
            service.get(&format!("/v1/opportunities/changes?cursor={cursor}&{omitting}")).await;
        assert!(page["changes"][0]["opportunity"].is_null(), "{page}");
        if let Some(query) = listing {
            assert_eq!(service.opportunities(query).await.len(), 1, "{query}");
        }
    }
}

/// Requests an estimate over TLS with a token that is limited to the ZIPs starting with 980.
async fn as_partner(store: &Store, allowed: &Value, forbidden: &Value) -> Value {
    let dir = store.dir.path();
    let certs = |words: &str| run_program("platbook", dir, &format!("certs {words}")).unwrap();
    certs("init ca");
    certs("issue client comps --ca ca --out tls");
    std::fs::write(dir.join("token"), certs("token partner --ca ca --allow read")).unwrap();
    std::fs::write(dir.join("access"), r#"issuers.platbook.subjects.partner.zips = ["980"]"#)
        .unwrap();
    let service = store.comps("secured", "--tls=DIR/tls --auth --access=DIR/access");
    beside::ready(&service.address).await.unwrap();
    let flags = format!("--comps https://{} --tls ca --bearer-file token --full", service.address);
    let call = |words: &str| run(dir, &format!("{words} {flags}"));
    assert!(call("opportunities").unwrap_err().contains("403"));
    assert!(call("opportunities --zip 98074").unwrap().contains(id(allowed)));
    assert!(call(&format!("estimate {}", id(forbidden))).unwrap_err().contains("404"));
    serde_json::from_str(&call(&format!("estimate {}", id(allowed))).unwrap()).unwrap()
}

//! Replicas that divide the markets answer as one replica does.

use platbook_chaos_tests::Scrape;

use super::*;

const MARKETS: usize = 24;
const GROUP: &str = "--group=comps --member=PORT --member-url=http://HOST:{member}";

/// Copies a listing into the middle of another market, where every other sale has a second ZIP.
fn moved(listing: &Value, market: usize) -> Value {
    let side = listing["ClosePrice"].as_u64().map_or(0, |price| price / 1_000 % 2);
    let changes = json!({
        "ListingKey": format!("{market}-{}", id(listing)),
        "PostalCode": format!("{}00{market:02}", 1 + side),
        "Latitude": listing["Latitude"].as_f64().unwrap() - 0.4,
        "Longitude": listing["Longitude"].as_f64().unwrap() + 1.5 * market as f64,
    });
    with(listing, changes)
}

fn everywhere(listings: &[Value], markets: usize) -> Vec<Value> {
    (0..markets).flat_map(|market| listings.iter().map(move |one| moved(one, market))).collect()
}

fn offers(sales: &[Value], factor: f64, markets: usize) -> Vec<Value> {
    everywhere(&Vec::from_iter(sales.iter().map(|sale| offer(sale, factor))), markets)
}

/// Returns responses of every kind, without what depends on the moment at which a replica looked.
async fn responses(service: &Service, home: &Value, cursor: &str) -> Vec<Value> {
    fn strip(value: &mut Value) {
        if let Some(object) = value.as_object_mut() {
            object.retain(|name, _| !["at", "flagged_at", "cursor"].contains(&name.as_str()));
            object.values_mut().for_each(strip);
        }
        value.as_array_mut().into_iter().flatten().for_each(strip);
    }
    let first = service.get("/v1/opportunities?limit=7").await;
    let mut paths = vec![
        format!("opportunities?limit=30&cursor={}", first["cursor"].as_str().unwrap()),
        "opportunities?format=brief&limit=1000&sort=score".to_string(),
        "opportunities?zip=10003&zip=10017".to_string(),
        "opportunities?bounds=47,-120,48,-110".to_string(),
        format!("opportunities/changes?cursor={cursor}"),
    ];
    for market in 0..MARKETS {
        let query = ["", "set_beds=2", "include=unknown"][market % 3];
        paths.push(format!("estimates/{market}-{}?{query}", id(home)));
    }
    let mut all = vec![first, service.get("/v1/comps/status").await["opportunities"].take()];
    for path in paths {
        all.push(http::get(&service.address, &format!("/v1/{path}"), &[]).await.unwrap().json());
    }
    all.iter_mut().for_each(strip);
    all
}

async fn logs(member: &Service, text: &str) {
    let has_logged = async || {
        let log = std::fs::read_to_string(member.process.log()).unwrap();
        log.contains(text).then_some(()).ok_or(log)
    };
    wait::until(text, TIMEOUT, has_logged).await.unwrap();
}

/// Waits until every market has two holders.
async fn balance(members: &[Service]) {
    let check = async || {
        let mut held = Vec::new();
        for member in members {
            member.settle().await;
            held.push(member.get("/v1/comps/status").await["held_markets"].as_u64().unwrap());
        }
        let is_even = held.iter().all(|held| *held as usize <= 2 * MARKETS / members.len() + 2);
        (is_even && held.iter().sum::<u64>() as usize == 2 * MARKETS)
            .then_some(())
            .ok_or(format!("{held:?}"))
    };
    wait::until("the markets are divided", TIMEOUT, check).await.unwrap();
    // A member may have received markets after it had settled, and must still fit them.
    for member in members {
        member.settle().await;
    }
}

/// Adds a sale to every market, and returns the number of fits of the busiest member on request.
async fn busiest(store: &Store, members: &[Service], sale: &[Value]) -> f64 {
    let refits = async || {
        balance(members).await;
        let mut counts = Vec::new();
        for member in members {
            let metrics = Scrape::of(&member.address).await.unwrap();
            counts.push(metrics.sum("platbook_comps_refits_total", ""));
        }
        counts
    };
    let before = refits().await;
    store.write(&everywhere(sale, MARKETS)).await;
    for member in members {
        member.fit().await;
    }
    refits().await.iter().zip(before).map(|(after, before)| after - before).fold(0.0, f64::max)
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "shown with --nocapture")]
async fn members_share_the_refits_and_agree_through_kills_and_a_split() {
    let store = Store::start().await;
    let sales = sales("98074");
    let homes = &sales[160..164];
    store.write(&everywhere(&sales[..150], MARKETS)).await;
    store.write(&offers(homes, 1.0, MARKETS)).await;
    let single = store.comps("single", "");
    let mut members = Vec::from(["a", "b"].map(|name| store.comps(name, GROUP)));
    let of_two = busiest(&store, &members, &sales[150..151]).await;
    members.extend(["c", "d"].map(|name| store.comps(name, GROUP)));
    let of_four = busiest(&store, &members, &sales[151..152]).await;
    println!("refits of the busiest member: {of_two} with two, {of_four} with four");
    assert!(0.0 < of_four && of_four <= 0.6 * of_two, "{of_two} and {of_four}");

    single.fit().await;
    let split = format!("cluster split 1 --router http://{}", store.cluster.router_address);
    run_program("platbook", store.dir.path(), &split).unwrap();
    for factor in [0.7, 0.75] {
        single.settle().await;
        let cursor = single.get("/v1/opportunities/changes").await["cursor"].take();
        store.write(&offers(homes, factor, MARKETS)).await;
        single.settle().await;
        balance(&members).await;
        let expected = responses(&single, &homes[0], cursor.as_str().unwrap()).await;
        assert!(expected[5]["total"].as_u64() > Some(5) && expected[6]["changes"][20].is_object());
        // A status adds up the other members' last reports, which are polled every second.
        for member in &members {
            let has_polled = async || {
                let status = member.get("/v1/comps/status").await;
                (status["opportunities"] == expected[1]).then_some(()).ok_or(status)
            };
            wait::until("the status counts every offer", TIMEOUT, has_polled).await.unwrap();
        }
        // The others answer at once, before the group has noticed the loss.
        members.pop().unwrap().process.kill().unwrap();
        for member in &members {
            let found = responses(member, &homes[0], cursor.as_str().unwrap()).await;
            found.iter().zip(&expected).for_each(|(found, expected)| assert_eq!(found, expected));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_shares_one_fit_and_a_sale_or_a_kill_causes_none() {
    let store = Store::start().await;
    let sales = sales("98074");
    let home = moved(&offer(&sales[400], 1.0), 0);
    store.write(&[everywhere(&sales[..399], 1), vec![home.clone()]].concat()).await;
    let mut first = store.comps("a", GROUP);
    first.settle().await;
    let twin = json!({"ListingKey": "twin", "ParcelNumber": "77"});
    store.write(&[moved(&with(&sales[400], twin), 0)]).await;
    first.settle().await;
    let grid = async |member: &Service| member.estimate(&home, "").await["comparables"].take();
    let expected = grid(&first).await;
    assert!(id(&expected[0]) == "0-twin" && metric(&first, "revalued_total").await == 1);

    first.process.kill().unwrap();
    first.process.start_again().unwrap();
    first.settle().await;
    let second = store.comps("b", GROUP);
    second.settle().await;
    let is_held = async || (metric(&second, "held_markets").await == 1).then_some(()).ok_or("no");
    wait::until("the second member holds the market", TIMEOUT, is_held).await.unwrap();
    for member in [&first, &second] {
        assert_eq!(
            (grid(member).await, metric(member, "refits_total").await),
            (expected.clone(), 0)
        );
    }

    // This member reports the market as pending until the other has taken its fit.
    second.fit().await;
    let fitted = grid(&second).await;
    assert!(fitted != expected && fitted == grid(&first).await);
    assert_eq!(metric(&first, "refits_total").await, 0);
}

async fn metric(member: &Service, name: &str) -> usize {
    Scrape::of(&member.address).await.unwrap().sum(&format!("platbook_comps_{name}"), "") as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn members_store_their_share_and_reload_a_market_whose_holders_have_died() {
    let store = Store::start().await;
    let sales = sales("98074");
    let home = with(&sales[160], json!({"Latitude": null, "Longitude": null}));
    // These cannot be valued, and the last one has no ZIP.
    let zip = |n: u32| (n < 49).then_some(20_000 + n);
    let rowless = (0..50).map(|n| json!({"ListingKey": format!("R{n}"), "Zip": zip(n), "Beds": 2}));
    let mut listings = everywhere(&sales[..150], MARKETS / 2);
    listings.extend(offers(&sales[160..164], 0.7, MARKETS / 2).into_iter().chain(rowless));
    store.write(&listings).await;
    let total = listings.len();
    let mut members = vec![store.comps("a", GROUP)];
    members[0].settle().await;
    let unlocated = with(&offer(&home, 1.0), json!({"PostalCode": "10003"})).to_string();
    let answers = async |member: &Service| {
        let list = member.get("/v1/opportunities?format=brief&limit=1000&sort=score").await;
        let posted = http::post(&member.address, "/v1/estimates", &[], unlocated.clone());
        let estimate = posted.await.unwrap().json()["estimate"].as_u64().unwrap();
        let mut revisions = Vec::new();
        for id in listings.iter().step_by(271).chain(listings.last()).map(id) {
            let found = member.get(&format!("/v1/comps/revisions/{id}")).await;
            revisions.push(found["revision"].to_string());
        }
        (list, estimate, revisions)
    };
    let expected = answers(&members[0]).await;
    assert!(expected.0["total"].as_u64() > Some(5), "{expected:?}");
    assert!(!expected.2.contains(&"null".to_string()), "{expected:?}");

    members.extend(["b", "c", "d"].map(|name| store.comps(name, GROUP)));
    for _ in 0..2 {
        let is_divided = async || {
            let mut stored = Vec::new();
            for member in &members {
                let status = member.get("/v1/comps/status").await;
                if status["listings"] != total || status["pending_markets"] != 0 {
                    return Err(status.to_string());
                }
                stored.push(metric(member, "stored_listings").await);
            }
            let is_shared = members.len() == 2 || stored.iter().all(|count| *count < total);
            let has_two_copies = stored.iter().sum::<usize>() == 2 * total;
            (is_shared && has_two_copies).then_some(()).ok_or(format!("{stored:?} of {total}"))
        };
        for member in &members {
            beside::ready(&member.address).await.unwrap();
        }
        wait::until("two members store each listing", TIMEOUT, is_divided).await.unwrap();
        for member in &members {
            assert_eq!(answers(member).await, expected);
        }
        let report =
            run(store.dir.path(), &format!("verify --comps http://{}", members[1].address));
        assert!(report.unwrap().contains(&format!(r#""listings":{total}"#)));
        // The first member to join has read its share, and no snapshot of the whole store.
        assert!(metric(&members[1], "loaded_total").await > 0);
        members.drain(2..).for_each(|mut member| member.process.kill().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_other_sales_answers_for_no_other() {
    let store = Store::start().await;
    std::fs::write(store.dir.path().join("extra.ndjson"), ndjson(&sales("98074"))).unwrap();
    let plain = store.comps("plain", GROUP);
    let _other = store.comps("other", &format!("{GROUP} --sales=DIR/extra.ndjson"));
    logs(&plain, "other --sales").await;
    assert_eq!(plain.get("/v1/comps/status").await["replicas"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_warns_if_it_has_the_name_of_another() {
    let store = Store::start().await;
    let first = store.comps("first", GROUP);
    first.settle().await;
    let (_, port) = first.address.rsplit_once(':').unwrap();
    logs(&store.comps("second", &GROUP.replace("PORT", port)), "its own --member").await;
    assert!(!std::fs::read_to_string(first.process.log()).unwrap().contains("its own --member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_keeps_the_zip_limit_of_its_caller() {
    let store = Store::start().await;
    let dir = store.dir.path();
    let sales = sales("98074");
    let homes = offers(&sales[160..161], 0.7, 6);
    store.write(&[everywhere(&sales[..150], 6), homes.clone()].concat()).await;
    let certs = |words: &str| run_program("platbook", dir, &format!("certs {words}")).unwrap();
    certs("init ca");
    certs("issue client comps --ca ca --out tls --allow read,follow");
    std::fs::write(dir.join("token"), certs("token partner --ca ca --allow read")).unwrap();
    std::fs::write(dir.join("access"), r#"issuers.platbook.subjects.partner.zips = ["1"]"#)
        .unwrap();
    let flags = GROUP.replace("http:", "https:") + " --tls=DIR/tls --access=DIR/access";
    let members = ["a", "b", "c"].map(|name| store.comps(name, &flags));
    beside::ready(&members[0].address).await.unwrap();
    let is_divided = async || {
        let status = members[0].get("/v1/comps/status").await;
        (status["markets"] == 6 && status["held_markets"] != 6).then_some(()).ok_or(status)
    };
    wait::until("another member has a market", TIMEOUT, is_divided).await.unwrap();
    for home in &homes {
        let words = format!("estimate {} --comps https://{}", id(home), members[0].address);
        let shown = |flags| run(dir, &format!("{words} {flags}")).unwrap().contains(r#""zip":"2"#);
        assert_eq!(["--tls tls", "--tls ca --bearer-file token"].map(shown), [true, false]);
    }
}

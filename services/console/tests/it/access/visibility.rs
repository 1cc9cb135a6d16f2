//! The console's responses respect ZIP limits, display flags and account ownership.

use platbook_chaos_tests::wait;
use serde_json::{Value, json};

use crate::access::site::{Site, TIMEOUT, User, read_until};

const HIDDEN: &str = "InternetEntireListingDisplayYN";

struct Fixture {
    site: Site,
    back_end: User,
    ada: User,
    /// Limited to ZIPs that start with 981. The access file grants it `account`.
    partner: User,
}

impl Fixture {
    /// Writes a listing in which the given display flags are false.
    async fn put(&self, id: &str, zip: &str, price: u64, flags: &[&str]) {
        let mut listing = json!({
            "ListingKey": id, "PostalCode": zip, "ListPrice": price, "City": format!("Town{zip}"),
            "StreetName": format!("Street{price}"), "Latitude": 47.6, "Longitude": -122.3,
            "ListAgentEmail": "agent@example.com",
            "PrivateRemarks": "lockbox", "Media": [{"MediaURL": "https://img.example/1.jpg"}],
        });
        flags.iter().for_each(|flag| listing[*flag] = false.into());
        self.write("PUT", id, &listing.to_string()).await;
    }

    async fn write(&self, method: &str, id: &str, body: &str) {
        let url = format!("{}/v1/listings/{id}", self.site.url("router"));
        let (status, body) = self.back_end.call(method, &url, body).await;
        assert!(status < 300, "{body}");
    }

    fn url(&self, path: &str) -> String {
        format!("{}/api/{path}", self.site.url("console"))
    }

    async fn get(&self, user: &User, path: &str) -> Value {
        let (status, body) = user.call("GET", &self.url(path), "").await;
        assert_eq!(status, 200, "{path}: {body}");
        assert!(!body.contains("lockbox") && !body.contains("Street4"), "{path}: {body}");
        assert!(!body.contains("img.example"), "a photo without --pictures in {path}: {body}");
        serde_json::from_str(&body).expect("JSON")
    }

    async fn start() -> Fixture {
        let site = Site::with_store().await;
        let mut fixture = Fixture {
            back_end: site.token("app", "read,write,users"),
            ada: site.token("ada", "browse,account"),
            partner: site.token("partner", "browse"),
            site,
        };
        let export =
            format!("warehouse --warehouse tables --until-now {}", fixture.site.client_flags());
        fixture.put("inside", "98103", 1, &[]).await;
        fixture.site.run(&export);
        fixture.put("outside", "10001", 2, &[]).await;
        fixture.put("hidden", "98103", 3, &[]).await;
        fixture.put("no-address", "98103", 4, &["InternetAddressDisplayYN"]).await;
        fixture.put("--moved", "10001", 5, &[]).await;
        fixture.put("--moved", "98115", 6, &["MlgCanView"]).await;
        fixture.put("--moved", "98115", 7, &[]).await;
        fixture.put("sold", "10001", 8, &[]).await;
        fixture.write("DELETE", "sold", "").await;
        fixture.put("withdrawn", "98103", 9, &[]).await;
        fixture.put("withdrawn", "98103", 9, &[HIDDEN]).await;
        fixture.write("DELETE", "withdrawn", "").await;
        fixture.site.run(&export);
        // The warehouse loses its position, and so has a gap.
        let flags = fixture.site.client_flags();
        let group: Value = fixture.site.run(&format!("group list {flags}")).parse().expect("JSON");
        fixture.put("sold", "10001", 8, &[]).await;
        fixture.write("DELETE", "sold", "").await;
        fixture
            .site
            .run(&format!("group delete {} {flags}", group["name"].as_str().expect("a name")));
        fixture.site.run(&export);
        // The warehouse does not have this change.
        fixture.put("hidden", "98103", 3, &[HIDDEN]).await;
        fixture.site.start_web_services("--warehouse tables --disclaimer Unverified").await;
        fixture
    }

    async fn check_reads(&self) {
        let Fixture { ada, partner, .. } = self;
        assert_eq!(self.get(ada, "about").await["disclaimer"], "Unverified");
        assert_eq!(self.get(ada, "search").await["total"], 4);
        let page = self.get(partner, "search?sort=price&facets=true").await;
        assert_eq!(column(&page["hits"], "id"), json!(["inside", "no-address", "--moved"]));
        // Only a whole number is a ZIP. The page's time can contain the same digits.
        let has_zip = page.to_string().split(|c: char| !c.is_ascii_digit()).any(|n| n == "10001");
        assert!(page["total"] == 3 && !has_zip, "{page}");
        let page = self.get(partner, "zips/98103").await;
        assert_eq!(column(&page["hits"], "id"), json!(["inside", "no-address"]));
        let page = self.get(partner, "listings?ids=inside,outside,hidden,no-address").await;
        assert_eq!(column(&page["listings"], "id"), json!(["inside", null, null, "no-address"]));
        let map = "clusters?bounds=47,-123,48,-122&zoom=8";
        for (user, count) in [(ada, 3), (partner, 2)] {
            assert_eq!(column(&self.get(user, map).await["clusters"], "listings"), json!([count]));
        }
        for (user, typed, expected) in [
            (ada, "town1", json!(["Town10001"])),
            (ada, "street3", json!([])),
            (ada, "street4", json!([])),
            (partner, "town1", json!([])),
            (partner, "100", json!([])),
            (partner, "9810", json!(["98103"])),
        ] {
            let page = self.get(user, &format!("suggest?q={typed}")).await;
            assert_eq!(column(&page["suggestions"], "text"), expected, "{typed}");
        }
        let map = format!("{map}&zip=10001");
        for path in ["search?zip=98103&%7Aip=10001", "zips/10001", "live?zip=10001", &map] {
            assert_eq!(partner.open("GET", &self.url(path), "").await.status(), 403, "{path}");
        }
    }

    async fn check_derived_views(&self) {
        let partner = &self.partner;
        assert_eq!(self.get(partner, "markets/98103").await["total"], 2);
        assert_eq!(self.get(partner, "search?q=10001").await["total"], 0);
        for (user, email) in [(partner, json!(null)), (&self.back_end, json!("agent@example.com"))]
        {
            assert_eq!(self.get(user, "timeline/inside").await["contact"]["email"], email);
        }
        assert_eq!(self.get(partner, "timeline/outside").await["events"], json!([]));
        let prices = column(&self.get(partner, "timeline/--moved").await["events"], "price");
        assert_eq!(column(&prices, "amount"), json!([7]));
        let places = self.get(partner, "places?bounds=47,-123,48,-122&zoom=12").await;
        assert_eq!(places, json!({"labels": [], "homes": []}));
        for path in ["markets/10001", "trends/10001", "reductions/10001", "opportunities?zip=10001"]
        {
            assert_eq!(partner.open("GET", &self.url(path), "").await.status(), 403, "{path}");
        }
        let body = r#"{"email":"user@example.com","zip":"98103","events":["opportunity"]}"#;
        assert_eq!(partner.call("PUT", &self.url("account/searches/a"), body).await.0, 403);
    }

    async fn check_history(&self) {
        for (user, id, expected) in [
            (&self.ada, "--moved", &[5.0, 7.0][..]),
            (&self.ada, "sold", &[]),
            (&self.ada, "hidden", &[]),
            (&self.ada, "withdrawn", &[]),
            (&self.partner, "--moved", &[7.0]),
            (&self.partner, "outside", &[]),
            (&self.partner, "sold", &[]),
        ] {
            let rows = self.get(user, &format!("history/{id}")).await;
            let prices: Vec<f64> =
                serde_json::from_value(column(&rows, "list_price")).expect("numbers");
            assert_eq!(prices, expected, "{id}");
        }
    }

    async fn check_gaps(&self) {
        for path in ["trends/10001", "reductions/10001", "timeline/outside", "history/outside"] {
            let page = self.get(&self.ada, path).await;
            let gap = &page.get(0).unwrap_or(&page)["gaps"][0];
            let times = gap["from"].as_u64().zip(gap["until"].as_u64());
            assert!(times.is_some_and(|(from, until)| from < until), "{path}: {page}");
        }
    }

    async fn check_accounts(&self) {
        let Fixture { ada, partner, back_end, .. } = self;
        assert_eq!(self.get(ada, "about").await["user"], "ada");
        assert_eq!(self.get(back_end, "about").await["user"], "console");
        for (user, method, path, zip, expected) in [
            (ada, "PUT", "users/%61da/searches/home", json!("10001"), 200),
            (ada, "PUT", "users/console/searches/home", json!("10001"), 403),
            (ada, "PUT", "users/ada/searches/..%2F..%2Fbob", json!("10001"), 404),
            (partner, "PUT", "users/partner/searches/home", json!([98103]), 200),
            (partner, "PUT", "users/partner/searches/home", json!(["98103", "10001"]), 403),
            (partner, "PUT", "users/partner/searches/home", json!([]), 403),
            (partner, "POST", "searches/preview", json!("10001"), 403),
        ] {
            let body = json!({"email": "user@example.com", "zip": zip}).to_string();
            let (status, body) =
                user.call(method, &self.url(&format!("alerts/{path}")), &body).await;
            assert_eq!(status, expected, "{path} with {zip}: {body}");
        }
        let page = self.get(ada, "alerts/users/ada/searches").await;
        assert_eq!(column(&page["searches"], "name"), json!(["home"]));
    }

    async fn check_shares(&self) {
        let Fixture { ada, partner, back_end, .. } = self;
        let shared = json!({"listing": "outside", "edits": "repairs=5"});
        let (status, link) =
            ada.call("POST", &self.url("account/shares"), &shared.to_string()).await;
        assert_eq!(status, 200, "{link}");
        let link: Value = serde_json::from_str(&link).expect("JSON");
        let path = format!("shares/{}", link["token"].as_str().expect("a token"));
        assert_eq!(self.get(back_end, &path).await, shared);
        assert_eq!(partner.call("GET", &self.url(&path), "").await.0, 404);
        let key_holder = self.url("alerts/users/platbook:link-keys");
        assert_eq!(back_end.call("DELETE", &key_holder, "").await.0, 404);
        assert_eq!(ada.call("DELETE", &self.url("account"), "").await.0, 204);
        assert_eq!(back_end.call("GET", &self.url(&path), "").await.0, 404);
    }

    async fn check_emails(&self) {
        for zip in ["98115", "10001"] {
            let url = self.url(&format!("alerts/users/partner/searches/{zip}"));
            let body = json!({"email": format!("{zip}@example.com"), "zip": zip}).to_string();
            assert_eq!(self.back_end.call("PUT", &url, &body).await.0, 200);
        }
        let path = "alerts/users/partner/mails";
        let markers = ["98115@", "10001@", "/c/"];
        let logged = wait::until("both confirmations are logged", TIMEOUT, async || {
            let log = self.get(&self.back_end, path).await.to_string();
            if markers.iter().all(|marker| log.contains(marker)) { Ok(()) } else { Err(log) }
        });
        logged.await.expect("a back end sees every email");
        let log = self.get(&self.partner, path).await.to_string();
        assert_eq!(markers.map(|marker| log.contains(marker)), [true, false, false], "{log}");
    }

    async fn check_live(&self) {
        let url = self.url("live?zip=98103&id=outside");
        let mut limited = self.partner.open("GET", &url, "").await.into_body();
        let mut unlimited = self.ada.open("GET", &url, "").await.into_body();
        self.put("outside", "10001", 20, &[]).await;
        read_until(&mut unlimited, Some("outside")).await;
        self.put("hidden", "98103", 30, &[HIDDEN]).await;
        let mut events = read_until(&mut limited, Some("everything")).await;
        self.put("inside", "98103", 10, &[]).await;
        events += &read_until(&mut limited, Some("inside")).await;
        self.site.write_access_file("partner");
        // Revocation ends the stream.
        events += &read_until(&mut limited, None).await;
        assert!(!events.contains("outside") && !events.contains("hidden"), "{events}");
    }
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("an array").iter().map(|row| row[name].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_see_only_public_listings_in_their_zips_and_their_own_searches() {
    let fixture = Fixture::start().await;
    fixture.check_reads().await;
    fixture.check_derived_views().await;
    fixture.check_history().await;
    fixture.check_gaps().await;
    fixture.check_accounts().await;
    fixture.check_emails().await;
    fixture.check_shares().await;
    fixture.check_live().await;
}

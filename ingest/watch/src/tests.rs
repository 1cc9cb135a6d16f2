//! Sends generated feeds through the pure modules.

use platbook_protocol::TimeMs;
use platbook_protocol::checkpoint::CHECKPOINT_BYTES_MAX;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::check::Check;
use crate::replica::Replica;
use crate::sample::{Effect, Sample};
use crate::shape::{ORIGINS_MAX, Shape};
use crate::stored::{Stored, WatchError};

/// The first of June 2025.
const NOW: TimeMs = TimeMs(1_748_736_000_000);

/// Returns a sound listing, with the fields of `changes` replaced.
fn home(number: usize, changes: &Value) -> Value {
    let mut home = json!({
        "ListingKey": format!("L{number}"), "PostalCode": (97_001 + number % 9).to_string(),
        "OriginatingSystemName": "Metro", "StandardStatus": "Active", "PropertyType": "Residential",
        "ListPrice": 400_000, "Latitude": 40.7, "Longitude": -74.1, "MlgCanUse": ["IDX"],
        "InternetEntireListingDisplayYN": true, "InternetAddressDisplayYN": true,
    });
    home.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    home
}

fn sample(listing: &Value) -> Sample {
    let id = listing["ListingKey"].as_str().unwrap();
    Sample::read(id, listing.to_string().as_bytes(), Effect::Changed, NOW).unwrap()
}

/// Sends listings, and returns the checks that have a finding afterwards.
fn send(replica: &mut Replica, count: usize, changes: &Value) -> Vec<Check> {
    for _ in 0..count {
        replica.add(sample(&home(replica.added as usize, changes)));
    }
    replica.shape.findings().iter().map(|finding| finding.check).collect()
}

fn sound(replica: &mut Replica, count: usize) -> Vec<Check> {
    send(replica, count, &json!({}))
}

fn established() -> Replica {
    let mut replica = Replica::default();
    assert_eq!(sound(&mut replica, 100), []);
    replica
}

fn without_price() -> Value {
    json!({"ListPrice": null})
}

#[test]
fn each_change_is_reported_after_30_listings_until_the_feed_recovers() {
    let mut replica = established();
    for (changes, check) in [
        (json!({"ListPrice": null, "Pricing": {"List": 400_000}}), Check::Price),
        (json!({"ListPrice": 0}), Check::Price),
        (json!({"ListPrice": "ask"}), Check::Price),
        (json!({"ListPrice": null, "OriginatingSystemName": null}), Check::Price),
        (json!({"ListPrice": 400}), Check::Scale),
        (json!({"ListPrice": 40_000_000}), Check::Scale),
        (json!({"StandardStatus": "1_0"}), Check::Status),
        (json!({"StandardStatus": "1_0"}), Check::Status),
        (json!({"StandardStatus": 3}), Check::Status),
        (json!({"StandardStatus": null}), Check::Status),
        (json!({"Latitude": 0, "Longitude": 0}), Check::Position),
        (json!({"Latitude": 40_700_000}), Check::Position),
        (json!({"Latitude": -74.1, "Longitude": 40.7}), Check::Region),
        (json!({"Longitude": 74.1}), Check::Region),
        (json!({"InternetEntireListingDisplayYN": null}), Check::ListingFlag),
        (json!({"InternetAddressDisplayYN": null}), Check::AddressFlag),
        (json!({"MlgCanUse": null}), Check::LicenceFlag),
        (json!({"InternetEntireListingDisplayYN": "7_1"}), Check::ReadableFlags),
    ] {
        assert_eq!(send(&mut replica, 29, &changes), [], "{changes}");
        assert_eq!(send(&mut replica, 1, &changes), [check], "{changes}");
        assert_eq!(sound(&mut replica, 20), [check], "{changes}");
        assert_eq!(sound(&mut replica, 12), [], "{changes}");
    }
}

#[test]
fn rents_and_recent_closing_prices_are_watched_too() {
    let rental = |rent| json!({"PropertyType": "Residential Lease", "ListPrice": rent});
    let sale =
        |price| json!({"StandardStatus": "Closed", "CloseDate": "2025-05-20", "ClosePrice": price});
    for (before, after, check) in
        [(rental(2_000), rental(200_000), Check::Scale), (sale(400_000), sale(0), Check::Price)]
    {
        let mut replica = established();
        assert_eq!(send(&mut replica, 40, &before), []);
        assert_eq!(send(&mut replica, 40, &after), [check]);
    }
}

#[test]
fn a_change_in_half_of_the_listings_or_in_one_small_system_is_reported() {
    for (origin, others) in [("Metro", 1), ("Rural", 9)] {
        let mut replica = established();
        send(&mut replica, 40, &json!({"OriginatingSystemName": origin}));
        for _ in 0..40 {
            send(&mut replica, 1, &json!({"OriginatingSystemName": origin, "ListPrice": null}));
            sound(&mut replica, others);
        }
        assert_eq!(sound(&mut replica, 0), [Check::Price], "{origin}");
    }
}

#[test]
fn a_finding_does_not_fade_but_can_be_accepted() {
    let mut replica = established();
    let thousands = json!({"ListPrice": 400});
    send(&mut replica, 40, &thousands);
    let broken = sample(&home(7, &thousands));
    for effect in [Effect::Changed, Effect::Unchanged] {
        (0..10_000).for_each(|_| replica.shape.add(&Sample { effect, ..broken.clone() }));
    }
    assert_eq!(
        replica.shape.accept()[0].to_string(),
        "0 of the last 32 homes for sale from metro have a price of the usual scale, down from \
         100%; see listing L7"
    );
    assert_eq!(send(&mut replica, 100, &thousands), []);
    assert_eq!(send(&mut replica, 30, &without_price()), [Check::Price]);
}

#[test]
fn runs_of_unusual_listings_are_not_reported() {
    for changes in [
        json!({"PropertyType": "Residential Lease", "ListPrice": 1_800, "MlgCanUse": null}),
        json!({"PropertyType": "Land", "ListPrice": 4_000, "Latitude": null}),
        json!({"PropertyType": "Commercial Sale", "ListPrice": null}),
        json!({"StandardStatus": "Coming Soon", "ListPrice": null}),
        json!({"StandardStatus": "Expired", "ListPrice": null, "Latitude": null}),
        json!({"StandardStatus": null, "CloseDate": "1971-03-01", "ClosePrice": 9_000}),
        json!({"InternetEntireListingDisplayYN": false, "ListPrice": null}),
        json!({"InternetAddressDisplayYN": false, "Latitude": null}),
        json!({"PostalCode": "97001", "Latitude": null}),
        json!({"PostalCode": "97002", "ListPrice": 25_000_000}),
        json!({"OriginatingSystemName": "Rural", "Latitude": null, "MlgCanUse": null}),
        json!({"ListingKey": "edited all day", "ListPrice": null}),
    ] {
        let mut replica = established();
        assert_eq!(send(&mut replica, 200, &changes), [], "{changes}");
        assert_eq!(sound(&mut replica, 50), [], "{changes}");
    }
}

#[test]
fn opt_outs_and_rare_codes_are_reported_once_they_are_the_rule() {
    for (changes, check) in [
        (json!({"InternetEntireListingDisplayYN": false}), Check::Public),
        (json!({"StandardStatus": "Z9"}), Check::Status),
    ] {
        let mut replica = established();
        send(&mut replica, 1, &changes);
        sound(&mut replica, 50);
        assert_eq!(send(&mut replica, 490, &changes), []);
        assert_eq!(send(&mut replica, 50, &changes), [check]);
    }
}

/// Returns a listing of an untidy market, in which values depend on the ZIP, type and status.
fn untidy(number: usize, random: &mut StdRng) -> Value {
    let zip = random.random_range(0..20);
    let types = [("Residential Lease", 2e3), ("Land", 3e4), ("Residential", 3e5)];
    let (kind, level) = types[random.random_range(0..6_usize).min(2)];
    let price = level * 10_f64.powf(f64::from(zip - 10) / 15.0 + random.random_range(-0.4..0.4));
    let status = ["Closed", "Expired", "Pending", "Active"][random.random_range(0..6_usize).min(3)];
    let year = if status == "Closed" { random.random_range(2015..=2025) } else { 2025 };
    let is_located = zip % 10 != 7 && year > 2020 && random.random_bool(0.9);
    let changes = json!({
        "PostalCode": (97_001 + zip).to_string(), "PropertyType": kind,
        "StandardStatus": if random.random_bool(0.02) { "Z9" } else { status },
        "ListPrice": random.random_bool(0.97).then_some(price as u64),
        "CloseDate": (status == "Closed").then(|| format!("{year}-05-01")),
        "Latitude": is_located.then_some(40.7),
        "InternetEntireListingDisplayYN": random.random_bool(0.95),
    });
    home(number, &changes)
}

#[test]
fn ordinary_days_and_sorted_reloads_are_never_reported() {
    for seed in 0..3 {
        let mut random = StdRng::seed_from_u64(seed);
        let listings = (0..3_000).map(|number| untidy(number, &mut random));
        let mut market: Vec<_> = listings.map(|listing| (sample(&listing), listing)).collect();
        let mut shape = Shape::default();
        // Most of these reloads change every listing, as when the provider adds a field.
        let orders = ["", "PostalCode", "StandardStatus", "PropertyType", "CloseDate", ""];
        let changed = orders.map(|field| (field, Effect::Changed));
        for (field, effect) in changed.into_iter().chain([("ListPrice", Effect::Unchanged)]) {
            market.shuffle(&mut random);
            market.sort_by_cached_key(|(_, listing)| listing[field].to_string());
            for (sample, _) in &market {
                shape.add(&Sample { effect, ..sample.clone() });
                let findings = shape.findings();
                assert!(findings.is_empty(), "seed {seed}, by {field:?}: {}", findings[0]);
            }
        }
    }
}

/// Returns whether the replica wrote.
fn synchronize(replica: &mut Replica, store: &mut Option<Shape>) -> bool {
    let Some(draft) = replica.rebase(store.clone()) else { return false };
    *store = Some(draft.shape.clone());
    replica.on_saved(draft);
    true
}

#[test]
fn processes_share_their_samples_findings_and_acceptance() {
    let mut store = None;
    let mut first = established();
    let mut second = Replica::default();
    for replica in [&mut first, &mut second] {
        assert_eq!(send(replica, 20, &without_price()), []);
        assert!(synchronize(replica, &mut store));
    }
    assert!(!synchronize(&mut first, &mut store), "an idle process writes nothing");
    assert_eq!(send(&mut first, 50, &without_price()), [Check::Price]);
    store.as_mut().unwrap().accept();
    for replica in [&mut first, &mut second] {
        synchronize(replica, &mut store);
        assert_eq!(send(replica, 50, &without_price()), []);
    }
}

#[test]
fn a_shape_in_which_everything_is_broken_fits_into_a_checkpoint() {
    let mut shape = Shape::default();
    for origin in 0..2 * ORIGINS_MAX {
        for kind in ["Residential", "Residential Lease", "Land", "Commercial Sale"] {
            let changes = json!({
                "OriginatingSystemName": format!("{origin:x<300}"), "PropertyType": kind,
                "ListingKey": "k".repeat(255),
            });
            let mut sample = sample(&home(0, &changes));
            for number in 0..80 {
                sample.place = 60_000 + number;
                sample.results.iter_mut().for_each(|(_, passes)| *passes = number < 40);
                shape.add(&sample);
            }
        }
    }
    assert_eq!(shape.findings().len(), ORIGINS_MAX * 4 * 7 + 4);
    let bytes = serde_json::to_vec(&shape).unwrap().len();
    assert!(bytes < CHECKPOINT_BYTES_MAX * 7 / 8, "{bytes}");
}

#[test]
fn format_1_is_stable_and_a_later_one_is_refused() {
    let golden = include_str!("../tests/shape-1.json").trim_end();
    let decode = |text: &str| serde_json::from_str::<Stored<Box<RawValue>>>(text).unwrap().decode();
    let mut replica = established();
    send(&mut replica, 1, &json!({"StandardStatus": "Z9"}));
    send(&mut replica, 40, &without_price());
    send(&mut replica, 1, &json!({"StandardStatus": "Z8"}));
    assert_eq!(serde_json::to_string(&Stored::new("pull-metro", &replica.shape)).unwrap(), golden);
    assert_eq!(decode(golden).unwrap(), replica.shape);
    let later = decode(r#"{"format":2,"source":"x","shape":[]}"#);
    assert!(matches!(later, Err(WatchError::Format(2))));
}

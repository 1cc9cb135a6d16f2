//! Seeded property tests.

use platbook_parser::Parsed;
use platbook_protocol::summary::Summary;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::warned;
use crate::spellings::Sample;
use crate::{Feature, Field, PropertyType, Status, Visibility, read};

#[test]
fn every_spelling_has_the_same_values() {
    for seed in 0..2_000 {
        let mut sample = Sample::new(seed / 20);
        sample.is_public = seed % 5 != 0;
        sample.shows_address = sample.is_public && seed % 3 != 0;
        let body = sample.spell("a", "97031", seed);
        let listing = read(body.as_bytes());
        let closing = (sample.status == Status::Closed).then_some(&sample);
        assert_eq!(listing.close_price(), closing.map(|sale| sale.close_price), "{body}");
        assert_eq!(listing.closed_on(), closing.map(|sale| sale.closed_on), "{body}");
        let found = Sample {
            status: listing.status().expect(&body),
            market: listing.market(),
            list_price: listing.list_price().expect(&body),
            listed_on: listing.listed_on().expect(&body),
            beds: listing.beds().expect(&body),
            baths: listing.baths().expect(&body),
            living_area: listing.living_area().expect(&body),
            lot_square_feet: listing.lot_square_feet().expect(&body),
            year_built: listing.year_built().expect(&body),
            coordinates: listing.coordinates().expect(&body),
            is_waterfront: listing.has(Feature::Waterfront).expect(&body),
            is_public: listing.is_public(),
            shows_address: listing.visibility() == Visibility::Public,
            ..sample
        };
        assert_eq!(found, sample, "{body}");
        let address = format!("{} SW Tamarack Ave #4B, Exampleton, OR 97031", sample.house_number);
        assert_eq!(listing.address().to_string(), address, "{body}");
        assert_eq!(listing.words(Field::Heating), ["Forced Air", "Heat Pump"]);
        assert!(warned(&listing).is_empty(), "{body}");
    }
}

#[test]
fn the_stored_summary_agrees_with_the_model() {
    let parser = crate::parser();
    for seed in 0..1_000 {
        let body = Sample::new(seed).spell("a", "97031", seed);
        let listing = read(body.as_bytes());
        for message in [body.clone(), format!(r#"{{"op":"upsert","Beds":9,"listing":{body}}}"#)] {
            let Ok(Parsed::Upsert(upsert)) = parser.message(message.as_bytes()) else {
                panic!("rejected: {message}")
            };
            let stored = Summary::decode(&upsert.summary).unwrap();
            let kind = stored.property_type.and_then(PropertyType::parse);
            let stored = Summary { property_type: kind.map(PropertyType::name), ..stored };
            assert_eq!(stored, listing.summary(), "{body}");
            assert_eq!((&*upsert.body, upsert.zip), (body.as_bytes(), listing.zip()));
        }
    }
}

fn call_everything(body: &[u8]) {
    let listing = read(body);
    listing.public_json();
    listing.summary().encode();
    listing.address();
    listing.status_on();
    listing.listed_at();
    listing.price().and_then(|price| price.monthly());
    listing.for_each_public_text(|_, _| {});
    warned(&listing);
}

#[test]
fn arbitrary_values_never_panic() {
    let pieces = "0~1~12~2024~99999999999999999~1e308~-~+~.~,~/~:~ ~T~$~€~é~½~🏠~#~Apt~May~K~\
                  /mo~_~'~\"~\\~[~]~{~}~Sold~withdrawn~OR~http~/Date(~)/~2024-05-06~PM~No ";
    let pieces: Vec<&str> = pieces.split('~').collect();
    let mut rng = StdRng::seed_from_u64(1);
    for round in 0..2_000 {
        let mut body = json!({"InternetAddressDisplayYN": round % 2 == 0});
        for field in Field::ALL.iter().filter(|field| field.kind() != crate::Kind::Permission) {
            let length = rng.random_range(0..7);
            let text: String =
                (0..length).map(|_| pieces[rng.random_range(0..pieces.len())]).collect();
            match rng.random_range(0..8) {
                0 => body[field.name()] = json!([text]),
                1 => body[text] = json!(1),
                2..5 => body[field.name()] = json!(text),
                _ => {}
            }
        }
        call_everything(body.to_string().as_bytes());
    }
}

#[test]
fn corrupt_bodies_never_panic_and_truncated_ones_are_hidden() {
    let mut rng = StdRng::seed_from_u64(2);
    for seed in 0..3_000 {
        let mut body = Sample::new(seed).spell("é", "97031", seed).into_bytes();
        assert!(!read(&body[..rng.random_range(0..body.len())]).is_public(), "seed {seed}");
        for _ in 0..3 {
            let at = rng.random_range(0..body.len());
            let piece =
                ["\\", "\"", "{", "]", "é", "\\é", "\\ud800", "\n", ""][rng.random_range(0..9)];
            body.splice(at..=at, piece.bytes());
        }
        call_everything(&body);
    }
    call_everything(
        format!("{{\"Media\":{}{}}}", "[".repeat(99_999), "]".repeat(99_999)).as_bytes(),
    );
}

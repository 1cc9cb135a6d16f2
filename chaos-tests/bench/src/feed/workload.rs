//! The listings of the feed benchmark. Each is a function of its number and version, so that any
//! amount of traffic can be generated with constant memory and little CPU time.
//!
//! Real records repeat most field values, such as offices, schools and enumerations. Templates
//! therefore take most values from a few exemplars. The share is calibrated so that frames are
//! about a fifth of the raw size, as measured on 500 MLS Grid records with photos.

use std::io::Write;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use crate::bodies::Bodies;
use crate::drive::Listing;

/// Number of distinct bodies. Their total size far exceeds that of a compression dictionary.
const TEMPLATES: usize = 2_003;
const EXEMPLARS: usize = 4;
/// The share of fields whose value comes from an exemplar.
const REPEATED: f64 = 0.7;
/// The first listings fill this many large ZIPs.
pub(super) const LARGE_ZIPS: usize = 4;
pub(super) const LARGE_ZIP_LISTINGS_MAX: usize = 5_000;
const OTHER_ZIPS: usize = 2_000;
/// The modification time of version 0, in seconds since 1970.
const MODIFIED_FROM: u64 = 1_760_000_000;
/// A prime, so that its multiples visit each of any smaller number of listings once.
const STRIDE: usize = 2_654_435_761;
/// With skewed updates, one listing in this many gets all but one update in this many.
const SKEW: usize = 10;
const OWN_FIELDS: [&str; 4] = ["ListingKey", "PostalCode", "ModificationTimestamp", "ListPrice"];

/// The kind of traffic in a phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Traffic {
    /// New versions of random listings.
    Updates,
    /// A new version of every listing, in a scattered order. No message can overtake another for
    /// the same listing, so the number of changes does not depend on timing.
    DistinctUpdates,
    /// New versions, of which nine in ten are of a tenth of the listings. Each group is visited
    /// like those of `DistinctUpdates`.
    SkewedUpdates,
    /// All listings in order, of which this share has changed.
    Reload(f64),
}

impl Traffic {
    /// Returns a number of consecutive messages that are certain to be of different listings.
    pub(super) fn distinct_messages(self, listings: usize) -> usize {
        match self {
            Traffic::Updates => 1,
            Traffic::DistinctUpdates | Traffic::Reload(_) => listings,
            Traffic::SkewedUpdates => listings.div_ceil(SKEW),
        }
    }
}

/// The state of the provider.
#[derive(Debug)]
pub(super) struct Workload {
    /// The remaining fields and the closing brace of each body, escaped for a JSON string.
    templates: Vec<String>,
    versions: Vec<u32>,
    /// The next listing of a reload.
    cursor: usize,
    /// The number of skewed updates so far.
    skewed: usize,
    random: StdRng,
    large_zips: usize,
}

impl Workload {
    pub(super) fn try_new(seed: u64, listings: usize, bytes: usize) -> anyhow::Result<Workload> {
        let (mut bodies, mut random) = (Bodies::try_new(seed, bytes)?, StdRng::seed_from_u64(seed));
        let mut fields = |number| {
            let body = bodies.one(number, "00000").body;
            serde_json::from_slice::<Map<String, Value>>(&body).context("parsing a listing")
        };
        let exemplars = (0..EXEMPLARS).map(&mut fields).collect::<Result<Vec<_>, _>>()?;
        let mut templates = Vec::new();
        for number in 0..TEMPLATES.min(listings) {
            let mut template = fields(number)?;
            let exemplar = &exemplars[random.random_range(0..EXEMPLARS)];
            template.retain(|name, _| !OWN_FIELDS.contains(&name.as_str()));
            for (name, value) in &mut template {
                match (name.as_str(), exemplar.get(name)) {
                    ("Media", _) => describe_photos(value),
                    ("PublicRemarks", _) | (_, None) => {}
                    (_, Some(common)) if random.random_bool(REPEATED) => *value = common.clone(),
                    (_, Some(_)) => {}
                }
            }
            let escaped = serde_json::to_string(&Value::Object(template).to_string())?;
            templates.push(escaped[2..escaped.len() - 1].to_string());
        }
        Ok(Workload {
            templates,
            versions: vec![0; listings],
            cursor: 0,
            skewed: 0,
            random,
            large_zips: LARGE_ZIPS,
        })
    }

    /// Returns a new provider with the same templates, which are slow to generate. It has no large
    /// ZIPs, because they would put all changes of a small store into four shards.
    pub(super) fn restarted(&self, seed: u64, listings: usize) -> Workload {
        let templates = self.templates.clone();
        let random = StdRng::seed_from_u64(seed);
        let versions = vec![0; listings];
        Workload { templates, versions, cursor: 0, skewed: 0, random, large_zips: 0 }
    }

    /// Returns the number of new versions so far.
    pub(super) fn changes(&self) -> u64 {
        self.versions.iter().copied().map(u64::from).sum()
    }

    pub(super) fn listings(&self) -> usize {
        self.versions.len()
    }

    /// Returns the number of listings in each large ZIP.
    pub(super) fn large_zip_listings(&self) -> usize {
        (self.listings() / LARGE_ZIPS).clamp(1, LARGE_ZIP_LISTINGS_MAX)
    }

    pub(super) fn zip(&self, number: usize) -> usize {
        match number / self.large_zip_listings() {
            large if large < self.large_zips => large_zip(large),
            _ => 10_000 + number % OTHER_ZIPS * 37,
        }
    }

    /// Appends the next message of `traffic`, escaped for a JSON string.
    pub(super) fn write_next(&mut self, traffic: Traffic, out: &mut Vec<u8>) {
        let (number, is_changed) = match traffic {
            Traffic::Updates => (self.random.random_range(0..self.listings()), true),
            Traffic::DistinctUpdates => {
                self.cursor = (self.cursor + STRIDE) % self.listings();
                (self.cursor, true)
            }
            Traffic::SkewedUpdates => (self.next_skewed(), true),
            Traffic::Reload(changed) => {
                let next = (self.cursor + 1) % self.listings();
                (std::mem::replace(&mut self.cursor, next), self.random.random_bool(changed))
            }
        };
        self.write(number, is_changed, out);
    }

    /// Returns the listing of the next skewed update. The popular ones are the multiples of
    /// [`SKEW`], so that they are spread over all ZIPs.
    fn next_skewed(&mut self) -> usize {
        let popular = self.listings().div_ceil(SKEW);
        let (round, place) = (self.skewed / SKEW, self.skewed % SKEW);
        self.skewed += 1;
        let scattered = |visit: usize, count: usize| visit % count * STRIDE % count;
        if place < SKEW - 1 {
            return scattered(round * (SKEW - 1) + place, popular) * SKEW;
        }
        let other = scattered(round, self.listings() - popular);
        other + other / (SKEW - 1) + 1
    }

    /// Returns a new version of a listing.
    pub(super) fn update(&mut self, number: usize) -> anyhow::Result<Listing> {
        let mut quoted = vec![b'"'];
        let price = self.write(number, true, &mut quoted);
        quoted.push(b'"');
        let body = serde_json::from_slice::<String>(&quoted)?.into();
        Ok(Listing { id: id(number), zip: self.zip(number).to_string(), price, body })
    }

    /// Appends a listing, and returns its price.
    fn write(&mut self, number: usize, is_changed: bool, out: &mut Vec<u8>) -> u64 {
        self.versions[number] += u32::from(is_changed);
        let version = self.versions[number] as usize;
        let (zip, modified) = (self.zip(number), MODIFIED_FROM + version as u64);
        let price = 90_000 + (number * 7_919 + version * 31) % 2_000 * 1_000;
        // Writing to a vector cannot fail.
        let _ = write!(
            out,
            r#"{{\"ListingKey\":\"ACT{number:09}\",\"PostalCode\":\"{zip}\",\"ListPrice\":{price},"#
        );
        let _ = write!(out, r#"\"ModificationTimestamp\":{modified}000,"#);
        out.extend_from_slice(self.templates[(number + version) % self.templates.len()].as_bytes());
        price as u64
    }
}

pub(super) fn id(number: usize) -> String {
    format!("ACT{number:09}")
}

pub(super) fn large_zip(index: usize) -> usize {
    98_101 + index
}

/// Replaces every two photos with one that has the descriptive fields of a real `Media` record.
fn describe_photos(media: &mut Value) {
    let Some(photos) = media.as_array_mut() else { return };
    photos.truncate(photos.len() / 2);
    for photo in photos {
        photo["ImageSizeDescription"] = json!("1024x768");
        photo["ImageWidth"] = json!(1_024);
        photo["ImageHeight"] = json!(768);
        photo["MimeType"] = json!("image/jpeg");
        photo["ResourceName"] = json!("Property");
        photo["PreferredPhotoYN"] = json!(false);
    }
}

#[cfg(test)]
mod tests {
    use platbook_parser::{Parsed, Parser};
    use platbook_protocol::frame::{Compressor, Dictionary, train_dictionary};

    use super::*;

    fn next(workload: &mut Workload, traffic: Traffic) -> String {
        let mut quoted = vec![b'"'];
        workload.write_next(traffic, &mut quoted);
        quoted.push(b'"');
        serde_json::from_slice(&quoted).unwrap()
    }

    #[test]
    fn distinct_updates_change_each_listing_once_and_are_repeatable() {
        let templates = Workload::try_new(1, 3, 900).unwrap();
        let [first, second] = [(); 2].map(|()| {
            let mut workload = templates.restarted(7, 60);
            let sent = [(); 60].map(|()| next(&mut workload, Traffic::DistinctUpdates));
            assert_eq!(workload.versions, [1; 60]);
            assert_eq!(workload.changes(), 60);
            assert!((1..60).all(|number| workload.zip(number) > workload.zip(number - 1)));
            sent
        });
        assert_eq!(first, second);
    }

    #[test]
    fn nine_in_ten_skewed_updates_go_to_a_tenth_of_the_listings() {
        let mut workload = Workload::try_new(1, 3, 900).unwrap().restarted(7, 100);
        let sent: Vec<usize> = (0..900).map(|_| workload.next_skewed()).collect();
        for number in 0..100 {
            // Ten listings share 810 updates, and the other 90 share 90.
            let expected = if number % 10 == 0 { 81 } else { 1 };
            assert_eq!(sent.iter().filter(|one| **one == number).count(), expected, "{number}");
        }
        let mut steps = sent.windows(Traffic::SkewedUpdates.distinct_messages(100));
        assert!(steps.all(|step| !step[1..].contains(&step[0])));
    }

    #[test]
    fn listings_compress_like_real_records_and_a_reload_repeats_them() {
        let mut workload = Workload::try_new(1, 400, 10_900).unwrap();
        let loaded: Vec<String> =
            (0..400).map(|_| next(&mut workload, Traffic::Reload(0.0))).collect();
        assert_eq!(next(&mut workload, Traffic::Reload(0.0)), loaded[0]);
        let modified = |json: &str| match Parser::default().message(json.as_bytes()) {
            Ok(Parsed::Upsert(listing)) => listing.modified.unwrap().at,
            other => panic!("{other:?}"),
        };
        assert!(modified(&next(&mut workload, Traffic::Reload(1.0))) > modified(&loaded[1]));

        let dictionary = Dictionary::try_new(1, train_dictionary(&loaded[..300]).unwrap()).unwrap();
        let mut compressor = Compressor::try_new(Some(&dictionary)).unwrap();
        let frame_bytes = |json: &String| compressor.compress(json.as_bytes()).unwrap().len();
        let frames: usize = loaded[300..].iter().map(frame_bytes).sum();
        let raw: usize = loaded[300..].iter().map(String::len).sum();
        let ratio = frames as f64 / raw as f64;
        assert!((0.18..0.23).contains(&ratio), "{ratio}");
        assert!((10_000..11_800).contains(&(raw / 100)), "{} bytes", raw / 100);
    }
}

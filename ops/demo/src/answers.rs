//! Compares a router's responses with the expected listings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use platbook_installation::{Error, http};
use serde_json::Value;

use super::oracle::{self, Expected};

/// The placeholder ZIP for listings without a valid postal code.
const UNKNOWN: &str = "unknown";

/// The number of compared items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    /// Number of ZIPs, including empty ones. `unknown` is compared but not counted.
    pub zips: usize,
    /// Number of listings compared byte for byte.
    pub listings: usize,
    /// Number of quarantined messages.
    pub quarantined: usize,
}

/// The expected listings, computed from the queue's journal.
pub fn expected(journal: &Path) -> Result<Expected, Error> {
    let file = |source| Error::File { path: journal.to_owned(), source };
    oracle::expected(&std::fs::read_to_string(journal).map_err(file)?)
}

/// Compares `zips`, every other ZIP with expected listings, and the quarantine.
pub async fn compare(
    router: &str,
    zips: &[String],
    expected: &Expected,
) -> Result<Compared, Error> {
    let nothing = BTreeMap::new();
    let mut all: BTreeSet<&str> = zips.iter().map(String::as_str).collect();
    all.extend(expected.zips.keys().map(String::as_str));
    for zip in &all {
        let wanted = expected.zips.get(*zip).unwrap_or(&nothing);
        compare_zip(router, zip, wanted).await?;
    }
    let quarantined = compare_quarantine(router, expected).await?;
    let listings = expected.zips.values().map(BTreeMap::len).sum();
    let zips = all.iter().filter(|zip| **zip != UNKNOWN).count();
    Ok(Compared { zips, listings, quarantined })
}

async fn compare_zip(
    router: &str,
    zip: &str,
    wanted: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let path = format!("/v1/zips/{zip}/listings");
    let response = http::get(router, &path, &[("accept", "application/x-ndjson")]).await?;
    if response.status != 200 {
        let what = format!("ZIP {zip}: {} {}", response.status, response.text());
        return Err(Error::Violated { what });
    }
    oracle::compare(zip, wanted, &response.text())?;
    let count = response.headers.get("platbook-count").and_then(|count| count.to_str().ok());
    if count != Some(&wanted.len().to_string()) {
        let (count, wanted) = (count.unwrap_or("missing"), wanted.len());
        let what = format!("ZIP {zip}: Platbook-Count is {count}, there are {wanted} listings");
        return Err(Error::Violated { what });
    }
    Ok(())
}

/// Checks that the quarantine has exactly the messages that cannot be applied.
async fn compare_quarantine(router: &str, expected: &Expected) -> Result<usize, Error> {
    let response = http::get(router, "/v1/quarantine?limit=1000", &[]).await?;
    let found: Vec<Value> = match response.status {
        200 => serde_json::from_slice(&response.body).unwrap_or_default(),
        _ => Vec::new(),
    };
    let ids: BTreeSet<&str> = found.iter().filter_map(|m| m["message_id"].as_str()).collect();
    let wanted: BTreeSet<&str> = expected.quarantined.iter().map(String::as_str).collect();
    if ids != wanted {
        let (status, found) = (response.status, response.text());
        let what = format!("quarantine: expected {wanted:?}, got {status} {found}");
        return Err(Error::Violated { what });
    }
    Ok(ids.len())
}

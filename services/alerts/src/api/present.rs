//! Reads what the sellers allow today, for responses about listings that were public earlier.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::Client;
use platbook_listing::Visibility;

use crate::render::card::identify;
use crate::render::listings::READ_MAX;

const READS_IN_FLIGHT: usize = 4;

/// What may be shown of a public listing.
pub(super) struct Permitted {
    /// The words that stand for its address in an email.
    pub(super) label: String,
    pub(super) allows_address: bool,
    pub(super) allows_valuation: bool,
}

impl Permitted {
    pub(super) fn of(id: &str, body: &[u8]) -> Option<Permitted> {
        let listing = platbook_listing::read(body).into_public()?;
        Some(Permitted {
            label: identify(id, &listing),
            allows_address: listing.visibility() == Visibility::Public,
            allows_valuation: listing.allows_valuation(),
        })
    }
}

/// The listings that are public now, by ID. A deleted one is missing like a hidden one, because
/// its seller's last choice is unknown.
pub(super) type Present = HashMap<String, Permitted>;

pub(super) async fn read(
    client: &Client,
    ids: Vec<String>,
    timeout: Duration,
) -> anyhow::Result<Present> {
    let batches: Vec<Vec<String>> = ids.chunks(READ_MAX).map(<[String]>::to_vec).collect();
    let reads = stream::iter(batches).map(|ids| read_batch(client.clone(), ids));
    let all = reads.buffer_unordered(READS_IN_FLIGHT).try_concat();
    let found = tokio::time::timeout(timeout, all).await.context("the store did not respond")??;
    Ok(found.into_iter().collect())
}

async fn read_batch(client: Client, ids: Vec<String>) -> anyhow::Result<Vec<(String, Permitted)>> {
    let bodies = client.compare(ids.clone()).await?;
    let found = ids.into_iter().zip(bodies).filter_map(|(id, stored)| {
        let permitted = Permitted::of(&id, &stored?.into_body())?;
        Some((id, permitted))
    });
    Ok(found.collect())
}

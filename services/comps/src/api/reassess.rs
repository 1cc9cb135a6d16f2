//! Finds out whether a change in the feed began, changed or ended a flag.
//!
//! The holder of a market remembers the writes that it scored without finding a flag, which are
//! nearly all. Only the others are decompressed and valued again.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use futures_util::future::join_all;
use platbook_api::Reader;
use platbook_client::Token;
use platbook_runtime::decode_token;
use platbook_valuation::{Facts, Home, MarketId, can_be_bought};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::forward::{self, Task};
use super::params::Params;
use super::selection::Selection;
use super::subject::{OwnedSubject, Subject};
use super::{App, Result};
use crate::engine::Tenure;
use crate::flag::Flags;

/// How long the feed waits for a replica to score the changes that the feed has already read.
const SCORE_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The hashes of writes, and the stream position after them.
#[derive(Deserialize, Serialize)]
pub(super) struct Writes {
    pub(super) hashes: Vec<u64>,
    pub(super) token: Token,
}

impl Writes {
    /// Returns those that some replica knows to have neither found nor left a flag.
    pub(super) async fn unflagged(&self, app: &App) -> HashSet<u64> {
        let mut found = HashSet::from_iter(self.unflagged_here(app).await);
        if let Some(group) = app.group.as_ref().filter(|_| found.len() < self.hashes.len()) {
            let ask = async |member: String| {
                let call = group.call(&member, "unflagged", serde_json::to_vec(self).ok()?);
                serde_json::from_slice::<Vec<u64>>(call.await.ok()?.body()).ok()
            };
            let answers = join_all(group.peers().into_keys().map(ask)).await;
            found.extend(answers.into_iter().flatten().flatten());
        }
        found
    }

    async fn unflagged_here(&self, app: &App) -> Vec<u64> {
        let has_passed = || {
            let own = decode_token(&app.engine.state().position.token.clone()?.into())?.shards;
            let mut wanted = decode_token(&self.token)?.shards.into_iter();
            Some(wanted.all(|(id, at)| own.get(&id).is_some_and(|own| own.seq() >= at.seq())))
        };
        let wait = async {
            while has_passed() == Some(false) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(SCORE_TIMEOUT, wait).await.unwrap_or_default();
        let state = app.engine.state();
        self.hashes.iter().copied().filter(|write| state.unflagged.contains(*write)).collect()
    }
}

pub(super) async fn answer(
    State(app): State<Arc<App>>,
    reader: Reader,
    body: Body,
) -> Result<Json<Vec<u64>>> {
    let writes: Writes = forward::receive(&reader, body).await?;
    Ok(Json(writes.unflagged_here(&app).await))
}

#[derive(Deserialize, Serialize)]
pub(super) struct Upsert {
    pub(super) hash: u64,
    pub(super) after: OwnedSubject,
    /// The previous price, if the listing was available.
    pub(super) price_before: Option<u64>,
}

/// Whether a listing is among the selected opportunities at its previous and its new price.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct Verdict {
    pub(super) was_flagged: bool,
    pub(super) is_flagged: bool,
}

/// Returns the home unless it lacks coordinates, without which it is never flagged.
fn located(subject: &Subject<'_>) -> Option<Home> {
    subject.home(&Facts::default()).ok().filter(Home::is_located)
}

pub(super) struct Reassessment(pub(super) Selection);

impl Task for Reassessment {
    const ROUTE: &'static str = "reassess";
    type Item = Upsert;
    type Output = (u64, Verdict);

    fn take(params: &mut Params, reader: Reader) -> Result<Reassessment> {
        Selection::take(params, reader).map(Reassessment)
    }

    fn market(app: &App, upsert: &Upsert) -> Option<MarketId> {
        app.engine.market_of(Tenure::Sale, &located(&upsert.after.read())?).ok()
    }

    fn run(&self, app: &App, upserts: Vec<Upsert>) -> Result<Vec<(u64, Verdict)>> {
        upserts.iter().map(|upsert| Ok((upsert.hash, self.verdict(app, upsert)?))).collect()
    }
}

impl Reassessment {
    fn verdict(&self, app: &App, upsert: &Upsert) -> Result<Verdict> {
        let subject = upsert.after.read();
        let listing = &subject.listing;
        let is_offered = can_be_bought(listing) && self.0.accepts_listing(&subject);
        let price = listing.list_price().filter(|_| is_offered);
        let home = price.or(upsert.price_before).and_then(|_| located(&subject));
        let Some(home) = home else { return Ok(Verdict::default()) };
        let intervals = app.market(Tenure::Sale, &home)?.intervals(&home);
        let [was_flagged, is_flagged] = [upsert.price_before, price].map(|price| {
            let flags = intervals.and_then(|intervals| Flags::of(&home, &intervals, price?));
            flags.is_some_and(|flags| self.0.select(&flags).is_some())
        });
        Ok(Verdict { was_flagged, is_flagged })
    }
}

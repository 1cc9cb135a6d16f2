//! Reads and values the listings of emails that are sent together, which often share them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::Bytes;
use platbook_client::Client;
use platbook_client::changes::ListingSummary;
use platbook_criteria::background::Background;
use platbook_listing::{Date, Listing, Status};
use platbook_protocol::Zip;
use platbook_server::Clock;
use tokio::sync::OnceCell;

use crate::app::App;
use crate::comps::{Comps, Unavailable, Valuation};
use crate::homes::lookup;
use crate::model::profile::Profile;
use crate::strategy::{firm_rents, uses_firm_rents};
use crate::users::saved::SavedSearch;

/// The number of listings in one read from the store.
pub(crate) const READ_MAX: usize = 100;
/// The size at which the listings in memory are dropped.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The number of valuations, and of other answers about one listing, that stay in memory.
const ANSWERS_MAX: usize = 1_000;

/// The result of a read that several emails may share.
pub(crate) type Read<T> = Result<T, Arc<anyhow::Error>>;
type Answers<T> = HashMap<String, Arc<OnceCell<T>>>;
type Estimated = Result<Option<Valuation>, Unavailable>;

pub(crate) fn shared(error: impl Into<anyhow::Error>) -> Arc<anyhow::Error> {
    Arc::new(error.into())
}

/// A listing as the store has it.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) body: Bytes,
    /// The last version that the service has evaluated, without a price that it holds back.
    pub(crate) settled: Option<Profile>,
}

/// It must be created after its emails were claimed, so that no listing is older than its event.
pub(crate) struct Listings {
    client: Client,
    /// The service whose database has the settled profiles.
    app: Option<Arc<App>>,
    cache: Mutex<Cache>,
    firm_rents: OnceCell<Option<String>>,
}

#[derive(Default)]
struct Cache {
    /// The request that includes each listing, and the listing's position in it.
    requests: HashMap<String, (Arc<Request>, usize)>,
    bytes: usize,
    estimates: Answers<Estimated>,
    offers: Answers<Read<Vec<Bytes>>>,
}

/// One read from the store, which the first email that needs it makes.
struct Request {
    ids: Vec<String>,
    bodies: OnceCell<Read<Vec<Option<Stored>>>>,
}

fn cell<T>(answers: &mut Answers<T>, id: &str) -> Arc<OnceCell<T>> {
    if answers.len() == ANSWERS_MAX {
        answers.clear();
    }
    answers.entry(id.to_string()).or_default().clone()
}

impl Cache {
    /// Returns where to find each listing, after adding one request for all that are missing.
    fn plan(&mut self, ids: &[&str]) -> Vec<(Arc<Request>, usize)> {
        if self.bytes >= CACHE_BYTES_MAX {
            self.requests.clear();
            self.bytes = 0;
        }
        let missing = ids.iter().filter(|id| !self.requests.contains_key(**id));
        let missing = missing.map(ToString::to_string).collect();
        let request = Arc::new(Request { ids: missing, bodies: OnceCell::new() });
        for (at, id) in request.ids.iter().enumerate() {
            self.requests.insert(id.clone(), (request.clone(), at));
        }
        ids.iter().map(|id| self.requests[*id].clone()).collect()
    }
}

impl Listings {
    pub(crate) fn new(client: &Client, app: Option<Arc<App>>) -> Listings {
        Listings {
            client: client.clone(),
            app,
            cache: Mutex::default(),
            firm_rents: OnceCell::new(),
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns up to [`READ_MAX`] listings, or `None` for those that do not exist.
    pub(crate) async fn bodies(&self, ids: Vec<&str>) -> Read<Vec<Option<Stored>>> {
        let plan = self.cache().plan(&ids);
        let mut bodies = Vec::new();
        for (request, at) in plan {
            let found = request.bodies.get_or_init(|| self.fetch(&request.ids)).await;
            bodies.push(found.as_ref().map_err(Arc::clone)?.get(at).cloned().flatten());
        }
        Ok(bodies)
    }

    async fn fetch(&self, ids: &[String]) -> Read<Vec<Option<Stored>>> {
        // The profiles are read first, so that a price which arrives meanwhile is still compared.
        let settled = match &self.app {
            Some(app) => app.database.settled_profiles(ids.to_vec()).await.map_err(shared)?,
            None => vec![None; ids.len()],
        };
        let found = self.client.compare(ids.to_vec()).await.map_err(shared)?;
        let found = found.into_iter().zip(settled);
        let found: Vec<_> =
            found.map(|(it, settled)| Some(Stored { body: it?.into_body(), settled })).collect();
        self.cache().bytes += found.iter().flatten().map(|it| it.body.len()).sum::<usize>();
        Ok(found)
    }

    /// Returns the bodies of the other listings of a listing's home that may be on the market.
    pub(crate) async fn other_offers(
        &self,
        id: &str,
        zip: Zip,
        listing: &Listing<'_>,
    ) -> Read<Vec<Bytes>> {
        fn may_be_offer(summary: &ListingSummary) -> bool {
            summary.status.as_deref().and_then(Status::parse).is_none_or(Status::is_on_market)
        }
        let find = || async {
            let found = lookup::others(&self.client, id, zip, listing, may_be_offer)
                .await
                .map_err(shared)?;
            Ok(found.into_iter().map(|(_, body)| body).collect())
        };
        let cell = cell(&mut self.cache().offers, id);
        cell.get_or_init(find).await.clone()
    }

    /// Returns whether a listing meets the filters on its origin and its history.
    pub(crate) async fn has_background(
        &self,
        filter: &Background,
        id: &str,
        listing: &Listing<'_>,
    ) -> Read<bool> {
        let mut stored_at = None;
        if filter.needs_storage_time(listing) {
            // A batch read does not report when a listing was stored.
            stored_at = self.client.get(id).await.map_err(shared)?.map(|it| it.revision.time());
        }
        let now = self.app.as_ref().map_or_else(|| Clock::system().wall(), |app| app.clock.wall());
        Ok(filter.matches(id, listing, stored_at, Date::of(now)))
    }

    /// Values a listing. Returns `None` if it was deleted or hidden.
    pub(crate) async fn estimate(&self, comps: &Comps, id: &str) -> Estimated {
        let cell = cell(&mut self.cache().estimates, id);
        cell.get_or_init(|| comps.estimate(id)).await.clone()
    }

    /// Returns the firm's table of rents if a search uses it, or `None` if it cannot be read.
    pub(crate) async fn firm_rents(&self, saved: &SavedSearch) -> Option<&str> {
        let Some(app) = self.app.as_ref().filter(|_| uses_firm_rents(saved)) else {
            return Some("");
        };
        self.firm_rents.get_or_init(|| async { firm_rents(app).await.ok() }).await.as_deref()
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_that_another_email_is_reading_is_not_requested_again() {
        let mut cache = Cache::default();
        let first = cache.plan(&["a", "b"]);
        let second = cache.plan(&["b", "c"]);
        assert!(Arc::ptr_eq(&first[1].0, &second[0].0) && second[0].1 == 1);
        assert_eq!(second[1].0.ids, ["c"]);
    }
}

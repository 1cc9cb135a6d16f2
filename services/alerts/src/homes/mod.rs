//! Keeps track of the homes that users have worked on. See [`crate::model::home`].
//!
//! Saving work on a listing starts to [`follow`] its home: a [`lookup`] finds the listings that it
//! has then, and the change stream adds the later ones ([`observe`]). The [`sweep`] follows the
//! homes of any work that was saved without that step.

pub(crate) mod lookup;
pub(crate) mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::app::App;
use crate::backend::Database;
use crate::database::{Result, StateError};
use crate::model::home::{HomeKey, HomeListing, Homes};

/// How long a request waits for the store. Saving work must not depend on it.
const REQUEST_WAIT: Duration = Duration::from_secs(1);
/// The number of homes that requests can look up at once. The sweep finds any others.
pub(crate) const LOOKUPS_MAX: usize = 64;

fn keys(listings: &[HomeListing]) -> Vec<HomeKey> {
    let keys: BTreeSet<_> = listings.iter().flat_map(HomeListing::keys).flatten().collect();
    keys.into_iter().collect()
}

/// Reads those of the listings whose homes are followed, and the other listings of these homes.
pub(crate) async fn of(database: &Database, ids: Vec<String>) -> Result<Homes> {
    let mut homes = Homes::default();
    if ids.is_empty() {
        return Ok(homes);
    }
    let own = database.home_listings(ids, Vec::new()).await?;
    if !own.is_empty() {
        homes.extend(database.home_listings(Vec::new(), keys(&own)).await?);
    }
    homes.extend(own);
    Ok(homes)
}

/// Stores the versions that belong to followed homes, and returns those homes. It is idempotent, so
/// it can precede the commit of the stream's position.
pub(crate) async fn observe(database: &Database, versions: Vec<HomeListing>) -> Result<Homes> {
    let mut homes = Homes::default();
    if versions.is_empty() {
        return Ok(homes);
    }
    let ids = versions.iter().map(|it| it.id.clone()).collect();
    homes.extend(database.home_listings(ids, keys(&versions)).await?);
    let rows = versions.into_iter().filter_map(|version| homes.apply(version));
    let rows: BTreeMap<_, _> = rows.map(|row| (row.id.clone(), row)).collect();
    if !rows.is_empty() {
        database.store_home_listings(rows.into_values().collect()).await?;
    }
    Ok(homes)
}

/// Stores the identity and the other listings of a listing's home, unless that has been done.
pub(crate) async fn follow(app: &App, id: &str) -> Result<()> {
    let database = &app.database;
    let stored = database.home_listings(vec![id.to_string()], Vec::new()).await?.pop();
    if stored.as_ref().is_some_and(|it| it.is_searched) {
        return Ok(());
    }
    let unavailable = |error: platbook_client::Error| StateError::Unavailable(error.into());
    let Some(found) = app.client.get(id).await.map_err(unavailable)? else { return Ok(()) };
    let listing = platbook_listing::read(found.body());
    let mut own = HomeListing::new(id, found.revision.0, found.zip, &listing);
    if let Some(stored) = &stored {
        own = own.replacing(stored);
    }
    // From here on, the stream adds any listing that the lookup is too early to find.
    database.store_home_listings(vec![own.clone()]).await?;
    let others = lookup::others(&app.client, id, found.zip, &listing, |_| true).await;
    observe(database, others.map_err(unavailable)?.into_iter().map(|it| it.0).collect()).await?;
    own.is_searched = true;
    database.store_home_listings(vec![own]).await
}

/// Follows a home for a request that has saved work on it. A slow lookup outlasts the request.
pub(crate) async fn follow_promptly(app: Arc<App>, id: String) {
    let Ok(permit) = app.home_lookups.clone().try_acquire_owned() else { return };
    let lookup = tokio::spawn(async move {
        if let Err(error) = follow(&app, &id).await {
            tracing::warn!(%error, id, "cannot look up a listing's home; retrying within a day");
        }
        drop(permit);
    });
    let _ = tokio::time::timeout(REQUEST_WAIT, lookup).await;
}

//! Previews a search against recent listings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use platbook_api::params::Document;
use platbook_api::{ApiError, Reader};
use platbook_client::Event;
use platbook_client::changes::{self, ChangeOp};
use platbook_criteria::background::Background;
use platbook_criteria::{Filter, bad};
use platbook_listing::Date;
use platbook_protocol::TimeMs;
use platbook_protocol::problem::Code;
use serde_json::{Value, json};

use super::ApiResult;
use crate::app::App;
use crate::model::notification::is_wanted;
use crate::users::keywords::Text;
use crate::users::refinements::Refinements;
use crate::users::saved::{SETTINGS, parse_fields};

const ZIPS_MAX: usize = 10;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const DAYS: u64 = 7;
const DAY_MS: u64 = 24 * 3_600_000;

/// Returns the matching listings that came on the market in the last [`DAYS`] days.
pub(super) async fn preview(
    State(app): State<Arc<App>>,
    reader: Reader,
    Document(body): Document,
) -> ApiResult<Json<Value>> {
    let mut pairs = parse_fields(&body)?;
    let Refinements { keywords, favourites, strategy, .. } = Refinements::take(&mut pairs)?;
    if strategy.is_some() {
        return Err(bad("strategy: preview it with `/v1/offers` of the comps service"));
    }
    if favourites {
        return Err(bad("favourites: a preview has no user"));
    }
    let filter = Filter::take(&mut pairs)?.with_implied_market();
    let background = Background::take(&mut pairs)?;
    filter.criteria.check_cities()?;
    let criteria = &filter.criteria;
    if let Some((name, _)) = pairs.iter().find(|(name, _)| !SETTINGS.contains(&name.as_str())) {
        return Err(bad(format!("unknown field `{name}`")));
    }
    reader.check(&criteria.zips)?;
    if !(1..=ZIPS_MAX).contains(&criteria.zips.len()) {
        return Err(bad(format!("zip: a preview requires 1 to {ZIPS_MAX} ZIPs")));
    }
    let now = app.clock.wall();
    let since = TimeMs(now.0.saturating_sub(DAYS * DAY_MS));
    let mut found = Vec::new();
    for zip in criteria.zips.iter().collect::<BTreeSet<_>>() {
        let unavailable = |error: platbook_client::Error| {
            ApiError::new(Code::ShardUnavailable, format!("cannot read ZIP {zip}: {error}"))
        };
        // Unlike a ZIP scan, the change stream reports each listing's ID and when it was stored.
        let request = app.client.changes().filter(changes::Filter::new().zip(*zip)).until_now();
        let stream = request.give_up_after(READ_TIMEOUT).follow();
        let mut stream = stream.map_err(|error| unavailable(error.into()))?;
        let mut matches = BTreeMap::new();
        while let Some(event) = stream.try_next().await.map_err(unavailable)? {
            let Event::Change(change) = event else { continue };
            let id = change.id.to_string();
            matches.remove(&id);
            let ChangeOp::Upsert(Some(stored)) = &change.what else { continue };
            let Some(listing) = platbook_listing::read(stored.body()).into_public() else {
                continue;
            };
            let is_recent = match listing.listed_at() {
                Some(listed) => listed >= since,
                None => listing.listed_on_or_counted(now) > Some(Date::of(since)),
            };
            if is_recent
                && is_wanted(&filter, &listing)
                && filter.matches(*zip, &listing)
                && background.matches(&id, &listing, Some(change.revision.time()), Date::of(now))
                && Text::of(&listing).has_all(&keywords)
            {
                let (address, price) = (listing.address().to_string(), listing.summary().price);
                matches.insert(id, json!({"address": address, "price": price}));
            }
        }
        found.extend(matches.into_values());
    }
    Ok(Json(json!({"days": DAYS, "total": found.len(), "listings": found})))
}

//! Selects the listings for an email.
//!
//! Listings are read from the store again, and opportunities are valued again, so an email shows
//! current prices and omits everything that was deleted or hidden or no longer matches. It also
//! omits the changes that the recipient has heard of through another search.

use std::cmp::Reverse;
use std::time::Duration;

use platbook_client::Error;
use platbook_criteria::Filter;
use platbook_listing::{HomeIdentity, Listing, read};
use platbook_protocol::Zip;
use tokio::time::Instant;

use crate::comps::{Comps, Valuation};
use crate::database::notifications::DueSearch;
use crate::database::outbox::SHOWN_MAX;
use crate::database::recent_homes::Mention;
use crate::database::recipients::Recipient;
use crate::model::notification::Notification;
use crate::render::card::Card;
use crate::render::listings::{Listings, READ_MAX};
use crate::users::keywords::Text;
use crate::users::refinements::Refinements;
use crate::users::saved::{EventKind, SavedSearch, includes_zip};

const COMPARABLES: usize = 3;
/// An opportunity is reported again when its price falls to this percentage of the reported one.
const REPEAT_PERCENT: u128 = 95;
/// How long an email waits for valuations that only the recipient's other searches ask for.
const OTHER_VALUATIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a selection is made for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Draft,
    Message,
}

/// The content of an email.
#[derive(Default)]
pub(crate) struct Selection {
    /// Empty for a draft.
    pub(crate) cards: Vec<Card>,
    /// What the email says about each home that it shows.
    pub(crate) mentions: Vec<Mention>,
    /// The listings whose event still holds, including any that are not shown.
    pub(crate) listed: Vec<(String, Notification)>,
    /// The number of listings that are not shown.
    pub(crate) more: usize,
    /// The opportunities that must wait because the comps service is unavailable.
    pub(crate) deferred: Vec<(String, Notification)>,
    /// The names of the recipient's other searches that match a shown listing. Empty for a draft.
    pub(crate) also_matching: Vec<String>,
}

pub(crate) async fn select(
    listings: &Listings,
    comps: Option<&Comps>,
    due: &DueSearch,
    filter: &Filter,
    recipient: &Recipient<'_>,
    purpose: Purpose,
) -> Result<Selection, Error> {
    let mut pending = due.pending();
    pending.sort_by_key(|(_, event)| {
        (event.opportunity_price.is_none(), event.kind, Reverse(event.at))
    });
    let Refinements { keywords, favourites, .. } = &due.saved.refinements;
    pending.retain(|(id, _)| !favourites || due.saved.listings.contains(id));
    pending.retain(|(id, event)| !recipient.has_heard_of(id, event));
    let mut selector = Selector {
        listings,
        comps,
        due,
        filter,
        recipient,
        purpose,
        deadline: None,
        flagging: Vec::new(),
        found: Selection::default(),
    };
    for batch in pending.chunks(READ_MAX) {
        if selector.found.mentions.len() == SHOWN_MAX && keywords.is_empty() {
            selector.found.more += batch.len();
            continue;
        }
        let ids: Vec<&str> = batch.iter().map(|(id, _)| id.as_str()).collect();
        for ((id, event), body) in batch.iter().zip(listings.bodies(ids).await?) {
            let Some(body) = body else { continue };
            let listing = read(&body);
            if includes_zip(filter, listing.zip()) {
                selector.consider(id, listing.zip(), event, listing, &body).await;
            } else if let Some(current) = listings.client().get(id.as_str()).await? {
                // The listing has moved, or its ZIP came from the envelope. Unlike a batch read, a
                // single read reports the ZIP under which it is stored.
                selector
                    .consider(id, current.zip, event, read(current.body()), current.body())
                    .await;
            }
        }
    }
    let Selector { mut found, flagging, .. } = selector;
    found.more += due.overflow as usize;
    let shown = found.cards.iter().map(|card| card.id.as_str());
    found.also_matching = recipient.also_matching(shown, &flagging);
    Ok(found)
}

struct Selector<'a> {
    listings: &'a Listings,
    comps: Option<&'a Comps>,
    due: &'a DueSearch,
    filter: &'a Filter,
    recipient: &'a Recipient<'a>,
    purpose: Purpose,
    /// The end of [`OTHER_VALUATIONS_TIMEOUT`], once it has started.
    deadline: Option<Instant>,
    /// The other searches for which a listing is shown as an opportunity.
    flagging: Vec<String>,
    found: Selection,
}

impl Selector<'_> {
    /// Adds a listing if it is public and still meets the criteria.
    async fn consider(
        &mut self,
        id: &str,
        zip: Zip,
        event: &Notification,
        listing: Listing<'_>,
        body: &[u8],
    ) {
        let keywords = &self.due.saved.refinements.keywords;
        let home = (zip, listing.home());
        if let Some(listing) = listing.into_public()
            && self.filter.matches_ignoring_status(zip, &listing)
            && (keywords.is_empty() || Text::of(&listing).has_all(keywords))
        {
            self.add(id, home, event.clone(), &listing, body).await;
        }
    }

    async fn add(
        &mut self,
        id: &str,
        home: (Zip, HomeIdentity),
        mut event: Notification,
        listing: &Listing<'_>,
        body: &[u8],
    ) {
        let mut valuation = self.valuation(id, &event, listing).await;
        event.opportunity_price = valuation.as_ref().and_then(|valuation| valuation.asking_price);
        // A price cut remains if the status change that it was merged with has been reverted.
        let mut kinds = [EventKind::Opportunity, event.kind, EventKind::Price].into_iter();
        let Some(kind) = kinds.find(|kind| self.applies(*kind, &event, listing)) else { return };
        event.kind = kind;
        // An opportunity that has ended may leave a change that another search has reported.
        if self.recipient.has_heard_of(id, &event) {
            return;
        }
        let has_cards = self.purpose == Purpose::Message;
        if has_cards && valuation.is_none() && self.found.mentions.len() < SHOWN_MAX {
            valuation = self.valuation_for_others(id, home.0, &event, listing).await;
            if let Some(valuation) = &valuation {
                event.kind = EventKind::Opportunity;
                event.opportunity_price = valuation.asking_price;
            }
        }
        let mention = Mention::new(id, home, listing, &event);
        if self.due.homes.covers(&mention) {
            return;
        }
        let card = || Card::new(id, &event, listing, body, valuation.as_ref());
        if let Some(at) = self.found.mentions.iter().position(|shown| mention.is_twin(shown)) {
            // An email shows a home once, under its best listing.
            if !mention.repeats(&self.found.mentions[at]) {
                if has_cards {
                    self.found.cards[at] = card();
                }
                self.found.mentions[at] = mention;
                self.found.listed[at] = (id.to_string(), event);
            }
            return;
        }
        if self.found.mentions.len() < SHOWN_MAX {
            self.found.cards.extend(has_cards.then(card));
            self.found.mentions.push(mention);
        } else {
            self.found.more += 1;
        }
        self.found.listed.push((id.to_string(), event));
    }

    fn applies(&self, kind: EventKind, event: &Notification, listing: &Listing<'_>) -> bool {
        self.due.saved.events.contains(&kind) && event.holds(kind, self.filter, listing)
    }

    /// Returns the current valuation if the listing was flagged and is still an opportunity.
    async fn valuation(
        &mut self,
        id: &str,
        event: &Notification,
        listing: &Listing<'_>,
    ) -> Option<Valuation> {
        let comps = self.comps.filter(|_| self.applies(EventKind::Opportunity, event, listing))?;
        if let Some(&reported) = self.due.reported.get(id)
            && u128::from(listing.list_price()?) * 100 > u128::from(reported) * REPEAT_PERCENT
        {
            return None;
        }
        let Ok(valuation) = self.listings.estimate(comps, id).await else {
            let retry = Notification::opportunity(event.opportunity_price?, event.at);
            self.found.deferred.push((id.to_string(), retry));
            return None;
        };
        // If the price has just changed, that change flags the listing again.
        let valuation = valuation.filter(|valuation| {
            valuation.qualifies_for(&self.due.saved)
                && valuation.asking_price == listing.list_price()
        })?;
        Some(limit_comparables(valuation, &self.due.saved, self.filter))
    }

    /// Returns the valuation if the listing is an opportunity for another search of the recipient.
    ///
    /// That search learns of the flag a few seconds after the change, and would send a second
    /// email. It still does if the comps service does not answer in time, so no lead is lost.
    async fn valuation_for_others(
        &mut self,
        id: &str,
        zip: Zip,
        event: &Notification,
        listing: &Listing<'_>,
    ) -> Option<Valuation> {
        let comps = self.comps?;
        let flag = Notification::opportunity(listing.list_price()?, event.at);
        let mut searches = Vec::new();
        for rule in &self.recipient.opportunity_rules {
            let Some(saved) = &rule.saved else { continue };
            if rule.filter.matches_ignoring_status(zip, listing)
                && flag.holds(EventKind::Opportunity, &rule.filter, listing)
                && (!saved.refinements.favourites || saved.listings.iter().any(|it| it == id))
                && (rule.keywords().is_empty() || Text::of(listing).has_all(rule.keywords()))
            {
                searches.push((saved, &rule.filter));
            }
        }
        if searches.is_empty() {
            return None;
        }
        let deadline = *self.deadline.get_or_insert(Instant::now() + OTHER_VALUATIONS_TIMEOUT);
        let valuation = comps.if_prompt(deadline, self.listings.estimate(comps, id)).await?.ok()?;
        let valuation = valuation.filter(|it| it.asking_price == flag.opportunity_price)?;
        searches.retain(|(saved, _)| valuation.qualifies_for(saved));
        self.flagging.extend(searches.iter().map(|(saved, _)| saved.name.clone()));
        searches.first().map(|(saved, filter)| limit_comparables(valuation, saved, filter))
    }
}

/// Keeps the best comparables that a search may show.
fn limit_comparables(mut valuation: Valuation, saved: &SavedSearch, filter: &Filter) -> Valuation {
    if saved.is_zip_limited {
        valuation.comparables.retain(|home| {
            let zip = home.zip.as_deref().and_then(Zip::try_parse);
            zip.is_some_and(|zip| includes_zip(filter, zip))
        });
    }
    valuation.comparables.truncate(COMPARABLES);
    valuation
}

#[cfg(test)]
mod tests {
    use platbook_chaos_tests::beside::store;

    use super::*;
    use platbook_client::Client;

    #[tokio::test(flavor = "multi_thread")]
    async fn listings_that_were_moved_hidden_or_sold_since_their_event_are_omitted() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = store(dir.path(), 1).await.unwrap();
        let client = Client::builder(format!("http://{}", cluster.router_address));
        let client = client.deadline(std::time::Duration::from_secs(60)).build().unwrap();
        let saved = SavedSearch::parse("ada", "home", br#"{"zip":"98103","email":"a@b.c"}"#);
        let new = Notification::new(EventKind::New, 1);
        let deleted = (0..READ_MAX).map(|number| (number.to_string(), new.clone()));
        let mut due =
            DueSearch { notifications: deleted.collect(), ..DueSearch::new(1, saved.unwrap()) };
        for (id, fields) in [
            ("text", r#""98103""#),
            ("number", "98103"),
            ("moved", r#""10001""#),
            ("hidden", r#"98103,"InternetEntireListingDisplayYn":"N""#),
            ("sold", r#"98103,"MlsStatus":"Sold""#),
        ] {
            client.put(id, format!(r#"{{"ListPrice":5,"PostalCode":{fields}}}"#)).await.unwrap();
            due.notifications.push((id.to_string(), new.clone()));
        }
        let found = select(
            &Listings::new(&client),
            None,
            &due,
            &due.saved.filter().unwrap(),
            &Recipient::default(),
            Purpose::Draft,
        )
        .await
        .unwrap();
        assert_eq!(found.listed.iter().map(|(id, _)| id).collect::<Vec<_>>(), ["text", "number"]);
        assert_eq!(found.more, 0);
    }
}

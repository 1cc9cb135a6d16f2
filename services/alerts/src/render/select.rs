//! Selects the listings for an email.
//!
//! Listings are read from the store, and opportunities are valued again, so an email shows current
//! prices and omits everything that was deleted or hidden or no longer matches. It also omits what
//! the recipient already knows. Reading stops when the email is full, and the rest is only counted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use platbook_criteria::Filter;
use platbook_criteria::background::Background;
use platbook_listing::{HomeIdentity, Listing, read};
use platbook_protocol::Zip;
use platbook_server::Reach;
use tokio::time::Instant;

use crate::comps::{Comps, Valuation};
use crate::database::outbox::{SHOWN_MAX, Shown};
use crate::database::recent_homes::Mention;
use crate::database::recipients::Recipient;
use crate::model::notification::{Notification, is_off_market, is_wanted};
use crate::model::profile::{Expanded, Profile};
use crate::model::slip;
use crate::render::card::Card;
use crate::render::gaps;
use crate::render::listings::{Listings, READ_MAX, Read, Stored, shared};
use crate::strategy::{Verdict, judge};
use crate::users::keywords::Text;
use crate::users::saved::{EventKind, SavedSearch, includes_zip};

const COMPARABLES: usize = 3;
/// An opportunity is reported again when its price falls to this percentage of the reported one.
const REPEAT_PERCENT: u128 = 95;
/// How long an email waits for valuations that only the recipient's other searches ask for.
const OTHER_VALUATIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// What an email is selected from.
pub(crate) struct Draft<'a> {
    pub(crate) saved: &'a SavedSearch,
    /// The ZIPs that the access file leaves to the search's user today.
    pub(crate) reach: &'a Reach,
    pub(crate) pending: Vec<&'a (String, Notification)>,
    /// The number of further notifications that were only counted.
    pub(crate) overflow: usize,
    /// The prices at which pending opportunities were last reported, by listing ID.
    pub(crate) reported: &'a HashMap<String, u64>,
}

impl Draft<'_> {
    /// Returns whether the search has reported an opportunity at nearly this price.
    fn has_reported(&self, id: &str, price: Option<u64>) -> bool {
        self.reported.get(id).zip(price).is_some_and(|(reported, price)| {
            u128::from(price) * 100 > u128::from(*reported) * REPEAT_PERCENT
        })
    }
}

/// The content of an email.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) cards: Vec<Card>,
    /// What the email says about each home that it shows.
    pub(crate) mentions: Vec<Mention>,
    /// The state of each listing that it shows.
    pub(crate) shown: Vec<Shown>,
    /// The listings that were read and whose event still holds, starting with the shown ones.
    pub(crate) listed: Vec<(String, Notification)>,
    /// The listings that were counted without being read, for the delivery log.
    pub(crate) unread: Vec<(String, Notification)>,
    /// The number of listings that are not shown.
    pub(crate) more: usize,
    /// The number of further listings that may not meet the search's strategy.
    pub(crate) unchecked: usize,
    /// The notifications that must wait because the comps service is unavailable.
    pub(crate) deferred: Vec<(String, Notification)>,
    /// The names of the recipient's other searches that match a shown listing.
    pub(crate) also_matching: Vec<String>,
}

pub(crate) async fn select(
    listings: &Listings,
    comps: Option<&Comps>,
    draft: &Draft<'_>,
    filter: &Filter,
    recipient: &Recipient<'_>,
) -> Read<Selection> {
    let mut pending = draft.pending.clone();
    pending.sort_by_key(|(_, event)| {
        (event.opportunity_price.is_none(), event.kind, Reverse(event.at))
    });
    pending.retain(|(id, event)| {
        let is_repeated =
            event.kind == EventKind::Opportunity && draft.has_reported(id, event.opportunity_price);
        !is_repeated && !recipient.has_heard_of(id, event)
    });
    let mut selector = Selector {
        listings,
        comps,
        draft,
        filter,
        background: draft
            .saved
            .background()
            .map_err(|it| shared(anyhow::anyhow!("{}", it.detail())))?,
        recipient,
        deadline: None,
        flagging: Vec::new(),
        found: Selection::default(),
    };
    let mut unread = &pending[..];
    while !unread.is_empty() && selector.found.cards.len() < SHOWN_MAX {
        // The reads grow with the number of omitted listings, so that there are few of them.
        let shown = selector.found.cards.len();
        let omitted = pending.len() - unread.len() - shown;
        let count = (SHOWN_MAX - shown + omitted / 2).min(READ_MAX);
        let (batch, rest) = unread.split_at(count.min(unread.len()));
        unread = rest;
        let ids: Vec<&str> = batch.iter().map(|(id, _)| id.as_str()).collect();
        for ((id, event), stored) in batch.iter().zip(listings.bodies(ids).await?) {
            let Some(Stored { body, settled }) = stored else { continue };
            let listing = read(&body);
            let settled = settled.as_ref();
            if includes_zip(filter, listing.zip()) && draft.reach.includes(listing.zip().as_str()) {
                selector.consider(id, listing.zip(), event, listing, &body, settled).await?;
            } else if let Some(current) =
                listings.client().get(id.as_str()).await.map_err(shared)?
            {
                // The listing has moved, or its ZIP came from the envelope. Unlike a batch read, a
                // single read reports the ZIP under which it is stored.
                let body = current.body();
                selector.consider(id, current.zip, event, read(body), body, settled).await?;
            }
        }
    }
    let Selector { mut found, flagging, .. } = selector;
    if draft.saved.refinements.strategy.is_some() {
        found.unchecked += unread.len() + draft.overflow;
    } else {
        found.more += unread.len() + draft.overflow;
        found.unread = unread.iter().map(|&pending| pending.clone()).collect();
    }
    if let Some(comps) = comps {
        gaps::add(listings, comps, &mut found.cards).await;
    }
    let shown = found.cards.iter().map(|card| card.id.as_str());
    found.also_matching = recipient.also_matching(shown, &flagging);
    Ok(found)
}

struct Selector<'a> {
    listings: &'a Listings,
    comps: Option<&'a Comps>,
    draft: &'a Draft<'a>,
    filter: &'a Filter,
    background: Background,
    recipient: &'a Recipient<'a>,
    /// The end of [`OTHER_VALUATIONS_TIMEOUT`], once it has started.
    deadline: Option<Instant>,
    /// The other searches for which a listing is shown as an opportunity.
    flagging: Vec<String>,
    found: Selection,
}

impl Selector<'_> {
    /// Adds a listing if it is public, within the user's reach and still meets the criteria.
    async fn consider(
        &mut self,
        id: &str,
        zip: Zip,
        event: &Notification,
        listing: Listing<'_>,
        body: &[u8],
        settled: Option<&Profile>,
    ) -> Read<()> {
        if !self.draft.reach.includes(zip.as_str()) {
            return Ok(());
        }
        let keywords = &self.draft.saved.refinements.keywords;
        let home = (zip, listing.home());
        let Some(listing) = listing.into_public() else { return Ok(()) };
        let undone = settled.and_then(|settled| slip::undo(settled, &Profile::new(zip, &listing)));
        let undone = undone.map(|profile| profile.expand());
        let believed = undone.as_ref().map(Expanded::listing);
        let matches = |listing: &Listing<'_>| self.filter.matches_ignoring_status(zip, listing);
        // A first price may itself be the mistyped one, so its successor must match too.
        let is_first = event.kind == EventKind::New
            && event.price_before.is_none()
            && event.status_before.is_none();
        let is_match = match &believed {
            Some(believed) => matches(believed) && (!is_first || matches(&listing)),
            None => matches(&listing),
        };
        if is_match
            && (keywords.is_empty() || Text::of(&listing).has_all(keywords))
            && self.listings.has_background(&self.background, id, &listing).await?
            && !self.is_relisted(id, zip, &listing).await?
        {
            self.add(id, home, event.clone(), &listing, body, believed.as_ref()).await;
        }
        Ok(())
    }

    /// Returns whether a listing has left the market while its home has not. The home's other
    /// listing may be no news, and a withdrawal must then not be the last word.
    async fn is_relisted(&self, id: &str, zip: Zip, listing: &Listing<'_>) -> Read<bool> {
        if !is_off_market(listing) {
            return Ok(false);
        }
        let others = self.listings.other_offers(id, zip, listing).await?;
        Ok(others.iter().map(|body| read(body)).any(|other| {
            other.is_offer()
                && is_wanted(self.filter, &other)
                && self.filter.matches_ignoring_status(zip, &other)
        }))
    }

    /// Returns the event as it is still true, if any part of it is.
    fn current(
        &self,
        id: &str,
        event: Notification,
        listing: &Listing<'_>,
    ) -> Option<Notification> {
        // A price cut remains if the status change that it was merged with has been reverted.
        let mut kinds = [EventKind::Opportunity, event.kind, EventKind::Price].into_iter();
        if let Some(kind) = kinds.find(|kind| self.applies(*kind, &event, listing)) {
            return Some(Notification { kind, ..event });
        }
        // Merged changes can cancel each other, although another email has shown a state between
        // them: a listing that was announced at once is under contract before the digest.
        let shown = event.status_before.as_ref().and(self.recipient.last_shown(id))?;
        let event =
            Notification { kind: EventKind::Status, status_before: shown.status.clone(), ..event };
        self.applies(event.kind, &event, listing).then_some(event)
    }

    /// `believed` replaces the stored listing in every decision while its price is in doubt.
    async fn add(
        &mut self,
        id: &str,
        home: (Zip, HomeIdentity),
        mut event: Notification,
        stored: &Listing<'_>,
        body: &[u8],
        believed: Option<&Listing<'_>>,
    ) {
        // The comps service would judge the doubtful price.
        if believed.is_some() && self.draft.saved.refinements.strategy.is_some() {
            self.found.unchecked += 1;
            return;
        }
        let listing = believed.unwrap_or(stored);
        let figures = match self.verdict(id, listing, body).await {
            Verdict::Meets(figures) => figures,
            Verdict::Fails => return,
            Verdict::Unknown => return self.found.deferred.push((id.to_string(), event)),
        };
        let mut valuation = self.valuation(id, &event, listing).await;
        event.opportunity_price = valuation.as_ref().and_then(|valuation| valuation.asking_price);
        let Some(mut event) = self.current(id, event, listing) else { return };
        let state = Shown::of(listing);
        // An opportunity that has ended may leave a change that another search has reported.
        if self.recipient.has_heard_of(id, &event)
            || (valuation.is_none() && self.recipient.has_seen(id, event.at, &state))
        {
            return;
        }
        if valuation.is_none() && self.found.mentions.len() < SHOWN_MAX {
            valuation = self.valuation_for_others(id, home.0, &event, listing).await;
            if let Some(valuation) = &valuation {
                event.kind = EventKind::Opportunity;
                event.opportunity_price = valuation.asking_price;
            }
        }
        let mention = Mention::new(id, home, listing, &event);
        if self.recipient.knows_home(&mention) {
            return;
        }
        let card = || {
            let card = Card::new(id, &event, stored, body, valuation.as_ref()).with(figures);
            match believed {
                Some(believed) => card.doubting(&event, believed),
                None => card,
            }
        };
        if let Some(at) = self.found.mentions.iter().position(|shown| mention.is_twin(shown)) {
            // An email shows a home once, under its best listing.
            if !mention.repeats(&self.found.mentions[at]) {
                self.found.cards[at] = card();
                self.found.shown[at] = state;
                self.found.mentions[at] = mention;
                self.found.listed[at] = (id.to_string(), event);
            }
            return;
        }
        if self.found.mentions.len() < SHOWN_MAX {
            self.found.cards.push(card());
            self.found.shown.push(state);
            self.found.mentions.push(mention);
        } else {
            self.found.more += 1;
        }
        self.found.listed.push((id.to_string(), event));
    }

    /// Compares a listing with the strategy of the search, if it has one.
    async fn verdict(&self, id: &str, listing: &Listing<'_>, body: &[u8]) -> Verdict {
        let saved = self.draft.saved;
        let Some(strategy) = &saved.refinements.strategy else { return Verdict::Meets(None) };
        let Some(comps) = self.comps else { return Verdict::Unknown };
        let Some(rents) = self.listings.firm_rents(saved).await else { return Verdict::Unknown };
        let mut hasher = DefaultHasher::new();
        (&saved.link, strategy, rents, id, body).hash(&mut hasher);
        if comps.misses.contains(hasher.finish()) {
            return Verdict::Fails;
        }
        let verdict = match self.listings.estimate(comps, id).await {
            Ok(Some(found)) if found.asking_price == listing.list_price() => {
                judge(saved, &found, rents)
            }
            Ok(None) => return Verdict::Fails,
            // The price may have changed between the two reads.
            Ok(Some(_)) | Err(_) => Verdict::Unknown,
        };
        if verdict == Verdict::Fails {
            comps.misses.insert(hasher.finish());
        }
        verdict
    }

    fn applies(&self, kind: EventKind, event: &Notification, listing: &Listing<'_>) -> bool {
        self.draft.saved.events.contains(&kind) && event.holds(kind, self.filter, listing)
    }

    /// Returns the current valuation if the listing was flagged and is still an opportunity.
    async fn valuation(
        &mut self,
        id: &str,
        event: &Notification,
        listing: &Listing<'_>,
    ) -> Option<Valuation> {
        let comps = self.comps.filter(|_| self.applies(EventKind::Opportunity, event, listing))?;
        if self.draft.has_reported(id, listing.list_price()) {
            return None;
        }
        let Ok(valuation) = self.listings.estimate(comps, id).await else {
            let retry = Notification::opportunity(event.opportunity_price?, event.at);
            self.found.deferred.push((id.to_string(), retry));
            return None;
        };
        // If the price has just changed, that change flags the listing again.
        let valuation = valuation.filter(|valuation| {
            valuation.qualifies_for(self.draft.saved)
                && valuation.asking_price == listing.list_price()
        })?;
        Some(limit_comparables(valuation, self.draft.saved, self.filter, self.draft.reach))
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
                && self.listings.has_background(&rule.background, id, listing).await.ok()?
            {
                searches.push((saved, &rule.filter, self.listings.firm_rents(saved).await?));
            }
        }
        if searches.is_empty() {
            return None;
        }
        let deadline = *self.deadline.get_or_insert(Instant::now() + OTHER_VALUATIONS_TIMEOUT);
        let valuation = comps.if_prompt(deadline, self.listings.estimate(comps, id)).await?.ok()?;
        let valuation = valuation.filter(|it| it.asking_price == flag.opportunity_price)?;
        searches.retain(|(saved, _, rents)| {
            valuation.qualifies_for(saved)
                && matches!(judge(saved, &valuation, rents), Verdict::Meets(_))
        });
        self.flagging.extend(searches.iter().map(|(saved, ..)| saved.name.clone()));
        let (saved, filter, _) = searches.first()?;
        Some(limit_comparables(valuation, saved, filter, self.draft.reach))
    }
}

/// Keeps the best comparables that a search may show.
fn limit_comparables(
    mut valuation: Valuation,
    saved: &SavedSearch,
    filter: &Filter,
    reach: &Reach,
) -> Valuation {
    valuation.comparables.retain(|home| reach.includes(home.zip.as_deref().unwrap_or_default()));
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
        let mut pending: Vec<_> = deleted.collect();
        for (id, fields) in [
            ("text", r#""98103""#),
            ("number", "98103"),
            ("moved", r#""10001""#),
            ("hidden", r#"98103,"InternetEntireListingDisplayYn":"N""#),
            ("sold", r#"98103,"MlsStatus":"Sold""#),
        ] {
            client.put(id, format!(r#"{{"ListPrice":5,"PostalCode":{fields}}}"#)).await.unwrap();
            pending.push((id.to_string(), new.clone()));
        }
        let saved = saved.unwrap();
        let choose = async |pending: &[(String, Notification)]| {
            let pending = pending.iter().collect();
            let draft = Draft {
                saved: &saved,
                reach: &Reach::Everywhere,
                pending,
                overflow: 0,
                reported: &HashMap::new(),
            };
            let listings = Listings::new(&client, None);
            let filter = saved.filter().unwrap();
            select(&listings, None, &draft, &filter, &Recipient::default()).await.unwrap()
        };
        let found = choose(&pending).await;
        assert_eq!(found.listed.iter().map(|(id, _)| id).collect::<Vec<_>>(), ["text", "number"]);
        assert_eq!(found.more, 0);

        // Reading the listings beyond a full email would have found these missing.
        for (id, _) in &pending[..SHOWN_MAX] {
            client.put(id, r#"{"ListPrice":5,"PostalCode":98103}"#).await.unwrap();
        }
        let found = choose(&pending[..SHOWN_MAX + 7]).await;
        assert_eq!((found.cards.len(), found.more, found.unread.len()), (SHOWN_MAX, 7, 7));
    }
}

//! Checks that the messages which the change stream names give the true history of the feed.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::feed::Feed;
use crate::world;

/// How far a send time can be ahead of the simulated clock.
const SENT_AHEAD_MS: u64 = 1_000;

/// The messages that a consumer of late reports knows about.
#[derive(Default)]
pub(crate) struct Reported {
    messages: BTreeMap<String, BTreeSet<Message>>,
    /// Messages that were sent up to this time may have been replaced by a snapshot.
    missed_until: u64,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    op: String,
    sent: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Event {
    control: String,
    id: String,
    message: Option<Message>,
    withheld: Vec<Message>,
}

#[derive(Deserialize)]
struct Sent {
    op: String,
    id: Option<String>,
    listing: Option<Listing>,
}

#[derive(Deserialize)]
struct Listing {
    #[serde(rename = "ListingKey")]
    id: String,
}

impl Reported {
    pub(crate) fn on_event(&mut self, json: &str) {
        let event: Event = serde_json::from_str(json).expect("events are well formed");
        if matches!(event.control.as_str(), "state-end" | "catch-up") {
            self.missed_until = world::BEGINS_MS + world::now_ms() + SENT_AHEAD_MS;
        }
        let messages = event.message.into_iter().chain(event.withheld);
        self.messages.entry(event.id).or_default().extend(messages);
    }

    /// Returns the first message after which a listing differs without the unreported ones, or
    /// else a version of which no copy was reported.
    pub(crate) fn first_difference(&self, feed: &Feed) -> Option<String> {
        let mut listings: BTreeMap<String, (Vec<usize>, Vec<usize>)> = BTreeMap::new();
        let mut versions: BTreeMap<String, bool> = BTreeMap::new();
        for (number, (json, sent)) in feed.sent().into_iter().enumerate() {
            let Sent { op, id, listing } = serde_json::from_str(&json).expect("a feed message");
            let id = id.or(listing.map(|listing| listing.id)).expect("every message has an ID");
            let is_upsert = op == "upsert";
            let is_reported = sent <= self.missed_until
                || self.messages.get(&id).is_some_and(|own| own.contains(&Message { op, sent }));
            *versions.entry(json.clone()).or_default() |= is_reported || !is_upsert;
            let (all, reported) = listings.entry(id).or_default();
            all.push(number);
            reported.extend(is_reported.then_some(number));
            if all != reported && feed.expected_of(all).zips != feed.expected_of(reported).zips {
                return Some(format!("history is wrong after {json}, sent at {sent}"));
            }
        }
        let (json, _) = versions.into_iter().find(|(_, is_reported)| !is_reported)?;
        Some(format!("history lacks the version {json}"))
    }
}

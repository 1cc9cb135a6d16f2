//! Adds the price cuts and returns that a message reveals to its listing, with `--track-history`.
//!
//! Each upsert is compared with the stored listing just before it is sent. A message that wins is
//! newer than whatever it was compared with, so a race or a late message can hide a cut, but cannot
//! reverse the order of two prices.

use std::cmp::{
    self,
    Ordering::{Greater, Less},
};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use platbook_client::error::chain;
use platbook_client::{Client, Error, ListingId};
use platbook_listing::history::{with_history, without_history};
use platbook_listing::read;
use platbook_parser::{Listing, Parsed, Parser};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

/// The limits of one request that reads listings by ID.
const READ_IDS_MAX: usize = 100;
const READ_BYTES_MAX: usize = 8 << 10;
const CONCURRENT_READS: usize = 4;
/// The limits of reading listings one by one, after a request for several has failed.
const CONCURRENT_SINGLE_READS: usize = 64;
const SINGLE_READS_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of each listing that could be read. It is empty if the store has none.
type Stored = HashMap<ListingId, Bytes>;

/// What to send for a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tracked {
    /// The line itself.
    Same,
    /// This line, whose listing has the history.
    Changed(Vec<u8>),
    /// Nothing yet. The stored listing could not be read, and the line would erase its history.
    Unread,
}

/// What the concurrent requests of an ingester share.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// The listings that a request has read and not yet written.
    claimed: watch::Sender<BTreeSet<ListingId>>,
    is_denied: AtomicBool,
}

/// Keeps other requests from reading some listings until it is dropped.
pub(super) struct Claim<'a> {
    tracker: &'a Tracker,
    ids: BTreeSet<ListingId>,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.tracker.claimed.send_modify(|all| all.retain(|id| !self.ids.contains(id)));
    }
}

impl Tracker {
    /// Compares the lines of a batch with the stored listings. Keep the claim until the lines have
    /// been written, or a duplicate that was read earlier could replace a listing's history.
    pub(super) async fn track(
        &self,
        router: &Client,
        parser: &Parser,
        lines: &[&[u8]],
    ) -> (Vec<Tracked>, Claim<'_>) {
        let upserts = upserts(parser, lines);
        let claim = self.claim(upserts.iter().map(|(_, it)| it.id.clone()).collect()).await;
        let (stored, is_denied) = read_stored(router, claim.ids.iter().cloned().collect()).await;
        if !claim.ids.is_empty() {
            self.is_denied.store(is_denied, Ordering::Relaxed);
        }
        (compare(parser, lines, upserts, stored), claim)
    }

    /// Returns whether the router has refused the latest read to this identity.
    pub(super) fn is_denied(&self) -> bool {
        self.is_denied.load(Ordering::Relaxed)
    }

    /// Claims all listings at once, so that two requests never wait for each other.
    async fn claim(&self, ids: BTreeSet<ListingId>) -> Claim<'_> {
        let mut changes = self.claimed.subscribe();
        let take = |all: &mut BTreeSet<ListingId>| {
            let is_free = all.is_disjoint(&ids);
            all.extend(ids.iter().filter(|_| is_free).cloned());
            is_free
        };
        while !self.claimed.send_if_modified(take) {
            // This fails only without a sender, and `self` has one.
            let _ = changes.changed().await;
        }
        Claim { tracker: self, ids }
    }
}

/// Returns a line without the history that an earlier attempt has added, which may be outdated.
pub(super) fn untracked(parser: &Parser, line: &[u8]) -> Option<Vec<u8>> {
    let Ok(Parsed::Upsert(listing)) = parser.message(line) else { return None };
    with_body(line, &listing, &without_history(&listing.body)?)
}

/// Returns the upserts with their positions, from the oldest to the newest.
fn upserts<'a>(parser: &Parser, lines: &[&'a [u8]]) -> Vec<(usize, Listing<'a>)> {
    let upsert = |(at, line): (usize, &&'a [u8])| match parser.message(line) {
        Ok(Parsed::Upsert(listing)) => Some((at, listing)),
        Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) | Err(_) => None,
    };
    let mut upserts: Vec<_> = lines.iter().enumerate().filter_map(upsert).collect();
    upserts.sort_by_key(|(_, Listing { order, modified, .. })| {
        (order.sequence, order.modified.or(modified.map(|time| time.at)), order.sent)
    });
    upserts
}

fn compare(
    parser: &Parser,
    lines: &[&[u8]],
    upserts: Vec<(usize, Listing<'_>)>,
    mut stored: Stored,
) -> Vec<Tracked> {
    let mut all: Vec<_> = lines.iter().map(|_| Tracked::Same).collect();
    // The listings whose remaining lines are known to be newer than the stored version.
    let mut overtaken = HashSet::new();
    for (at, listing) in upserts {
        let Some(previous) = stored.get_mut(&listing.id) else {
            all[at] = Tracked::Unread;
            continue;
        };
        let order = order_by_time(parser, &listing, previous);
        // A sequence number or an overriding time can let an earlier version win.
        let is_overruled = listing.order.sequence.is_some() || listing.order.modified.is_some();
        if order == Some(Less) && !is_overruled {
            continue;
        }
        if previous.is_empty() || order == Some(Greater) {
            overtaken.insert(listing.id.clone());
        }
        let sent = listing.order.sent.filter(|_| !previous.is_empty());
        let body = sent.and_then(|sent| with_history(&read(previous), &read(&listing.body), sent));
        let changed = body.and_then(|body| Some((with_body(lines[at], &listing, &body)?, body)));
        // A listing at the size limit has no room for a history.
        let body = match changed.filter(|(line, _)| parser.message(line).is_ok()) {
            Some((line, body)) => {
                all[at] = Tracked::Changed(line);
                body
            }
            None => listing.body.into_owned(),
        };
        // After a backlog, the batch may have further versions. If this one might be an old
        // duplicate, comparing them with it would count a cut twice.
        if overtaken.contains(&listing.id) {
            *previous = body.into();
        }
    }
    all
}

/// Compares the modification time in a listing with that in the stored one, if both have one.
fn order_by_time(parser: &Parser, listing: &Listing<'_>, stored: &[u8]) -> Option<cmp::Ordering> {
    let modified = listing.modified?;
    let Ok(Parsed::Upsert(stored)) = parser.message(stored) else { return None };
    Some(modified.at.cmp(&stored.modified?.at))
}

/// Replaces the listing of a line, which is its last member.
fn with_body(line: &[u8], listing: &Listing<'_>, body: &[u8]) -> Option<Vec<u8>> {
    let start = line.strip_suffix(b"}\n")?.strip_suffix(&listing.body[..])?;
    Some([start, body, b"}\n"].concat())
}

/// Returns the listings that could be read, and whether this identity may not read.
async fn read_stored(router: &Client, ids: Vec<ListingId>) -> (Stored, bool) {
    // Percent-encoding can triple the length of an ID.
    let id_bytes = ids.iter().map(|id| 3 * id.as_str().len() + 1).max().unwrap_or(1);
    let chunks = ids.chunks((READ_BYTES_MAX / id_bytes).clamp(1, READ_IDS_MAX));
    let reads: Vec<_> = chunks.map(|ids| read_some(router, ids.to_vec())).collect();
    let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
    let mut stored = Stored::new();
    let error = loop {
        match reads.next().await {
            Some(Ok(found)) => stored.extend(found),
            Some(Err(error)) => break error,
            None => return (stored, false),
        }
    };
    drop(reads);
    if error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403)) {
        warn!(error = chain(&error), "messages wait, because --track-history needs `read`");
        return (stored, true);
    }
    warn!(error = chain(&error), "cannot read a batch of listings; reading them one by one");
    // One shard without a leader fails most requests, but must not delay the other shards.
    let unread = ids.into_iter().filter(|id| !stored.contains_key(id));
    let reads: Vec<_> = unread.map(|id| read_some(router, vec![id])).collect();
    let reads = stream::iter(reads).buffer_unordered(CONCURRENT_SINGLE_READS);
    let found: Vec<_> = reads.take_until(sleep(SINGLE_READS_TIMEOUT)).collect().await;
    stored.extend(found.into_iter().flatten().flatten());
    (stored, false)
}

async fn read_some(router: &Client, ids: Vec<ListingId>) -> Result<Stored, Error> {
    let found = router.compare(ids.clone()).await?;
    let bodies = found.into_iter().map(|one| one.map(|it| it.into_body()).unwrap_or_default());
    Ok(ids.into_iter().zip(bodies).collect())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use platbook_listing::history::History;

    use super::*;

    /// The version of the listing `a` on a day of January, with a price in thousands.
    fn body(day: u64, price: u64) -> String {
        let time = format!("\"ModificationTimestamp\":\"2027-01-{day:02}T00:00:00Z\"");
        format!(r#"{{"ListingKey":"a","StandardStatus":"Active","ListPrice":{price}000,{time}}}"#)
    }

    /// Returns the body that is sent for each version, if `stored` is that of the store.
    fn sent(stored: &[u8], order: &str, versions: &[(u64, u64)]) -> Vec<Vec<u8>> {
        let line = |&(day, price): &(u64, u64)| {
            let listing = body(day, price);
            format!("{{\"op\":\"upsert\",\"sent\":{day},{order}\"listing\":{listing}}}\n")
        };
        let lines: Vec<_> = versions.iter().map(line).collect();
        let (parser, lines) =
            (Parser::default(), Vec::from_iter(lines.iter().map(String::as_bytes)));
        let stored = Stored::from([(ListingId::try_new("a").unwrap(), stored.to_vec().into())]);
        let tracked = compare(&parser, &lines, upserts(&parser, &lines), stored);
        let body_of = |(line, tracked): (&&[u8], &Tracked)| {
            let line = if let Tracked::Changed(changed) = tracked { &changed[..] } else { *line };
            let Ok(Parsed::Upsert(listing)) = parser.message(line) else { panic!("no upsert") };
            listing.body.into_owned()
        };
        lines.iter().zip(&tracked).map(body_of).collect()
    }

    fn cuts(body: &[u8]) -> u8 {
        History::of(&read(body)).cuts
    }

    #[test]
    fn the_versions_of_a_batch_are_compared_in_their_order() {
        let bodies = sent(b"", "", &[(3, 450), (1, 500), (2, 470), (3, 450)]);
        assert_eq!(Vec::from_iter(bodies.iter().map(|body| cuts(body))), [2, 0, 1, 2]);
        assert_eq!(bodies[0], bodies[3]);
        assert_eq!(without_history(&bodies[0]), Some(body(3, 450).into_bytes()));
    }

    #[test]
    fn an_old_duplicate_of_unknown_age_does_not_repeat_a_cut() {
        let stored = concat!(
            r#"{"ListingKey":"a","StandardStatus":"Active","ListPrice":470000,"#,
            r#""@platbook.history":{"first_price":500000,"cuts":1}}"#,
        );
        assert_eq!(cuts(&sent(stored.as_bytes(), "", &[(1, 500), (3, 470)])[1]), 1);
    }

    #[tokio::test]
    async fn a_request_waits_only_for_those_that_have_one_of_its_listings() {
        let ids = |ids: &str| ids.split(' ').map(|id| ListingId::try_new(id).unwrap()).collect();
        let tracker = Tracker::default();
        let first = tracker.claim(ids("a b")).await;
        let mut second = std::pin::pin!(tracker.claim(ids("b c")));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(tracker.claim(ids("c d")).now_or_never().is_some());
        drop(first);
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn a_retry_starts_from_the_line_that_the_provider_sent() {
        let line = |body: &[u8]| [br#"{"op":"upsert","sent":2,"listing":"#, body, b"}\n"].concat();
        let tracked = line(&sent(body(1, 500).as_bytes(), "", &[(2, 470)])[0]);
        assert_eq!(untracked(&Parser::default(), &tracked), Some(line(body(2, 470).as_bytes())));
    }

    #[test]
    fn a_repeated_message_sends_the_stored_bytes() {
        let stored = sent(body(1, 500).as_bytes(), "", &[(2, 470)]).remove(0);
        assert_eq!(cuts(&stored), 1);
        assert_eq!(sent(&stored, "", &[(2, 470)]), [stored]);
    }

    #[test]
    fn a_late_version_is_no_cut_unless_something_else_orders_it() {
        let stored = body(2, 520);
        let bodies = sent(stored.as_bytes(), "", &[(1, 500), (3, 510)]);
        assert_eq!(bodies[0], body(1, 500).as_bytes());
        assert_eq!(History::of(&read(&bodies[1])).first_price, Some(520_000));
        assert_eq!(cuts(&sent(stored.as_bytes(), "\"sequence\":7,", &[(1, 500)])[0]), 1);
    }
}

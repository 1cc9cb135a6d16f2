//! Adds the price cuts and returns that a message reveals to its listing, with `--track-history`.
//!
//! Each upsert is compared with the stored listing just before it is sent. A message that wins is
//! newer than whatever it was compared with, so a race or a late message can hide a cut, but cannot
//! invent one.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use platbook_client::error::chain;
use platbook_client::{Client, Error, ListingId};
use platbook_listing::internal::with_history;
use platbook_listing::read;
use platbook_protocol::listing::{Listing, Parsed, Parser};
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

/// Compares the lines of a batch with the stored listings.
pub(super) async fn track(router: &Client, parser: &Parser, lines: &[&[u8]]) -> Vec<Tracked> {
    let upserts = upserts(parser, lines);
    let ids: BTreeSet<_> = upserts.iter().map(|(_, listing)| &listing.id).collect();
    let stored = read_stored(router, ids.into_iter().cloned().collect()).await;
    compare(parser, lines, upserts, stored)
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
    for (at, listing) in upserts {
        let Some(previous) = stored.get_mut(&listing.id) else {
            all[at] = Tracked::Unread;
            continue;
        };
        if is_late(parser, &listing, previous) {
            continue;
        }
        let sent = listing.order.sent.filter(|_| !previous.is_empty());
        let body = sent.and_then(|sent| with_history(&read(previous), &read(&listing.body), sent));
        let changed = body.and_then(|body| Some((with_body(lines[at], &listing, &body)?, body)));
        // A listing at the size limit has no room for a history. After a backlog, the batch may
        // have further versions, which follow this one.
        *previous = match changed.filter(|(line, _)| parser.message(line).is_ok()) {
            Some((line, body)) => {
                all[at] = Tracked::Changed(line);
                body.into()
            }
            None => listing.body.into_owned().into(),
        };
    }
    all
}

/// Returns whether the bodies show that the store will prefer the stored listing.
fn is_late(parser: &Parser, listing: &Listing<'_>, stored: &[u8]) -> bool {
    let is_ordered_by_body = listing.order.sequence.is_none() && listing.order.modified.is_none();
    let Some(modified) = listing.modified.filter(|_| is_ordered_by_body) else { return false };
    matches!(
        parser.message(stored),
        Ok(Parsed::Upsert(Listing { modified: Some(newer), .. })) if modified.at < newer.at
    )
}

/// Replaces the listing of a line, which is its last member.
fn with_body(line: &[u8], listing: &Listing<'_>, body: &[u8]) -> Option<Vec<u8>> {
    let start = line.strip_suffix(b"}\n")?.strip_suffix(&listing.body[..])?;
    Some([start, body, b"}\n"].concat())
}

async fn read_stored(router: &Client, ids: Vec<ListingId>) -> Stored {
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
            None => return stored,
        }
    };
    drop(reads);
    if error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403)) {
        warn!(error = chain(&error), "messages wait, because --track-history needs `read`");
        return stored;
    }
    warn!(error = chain(&error), "cannot read a batch of listings; reading them one by one");
    // One shard without a leader fails most requests, but must not delay the other shards.
    let unread = ids.into_iter().filter(|id| !stored.contains_key(id));
    let reads: Vec<_> = unread.map(|id| read_some(router, vec![id])).collect();
    let reads = stream::iter(reads).buffer_unordered(CONCURRENT_SINGLE_READS);
    let found: Vec<_> = reads.take_until(sleep(SINGLE_READS_TIMEOUT)).collect().await;
    stored.extend(found.into_iter().flatten().flatten());
    stored
}

async fn read_some(router: &Client, ids: Vec<ListingId>) -> Result<Stored, Error> {
    let found = router.compare(ids.clone()).await?;
    let bodies = found.into_iter().map(|one| one.map(|it| it.into_body()).unwrap_or_default());
    Ok(ids.into_iter().zip(bodies).collect())
}

#[cfg(test)]
mod tests {
    use platbook_listing::internal::{History, without_history};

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

//! Adds the price cuts and returns that a load observes to the records that it sends.

use bytes::Bytes;
use platbook_listing::history::{is_tracked, with_history};
use platbook_listing::read;
use platbook_parser::{Parsed, Parser};
use platbook_protocol::TimeMs;

use super::batch::{self, Batch};
use super::read::Row;
use super::stored::Stored;

/// Returns the body to store in place of `record`, if it needs a history. A listing that has one
/// keeps it even if the load does not ask for that, because it could not be observed again.
pub(super) fn tracked(record: &[u8], stored: &[u8], is_wanted: bool, at: TimeMs) -> Option<Bytes> {
    let stored = read(stored);
    if !is_wanted && !is_tracked(&stored) {
        return None;
    }
    with_history(&stored, &read(record), at).map(Bytes::from)
}

/// Gives the upsert of a row the body that [`tracked`] has returned.
pub(super) fn add(parser: &Parser, row: &mut Row, body: Option<&[u8]>) {
    if let Some(message) = body.and_then(|body| rewritten(parser, &row.record, body)) {
        row.record = message;
    }
}

/// Carries the histories of the stored listings over to the upserts that replace them.
pub(crate) async fn keep_histories(
    store: &Stored,
    parser: &Parser,
    batch: &mut Batch,
    at: TimeMs,
) -> anyhow::Result<()> {
    let lines = batch.lines.clone();
    let upserts = lines.iter().enumerate().filter_map(|(index, line)| match parser.message(line) {
        Ok(Parsed::Upsert(listing)) => Some((index, listing)),
        Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) | Err(_) => None,
    });
    let upserts: Vec<_> = upserts.collect();
    let stored = store.read(&Vec::from_iter(upserts.iter().map(|(_, it)| &it.id))).await?;
    for ((index, record), stored) in upserts.iter().zip(stored) {
        let body = stored.and_then(|stored| tracked(&record.body, stored.body(), false, at));
        if let Some(message) = body.and_then(|body| rewritten(parser, &lines[*index], &body)) {
            batch.lines[*index] = [&message[..], b"\n"].concat().into();
        }
    }
    Ok(())
}

/// Returns an upsert with another body. Returns `None` if the store would treat that differently,
/// as when only the envelope has the ZIP, or the listing is at the size limit.
fn rewritten(parser: &Parser, message: &[u8], body: &[u8]) -> Option<Bytes> {
    let Ok(Parsed::Upsert(mut listing)) = parser.message(message) else { return None };
    listing.body = body.to_vec().into();
    let message = batch::upsert(&listing, None, None);
    let is_same = match parser.message(&message) {
        Ok(Parsed::Upsert(new)) => new.id == listing.id && new.zip == listing.zip,
        Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) | Err(_) => false,
    };
    is_same.then_some(message)
}

//! Shows the feed watch a sample of the listings that the store has acknowledged.

use platbook_client::answer::BulkAnswer;
use platbook_listing::history::without_history;
use platbook_parser::Parsed;
use platbook_watch::Effect;

use super::form::Form;
use super::ingester::Ingest;
use super::message::Pending;
use super::verdict::Verdict;

/// A batch is part of a reload if fewer than one in this many of its listings have changed.
const RELOAD_RATIO: u64 = 8;

pub(super) fn sample(
    ingest: &Ingest,
    batch: &[Pending],
    verdicts: &[Verdict],
    response: &BulkAnswer,
) {
    let done = batch.iter().zip(verdicts).filter(|(_, verdict)| **verdict == Verdict::Done);
    let done = done.map(|(pending, _)| pending);
    let is_digest = |pending: &Pending| matches!(pending.form, Form::Digest(..));
    // A response only counts the outcomes, but a digest never changes a listing.
    let bodies = done.clone().filter(|pending| !is_digest(pending)).count() as u64;
    let is_reload = (response.applied + response.suspect) * RELOAD_RATIO < bodies;
    for pending in done {
        // A line has been mapped and unwrapped. The other forms need neither.
        let message = pending.form.line().unwrap_or(pending.message.body.as_bytes());
        if !ingest.watch.admits(message.len()) {
            return;
        }
        if let Ok(Parsed::Upsert(listing)) = ingest.parser.message(message) {
            let is_unchanged = is_reload || is_digest(pending);
            let effect = if is_unchanged { Effect::Unchanged } else { Effect::Changed };
            // The watch describes what the provider sends.
            let plain = ingest.tracker.as_ref().and_then(|_| without_history(&listing.body));
            let body = plain.as_deref().unwrap_or(&listing.body);
            ingest.watch.observe(listing.id.as_str(), body, effect);
        }
    }
}

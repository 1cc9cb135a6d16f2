//! Takes absent offers off the market, once the records of a load are stored.
//!
//! Each offer is written again with the annotation [`ABSENT_SINCE`], at the send time of the load.
//! Its body and its modification time are otherwise unchanged. The store's ordinary rules therefore
//! let a change during the load win, and let any later copy of the listing bring it back.

use anyhow::{bail, ensure};
use platbook_client::{Client, ListingId};
use platbook_listing::history::without_history;
use platbook_listing::{ABSENT_SINCE, is_absent, json, read};
use platbook_program::max_deletes::MaxDeletes;
use platbook_program::screen::counted;
use platbook_protocol::TimeMs;
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use super::absent::AbsentOffers;
use super::batch::Batch;
use super::older::ask;
use super::send::{Sending, load_batch};
use super::stored::Stored;

/// The annotation of a listing whose mark had to be ordered by the time of its load, because the
/// version before it had been, as with `--copy-wins`.
const OUTRANKS: &str = "@platbook.outranks";
/// The number of listings per request.
const BATCH: usize = 500;

/// The flags of `load` that concern absent offers.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct AbsentArgs {
    /// Take the offers that this full export of their source lacks off the market; they keep their
    /// pages and history, and return with the next file that has them
    #[arg(long, conflicts_with = "overwrite")]
    pub(super) mark_absent: bool,
    /// Maximum number of offers that --mark-absent takes off the market without confirmation, or a
    /// percentage such as `20%` [default: 5%; in a small source, 20% but at most 100]
    #[arg(long, value_name = "N", requires = "mark_absent")]
    pub(super) max_absent: Option<MaxDeletes>,
    /// With --mark-absent: treat the input as all that its source has, even if pages, statuses,
    /// property types or ZIPs seem to be missing from it
    #[arg(long, requires = "mark_absent")]
    pub(super) complete: bool,
}

/// Says how to confirm that so many offers are absent.
pub(super) fn remedy(count: u64) -> String {
    format!("if the export is complete, pass --max-absent {count}")
}

/// Asks on a terminal whether too many offers are to leave the market, and fails elsewhere.
pub(super) async fn confirm(
    excess: &str,
    count: u64,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let question = format!("{excess}. If it is complete, type {count} to take them off the market");
    match ask(&question, stop).await? {
        None => bail!("{excess}; {}", remedy(count)),
        Some(response) => ensure!(response == count.to_string(), "that was not confirmed"),
    }
    Ok(())
}

/// Returns whether only a record with a later modification time could replace a marked listing.
pub(super) fn outranks_its_record(body: &[u8]) -> bool {
    // This runs for every changed listing of a load, so it looks only where the mark puts it.
    let rest = body.strip_suffix(b"\":true}");
    rest.is_some_and(|rest| rest.ends_with(OUTRANKS.as_bytes()))
}

/// Returns whether `stored` is the listing `body` with a mark.
pub(super) fn is_mark_of(stored: &[u8], body: &[u8]) -> bool {
    let plain = without_history(stored);
    let stored = plain.as_deref().unwrap_or(stored);
    let mark = || stored.strip_prefix(body.strip_suffix(b"}")?)?.strip_prefix(b",\"");
    mark().is_some_and(|mark| mark.starts_with(ABSENT_SINCE.as_bytes()))
}

/// Builds the message that marks a stored listing at the time `at`.
fn message(id: &ListingId, body: &[u8], at: TimeMs, outranks: bool) -> anyhow::Result<String> {
    let mut listing = String::from("{");
    json::fields(std::str::from_utf8(body)?, |name, raw| {
        if name != ABSENT_SINCE && name != OUTRANKS {
            listing += &format!("{}:{raw},", serde_json::Value::from(name));
        }
    })
    .ok_or_else(|| anyhow::anyhow!("the listing {:?} is not an object", id.as_str()))?;
    let since = jiff::Timestamp::from_millisecond(at.0.try_into()?)?;
    listing += &format!("\"{ABSENT_SINCE}\":\"{since:.0}\"");
    Ok(match outranks {
        true => {
            format!(r#"{{"op":"upsert","modified":{at},"listing":{listing},"{OUTRANKS}":true}}}}"#)
        }
        false => format!(r#"{{"op":"upsert","listing":{listing}}}}}"#),
    })
}

/// Writes the marks of one load.
pub(super) struct Marker {
    client: Client,
    stored: Stored,
    sending: Sending,
    /// Whether the load has an earlier time than its start, so that many listings may be newer.
    is_backdated: bool,
    /// The offers that have left the market so far.
    pub(super) marked: u64,
}

impl Marker {
    pub(super) fn new(client: Client, sending: Sending, is_backdated: bool) -> Marker {
        let stored = Stored::new(client.clone(), sending.timeout);
        Marker { client, stored, sending, is_backdated, marked: 0 }
    }

    /// Marks all offers, except those that have changed since the time of the load. Calls `report`
    /// with the number so far.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be reached or rejects a mark. Repeating the load is safe.
    pub(super) async fn run(
        &mut self,
        offers: &AbsentOffers,
        mut report: impl FnMut(u64),
    ) -> anyhow::Result<()> {
        let mut ids = Vec::new();
        for part in 0..AbsentOffers::PARTS {
            ids.extend(block_in_place(|| offers.ids_in(part))?);
            while ids.len() > BATCH {
                self.mark(&ids.split_off(ids.len() - BATCH)).await?;
                report(self.marked);
            }
        }
        self.mark(&ids).await
    }

    async fn mark(&mut self, ids: &[ListingId]) -> anyhow::Result<()> {
        let ids: Vec<_> = ids.iter().collect();
        let mut offers = Vec::new();
        for (id, listing) in ids.iter().zip(self.stored.read(&ids).await?) {
            let Some(body) = listing.map(|listing| listing.into_body()) else { continue };
            let listing = read(&body);
            let is_later = self.is_backdated && listing.modified_at() > Some(self.sending.sent);
            if listing.is_offer() && !is_later {
                offers.push((*id, body));
            }
        }
        // A read does not reveal a raised modification time, so only a mark that loses shows one.
        for outranks in [false, true] {
            let mut batch = Batch::default();
            for (id, body) in &offers {
                batch.push((0, 0), message(id, body, self.sending.sent, outranks)?.as_bytes());
            }
            let loaded = load_batch(&self.client, batch, &self.sending).await?;
            if let Some((_, first)) = loaded.rejected.first() {
                let count = counted(loaded.rejected.len() as u64, "mark", "marks");
                self.marked += loaded.counts.applied;
                bail!("the store rejected {count}: {}: {}", first.code, first.detail);
            }
            let ids: Vec<_> = offers.iter().map(|(id, _)| *id).collect();
            let mut stored = self.stored.read(&ids).await?.into_iter();
            offers.retain(|(_, before)| {
                let Some(now) = stored.next().flatten() else { return false };
                self.marked += u64::from(is_absent(&read(now.body())));
                now.body() == before
            });
            // After --as-of, an equal body more likely comes from a later export, which must win.
            if self.is_backdated {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use platbook_parser::{Parsed, Parser};

    use super::*;

    /// Stores and backups hold these bodies, so their bytes must not change.
    #[test]
    fn a_mark_keeps_the_body_and_its_time_unless_it_has_to_outrank_them() {
        let fields = r#"{"ListingKey":"a","Status":"Active","ModificationTimestamp":"2024-05-06""#;
        let (id, at) = (ListingId::try_new("a").unwrap(), TimeMs(1_800_000_000_123));
        let body = format!("{fields}}}");
        for (outranks, end) in [
            (false, r#","@platbook.absent_since":"2027-01-15T08:00:00Z"}"#),
            (
                true,
                r#","@platbook.absent_since":"2027-01-15T08:00:00Z","@platbook.outranks":true}"#,
            ),
        ] {
            let message = message(&id, body.as_bytes(), at, outranks).unwrap();
            let Ok(Parsed::Upsert(mark)) = Parser::default().message(message.as_bytes()) else {
                panic!("{message}")
            };
            assert_eq!(String::from_utf8_lossy(&mark.body), format!("{fields}{end}"));
            assert_eq!(read(&mark.body).status_name(), Some("Off the market"));
            assert!(is_mark_of(&mark.body, body.as_bytes()));
            assert_eq!(mark.order.modified, outranks.then_some(at));
            assert_eq!(outranks_its_record(&mark.body), outranks);
        }
    }
}

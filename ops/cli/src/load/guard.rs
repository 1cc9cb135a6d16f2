//! Turns chunks into batches, without the records that would damage a listing.
//!
//! Several chunks are compared with the store at once, but they are judged in the order of the
//! input, and a repeated key is judged against its previous row. The verdicts thus do not depend on
//! what the load has written so far, and a dry run reaches the same ones.
//!
//! The read and the write are not atomic. That is enough to catch a wrong file, whose listings
//! collide with ones that have been in the store for a while, or with others of the same load.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use platbook_client::ListingId;
use platbook_client::answer::Rejection;
use platbook_protocol::TimeMs;
use platbook_protocol::listing::{Listing, Order, Parsed, Parser};
use platbook_protocol::problem::Code;
use platbook_source::internal::as_listing;
use platbook_source::internal::replacement::{
    Columns, Objection, Profile, Width, is_older, lacking_fields, lacks_columns, objection,
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::block_in_place;

use super::batch::{self, Batch, rejection};
use super::read::{Chunk, Row};
use super::repeats::{Key, key};
use super::stored::Stored;
use crate::screen::counted;

/// The number of keys of one load whose last record is remembered. They take about 100 MB.
const KEYS_MAX: usize = 900_000;
/// The number of lacking fields that a message names.
const FIELDS_SHOWN: usize = 5;
/// How far a modification time may follow `--as-of`, with and without a time zone.
const SKEW_MS: u64 = 300_000;
const ZONELESS_SKEW_MS: u64 = 14 * 3_600_000;

/// What the guard needs to know about a load.
pub(super) struct Rules {
    pub(super) parser: Parser,
    /// The store, unless a dry run has none.
    pub(super) stored: Option<Stored>,
    /// The send time of the load.
    pub(super) sent: TimeMs,
    /// Whether `sent` comes from `--as-of`.
    pub(super) is_backdated: bool,
    pub(super) is_mapped: bool,
    pub(super) copy_wins: bool,
    /// Whether the operator accepts partial records and other homes.
    pub(super) overwrites: bool,
}

/// What a row does.
enum Action {
    Replace(Box<Replacement>),
    Delete(ListingId),
    /// It comes from an undo file, and must restore whatever was stored.
    Restore,
    /// It is not a valid message, but would be this listing if it were written with `PUT`.
    Ambiguous(Box<Listing<'static>>),
    /// It is sent without a comparison.
    Pass,
    Reject(Rejection),
}

struct Replacement {
    id: ListingId,
    record: Profile,
    /// The stored listing and its body.
    stored: Option<(Profile, Bytes)>,
}

/// A chunk that has been compared with the store.
struct Compared {
    chunk: Chunk,
    /// The action of each row.
    actions: Vec<Action>,
    columns: Columns,
    is_narrow: bool,
}

/// A chunk that is ready to be sent.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) batch: Batch,
    /// The number of rows that are skipped in favour of a later one.
    pub(super) superseded: usize,
    /// The number of messages that are older than their listings, which the store will ignore.
    pub(super) late: usize,
    /// Whether the operator has consented to every replacement, so that none makes a suspect.
    pub(super) has_consent: bool,
}

impl Rules {
    async fn compare(self: Arc<Rules>, mut chunk: Chunk) -> anyhow::Result<Compared> {
        let mut columns = Columns::default();
        let mut actions: Vec<_> = block_in_place(|| {
            chunk.rows.iter_mut().map(|row| self.prepare(row, &mut columns)).collect()
        });
        self.recognize_stored(&mut chunk.rows, &mut actions, &mut columns).await?;
        let replacements: Vec<_> = actions
            .iter_mut()
            .filter_map(|action| match action {
                Action::Replace(replacement) => Some(replacement),
                Action::Delete(_)
                | Action::Restore
                | Action::Ambiguous(_)
                | Action::Pass
                | Action::Reject(_) => None,
            })
            .collect();
        let ids: Vec<_> = replacements.iter().map(|one| &one.id).collect();
        let listings = match &self.stored {
            Some(stored) => stored.read(&ids).await?,
            None => Vec::new(),
        };
        let mut width = Width::default();
        block_in_place(|| {
            for (one, listing) in replacements.into_iter().zip(listings) {
                let Some(body) = listing.map(|listing| listing.body().clone()) else { continue };
                let stored = Profile::of_stored(one.id.as_str(), &body, &columns, self.is_mapped);
                width.add(&one.record, &stored);
                one.stored = Some((stored, body));
            }
        });
        let is_narrow = width.is_narrow() || chunk.has_fixed_columns;
        Ok(Compared { chunk, actions, columns, is_narrow })
    }

    /// Turns each ambiguous row that equals its stored listing into an upsert. Such a row comes
    /// from an export, and a field like `"Removed":"Y"` in it names no operation.
    async fn recognize_stored(
        &self,
        rows: &mut [Row],
        actions: &mut [Action],
        columns: &mut Columns,
    ) -> anyhow::Result<()> {
        let Some(stored) = &self.stored else { return Ok(()) };
        let mut ambiguous = Vec::new();
        for (at, action) in actions.iter().enumerate() {
            if let Action::Ambiguous(listing) = action {
                ambiguous.push((at, listing.as_ref().clone()));
            }
        }
        let listings: Vec<_> = ambiguous.iter().map(|(_, listing)| listing).collect();
        let matches = stored.holds(&listings).await?;
        for ((at, listing), _) in ambiguous.iter().zip(matches).filter(|(_, is_held)| *is_held) {
            rows[*at].record = batch::upsert(listing, None, None);
            actions[*at] = self.prepare(&mut rows[*at], columns);
        }
        Ok(())
    }

    /// Gives a row the times that its version and `--copy-wins` call for, and returns its action.
    fn prepare(&self, row: &mut Row, columns: &mut Columns) -> Action {
        let sent = (row.version > 0).then(|| TimeMs(self.sent.0 + u64::from(row.version)));
        let record = row.record.clone();
        match self.parser.message(&record) {
            Ok(Parsed::Upsert(listing)) => {
                if sent.is_some() || self.copy_wins {
                    row.record = batch::upsert(&listing, self.copy_wins.then_some(self.sent), sent);
                }
                self.action(listing, columns)
            }
            Ok(Parsed::Delete { id, order }) => {
                if let Some(sent) = sent.filter(|_| order == Order::default()) {
                    row.record =
                        json!({"op": "delete", "id": id.as_str(), "sent": sent}).to_string().into();
                }
                Action::Delete(id)
            }
            // The router explains these.
            Ok(Parsed::Pointer { .. }) => Action::Pass,
            Err(_) => as_listing(&self.parser, &record)
                .map_or(Action::Pass, |listing| Action::Ambiguous(Box::new(listing))),
        }
    }

    fn action(&self, listing: Listing<'_>, columns: &mut Columns) -> Action {
        let is_backdated = self.is_backdated && listing.order.sent.is_none();
        let is_ahead = listing.modified.is_some_and(|time| {
            time.at.0 > self.sent.0 + if time.zoneless { ZONELESS_SKEW_MS } else { SKEW_MS }
        });
        if listing.order.sent.is_some() && listing.order.modified.is_some() {
            Action::Restore
        } else if is_backdated && is_ahead {
            // The store would lower its time, and older messages could then replace it.
            let detail = "the listing was modified after --as-of; pass the time at which the \
                          export ended";
            Action::Reject(rejection(Code::BadField.as_str(), detail.to_string()))
        } else if self.overwrites {
            Action::Pass
        } else {
            let mut record = Profile::of_record(listing.id.as_str(), &listing.body, columns);
            let modified = listing.order.modified.or(record.modified);
            record.modified = modified.or(is_backdated.then_some(self.sent));
            Action::Replace(Box::new(Replacement { id: listing.id, record, stored: None }))
        }
    }

    /// Returns the fields of the stored listing that a row lacks.
    fn lacking(&self, row: &Row, replacement: &Replacement) -> Vec<String> {
        match (self.parser.message(&row.record), &replacement.stored) {
            (Ok(Parsed::Upsert(record)), Some((_, body))) => lacking_fields(&record.body, body),
            _ => Vec::new(),
        }
    }
}

/// Checks the chunks of one load.
pub(super) struct Guard {
    rules: Arc<Rules>,
    compared: BoxStream<'static, anyhow::Result<Compared>>,
    /// The last accepted record of each key. A delete leaves an empty profile.
    accepted: HashMap<Key, Profile>,
    /// The number of listings that lose a column, and some of those columns.
    narrowed: u64,
    dropped: BTreeSet<String>,
}

impl Guard {
    /// Creates a guard that compares up to `ahead` chunks at once.
    pub(super) fn new(rules: Rules, mut chunks: mpsc::Receiver<Chunk>, ahead: usize) -> Guard {
        let rules = Arc::new(rules);
        let shared = rules.clone();
        let compared = stream::poll_fn(move |context| chunks.poll_recv(context))
            .map(move |chunk| tokio::spawn(shared.clone().compare(chunk)))
            .buffered(ahead)
            .map(|joined| joined?)
            .boxed();
        Guard { rules, compared, accepted: HashMap::new(), narrowed: 0, dropped: BTreeSet::new() }
    }

    /// Returns the next batch, or `None` at the end of the input. Cancelling it loses nothing.
    pub(super) async fn try_next(&mut self) -> anyhow::Result<Option<Checked>> {
        Ok(self.compared.next().await.transpose()?.map(|compared| self.judge(compared)))
    }

    fn judge(&mut self, Compared { chunk, actions, columns, is_narrow }: Compared) -> Checked {
        let is_undo = actions.iter().all(|one| matches!(one, Action::Restore | Action::Delete(_)));
        let mut checked = Checked {
            batch: Batch { unsent: chunk.rejected, ..Batch::default() },
            superseded: chunk.superseded,
            late: 0,
            has_consent: is_undo || self.rules.overwrites,
        };
        for (row, action) in chunk.rows.into_iter().zip(actions) {
            let verdict = match action {
                Action::Replace(one) => self.admit(&row, &one, is_narrow.then_some(&columns)),
                Action::Delete(id) => {
                    self.remember(&id, Profile::default());
                    Ok(false)
                }
                Action::Restore | Action::Ambiguous(_) | Action::Pass => Ok(false),
                Action::Reject(rejection) => Err(rejection),
            };
            match verdict {
                Ok(is_late) => {
                    checked.late += usize::from(is_late);
                    checked.batch.push(row.place, &row.record);
                }
                Err(rejection) => checked.batch.unsent.push((row.place, rejection)),
            }
        }
        checked
    }

    /// Accepts or rejects a record, and returns whether it is late. `narrow` has the columns of a
    /// copy that is known to leave others out.
    fn admit(
        &mut self,
        row: &Row,
        one: &Replacement,
        narrow: Option<&Columns>,
    ) -> Result<bool, Rejection> {
        let Replacement { id, record, stored } = one;
        let earlier = self.accepted.get(&key(id)).copied();
        let current = earlier.or(stored.as_ref().map(|stored| stored.0)).unwrap_or_default();
        // The store ignores a late record, so it may well be smaller.
        let is_late = !self.rules.copy_wins && is_older(record, &current);
        // The columns of an earlier row are not kept, so a smaller size must reveal a lost flag.
        let is_narrow = narrow.is_some() && (earlier.is_none() || self.rules.is_mapped);
        match objection(record, &current, is_narrow) {
            None | Some(Objection::Partial) if is_late => return Ok(true),
            Some(objection) => return Err(explain(objection, id, &self.rules.lacking(row, one))),
            None => self.remember(id, *record),
        }
        if let Some(columns) = narrow.filter(|_| lacks_columns(record, &current)) {
            self.narrowed += 1;
            if self.dropped.len() <= FIELDS_SHOWN {
                let lacking = self.rules.lacking(row, one).into_iter();
                self.dropped.extend(lacking.filter(|name| !columns.contains(name)));
            }
        }
        Ok(false)
    }

    fn remember(&mut self, id: &ListingId, profile: Profile) {
        let key = key(id);
        if self.accepted.len() < KEYS_MAX || self.accepted.contains_key(&key) {
            self.accepted.insert(key, profile);
        }
    }

    /// Returns the warning about the columns that stored listings lose.
    pub(super) fn advice(&self) -> Option<String> {
        (self.narrowed > 0).then(|| {
            format!(
                "the input lacks columns{}, so {} those values",
                listed(&Vec::from_iter(self.dropped.clone())),
                counted(self.narrowed, "stored listing loses", "stored listings lose")
            )
        })
    }
}

/// Returns the first names in parentheses after a space, or nothing if there are none.
fn listed(names: &[String]) -> String {
    let shown = names.iter().take(FIELDS_SHOWN).map(|name| format!("{name:?}"));
    let more = (names.len() > FIELDS_SHOWN).then(|| "...".to_string());
    let text = shown.chain(more).collect::<Vec<_>>().join(", ");
    if text.is_empty() { text } else { format!(" ({text})") }
}

fn explain(objection: Objection, id: &ListingId, lacking: &[String]) -> Rejection {
    let id = id.as_str();
    let fields = listed(lacking);
    let (code, detail) = match objection {
        Objection::Conflict => (
            "key_conflict",
            format!(
                "another home already has the key {id:?}; give each MLS its own id_prefix in a \
                 --mapping file, or pass --overwrite to replace that listing"
            ),
        ),
        Objection::Partial => (
            "partial_record",
            format!(
                "the record lacks fields that the stored listing {id:?} has{fields}; load \
                 complete records, or pass --overwrite to discard those fields"
            ),
        ),
    };
    rejection(code, detail)
}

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
use platbook_client::answer::Rejection;
use platbook_client::{Client, ListingId};
use platbook_listing::Date;
use platbook_parser::{Listing, Order, Parsed, Parser};
use platbook_program::screen::counted;
use platbook_protocol::problem::Code;
use platbook_protocol::{TimeMs, Zip};
use platbook_source::replacement::{
    Columns, Objection, Profile, Width, is_older, lacking_fields, lacks_columns, objection,
};
use platbook_source::verbatim::as_listing;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::block_in_place;

use super::absent::Presence;
use super::batch::{self, Batch, rejection};
use super::change::Facts;
use super::dropped::dropped_columns;
use super::history;
use super::off_market::{is_mark_of, outranks_its_record};
use super::other_keys::{NewRecord, OtherKeys};
use super::read::{Chunk, Row};
use super::repeats::{Key, key};
use super::stored::Stored;
use super::tally::{Accepted, Counts, Precedence, Tally, Versions};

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
    pub(super) stored: Option<Arc<Stored>>,
    /// The send time of the load.
    pub(super) sent: TimeMs,
    /// Whether `sent` comes from `--as-of`.
    pub(super) is_backdated: bool,
    /// The `id_prefix` of the mapping, or `None` without one.
    pub(super) id_prefix: Option<String>,
    pub(super) copy_wins: bool,
    /// Whether the operator accepts partial records and other homes.
    pub(super) overwrites: bool,
    pub(super) tracks_history: bool,
    /// `None` if the operator accepts that homes are stored a second time.
    pub(super) other_keys: Option<OtherKeys>,
}

/// What a row does.
enum Action {
    Replace(Box<Replacement>),
    Delete(ListingId),
    /// It comes from an undo file, and must restore whatever was stored.
    Restore(ListingId),
    /// It is not a valid message, but would be this listing if it were written with `PUT`.
    Ambiguous(Box<Listing<'static>>),
    /// It is sent without a comparison.
    Pass,
    Reject(ListingId, Rejection),
}

struct Replacement {
    id: ListingId,
    zip: Zip,
    body: Bytes,
    /// The body with its observed history, if it has one.
    tracked: Option<Bytes>,
    record: Profile,
    /// Whether its message has a time or a number by which the store orders it.
    is_ordered: bool,
    versions: Versions,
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
    /// Whether every line of the batch is known to be a valid upsert.
    pub(super) has_only_upserts: bool,
    /// Whether the operator has consented to every replacement, so that none makes a suspect.
    pub(super) has_consent: bool,
    /// The counts that show this chunk, or the input up to it, to be older than the store.
    pub(super) older: Option<Counts>,
}

fn facts(body: &[u8]) -> Facts {
    Facts::of(&platbook_listing::read(body))
}

impl Rules {
    fn is_mapped(&self) -> bool {
        self.id_prefix.is_some()
    }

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
                | Action::Restore(_)
                | Action::Ambiguous(_)
                | Action::Pass
                | Action::Reject(..) => None,
            })
            .collect();
        let ids: Vec<_> = replacements.iter().map(|one| &one.id).collect();
        let listings = match &self.stored {
            Some(stored) => stored.read(&ids).await?,
            None => Vec::new(),
        };
        if let Some((other_keys, stored)) = self.other_keys.as_ref().zip(self.stored.as_ref()) {
            let new = replacements.iter().zip(&listings).filter(|(_, listing)| listing.is_none());
            let new = new.map(|(one, _)| NewRecord { id: &one.id, zip: one.zip, body: &one.body });
            let new: Vec<_> = new.collect();
            other_keys.check(stored, &new, listings.len() - new.len()).await?;
        }
        let mut width = Width::default();
        block_in_place(|| {
            for (one, listing) in replacements.into_iter().zip(listings) {
                let Some(body) = listing.map(|listing| listing.body().clone()) else { continue };
                let stored = Profile::of_stored(one.id.as_str(), &body, &columns, self.is_mapped());
                if one.body != body {
                    one.tracked =
                        history::tracked(&one.body, &body, self.tracks_history, self.sent);
                }
                one.versions = if *one.tracked.as_ref().unwrap_or(&one.body) == body {
                    Versions::Equal
                } else {
                    Versions::Different {
                        record: facts(&one.body).into(),
                        stored: facts(&body).into(),
                    }
                };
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
            Action::Restore(listing.id)
        } else if is_backdated && is_ahead {
            // The store would lower its time, and older messages could then replace it.
            let detail = "the listing was modified after --as-of; pass the time at which the \
                          export ended";
            Action::Reject(listing.id, rejection(Code::BadField.as_str(), detail.to_string()))
        } else if self.overwrites {
            Action::Pass
        } else {
            let mut record = Profile::of_record(listing.id.as_str(), &listing.body, columns);
            let modified = listing.order.modified.or(record.modified);
            record.modified = modified.or(is_backdated.then_some(self.sent));
            Action::Replace(Box::new(Replacement {
                zip: listing.zip,
                body: Bytes::copy_from_slice(&listing.body),
                tracked: None,
                record,
                is_ordered: is_backdated || listing.order != Order::default(),
                versions: Versions::New,
                stored: None,
                id: listing.id,
            }))
        }
    }

    /// Returns what makes the store accept a record that is not known to be late.
    fn precedence(&self, one: &Replacement) -> Precedence {
        let stored = one.stored.as_ref().and_then(|(stored, _)| stored.modified);
        match (one.record.modified, stored) {
            _ if self.copy_wins => Precedence::Stated,
            (Some(own), Some(stored)) if own > stored => Precedence::Stated,
            // A listing without a modification time counts as modified when it was sent.
            (Some(_), None) => Precedence::Hidden,
            _ if one.is_ordered => Precedence::Hidden,
            _ => Precedence::Arrival,
        }
    }

    /// Lets a record that is not late replace a mark that outranks its modification time.
    fn bring_back(&self, row: &mut Row, one: &Replacement) {
        let Some((stored, body)) = &one.stored else { return };
        // A time that was only in the message could not be read, so the mark has that of its load.
        // Only an equal body then shows that the record is not an earlier version.
        let has_lost_time = one.record.modified.is_some() && stored.modified.is_none();
        let record = row.record.clone();
        if (outranks_its_record(body) || has_lost_time && is_mark_of(body, &one.body))
            && let Ok(Parsed::Upsert(listing)) = self.parser.message(&record)
        {
            row.record = batch::upsert(&listing, Some(self.sent), None);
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
    tally: Tally,
    presence: Presence,
    /// Whether any row has been compared, and whether any has come from an undo file.
    has_compared: bool,
    has_restored: bool,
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
        Guard {
            compared,
            accepted: HashMap::new(),
            narrowed: 0,
            dropped: BTreeSet::new(),
            tally: Tally::new(Date::of(rules.sent)),
            presence: Presence::new(rules.id_prefix.clone()),
            has_compared: false,
            has_restored: false,
            rules,
        }
    }

    /// Returns the next batch, or `None` at the end of the input. Cancelling it loses nothing.
    pub(super) async fn try_next(&mut self) -> anyhow::Result<Option<Checked>> {
        Ok(self.compared.next().await.transpose()?.map(|compared| self.judge(compared)))
    }

    fn judge(&mut self, Compared { chunk, actions, columns, is_narrow }: Compared) -> Checked {
        let is_undo =
            actions.iter().all(|one| matches!(one, Action::Restore(_) | Action::Delete(_)));
        self.presence.add_unreadable(chunk.rejected.len());
        let mut checked = Checked {
            batch: Batch { unsent: chunk.rejected, ..Batch::default() },
            superseded: chunk.superseded,
            late: 0,
            has_only_upserts: actions.iter().all(|one| matches!(one, Action::Replace(_))),
            has_consent: is_undo || self.rules.overwrites,
            older: None,
        };
        for (mut row, action) in chunk.rows.into_iter().zip(actions) {
            let verdict = match action {
                Action::Replace(one) => {
                    let verdict = self.admit(&row, &one, is_narrow.then_some(&columns));
                    if matches!(verdict, Ok(false)) {
                        self.rules.bring_back(&mut row, &one);
                        history::add(&self.rules.parser, &mut row, one.tracked.as_deref());
                    }
                    verdict
                }
                Action::Delete(id) => {
                    self.remember(&id, Profile::default());
                    self.presence.add_key(&id);
                    Ok(false)
                }
                Action::Restore(id) => {
                    self.has_restored = true;
                    self.presence.add_key(&id);
                    Ok(false)
                }
                Action::Ambiguous(listing) => {
                    self.presence.add_key(&listing.id);
                    Ok(false)
                }
                Action::Pass => {
                    self.presence.add_unreadable(1);
                    Ok(false)
                }
                Action::Reject(id, rejection) => {
                    self.presence.add_key(&id);
                    Err(rejection)
                }
            };
            match verdict {
                Ok(is_late) => {
                    checked.late += usize::from(is_late);
                    checked.batch.push(row.place, &row.record);
                }
                Err(rejection) => checked.batch.unsent.push((row.place, rejection)),
            }
        }
        checked.older = self.tally.end_batch();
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
        let Replacement { id, record, stored, .. } = one;
        self.has_compared = true;
        self.presence.add(id, one.zip, record, stored.as_ref().map(|stored| &stored.0));
        let earlier = self.accepted.get(&key(id)).copied();
        let current = earlier.or(stored.as_ref().map(|stored| stored.0)).unwrap_or_default();
        // The store ignores a late record, so it may well be smaller.
        let is_late = !self.rules.copy_wins && is_older(record, &current);
        // The columns of an earlier row are not kept, so a smaller size must reveal a lost flag.
        let is_narrow = narrow.is_some() && (earlier.is_none() || self.rules.is_mapped());
        match objection(record, &current, is_narrow) {
            None | Some(Objection::Partial) if is_late => return Ok(true),
            Some(objection) => return Err(explain(objection, id, &self.rules.lacking(row, one))),
            None => self.remember(id, *record),
        }
        let precedence = self.rules.precedence(one);
        let is_repeated = earlier.is_some();
        let accepted = Accepted { id, is_repeated, precedence, versions: &one.versions };
        self.tally.add(&accepted, || facts(&one.body));
        if let Some(columns) = narrow.filter(|_| lacks_columns(record, &current))
            && let Some((_, body)) = stored
        {
            let dropped = dropped_columns(id.as_str(), &one.body, body, columns);
            self.narrowed += u64::from(!dropped.is_empty());
            if self.dropped.len() <= FIELDS_SHOWN {
                self.dropped.extend(dropped);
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

    /// Returns the changes so far.
    pub(super) fn counts(&self) -> Counts {
        self.tally.total
    }

    /// Returns the client with which the rows so far were compared, or why they were not.
    fn reader(&self) -> Result<&Client, &'static str> {
        if self.rules.overwrites {
            return Err("the stored listings are overwritten without being read");
        }
        if self.has_restored && !self.has_compared {
            return Err("the input is an undo file");
        }
        let stored = self.rules.stored.as_ref().ok_or("the stored listings cannot be read")?;
        stored.reader().ok_or("this identity may not read the stored listings")
    }

    /// Returns whether the rows so far have been compared with the stored listings.
    pub(super) fn is_comparing(&self) -> bool {
        self.reader().is_ok()
    }

    /// Returns the listings that the input has, or why they were not compared.
    pub(super) fn into_presence(self) -> Result<(Client, Presence), &'static str> {
        Ok((self.reader()?.clone(), self.presence))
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

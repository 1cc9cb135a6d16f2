//! Decides which messages the change stream reports, and remembers those that it need not yet.
//!
//! Suppose that a listing without modification times is sent at the prices 500, 480 and 500, and
//! that the second message arrives last. The third then looks like a reload, and reporting every
//! reload would flood the consumers. It is kept here instead, and reported with the second.

use bincode::{Decode, Encode};

use super::{Dating, LateReport, Origin, Purpose, Received, Rule};
use crate::planted::OrderingBug;
use crate::register::{Message, Register, Upsert, is_alive};
use crate::{Revision, TimeMs, Zip};

/// The most messages that a register withholds. Daily reloads stay within it.
pub(super) const WITHHELD_MAX: usize = 20;
/// A repeat may be dropped to make room once it is this old. SQS keeps no message for longer.
pub(super) const REPEAT_RETENTION_MS: u64 = 14 * 24 * 60 * 60 * 1_000;
/// The most ZIPs that a register remembers.
pub(super) const ZIPS_MAX: usize = 64;

/// What a register remembers for the sake of late messages. It is empty for a listing that has
/// only been updated in place, unless sequence numbers order the feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Trail {
    /// Deletes, and all copies of repeated upserts, since the last report.
    withheld: Vec<Packed>,
    /// The ZIPs of the listing's versions, if there are several.
    zips: Vec<Zip>,
    /// The send time of the register's upsert, if the register has a sequence number instead.
    upsert_sent: Option<TimeMs>,
    /// The same for the register's delete.
    delete_sent: Option<TimeMs>,
    /// The last repeat that was dropped.
    dropped: Option<Received>,
    /// Whether a delete or a ZIP was dropped.
    is_incomplete: bool,
}

/// A withheld message. Most differ from the previous one only by a number of milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
enum Packed {
    Whole(Received),
    SentLater(u64),
    SentAndModifiedLater(u64),
}

/// A report that the shard must add to its change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The report.
    pub report: LateReport,
    /// Whether it must include the late message's body, because no change may have it.
    pub needs_body: bool,
}

/// What becomes of an upsert that loses to a message which was sent before it, and of a delete
/// whose listing the store has never had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losers {
    /// It is not reported. Log entries below format level 8 have this rule.
    Dropped,
    /// It is reported, so that history can place it in the provider's order.
    Reported,
}

/// What the replay needs to learn about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// It becomes the origin of a change, is known already, or is a loser that is dropped.
    Nothing,
    /// It matters only if an earlier message is still to come.
    Withhold,
    Report,
}

/// A message and its effect on the register.
struct Arrival<'a> {
    received: Received,
    before: &'a Register,
    after: &'a Register,
    rule: Rule,
    losers: Losers,
}

impl Arrival<'_> {
    fn changes_listing(&self) -> bool {
        let body = |one: &Register| one.upsert.filter(|_| one.alive).map(|u| u.version.digest);
        body(self.before) != body(self.after)
    }

    fn has_current_body(&self) -> bool {
        let both = self.received.upsert().zip(self.after.upsert);
        self.after.alive && both.is_some_and(|(own, won)| own.version.digest == won.version.digest)
    }

    fn advances_register(&self) -> bool {
        (self.before.upsert, self.before.delete) != (self.after.upsert, self.after.delete)
    }

    /// Returns whether a message that was sent earlier defeats this one. Further messages cannot
    /// undo that, because the register only keeps maxima.
    fn always_loses(&self) -> bool {
        let Some(own) = self.received.upsert() else { return false };
        let (Register { upsert, delete, .. }, sent) = (self.before, own.version.sent);
        let by_upsert = upsert.is_some_and(|u| u.version.sent < sent && u.version > own.version);
        let by_delete = *delete < Some(sent) && !is_alive(Some(own), *delete, &self.rule.context());
        (by_upsert || by_delete) && !self.changes_listing() && !self.has_current_body()
    }

    /// Returns whether the register has an earlier copy, as when a deleted listing is reloaded.
    fn repeats_last_version(&self) -> bool {
        let both = self.received.upsert().zip(self.before.upsert);
        both.map(|(own, last)| (own.version, last.version)).is_some_and(|(own, last)| {
            (own.modified, own.digest) == (last.modified, last.digest) && last.sent < own.sent
        })
    }

    /// Returns whether this is the first upsert, and finds deletes that no report has given a ZIP.
    fn houses_deletes(&self) -> bool {
        let Register { upsert, delete, .. } = self.before;
        self.losers == Losers::Reported && upsert.is_none() && delete.is_some()
    }

    /// Returns whether a delete finds a restored tombstone, which has no revision. A consumer can
    /// have a later version, which the restore has lost.
    fn deletes_lost_version(&self) -> bool {
        let is_restored = self.before.revision == Revision(0) && !self.before.alive;
        self.losers == Losers::Reported && is_restored && self.received.upsert().is_none()
    }

    /// Returns the report of a delete whose listing has never been in the store.
    fn orphan(&self) -> Option<Finding> {
        let is_orphan = self.after.upsert.is_none() && self.received.upsert().is_none();
        (is_orphan && self.losers == Losers::Reported).then(|| {
            let report = LateReport {
                late: None,
                withheld: vec![self.received],
                zips: vec![Zip::Unknown],
                revision: Revision(0),
                is_uncertain: false,
            };
            Finding { report, needs_body: false }
        })
    }

    fn is_dropped(&self) -> bool {
        self.always_loses() && (self.losers == Losers::Dropped || self.repeats_last_version())
    }
}

impl Trail {
    /// Returns whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        *self == Trail::default()
    }

    /// Returns the ZIPs of the listing's versions, if there are several.
    pub fn zips(&self) -> &[Zip] {
        &self.zips
    }

    /// Adds the send time to the register's own upsert or delete.
    pub fn date(&self, message: Message) -> Received {
        let sent = match message {
            Message::Upsert(_) => self.upsert_sent,
            Message::Delete { .. } => self.delete_sent,
        };
        Received { sent: sent.unwrap_or(message.sent()), message }
    }

    /// Notes a message that has turned the register `before` into `after`.
    pub fn observe(
        &mut self,
        dating: Dating,
        before: &Register,
        after: &Register,
        rule: Rule,
        losers: Losers,
    ) -> Option<Finding> {
        let received = Origin::new(dating.received, rule).received;
        let arrival = Arrival { received, before, after, rule, losers };
        let mut withheld = unpack(&self.withheld);
        let is_unreported = dating.purpose == Purpose::Unreported && !arrival.changes_listing();
        let need = match self.need(&arrival) {
            Need::Report if is_unreported => Need::Nothing,
            need => need,
        };
        if need != Need::Nothing {
            // Any copy of a version can write its row, so no copy is known to be the origin.
            let is_copy = arrival.has_current_body() && !arrival.changes_listing();
            let other = before.upsert.filter(|_| is_copy).map(Message::Upsert);
            withheld.extend(other.map(|message| self.date(message)));
            withheld.push(received);
            withheld.sort_unstable();
            withheld.dedup();
        }
        // The sender is about to finish another message's delete, and will be named as its origin.
        let delete = before.delete.map(|sent| self.date(Message::Delete { sent }));
        let erases_for_another =
            !before.alive && !before.old.is_empty() && delete != Some(received);
        self.note_send_time(&arrival);
        self.note_zips(&arrival);
        if need != Need::Report {
            self.drop_old_repeats(&mut withheld);
        }
        let is_due = need == Need::Report
            || dating.purpose == Purpose::Report
            || erases_for_another
            || arrival.houses_deletes()
            || arrival.deletes_lost_version()
            || withheld.len() > WITHHELD_MAX;
        // Deletes wait for the first upsert, which tells the ZIP of their history.
        let home = after.upsert.map(|upsert| upsert.zip);
        let Some(home) = home.filter(|_| is_due && !withheld.is_empty()) else {
            self.is_incomplete |= withheld.len() > WITHHELD_MAX;
            withheld.truncate(WITHHELD_MAX);
            self.withheld = pack(&withheld);
            return arrival.orphan().filter(|_| need != Need::Nothing);
        };
        self.withheld.clear();
        let late = (need == Need::Report).then_some(received);
        withheld.retain(|one| Some(*one) != late);
        let report = LateReport {
            late,
            withheld,
            zips: if self.zips.is_empty() { vec![home] } else { self.zips.clone() },
            revision: after.revision,
            is_uncertain: late.is_some_and(|late| self.is_uncertain(late, rule, losers)),
        };
        let needs_body =
            late.is_some() && received.upsert().is_some() && !arrival.has_current_body();
        let is_dropped = OrderingBug::DropLateVersions.is_planted_for_test();
        (!is_dropped).then_some(Finding { report, needs_body })
    }

    fn need(&self, arrival: &Arrival<'_>) -> Need {
        let Arrival { received, before, after, .. } = *arrival;
        let upsert = before.upsert.map(|upsert| self.date(Message::Upsert(upsert)));
        let delete = before.delete.map(|sent| self.date(Message::Delete { sent }));
        let is_delete = received.upsert().is_none();
        let agrees_with_present = if is_delete { !after.alive } else { arrival.has_current_body() };
        if !agrees_with_present {
            return if arrival.is_dropped() { Need::Nothing } else { Need::Report };
        }
        if arrival.advances_register() || arrival.changes_listing() {
            return match Some(received) >= upsert.max(delete) {
                true if arrival.changes_listing() && !is_delete => Need::Nothing,
                // A delete makes no change if it overtakes the write of the row.
                true => Need::Withhold,
                false => Need::Report,
            };
        }
        let kept = if is_delete { delete } else { upsert };
        match kept.filter(|kept| kept.message == received.message) {
            Some(kept) if kept.sent == received.sent => Need::Nothing,
            Some(kept) if kept.sent < received.sent => Need::Withhold,
            _ => Need::Report,
        }
    }

    fn note_send_time(&mut self, arrival: &Arrival<'_>) {
        let received = arrival.received;
        if arrival.advances_register() {
            let is_upsert = received.upsert().is_some();
            let sent = if is_upsert { &mut self.upsert_sent } else { &mut self.delete_sent };
            *sent = received.sequence().map(|_| received.sent);
        }
    }

    fn note_zips(&mut self, arrival: &Arrival<'_>) {
        let known = arrival.before.upsert.map(|upsert| upsert.zip);
        let own = arrival.received.upsert().map(|upsert| upsert.zip);
        if self.zips.is_empty() && known.zip(own).is_none_or(|(known, own)| known == own) {
            return;
        }
        for zip in known.into_iter().chain(own) {
            if !self.zips.contains(&zip) {
                self.zips.push(zip);
            }
        }
        let excess = self.zips.len().saturating_sub(ZIPS_MAX);
        self.zips.drain(..excess);
        self.is_incomplete |= excess > 0;
    }

    fn drop_old_repeats(&mut self, withheld: &mut Vec<Received>) {
        let newest = withheld.last().map_or(0, |last| last.sent.0);
        let is_old = |one: &Received| {
            one.upsert().is_some() && newest.saturating_sub(one.sent.0) > REPEAT_RETENTION_MS
        };
        while withheld.len() > WITHHELD_MAX
            && let Some(oldest) = withheld.iter().position(is_old)
        {
            self.dropped = self.dropped.max(Some(withheld.remove(oldest)));
        }
    }

    /// Returns whether a dropped repeat could have ended the state that `late` begins.
    fn is_uncertain(&self, late: Received, rule: Rule, losers: Losers) -> bool {
        let repeat = self.dropped.filter(|dropped| *dropped > late).and_then(|one| one.upsert());
        // A repeat that is dated by its own send time or sequence number has a place of its own in
        // the provider's order, whenever `late` was sent.
        let follows = |dropped: Upsert| {
            let own = late.upsert().map_or(late.message.sent(), |own| own.version.modified);
            dropped.version.modified == dropped.version.sent && dropped.version.modified > own
        };
        self.is_incomplete
            || (losers == Losers::Reported
                && self.dropped.and_then(|one| one.upsert()).is_some_and(follows))
            || repeat.is_some_and(|repeat| match late.message {
                Message::Upsert(own) => repeat.version > own.version,
                Message::Delete { sent } => is_alive(Some(repeat), Some(sent), &rule.context()),
            })
    }
}

fn pack(messages: &[Received]) -> Vec<Packed> {
    let mut previous: Option<Received> = None;
    let pack_one = |message: &Received| {
        let previous = previous.replace(*message);
        let ms = previous.map_or(0, |previous| message.sent.0.wrapping_sub(previous.sent.0));
        let mut forms = [Packed::SentLater(ms), Packed::SentAndModifiedLater(ms)].into_iter();
        forms.find(|form| form.after(previous) == Some(*message)).unwrap_or(Packed::Whole(*message))
    };
    messages.iter().map(pack_one).collect()
}

fn unpack(packed: &[Packed]) -> Vec<Received> {
    let unpack_one = |previous: &mut Option<Received>, form: &Packed| {
        *previous = form.after(*previous);
        *previous
    };
    packed.iter().scan(None, unpack_one).collect()
}

impl Packed {
    fn after(self, previous: Option<Received>) -> Option<Received> {
        let (sent_ms, modified_ms) = match self {
            Packed::Whole(received) => return Some(received),
            Packed::SentLater(ms) => (ms, 0),
            Packed::SentAndModifiedLater(ms) => (ms, ms),
        };
        let mut upsert = previous?.upsert()?;
        let sent = TimeMs(previous?.sent.0.checked_add(sent_ms)?);
        upsert.version.sent = sent;
        upsert.version.modified.0 = upsert.version.modified.0.checked_add(modified_ms)?;
        Some(Received { sent, message: Message::Upsert(upsert) })
    }
}

//! Changes a register so that the usual write steps bring its rows into agreement with it.

use super::Tenure;
use super::calls::Remedy;
use crate::register::{Context, Register, Upsert, Version, is_alive};
use crate::row::Row;
use crate::{Digest, Revision, TimeMs, Zip};

/// What is known about the origin of a listing's rows.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The tenures of the register's shard.
    pub tenures: &'a [Tenure],
    /// Whether the register comes from a replica that is not known to be damaged.
    pub is_intact: bool,
    /// The send time of a delete that is being delivered. It supersedes all earlier rows.
    pub deleted_at: Option<TimeMs>,
}

/// What the shard must store together with a changed register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Realigned {
    /// What becomes of the listing.
    pub remedy: Remedy,
    /// The row whose body the register must hold, so that it is written again.
    pub held: Option<(Zip, Digest)>,
    /// Whether all rows stay until a sender writes the listing again.
    pub is_half_written: bool,
}

impl Realigned {
    fn plain(remedy: Remedy) -> Realigned {
        Realigned { remedy, held: None, is_half_written: false }
    }

    fn half_written() -> Realigned {
        Realigned { is_half_written: true, ..Realigned::plain(Remedy::Suspect) }
    }
}

#[derive(Clone, Copy)]
struct LiveRow {
    zip: Zip,
    revision: Revision,
    digest: Digest,
}

/// The rows of a listing, compared with its register.
struct Survey<'a> {
    rows: &'a [(Zip, Row)],
    live: Vec<LiveRow>,
    wrong: Vec<(Zip, Row)>,
    /// The wrong rows that may be newer than anything the register knows.
    unexplained: Vec<Row>,
}

impl Survey<'_> {
    /// Returns the lowest revision that supersedes the wrong rows outside the ZIP `kept`.
    fn revision_above(&self, kept: Option<Zip>) -> Revision {
        let others = self.wrong.iter().filter(|(zip, _)| Some(*zip) != kept);
        others.map(|(_, row)| row.revision().next()).max().unwrap_or_default()
    }
}

impl Register {
    /// Makes the register account for `rows`, which must include that of its own ZIP if there is
    /// one. Returns `None` if it already does.
    pub fn realign(
        &mut self,
        rows: &[(Zip, Row)],
        evidence: Evidence<'_>,
        context: &Context,
    ) -> Option<Realigned> {
        let is_deleted = !self.alive && !is_alive(self.upsert, self.delete, context);
        let survey = self.survey(rows, evidence, is_deleted);
        if survey.wrong.is_empty() {
            return None;
        }
        let is_explained = survey.unexplained.is_empty();
        let newest = survey.live.iter().copied().max_by_key(|row| row.revision);
        if let Some(row) = newest.filter(|_| survey.unexplained.iter().any(Row::is_live)) {
            let is_known = !is_deleted && self.knows(row);
            if !is_known {
                self.adopt_as_newer(row, context);
            }
            return Some(self.keep(row, &survey, !is_known));
        }
        if is_deleted || (self.held && is_explained) {
            // A held body is the right version, and the sweeper writes it before it erases.
            self.supersede(&survey);
            return Some(Realigned::plain(Remedy::Corrected));
        }
        if let Some(right) = survey.live.iter().find(|row| self.knows(**row)) {
            return Some(self.keep(*right, &survey, false));
        }
        // Without a wrong row in its place, the right one may only be late.
        let is_lost = !self.alive || survey.wrong.iter().any(|(zip, _)| Some(*zip) == self.zip);
        Some(match survey.live[..] {
            [only] if is_lost => {
                self.adopt_as_older(only);
                self.keep(only, &survey, true)
            }
            [] if is_lost => self.give_up(&survey),
            _ => {
                (self.alive, self.held) = (true, false);
                self.zip = self.upsert.map(|upsert| upsert.zip);
                self.supersede(&survey);
                Realigned::half_written()
            }
        })
    }

    fn survey<'a>(
        &self,
        rows: &'a [(Zip, Row)],
        evidence: Evidence<'_>,
        is_deleted: bool,
    ) -> Survey<'a> {
        let deleted_at = evidence.deleted_at.filter(|_| is_deleted && !self.is_unknown());
        let is_explained = |row: &Row| {
            let time = row.revision().time();
            // Such a revision may have been counted up, and then tells nothing about its entry.
            let is_counted_up = time == self.revision.time() && row.revision() > self.revision;
            let is_logged = !is_counted_up && evidence.tenures.iter().any(|it| it.contains(time));
            let is_remembered = time < self.revision.time() || is_logged;
            Some(time) <= deleted_at
                || (evidence.is_intact && self.upsert.is_some() && is_remembered)
        };
        let as_live = |&(zip, row): &(Zip, Row)| match row {
            Row::Live { revision, digest } => Some(LiveRow { zip, revision, digest }),
            Row::Marker { .. } => None,
        };
        let wrong: Vec<_> =
            rows.iter().copied().filter(|(zip, row)| self.contradicts(*zip, *row)).collect();
        let unexplained = wrong.iter().map(|(_, row)| *row).filter(|row| !is_explained(row));
        let unexplained = unexplained.collect();
        Survey { rows, live: rows.iter().filter_map(as_live).collect(), wrong, unexplained }
    }

    fn knows(&self, LiveRow { zip, revision, digest }: LiveRow) -> bool {
        self.has_body_of(zip, Row::Live { revision, digest })
    }

    /// Moves the decision above all wrong rows, and makes it erase those in other ZIPs.
    fn supersede(&mut self, survey: &Survey<'_>) {
        self.revision = self.revision.max(survey.revision_above(None));
        if !self.alive {
            self.died = self.revision;
        }
        self.note_other_zips(survey);
    }

    fn note_other_zips(&mut self, survey: &Survey<'_>) {
        // A reader would take a marker that is ahead for a sign of a row that it has missed.
        for (zip, _) in survey.wrong.iter().filter(|(_, row)| !row.is_live()) {
            self.old.remove(zip);
        }
        self.old.extend(survey.live.iter().map(|row| row.zip));
        if let Some(home) = self.zip.filter(|_| self.alive) {
            self.old.remove(&home);
        }
    }

    /// Makes `row`, which has the body of the greatest upsert, the listing's row.
    fn keep(&mut self, row: LiveRow, survey: &Survey<'_>, is_suspect: bool) -> Realigned {
        // Until a register has been live, its revision is only a floor.
        let decided = self.zip.map_or(Revision(0), |_| self.revision);
        let needed = decided.max(survey.revision_above(Some(row.zip)));
        // The marker that a move has left behind may share the revision of the row.
        let is_outranked = |(zip, other): &(Zip, Row)| {
            let revision = other.revision();
            *zip != row.zip
                && (revision > row.revision || (revision == row.revision && other.is_live()))
        };
        let is_newest = row.revision >= decided && !survey.rows.iter().any(is_outranked);
        let is_explained = survey.unexplained.is_empty();
        (self.alive, self.zip, self.held) = (true, Some(row.zip), false);
        self.died = self.died.min(Revision(row.revision.0.saturating_sub(1)));
        self.note_other_zips(survey);
        let done = Realigned::plain(if is_suspect { Remedy::Suspect } else { Remedy::Corrected });
        if is_newest && (is_explained || survey.live.len() == 1) {
            self.revision = row.revision;
            return done;
        }
        self.revision = needed.max(row.revision.next());
        if !is_explained {
            return Realigned::half_written();
        }
        self.held = true;
        Realigned { held: Some((row.zip, row.digest)), ..done }
    }

    /// Describes a row as sent just after all messages that the register knows. Those can then be
    /// redelivered without effect, whereas the row's own message and later ones win.
    fn adopt_as_newer(&mut self, row: LiveRow, context: &Context) {
        let (never, digest) = (TimeMs(0), row.digest);
        let unknown = Version { modified: never, sent: never, digest, zoneless: false };
        let mut version = self.upsert.map_or(unknown, |known| Version { digest, ..known.version });
        let latest = version.sent.max(self.delete.unwrap_or_default());
        version.sent = TimeMs(latest.0.saturating_add(1));
        if let Some(delete) = self.delete
            && !is_alive(Some(Upsert { version, zip: row.zip }), self.delete, context)
        {
            version.modified = TimeMs(delete.0.saturating_sub(context.skew_ms));
        }
        self.upsert = Some(Upsert { version, zip: row.zip });
    }

    /// Describes a row as the version just before the lost one, so that only that one or a later
    /// one replaces it.
    fn adopt_as_older(&mut self, row: LiveRow) {
        let Some(Upsert { mut version, .. }) = self.upsert else { return };
        let earlier = |time: TimeMs| TimeMs(time.0.saturating_sub(1));
        if Some(earlier(version.sent)) > self.delete && version.sent > TimeMs(0) {
            version.sent = earlier(version.sent);
        } else {
            version.modified = earlier(version.modified);
        }
        let version = Version { digest: row.digest, ..version };
        self.upsert = Some(Upsert { version, zip: row.zip });
    }

    /// Records that no row is left. The greatest upsert stays, and only its body revives it.
    fn give_up(&mut self, survey: &Survey<'_>) -> Realigned {
        let erased = survey.wrong.iter().map(|(_, row)| row.revision()).max();
        self.revision = self.revision.max(erased.unwrap_or_default());
        (self.alive, self.held, self.died) = (false, false, self.revision);
        self.old.clear();
        if !survey.unexplained.is_empty() {
            // The marker may be all that is left of an acknowledged delete.
            self.delete = self.delete.max(self.upsert.map(|upsert| upsert.version.sent));
        }
        Realigned::plain(Remedy::Suspect)
    }
}

//! Holds records back until those that raise an objection have been judged.

use std::collections::{BTreeSet, VecDeque};

use platbook_input::Record;
use platbook_listing::Listing;

use super::{Check, Claim, Context, Contradiction, ValueFindings, judge};

/// The number and size of the records against which an objection is weighed.
const WINDOW_RECORDS: usize = 500;
const WINDOW_BYTES: usize = 8 << 20;

/// A queue of translated records with their claims.
#[derive(Default)]
pub(crate) struct Gate {
    pub(crate) context: Context,
    pub(crate) findings: ValueFindings,
    /// Whether a clear contradiction is an error, and not only a finding.
    pub(crate) stops: bool,
    /// Whether most prices of the whole file are ordinary, once it has been read ahead.
    pub(crate) has_ordinary_prices: Option<bool>,
    held: VecDeque<(Record, Vec<Claim>)>,
    bytes: usize,
}

fn size(record: &Record) -> usize {
    record.content.as_ref().map_or(0, |json| json.len())
}

impl Gate {
    /// Returns the claims of a listing, and counts them. `status` is the source's own text.
    pub(crate) fn examine(&self, listing: &Listing<'_>, status: Option<&str>) -> Vec<Claim> {
        let claims = self.context.claims(listing, status);
        self.findings.add(listing, &claims);
        claims
    }

    pub(crate) fn push(&mut self, record: Record, claims: Vec<Claim>) {
        self.bytes += size(&record);
        self.held.push_back((record, claims));
    }

    pub(crate) fn pop(&mut self) -> Option<Record> {
        let (record, _) = self.held.pop_front()?;
        self.bytes -= size(&record);
        Some(record)
    }

    /// Returns whether it takes more records to judge the first `count`. Records without an
    /// objection need no neighbours, so a slow pipe is not delayed.
    pub(crate) fn needs_more(&self, count: usize) -> bool {
        let has_room = self.held.len() < WINDOW_RECORDS && self.bytes < WINDOW_BYTES;
        has_room && (self.held.len() < count || self.suspects(count).next().is_some())
    }

    /// Judges the first `count` records.
    ///
    /// # Errors
    ///
    /// Fails if one of them must not be passed on.
    pub(crate) fn judge(&self, count: usize) -> Result<(), Contradiction> {
        if !self.stops && self.findings.failed_check().is_some() {
            return Ok(());
        }
        let Some(found) = self.contradiction(count) else { return Ok(()) };
        self.findings.note_clear(found.check);
        if self.stops { Err(found) } else { Ok(()) }
    }

    /// Returns whether low prices would stop the first `count` records, although the rest of the
    /// file has not been considered.
    pub(crate) fn doubts_prices(&self, count: usize) -> bool {
        self.has_ordinary_prices.is_none()
            && self.contradiction(count).is_some_and(|found| found.check == Check::LowPrices)
    }

    fn contradiction(&self, count: usize) -> Option<Contradiction> {
        let mut judged = BTreeSet::new();
        let neighbours = || self.held.iter().flat_map(|(_, claims)| claims);
        let mut suspects = self.suspects(count).filter(|claim| judged.insert(claim.group));
        suspects.find_map(|suspect| judge(suspect, neighbours()))
    }

    fn suspects(&self, count: usize) -> impl Iterator<Item = &Claim> {
        let claims = self.held.iter().take(count).flat_map(|(_, claims)| claims);
        let is_excused = |claim: &Claim| {
            claim.group.check == Check::LowPrices && self.has_ordinary_prices == Some(true)
        };
        claims.filter(move |claim| claim.is_suspect() && !is_excused(claim))
    }
}

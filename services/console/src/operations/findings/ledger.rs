//! Decides when a finding has appeared or cleared, and what each administrator is yet to be told.
//!
//! Durations are counted in checks, so a jump of the clock changes nothing. Each appearance and
//! clearing is a numbered event, and each administrator has a position among the events that moves
//! only after delivery. One email covers all the events after that position, however many have
//! accumulated while email was failing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use platbook_health::Severity;
use serde::{Deserialize, Serialize};

use super::report::{Report, Reported};

/// The sightings after which a finding appears. They need not be consecutive.
const SIGHTINGS_MIN: u32 = 3;
/// The consecutive checks without a finding after which it clears. Each return takes four times as
/// long to clear, up to the maximum, so a finding that comes and goes soon stays open.
const QUIET_MIN: u32 = 5;
const QUIET_MAX: u32 = 320;
/// The checks after which a cleared finding is forgotten.
const REMEMBERED: u32 = 1_440;
const EVENTS_MAX: usize = 200;
/// The longest pause between attempts to deliver, in checks.
const PAUSE_MAX: u32 = 15;
/// A relay that takes emails without confirming them gets this many copies.
const UNCONFIRMED_MAX: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct Tracked {
    finding: Reported,
    is_open: bool,
    sightings: u32,
    quiet: u32,
    quiet_needed: u32,
    /// Those of the last report that showed the finding, which evidently do not hide it.
    blind_spots: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Event {
    pub(super) number: u64,
    /// In Unix seconds.
    pub(super) at: u64,
    pub(super) has_cleared: bool,
    pub(super) finding: Reported,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
struct Recipient {
    /// The number of the last event that was delivered.
    told: u64,
    /// The earlier events that a new administrator is yet to be told.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inherited: Vec<u64>,
    attempts: u32,
    unconfirmed: u32,
    /// The checks until the next attempt.
    pause: u32,
    error: Option<String>,
}

/// The result of an attempt to send an email.
#[derive(Clone)]
pub(super) enum Delivery {
    Accepted,
    Unconfirmed(String),
    Failed(String),
}

/// Field names are part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Ledger {
    tracked: BTreeMap<String, Tracked>,
    events: VecDeque<Event>,
    recipients: BTreeMap<String, Recipient>,
}

impl Tracked {
    /// Returns whether this sighting makes the finding appear.
    fn on_seen(&mut self, finding: &Reported, report: &Report) -> bool {
        self.finding = finding.clone();
        self.blind_spots = report.blind_spots(finding);
        self.quiet = 0;
        self.sightings = SIGHTINGS_MIN.min(self.sightings + 1);
        let appears = !self.is_open && self.sightings == SIGHTINGS_MIN;
        self.is_open |= appears;
        appears
    }

    /// Returns whether this absence makes the finding clear.
    fn on_absent(&mut self, report: &Report) -> bool {
        if self.is_open && !report.blind_spots(&self.finding).is_subset(&self.blind_spots) {
            return false;
        }
        self.quiet += 1;
        if self.quiet >= QUIET_MIN {
            self.sightings = 0;
        }
        let clears = self.is_open && self.quiet >= self.quiet_needed;
        if clears {
            self.is_open = false;
            self.quiet_needed = QUIET_MAX.min(self.quiet_needed * 4);
        }
        clears
    }

    fn is_forgotten(&self) -> bool {
        let has_history = self.is_open || self.quiet_needed > QUIET_MIN;
        self.quiet >= if has_history { REMEMBERED } else { QUIET_MIN }
    }
}

impl Ledger {
    fn last_number(&self) -> u64 {
        self.events.back().map_or(0, |event| event.number)
    }

    /// Counts one check, which ended `at` a time in Unix seconds.
    pub(super) fn observe(&mut self, report: &Report, at: u64) {
        let found = report.findings.iter().filter(|one| one.severity != Severity::Unchecked);
        let found: BTreeMap<_, _> = found.map(|finding| (finding.key(), finding)).collect();
        // One that is tracked already stays open, or the loss of a second node would clear it.
        for (key, finding) in found.iter().filter(|(_, one)| !report.is_by_design(one)) {
            self.tracked.entry(key.clone()).or_insert_with(|| Tracked {
                finding: (*finding).clone(),
                is_open: false,
                sightings: 0,
                quiet: 0,
                quiet_needed: QUIET_MIN,
                blind_spots: BTreeSet::new(),
            });
        }
        let mut number = self.last_number();
        for (key, tracked) in &mut self.tracked {
            let has_changed = match found.get(key) {
                Some(finding) => tracked.on_seen(finding, report),
                None => tracked.on_absent(report),
            };
            if has_changed {
                number += 1;
                let finding = tracked.finding.clone();
                self.events.push_back(Event { number, at, has_cleared: !tracked.is_open, finding });
            }
        }
        self.tracked.retain(|_, tracked| !tracked.is_forgotten());
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
    }

    pub(super) fn open(&self) -> impl Iterator<Item = &Reported> {
        self.tracked.values().filter(|tracked| tracked.is_open).map(|tracked| &tracked.finding)
    }

    /// Returns the numbers of the events with which the open findings appeared.
    fn appearances(&self) -> Vec<u64> {
        let latest = |key: String| self.events.iter().rfind(|event| event.finding.key() == key);
        self.open().map(Reported::key).filter_map(latest).map(|event| event.number).collect()
    }

    /// Returns the emails to attempt after this check. Each counts as failed until it is settled,
    /// so that a console that dies while sending also backs off.
    ///
    /// An address that is missing from `administrators` keeps its position, because the list is
    /// incomplete until the alerts service has responded once.
    pub(super) fn due(&mut self, administrators: &[String]) -> Vec<(String, Vec<Event>)> {
        let new = Recipient {
            told: self.last_number(),
            inherited: self.appearances(),
            ..Recipient::default()
        };
        let mut due = Vec::new();
        for address in BTreeSet::from_iter(administrators) {
            let recipient = self.recipients.entry(address.clone()).or_insert_with(|| new.clone());
            recipient.pause = recipient.pause.saturating_sub(1);
            let untold = self.events.iter().filter(|event| {
                event.number > recipient.told || recipient.inherited.contains(&event.number)
            });
            let untold: Vec<Event> = untold.cloned().collect();
            if recipient.pause == 0 && !untold.is_empty() {
                recipient.pause = PAUSE_MAX.min(2_u32.saturating_pow(recipient.attempts));
                recipient.attempts += 1;
                due.push((address.clone(), untold));
            }
        }
        due
    }

    /// Records the result of an email that was due after the latest check.
    pub(super) fn settle(&mut self, address: &str, delivery: Delivery) {
        let told = self.last_number();
        let Some(recipient) = self.recipients.get_mut(address) else { return };
        match delivery {
            Delivery::Accepted => *recipient = Recipient { told, ..Recipient::default() },
            Delivery::Failed(error) => recipient.error = Some(error),
            Delivery::Unconfirmed(error) => {
                recipient.unconfirmed += 1;
                if recipient.unconfirmed >= UNCONFIRMED_MAX {
                    *recipient = Recipient { told, ..Recipient::default() };
                }
                recipient.error = Some(error);
            }
        }
    }

    /// Returns why the last email to an address failed, if it did.
    pub(super) fn error_of(&self, address: &str) -> Option<&str> {
        self.recipients.get(address)?.error.as_deref()
    }
}

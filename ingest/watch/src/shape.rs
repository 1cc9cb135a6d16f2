//! The shape of a source: the shares of each originating system, and the findings among them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::check::{Check, Group, Topic};
use crate::sample::{Effect, Sample, StatusReading};
use crate::share::{Share, Tally, WINDOW};

/// The number of originating systems that are watched separately.
pub(crate) const ORIGINS_MAX: usize = 16;
/// The name under which all further systems are watched together. No system can have it.
const OTHERS: &str = "other systems";
/// A price is off the scale only if it differs from the usual one by this factor.
const SCALE_FACTOR: f64 = 20.0;
/// The number of prices that the usual price roughly averages.
const LEVEL_PRICES: u32 = 1_000;
/// Rare status codes are learned from this many listings. Later ones may be a partial change.
const LEARNING_LISTINGS: u32 = 2_000;
const RARE_CODES_MAX: usize = 8;
/// The most unknown statuses that a window may have for them to be rare.
const RARE_FAILURES_MAX: u32 = 3;
/// Codes are no longer rare once they outnumber the known ones by this many listings.
const RARE_EXCESS_MAX: u32 = 500;

/// Everything that is known about a source. Its size is bounded.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Shape {
    origins: BTreeMap<String, Origin>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
struct Origin {
    shares: BTreeMap<Group, BTreeMap<Check, Share>>,
    /// The mean decimal logarithm of each group's prices.
    levels: BTreeMap<Group, f32>,
    /// The ID of the latest listing that failed each reported check.
    examples: BTreeMap<Check, String>,
    /// Unknown status codes that the sound feed has, and that a sorted copy would bring together.
    rare_codes: Vec<u32>,
    /// By how many listings they have lately outnumbered the known codes.
    rare_excess: u32,
    candidate: Option<Candidate>,
}

/// An unknown status code. Only the listings after it show whether it is rare.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
struct Candidate {
    code: u32,
    listings_left: u32,
}

/// A reported fall.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    origin: String,
    group: Group,
    pub(crate) check: Check,
    usual: Tally,
    recent: Tally,
    example: String,
}

impl Finding {
    pub(crate) fn is_same(&self, other: &Finding) -> bool {
        (&self.origin, self.group, self.check) == (&other.origin, other.group, other.check)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { origin, group, check, usual, recent, example } = self;
        write!(f, "{} of the last {} {}", recent.passed, recent.total(), group.noun())?;
        if !origin.is_empty() {
            write!(f, " from {origin}")?;
        }
        let percent = usual.share() * 100.0;
        write!(f, " {}, down from {percent:.0}%; see listing {example}", check.predicate())
    }
}

impl Shape {
    pub(crate) fn add(&mut self, sample: &Sample) {
        let name = self.origin_of(sample).to_string();
        let is_mixed = name == OTHERS;
        let origin = self.origins.entry(name).or_default();
        origin.add_status(sample);
        let Some(group) = sample.group else { return };
        for &(check, passes) in &sample.results {
            // Systems differ in whether they send coordinates, flags and closing prices.
            if !is_mixed || check.topic() == Topic::Prices && group != Group::RecentSales {
                origin.add(group, check, passes, sample);
            }
        }
        origin.add_price(group, sample);
    }

    fn origin_of<'a>(&'a self, sample: &'a Sample) -> &'a str {
        if self.origins.contains_key(&sample.origin) {
            return &sample.origin;
        }
        // A new schema may move the system's name too. Its listings must not pass for those of a
        // new system, which has no baseline.
        if sample.origin.is_empty()
            && sample.lacks_price_or_status()
            && let Some(first) = self.origins.keys().next()
        {
            return first;
        }
        if self.origins.len() < ORIGINS_MAX { &sample.origin } else { OTHERS }
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (name, origin) in &self.origins {
            for (&group, shares) in &origin.shares {
                let reported = shares.iter().filter(|(_, share)| share.is_reported());
                findings.extend(reported.map(|(&check, share)| Finding {
                    origin: name.clone(),
                    group,
                    check,
                    usual: share.usual,
                    recent: share.recent(),
                    example: origin.examples.get(&check).cloned().unwrap_or_default(),
                }));
            }
        }
        findings
    }

    /// Forgets the baselines of the reported checks, and returns the findings that this ends.
    pub(crate) fn accept(&mut self) -> Vec<Finding> {
        let findings = self.findings();
        for finding in &findings {
            let Some(origin) = self.origins.get_mut(&finding.origin) else { continue };
            // The smaller groups would otherwise report the same change days later.
            for shares in origin.shares.values_mut() {
                shares.remove(&finding.check);
            }
            origin.examples.remove(&finding.check);
            if finding.check == Check::Scale {
                origin.levels.clear();
            }
        }
        findings
    }
}

impl Origin {
    fn add(&mut self, group: Group, check: Check, passes: bool, sample: &Sample) -> &Share {
        let share = self.shares.entry(group).or_default().entry(check).or_default();
        let was_reported = share.is_reported();
        share.add(check, passes, sample);
        if share.is_reported() && !passes {
            self.examples.insert(check, sample.id.clone());
        } else if was_reported && !share.is_reported() {
            let mut groups = self.shares.values().filter_map(|shares| shares.get(&check));
            if !groups.any(Share::is_reported) {
                self.examples.remove(&check);
            }
        }
        &self.shares[&group][&check]
    }

    fn add_status(&mut self, sample: &Sample) {
        match sample.status {
            StatusReading::Implied => return,
            StatusReading::Unknown(code) if self.rare_codes.contains(&code) => {
                self.rare_excess += u32::from(sample.effect == Effect::Changed);
                if self.rare_excess >= RARE_EXCESS_MAX {
                    self.rare_codes.clear();
                }
                return;
            }
            StatusReading::Unknown(code) => {
                self.candidate.get_or_insert(Candidate { code, listings_left: WINDOW });
            }
            StatusReading::Known => self.rare_excess = self.rare_excess.saturating_sub(1),
            StatusReading::Absent => {}
        }
        let passes = sample.status == StatusReading::Known;
        let share = self.add(Group::All, Check::Status, passes, sample);
        let is_rare = share.recent().passed >= WINDOW - RARE_FAILURES_MAX
            && share.usual.total() < LEARNING_LISTINGS;
        // The last listing of a broken period is followed by sound ones too.
        if share.is_falling() {
            self.candidate = None;
        }
        let Some(Candidate { code, listings_left }) = self.candidate.take() else { return };
        if listings_left > 1 {
            self.candidate = Some(Candidate { code, listings_left: listings_left - 1 });
        } else if is_rare && self.rare_codes.len() < RARE_CODES_MAX {
            self.rare_codes.push(code);
        }
    }

    fn add_price(&mut self, group: Group, sample: &Sample) {
        let ordinary = match group {
            Group::Homes | Group::RecentSales => 10_000..=10_000_000,
            Group::Rentals => 200..=30_000,
            // These cost anything from hundreds to hundreds of millions.
            Group::All | Group::Land | Group::Commercial => return,
        };
        let Some(price) = sample.price else { return };
        let magnitude = (price as f64).log10();
        let level = self.levels.get(&group).map_or(magnitude, |level| f64::from(*level));
        // A sorted copy leaves the level at one extreme, so an ordinary price always passes.
        let passes = ordinary.contains(&price) || (magnitude - level).abs() < SCALE_FACTOR.log10();
        let share = self.add(group, Check::Scale, passes, sample);
        if passes && !share.is_falling() {
            let count = share.usual.passed.saturating_add(share.recent().passed);
            let step = (magnitude - level) / f64::from(count.clamp(1, LEVEL_PRICES));
            self.levels.insert(group, (level + step) as f32);
        }
    }
}

//! Decides whether the share of listings that pass one check has suddenly fallen.
//!
//! The latest results form a window, and those that leave it form the baseline. When the window
//! falls far below the baseline, the baseline stops learning, so a broken feed never becomes the
//! norm. Nothing depends on time: a fall ends only when the window is back at the baseline.

use serde::{Deserialize, Serialize};

use crate::check::Check;
use crate::sample::{Effect, Sample};

/// The number of results in the window.
pub(crate) const WINDOW: u32 = u32::BITS;
/// The fractions of the usual share at which a fall begins and ends.
const FALLEN: f64 = 0.6;
const RECOVERED: f64 = 0.97;
/// The least log-likelihood ratio of a fall. By chance, about one window in e^20 reaches it.
const EVIDENCE_MIN: f64 = 20.0;
/// The baseline is halved at this size, so that it follows slow changes.
const BASELINE_MAX: u32 = 100_000;
/// The number of ZIPs that show that a fall is not local.
const PLACES: usize = 4;

/// A number of results, stored as `[passed, failed]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "[u32; 2]", into = "[u32; 2]")]
pub(crate) struct Tally {
    pub(crate) passed: u32,
    pub(crate) failed: u32,
}

impl From<[u32; 2]> for Tally {
    fn from([passed, failed]: [u32; 2]) -> Tally {
        Tally { passed, failed }
    }
}

impl From<Tally> for [u32; 2] {
    fn from(tally: Tally) -> [u32; 2] {
        [tally.passed, tally.failed]
    }
}

impl Tally {
    fn of(passes: bool) -> Tally {
        Tally { passed: passes.into(), failed: (!passes).into() }
    }

    fn plus(self, other: Tally) -> Tally {
        Tally {
            passed: self.passed.saturating_add(other.passed),
            failed: self.failed.saturating_add(other.failed),
        }
    }

    pub(crate) fn total(self) -> u32 {
        self.passed.saturating_add(self.failed)
    }

    pub(crate) fn share(self) -> f64 {
        f64::from(self.passed) / f64::from(self.total().max(1))
    }

    /// Returns the log-likelihood of the results, given their own share.
    fn log_likelihood(self) -> f64 {
        let counts = [self.passed, self.failed].into_iter().filter(|count| *count > 0);
        counts.map(f64::from).map(|count| count * (count / f64::from(self.total())).ln()).sum()
    }
}

/// The results of one check in one group of listings.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Share {
    pub(crate) usual: Tally,
    /// One bit per result, set for a failure. The lowest is the latest.
    window: u32,
    /// The number of results in the window.
    len: u32,
    /// The first ZIPs in which a listing passed, if the check varies by place.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    places: Vec<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fall: Option<Fall>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
struct Fall {
    /// The results that have left the window since the fall began.
    withheld: Tally,
    /// The first ZIPs in which a listing failed.
    places: Vec<u16>,
    /// Whether it has become long and wide enough for a finding.
    is_reported: bool,
}

impl Share {
    pub(crate) fn recent(&self) -> Tally {
        let failed = self.window.count_ones();
        Tally { passed: self.len.saturating_sub(failed), failed }
    }

    pub(crate) fn is_falling(&self) -> bool {
        self.fall.is_some()
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.fall.as_ref().is_some_and(|fall| fall.is_reported)
    }

    pub(crate) fn add(&mut self, check: Check, passes: bool, sample: &Sample) {
        if passes && check.varies_by_place() {
            remember(&mut self.places, sample.place);
        }
        // A reload shows what is usual, but is no evidence of a fall or of a recovery.
        if sample.effect == Effect::Unchanged {
            if !self.is_falling() {
                self.learn(Tally::of(passes));
            }
            return;
        }
        self.slide(passes);
        let recent = self.recent();
        if !passes && !self.is_falling() && has_fallen(self.usual, recent) {
            self.fall = Some(Fall::default());
        }
        let Some(fall) = &mut self.fall else { return };
        if !passes {
            remember(&mut fall.places, sample.place);
            // A source with few ZIPs cannot fail in many, but it can fail where it used to pass.
            let is_wide = !check.varies_by_place()
                || fall.places.len() >= PLACES
                || self.places.len() < PLACES
                    && self.places.iter().any(|place| fall.places.contains(place));
            let is_long = fall.withheld.plus(recent).failed >= check.failures_min();
            fall.is_reported |= is_wide && is_long;
        } else if recent.passed >= (RECOVERED * self.usual.share() * f64::from(WINDOW)) as u32 {
            // A harmless run belongs in the baseline, or the same listings would look like a fall
            // when they arrive in random order. So does a county that has no coordinates.
            let is_harmless = !fall.is_reported || check == Check::Position;
            let withheld = if is_harmless { fall.withheld } else { Tally::default() };
            self.fall = None;
            self.learn(withheld);
        }
    }

    fn slide(&mut self, passes: bool) {
        if self.len < WINDOW {
            self.len += 1;
        } else {
            let oldest = Tally::of(self.window >> (WINDOW - 1) == 0);
            match &mut self.fall {
                Some(fall) => fall.withheld = fall.withheld.plus(oldest),
                None => self.learn(oldest),
            }
        }
        self.window = self.window << 1 | u32::from(!passes);
    }

    fn learn(&mut self, results: Tally) {
        self.usual = self.usual.plus(results);
        while self.usual.total() > BASELINE_MAX {
            self.usual = Tally { passed: self.usual.passed / 2, failed: self.usual.failed / 2 };
        }
    }
}

/// Applies a G-test, which asks for a deeper fall if the baseline is short or its share is low.
fn has_fallen(usual: Tally, recent: Tally) -> bool {
    let evidence =
        || usual.log_likelihood() + recent.log_likelihood() - usual.plus(recent).log_likelihood();
    recent.share() < FALLEN * usual.share() && evidence() >= EVIDENCE_MIN
}

fn remember(places: &mut Vec<u16>, place: u16) {
    if places.len() < PLACES && !places.contains(&place) {
        places.push(place);
    }
}

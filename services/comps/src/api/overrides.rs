//! Parses an analyst's changes to a valuation, and applies them to the comparables.

use std::collections::BTreeMap;

use platbook_criteria::bad;
use platbook_valuation::repair::with_unknown_work;
use platbook_valuation::{Basis, Choice, Estimate, Facts, Home, Identity, Model, Sale};

use super::params::{Params, View};
use super::{App, Result};
use crate::flag::Intervals;
use crate::valuation::{AppliedOverrides, Correction, Limits, present_fields};

const EXCLUDED_MAX: usize = 100;
const INCLUDED_MAX: usize = 20;

#[derive(Default, PartialEq)]
pub(super) struct Overrides {
    included: Vec<String>,
    excluded: Vec<String>,
    limits: Limits,
    pub(super) facts: Facts,
    /// Whether a sale that cannot be added is left out instead of refused.
    skips_unavailable: bool,
}

/// The estimates of a home, with any overrides applied.
pub(super) struct Estimates {
    pub(super) as_is: Estimate,
    /// The estimate in good condition, if the home needs repair.
    pub(super) repaired: Option<Estimate>,
    pub(super) applied: Applied,
}

impl Estimates {
    pub(super) fn intervals(&self) -> Intervals {
        let after_repair = self.repaired.as_ref().map(|it| with_unknown_work(it.interval));
        Intervals { as_is: self.as_is.interval, after_repair }
    }
}

/// The ID hashes of the additions and exclusions that had an effect.
#[derive(Default)]
pub(super) struct Applied {
    included: Vec<u64>,
    excluded: Vec<u64>,
}

fn take_facts(params: &mut Params) -> Result<Facts> {
    let mut facts = Facts::default();
    facts.home_type = params.variant("home_type")?;
    facts.condition = params.variant("condition")?;
    facts.area = params.number("area", Facts::AREAS)?;
    facts.lot = params.number("lot", Facts::LOTS)?;
    facts.beds = params.number("beds", Facts::ROOMS)?;
    facts.baths = params.number("baths", Facts::BATHS)?;
    facts.full_baths = params.number("full_baths", Facts::ROOMS)?;
    facts.year_built = params.number("year_built", Facts::YEARS)?;
    facts.year_renovated = params.number("year_renovated", Facts::YEARS)?;
    facts.floor = params.number("floor", Facts::FLOORS)?;
    facts.stories = params.number("stories", Facts::STORIES)?;
    facts.garage = params.number("garage", Facts::GARAGES)?;
    facts.basement_percent = params.number("basement_percent", Facts::BASEMENTS)?;
    for (name, fact) in [
        ("waterfront", &mut facts.waterfront),
        ("view", &mut facts.view),
        ("pool", &mut facts.pool),
        ("fireplace", &mut facts.fireplace),
        ("cooling", &mut facts.cooling),
        ("land_lease", &mut facts.land_lease),
        ("water_view", &mut facts.water_view),
        ("golf_view", &mut facts.golf_view),
        ("mountain_view", &mut facts.mountain_view),
        ("city_view", &mut facts.city_view),
        ("other_view", &mut facts.other_view),
    ] {
        let parsed = params.text(name).map(|text| text.to_lowercase().parse()).transpose();
        *fact = parsed.map_err(|_| bad(format!("{name}: expected `true` or `false`")))?;
    }
    if let Some((name, _)) = params.0.first() {
        return Err(bad(format!("`{name}` cannot be set; see the `facts` of a valuation")));
    }
    Ok(facts)
}

fn hashes(ids: &[String]) -> Vec<u64> {
    ids.iter().map(|id| Identity::hash(id)).collect()
}

impl Overrides {
    pub(super) fn take(params: &mut Params) -> Result<Overrides> {
        const PREFIX: &str = "set_";
        let facts = params.0.extract_if(.., |(name, _)| name.starts_with(PREFIX));
        let facts = facts.map(|(name, value)| (name[PREFIX.len()..].to_string(), value));
        let facts = take_facts(&mut Params(facts.collect()))?;
        let included = params.list("include", INCLUDED_MAX)?;
        let excluded = params.list("exclude", EXCLUDED_MAX)?;
        if let Some(id) = included.iter().find(|id| excluded.contains(id)) {
            return Err(bad(format!("`{id}` is both included and excluded")));
        }
        let limits = Limits {
            km: params.number("max_km", 0.01..=25.0)?,
            age_days: params.number("max_age_days", 1..=3_653)?,
            area_difference: params.number("max_area_difference", 0.0..=1.0)?,
        };
        let skips = params.choice("skip_unavailable", &[("false", false), ("true", true)])?;
        // On its own, the parameter edits nothing.
        let skips_unavailable = skips && !included.is_empty();
        Ok(Overrides { included, excluded, limits, facts, skips_unavailable })
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Overrides::default()
    }

    /// Returns whether comparables are added or limited.
    pub(super) fn is_restrictive(&self) -> bool {
        !self.included.is_empty() || self.limits != Limits::default()
    }

    /// Lists the overrides, given the facts as listed and as used.
    pub(super) fn report(
        &self,
        facts: [Option<Facts>; 2],
        applied: Option<&Applied>,
    ) -> AppliedOverrides {
        let [mut listed, mut used] = facts.map(present_fields);
        let correction = |(name, _): (String, _)| {
            let [from, to] =
                [&mut listed, &mut used].map(|of| of.remove(&name).unwrap_or_default());
            (name, Correction { from, to })
        };
        let facts: BTreeMap<_, _> =
            present_fields(self.facts).into_iter().map(correction).collect();
        let among = |ids: &[String], hashes: &[u64]| -> Vec<String> {
            ids.iter().filter(|id| hashes.contains(&Identity::hash(id))).cloned().collect()
        };
        let excluded = applied.map_or(Vec::new(), |it| among(&self.excluded, &it.excluded));
        let included =
            applied.map_or_else(|| self.included.clone(), |it| among(&self.included, &it.included));
        AppliedOverrides {
            ignored: self.excluded.len() - excluded.len(),
            unavailable: self.skips_unavailable.then_some(self.included.len() - included.len()),
            included,
            excluded,
            limits: self.limits,
            facts,
            unedited_estimate: None,
        }
    }

    /// Values a home. `view` is `None` if the caller may see none of its comparables.
    pub(super) fn estimate(
        &self,
        app: &App,
        model: &Model,
        home: &Home,
        view: Option<&View>,
    ) -> Result<Option<Estimates>> {
        self.check(model, home, view)?;
        let failure = std::cell::Cell::new(None);
        let is_visible = |sale: &Sale| {
            let row = view.map_or(Ok(None), |view| app.visible_row(sale, view));
            row.map_err(|error| failure.set(Some(error))).is_ok_and(|row| row.is_some())
        };
        let estimates = self.estimate_from_visible(model, home, &is_visible);
        failure.take().map_or(estimates, Err)
    }

    /// Refuses a limit that could only be ignored.
    fn check(&self, model: &Model, home: &Home, view: Option<&View>) -> Result<()> {
        let must_add = !self.included.is_empty() && !self.skips_unavailable;
        Err(bad(if (must_add || self.limits != Limits::default()) && view.is_none() {
            "the comparables of a withheld address cannot be added to or limited"
        } else if self.limits.km.is_some() && !home.is_located() {
            "max_km: distances are unknown, because the home is valued from its ZIP"
        } else if self.limits.age_days.is_some() && model.basis() == Basis::Asking {
            "max_age_days: this market is valued from asking prices, which have no date"
        } else {
            return Ok(());
        }))
    }

    fn estimate_from_visible(
        &self,
        model: &Model,
        home: &Home,
        is_visible: &dyn Fn(&Sale) -> bool,
    ) -> Result<Option<Estimates>> {
        let known = model.sales(home, &hashes(&self.included));
        let find = |id: &String| {
            let has_id = |sale: &&Sale| sale.home.identity.listing == Identity::hash(id);
            known.iter().filter(has_id).copied().find(is_visible).ok_or_else(|| {
                bad(format!(
                    "include: `{id}` is not a qualified sale of another home in this market \
                     before the valuation date"
                ))
            })
        };
        let found = self.included.iter().map(find);
        let found = found.filter(|found| found.is_ok() || !self.skips_unavailable);
        let included = found.collect::<Result<Vec<Sale>>>()?;
        let (unwanted, mut excluded) = (hashes(&self.excluded), Vec::new());
        loop {
            let mut choice = Choice::default();
            choice.included = &included;
            choice.excluded = &excluded;
            choice.km_max = self.limits.km.map(|km| km as f32);
            choice.age_days_max = self.limits.age_days;
            choice.area_difference_max = self.limits.area_difference.map(|most| most as f32);
            // Narrow limits could single out a concealed sale.
            choice.permits = choice.is_restrictive().then_some(is_visible);
            let Ok(as_is) = model.estimate_with(home, &choice) else { return Ok(None) };
            // Only visible comparables can be excluded, because the difference would reveal the
            // others. Each exclusion admits another sale, which may be unwanted too.
            let sales = as_is.comparables.iter().map(|one| one.sale);
            let sales = sales.filter(|sale| unwanted.contains(&sale.home.identity.listing));
            let more: Vec<Sale> = sales.filter(is_visible).collect();
            if more.is_empty() {
                let repaired =
                    home.repaired().and_then(|it| model.estimate_with(&it, &choice).ok());
                let included = included.iter().map(|sale| sale.home.identity.listing).collect();
                let applied = Applied { included, excluded };
                return Ok(Some(Estimates { as_is, repaired, applied }));
            }
            excluded.extend(more.iter().map(|sale| sale.home.identity.listing));
        }
    }
}

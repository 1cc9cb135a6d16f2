//! The opportunities that a caller wants and may see.

use platbook_api::Reader;
use platbook_criteria::background::Background;
use platbook_criteria::strategy::activity::{Activity, ActivityFilter};
use platbook_criteria::{Filter, bad};
use platbook_protocol::Zip;
use platbook_valuation::{Caveat, Caveats, Confidence, Level};

use super::params::{Params, View, variant};
use super::subject::Subject;
use super::{App, Result};
use crate::flag::{Flag, Flags, Kind};
use crate::history::History;

const CAVEATS_MAX: usize = 20;

/// The values of the `kind` parameter.
#[derive(Clone, Copy, PartialEq)]
enum Kinds {
    /// Homes of either kind that are cheap in their present condition.
    Underpriced,
    Bargain,
    /// Homes that are cheap compared with their value after repair.
    Renovation,
    All,
}

/// The values of the `history` parameter: what the filters on days, cuts and returns examine.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// The listing, the home's earlier listings, and the changes that the service has seen.
    Home,
    /// Only what the listing records, which is what search and saved searches examine.
    Listing,
}

pub(super) struct Selection {
    pub(super) filter: Filter,
    pub(super) view: View,
    pub(super) background: Background,
    scope: Scope,
    kinds: Kinds,
    levels: &'static [Level],
    confidence: Confidence,
    discount_min: f64,
    /// Unless this is empty, a home must have one of these.
    wanted: Caveats,
    unwanted: Caveats,
}

fn caveats(params: &mut Params, name: &str) -> Result<Caveats> {
    let values = params.list(name, CAVEATS_MAX)?;
    let names = values.iter().flat_map(|value| value.split(','));
    if names.clone().any(|text| text == "any") {
        return Ok(Caveats::ALL);
    }
    names.map(|text| variant::<Caveat>(name, text)).collect()
}

impl Selection {
    pub(super) fn take(params: &mut Params, reader: Reader) -> Result<Selection> {
        let filter = Filter::take(&mut params.0)?;
        filter.criteria.check_cities()?;
        reader.check(&filter.criteria.zips)?;
        let levels: [(&str, &'static [Level]); 3] = [
            ("possible", &[Level::Possible, Level::Strong]),
            ("strong", &[Level::Strong]),
            ("suspect", &[Level::Suspect]),
        ];
        let kinds = [
            ("underpriced", Kinds::Underpriced),
            ("bargain", Kinds::Bargain),
            ("renovation", Kinds::Renovation),
            ("all", Kinds::All),
        ];
        let confidences = [("medium", Confidence::Medium), ("high", Confidence::High)];
        let wanted = caveats(params, "caveat")?;
        let with_distressed = params.choice("distressed", &[("false", false), ("true", true)])?
            || wanted.contains(Caveat::Distressed);
        let hidden = (!with_distressed).then_some(Caveat::Distressed);
        let kinds = params.choice("kind", &kinds)?;
        let confidence = params.choice("confidence", &confidences)?;
        Ok(Selection {
            filter,
            view: View::take(params, reader, 3)?,
            background: Background::take(&mut params.0)?,
            scope: params
                .choice("history", &[("home", Scope::Home), ("listing", Scope::Listing)])?,
            kinds,
            levels: params.choice("level", &levels)?,
            // No value after repair has high confidence, so that filter would select nothing.
            confidence: if kinds == Kinds::Renovation { Confidence::Medium } else { confidence },
            discount_min: params.number("min_discount", 0.0..=1.0)?.unwrap_or(0.0),
            wanted,
            unwanted: caveats(params, "without_caveat")?.iter().chain(hidden).collect(),
        })
    }

    /// Refuses the filters that would silently miss the offers which an earlier release has stored.
    pub(super) fn check_origins(&self, app: &App) -> Result<()> {
        let is_unused = self.background.sources.is_empty() && self.background.offices.is_empty();
        if is_unused || app.engine.state().position.has_origins {
            return Ok(());
        }
        Err(bad(
            "`source` and `office` need a replica that has read all listings since its upgrade: \
                 restart each replica of comps with an empty data directory, one at a time",
        ))
    }

    /// Returns the flag under which a home is selected.
    pub(super) fn select(&self, flags: &Flags) -> Option<Flag> {
        let candidates = match self.kinds {
            Kinds::Underpriced => [flags.as_is, None],
            Kinds::Bargain => [flags.as_is.filter(|_| flags.kind == Kind::Bargain), None],
            Kinds::Renovation => [flags.after_repair, None],
            Kinds::All => [flags.after_repair, flags.as_is],
        };
        candidates.into_iter().flatten().find(|flag| {
            self.levels.contains(&flag.level)
                && flag.confidence >= self.confidence
                && flag.discount >= self.discount_min
                && self.accepts_caveats(flags.caveats)
        })
    }

    pub(super) fn accepts_caveats(&self, caveats: Caveats) -> bool {
        (self.wanted.is_empty() || caveats.intersects(self.wanted))
            && !caveats.intersects(self.unwanted)
    }

    /// Returns whether a home has a caveat that the caller is not looking for.
    pub(super) fn has_drawback(&self, Flags { caveats, .. }: &Flags) -> bool {
        let caveats =
            if self.kinds == Kinds::Renovation { caveats.after_repair() } else { *caveats };
        self.minds_any(caveats)
    }

    pub(super) fn minds_any(&self, caveats: Caveats) -> bool {
        caveats.iter().any(|caveat| !self.wanted.contains(caveat))
    }

    /// Tests an offer against all conditions except those on its valuation and its activity.
    pub(super) fn accepts_listing(&self, Subject { id, zip, listing, .. }: &Subject<'_>) -> bool {
        self.filter.matches(*zip, listing)
            && (listing.allows_valuation() || self.view.is_full)
            && self.background.sold_within_days.is_none()
            && self.background.accepts_origin(id.as_deref().unwrap_or_default(), listing)
    }

    /// Returns whether the selection depends on the earlier listings of homes.
    pub(super) fn needs_earlier_listings(&self) -> bool {
        self.scope == Scope::Home && self.background.activity != ActivityFilter::default()
    }

    /// Tests the activity of an offer, given its own history and days, and those of its home.
    pub(super) fn accepts_activity(
        &self,
        history: History,
        days_on_market: Option<u32>,
        of_home: impl FnOnce() -> Activity,
    ) -> bool {
        self.background.activity.accepts(match self.scope {
            Scope::Home => of_home(),
            Scope::Listing => history.recorded_activity(days_on_market),
        })
    }

    pub(super) fn accepts_zip(&self, zip: Zip) -> bool {
        self.filter.criteria.zips.is_empty() || self.filter.criteria.zips.contains(&zip)
    }
}

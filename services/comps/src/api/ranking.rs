//! Orders the flagged listings of the markets that a request covers.

use std::collections::BTreeSet;
use std::sync::Arc;

use platbook_api::Reader;
use platbook_criteria::place::Bounds;
use platbook_criteria::{Filter, Measure, bad};
use platbook_listing::HomeIndex;
use platbook_valuation::MarketId;
use serde::{Deserialize, Serialize};

use super::forward::Task;
use super::order::{Order, Standing};
use super::params::Params;
use super::selection::Selection;
use super::worth::Appraiser;
use super::{App, Result, not_ready, unreadable};
use crate::engine::{Board, Rank, Ranked};
use crate::origin;
use crate::price_age::is_stale;
use crate::profile::{self, Locality};
use crate::relisting::Unsold;
use crate::valuation::{Brief, BriefPage, Worth, round};

const LIMIT: usize = 20;
const LIMIT_MAX: usize = 100;
const BRIEFS_MAX: usize = 10_000;
/// The parameters that affect neither the selection nor its order.
const PRESENTATION: [&str; 6] =
    ["cursor", "limit", "format", "min_at", "comparables", "with_value"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    Json,
    Csv,
    Brief,
}

pub(super) struct Ranking {
    selection: Selection,
    places: BTreeSet<Locality>,
    /// Identifies the selection and its order.
    name: String,
    order: Order,
    flagged_since: u64,
    after: Rank,
    limit: usize,
    pub(super) format: Format,
    with_value: bool,
}

/// The matches in some markets: their number, and one more than a page of them.
#[derive(Deserialize, Serialize)]
pub(super) struct Part {
    total: usize,
    best: Vec<(Rank, Brief)>,
}

impl Task for Ranking {
    const ROUTE: &'static str = "rank";
    type Item = MarketId;
    type Output = Part;

    fn take(params: &mut Params, reader: Reader) -> Result<Ranking> {
        let defining = params.0.iter().filter(|(name, _)| !PRESENTATION.contains(&name.as_str()));
        let name = format!("{:?}", BTreeSet::from_iter(defining));
        let selection = Selection::take(params, reader)?;
        let formats = [("json", Format::Json), ("csv", Format::Csv), ("brief", Format::Brief)];
        let format = params.choice("format", &formats)?;
        let limit_max = if format == Format::Brief { BRIEFS_MAX } else { LIMIT_MAX };
        let limit = params.number("limit", 1..=limit_max)?.unwrap_or(LIMIT);
        let after = take_cursor(params)?;
        let orders = [("best", Order::Best), ("score", Order::Score), ("newest", Order::Newest)];
        let order = params.choice("sort", &orders)?;
        let flagged_since = params.number("flagged_since", 0..=u64::MAX)?.unwrap_or(0);
        let places = profile::localities(&selection.filter);
        let with_value = params.choice("with_value", &[("false", false), ("true", true)])?;
        if with_value && format != Format::Brief {
            return Err(bad("`with_value` requires `format=brief`"));
        }
        Ok(Ranking {
            selection,
            places,
            name,
            order,
            flagged_since,
            after,
            limit,
            format,
            with_value,
        })
    }

    fn market(_: &App, market: &MarketId) -> Option<MarketId> {
        Some(*market)
    }

    fn run(&self, app: &App, markets: Vec<MarketId>) -> Result<Vec<Part>> {
        self.selection.check_origins(app)?;
        let today = app.today();
        let is_broad = self.places.is_empty() && self.selection.filter.criteria.areas.is_empty();
        let name = format!("{today} {}", self.name);
        let needs_activity = self.selection.needs_earlier_listings();
        let mut total = 0;
        let mut best: Vec<Ranked> = Vec::new();
        for id in markets {
            let unsold = needs_activity.then(|| app.engine.unsold(id)).transpose();
            let unsold = unsold.map_err(unreadable)?.unwrap_or_default();
            // A kept order would miss the end of an earlier listing, which need not change a flag.
            let order = |board: &Board| match is_broad && !needs_activity {
                true => board.order(&name, || self.sort(board, &unsold, today)),
                false => self.sort(board, &unsold, today),
            };
            let all = app.engine.with_board(id, order).map_err(unreadable)?;
            // A market that awaits its first fit has no flags yet.
            if all.is_none() && app.group.as_ref().is_some_and(|group| group.expects(id)) {
                return Err(not_ready("the replicas of a market are down; others are taking over"));
            }
            let all = all.unwrap_or_default();
            total += all.len();
            let worst = best.get(self.limit).map_or(Rank::MAX, |one| one.rank);
            let next = all[all.partition_point(|one| one.rank <= self.after)..].iter();
            best.extend(next.take(self.limit + 1).take_while(|one| one.rank <= worst).cloned());
            best.sort_by_key(|one| one.rank);
            best.truncate(self.limit + 1);
        }
        let mut appraiser = self.with_value.then(|| Appraiser::new(app, &self.selection));
        let briefs = best.iter().map(|one| {
            let worth = appraiser.as_mut().map_or(Ok(None), |it| it.worth(one));
            Ok((one.rank, brief(one, worth.map_err(unreadable)?)))
        });
        Ok(vec![Part { total, best: briefs.collect::<Result<_>>()? }])
    }
}

fn brief(Ranked { opportunity, discount, flagged_at, .. }: &Ranked, worth: Option<Worth>) -> Brief {
    Brief {
        id: opportunity.id.to_string(),
        at: opportunity.profile.place.map(|place| [place.lat, place.lon]),
        price: opportunity.price,
        discount: round(*discount, 4),
        area: opportunity.profile.measure(Measure::Area),
        flagged_at: *flagged_at,
        worth,
    }
}

fn overlaps(bounds: &Bounds, market: MarketId) -> bool {
    // Homes are placed by rounded coordinates.
    const MARGIN: f64 = 1e-6;
    let [south, west, north, east] = market.edges();
    let crosses_the_date_line = bounds.west > bounds.east;
    bounds.south <= north + MARGIN
        && bounds.north >= south - MARGIN
        && (crosses_the_date_line || bounds.west <= east + MARGIN && bounds.east >= west - MARGIN)
}

pub(super) fn take_cursor(params: &mut Params) -> Result<Rank> {
    params.text("cursor").map_or(Ok(0), |text| {
        let rank = Rank::from_str_radix(&text, 16).ok().filter(|_| text.len() == 32);
        rank.ok_or_else(|| bad("cursor: expected the `cursor` of the previous page"))
    })
}

/// Returns the markets that may have matches.
pub(super) fn markets(app: &App, filter: &Filter) -> Vec<MarketId> {
    let places = profile::localities(filter);
    let mut markets = if places.is_empty() {
        app.engine.state().known.clone()
    } else {
        app.engine.database.markets_in(&places)
    };
    for area in &filter.criteria.areas {
        let bounds = area.bounds();
        markets.retain(|market| overlaps(&bounds, *market));
    }
    markets.into_iter().collect()
}

impl Ranking {
    pub(super) fn markets(&self, app: &App) -> Vec<MarketId> {
        markets(app, &self.selection.filter)
    }

    pub(super) fn page(&self, parts: Vec<Part>) -> BriefPage {
        let total = parts.iter().map(|part| part.total).sum();
        let mut best: Vec<_> = parts.into_iter().flat_map(|part| part.best).collect();
        best.sort_by_key(|(rank, _)| *rank);
        let cursor = (best.len() > self.limit).then(|| format!("{:032x}", best[self.limit - 1].0));
        let briefs = best.into_iter().take(self.limit).map(|(_, brief)| brief).collect();
        BriefPage { total, briefs, cursor }
    }

    /// Returns all matches in one market, best first.
    fn sort(&self, board: &Board, unsold: &Unsold, today: i32) -> Arc<[Ranked]> {
        let selection = &self.selection;
        let matches = profile::matcher(&selection.filter);
        let has_origin = origin::matcher(&selection.background);
        let selected = board.within(&self.places).filter_map(|(key, one)| {
            let is_allowed = one.allows_valuation || selection.view.is_full;
            let flag = selection.select(&one.flags);
            let activity = || unsold.activity(&one.spell(*key, today));
            let flag = flag.filter(|_| {
                has_origin(&one.origin)
                    && selection.accepts_activity(one.history, one.exposure.days(today), activity)
            });
            let flag = flag.filter(|_| is_allowed && matches(one.zip, &one.profile))?;
            let flagged_at = *board.flagged_at.get(key).filter(|at| **at >= self.flagged_since)?;
            let standing = Standing {
                has_drawback: selection.has_drawback(&one.flags),
                has_suspect_words: one.has_suspect_words,
                is_stale: one.price_age.is_none_or(|age| is_stale(age.days(today))),
                score: flag.score,
                flagged_at,
                id_hash: *key as u64,
            };
            let rank = standing.rank(self.order);
            Some(Ranked {
                rank,
                key: *key,
                opportunity: one.clone(),
                discount: flag.discount,
                flagged_at,
            })
        });
        let mut selected: Vec<_> = selected.collect();
        selected.sort_unstable_by_key(|one| (one.opportunity.zip, one.rank));
        let mut distinct = Vec::new();
        for zip in selected.chunk_by(|a, b| a.opportunity.zip == b.opportunity.zip) {
            // A home with several listings appears once, under the best one that is selected.
            let mut homes = HomeIndex::default();
            for ranked @ Ranked { opportunity: one, .. } in zip {
                let is_twin = |(home, price)| one.home.is_same_offer(&home, [one.price, price]);
                if !homes.get(&one.home).any(is_twin) {
                    homes.insert(one.home, (one.home, one.price));
                    distinct.push(ranked.clone());
                }
            }
        }
        distinct.sort_unstable_by_key(|one| one.rank);
        distinct.into()
    }
}

//! Gives each sale what a service would have known on the first day of its month, and finds out
//! what the home fetched later. No parameter of a month depends on a sale in it or after it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use platbook_listing::Date;
use platbook_valuation::kriging::Forecast;
use platbook_valuation::pricing::bidding::CONTESTS_MAX;
use platbook_valuation::pricing::renovation::PriceLevels;
use platbook_valuation::pricing::{Pricing, Record};
use platbook_valuation::repeats::{Repeat, deflated, quick_resales, repeat_sales};
use platbook_valuation::{Block, BlockId, Market, MarketId, Sale};

use super::Outcome;
use crate::closings::{Closings, Pace, Ratios};
use crate::flag::Intervals;
use crate::row::Row;
use crate::value::{Asking, Stage, Values};

/// The estimates and parameters of one home on the first day of its month.
pub(super) struct Month<'a> {
    pub(super) row: &'a Row,
    pub(super) intervals: Intervals,
    pub(super) pricing: Arc<Pricing>,
    ratios: Option<Ratios>,
    pub(super) later: Option<Later>,
}

/// The parameters of each sale's month, by its ID hash.
pub(super) type Pricings<'a> = HashMap<u64, &'a Pricing>;

/// The next sale of a home.
#[derive(Clone, Copy)]
pub(super) struct Later {
    /// At the level of the first sale.
    pub(super) price: f64,
    /// Whether it came within 18 months. Otherwise, no repair is recorded.
    pub(super) is_quick: bool,
}

impl Month<'_> {
    /// Returns the last offer. Where its price is unknown, the closing price stands in.
    pub(super) fn asking(&self) -> Asking {
        let (price, days) = self.row.last_offer();
        Asking { price: price.unwrap_or(self.row.sale.price.into()), days, stage: Stage::Offered }
    }

    pub(super) fn values(&self, pricing: &Pricing) -> Values {
        let home = &self.row.sale.home;
        Values::of(home, &self.intervals, Some(self.asking()), pricing, self.ratios)
    }

    pub(super) fn likely_price(&self) -> Option<u64> {
        let asking = self.asking();
        let premiums = asking.premiums(&self.pricing, self.intervals.as_is.estimate);
        Some(self.ratios?.bid_up(premiums).likely_close(asking.price).price)
    }
}

/// Returns the first day of a day's month.
pub(super) fn start(day: i32) -> Option<i32> {
    let day_of_month: i32 = Date(day).to_string().rsplit('-').next()?.parse().ok()?;
    Some(day + 1 - day_of_month)
}

pub(super) fn id(sale: &Sale) -> u64 {
    sale.home.identity.listing
}

/// The sales of a backtest, arranged as the service arranges them.
pub(super) struct Sales<'a> {
    pub(super) by_id: HashMap<u64, &'a Outcome>,
    blocks: BTreeMap<BlockId, Arc<Block>>,
}

impl<'a> Sales<'a> {
    pub(super) fn new(outcomes: &'a [Outcome]) -> Sales<'a> {
        let mut sales: BTreeMap<BlockId, Vec<Sale>> = BTreeMap::new();
        for Outcome { row, .. } in outcomes {
            sales.entry(BlockId::of(&row.sale.home)).or_default().push(row.sale);
        }
        Sales {
            by_id: outcomes.iter().map(|one| (id(&one.row.sale), one)).collect(),
            blocks: sales.into_iter().map(|(id, all)| (id, Arc::new(Block::new(all)))).collect(),
        }
    }

    pub(super) fn markets(&self) -> BTreeSet<MarketId> {
        self.blocks.keys().copied().map(MarketId::of).collect()
    }

    pub(super) fn market(&self, id: MarketId) -> Market {
        Market::new(id.blocks().filter_map(|block| self.blocks.get(&block).cloned()))
    }

    /// Returns the pairs of sales that `find` selects in a market, with their first offers.
    pub(super) fn repeats(&self, market: MarketId, find: fn(&Block) -> Vec<Repeat>) -> Vec<Repeat> {
        let blocks = market.blocks().filter_map(|block| self.blocks.get(&block));
        let with_offer = |repeat: Repeat| {
            let (asking_price, days) = self.by_id[&id(&repeat.first)].row.last_offer();
            Repeat { asking_price, days, ..repeat }
        };
        blocks.flat_map(|block| find(block)).map(with_offer).collect()
    }

    /// Looks up the estimate of a sale, or of its home in good condition.
    fn forecast(&self, sale: &Sale) -> Option<Forecast> {
        let known = self.by_id.get(&id(sale))?;
        let Intervals { as_is, after_repair } = known.monthly?;
        let interval = if sale.home == known.row.sale.home { as_is } else { after_repair? };
        Some(Forecast { log_price: interval.estimate.ln(), deviation: as_is.deviation })
    }

    /// Returns the homes that had an estimate, grouped by market and month.
    pub(super) fn months(&self) -> Vec<Vec<Month<'a>>> {
        self.markets().into_iter().flat_map(|market| self.replay(market)).collect()
    }

    fn replay(&self, market: MarketId) -> Vec<Vec<Month<'a>>> {
        let sales = self.market(market);
        let levels = PriceLevels::new(&sales, i32::MAX);
        let repeats = self.repeats(market, repeat_sales);
        let quick = self.repeats(market, quick_resales).into_iter();
        let quick = Vec::from_iter(quick.filter_map(|one| levels.deflated(one)));
        let later = |is_quick| {
            move |one: Repeat| (id(&one.first), Later { price: one.resale_price, is_quick })
        };
        // This index includes later sales, so it only scores the homes.
        let held = deflated(repeats.clone()).unwrap_or_default();
        let mut resales: HashMap<_, _> = held.into_iter().map(later(false)).collect();
        resales.extend(quick.iter().copied().map(later(true)));
        let all = sales.latest(usize::MAX, i32::MAX).into_iter().map(|it| self.by_id[&id(it)]);
        let all = Vec::from_iter(all.map(|one| (start(one.row.sale.day).unwrap_or(0), one)));
        let (mut closings, mut contests) = (Closings::default(), Vec::new());
        let mut months = Vec::new();
        for month in all.chunk_by(|a, b| a.0 == b.0) {
            let first_day = month[0].0;
            let earlier = |all: &[Repeat]| {
                Vec::from_iter(all.iter().filter(|one| one.resold_on < first_day).copied())
            };
            let record = Record {
                repeats: deflated(earlier(&repeats)).unwrap_or_default(),
                quick_resales: earlier(&quick),
                contests: contests[contests.len().saturating_sub(CONTESTS_MAX)..].to_vec(),
            };
            let hindsight = |sales: &[Sale]| sales.iter().map(|it| self.forecast(it)).collect();
            let pricing = Arc::new(Pricing::fit(record, &hindsight));
            let ratios = closings.ratios(first_day - 1);
            let own = month.iter().filter(|(_, one)| one.row.market() == market);
            let homes = own.filter_map(|&(_, Outcome { row, monthly, .. })| {
                let (asking_price, days) = row.last_offer();
                let block = BlockId::of(&row.sale.home);
                Some(Month {
                    row,
                    intervals: (*monthly)?,
                    pricing: pricing.clone(),
                    ratios: asking_price.and_then(|_| ratios.get(block, Pace::of(days))),
                    later: resales.get(&id(&row.sale)).copied(),
                })
            });
            months.push(homes.collect());
            for (_, Outcome { row, .. }) in month {
                closings.add(row);
                contests.extend(crate::closings::contest(row));
            }
        }
        months
    }
}

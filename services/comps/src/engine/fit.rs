//! A fit: all that valuations learn from a market as a whole, and its stored form.
//!
//! A fit names no listing. The comparables are not part of it, so they can change while it stands.

use std::cell::LazyCell;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use anyhow::{Result, ensure};
use bincode::{Decode, Encode};
use platbook_protocol::codec;
use platbook_valuation::model::{Models, Parameters};
use platbook_valuation::pricing::bidding::Contest;
use platbook_valuation::pricing::renovation::PriceLevels;
use platbook_valuation::pricing::{Pricing, Record, past_estimates};
use platbook_valuation::remarks::suspicion::{WordCounts, WordWeights};
use platbook_valuation::repeats::{Repeat, deflated};
use platbook_valuation::{Block, BlockId, MODEL_VERSION, Market, MarketId, Model};
use serde::{Deserialize, Serialize};

use crate::closings::{Closings, RatioTable};
use crate::costs::LocalCosts;
use crate::row::{Prices, Tenure};

/// What a fit needs of the rows of one block.
pub(super) struct Evidence {
    pub(super) id: BlockId,
    pub(super) block: Arc<Block>,
    pub(super) closings: Closings,
    pub(super) repeats: Vec<Repeat>,
    pub(super) quick_resales: Vec<Repeat>,
    pub(super) contests: Vec<Contest>,
    pub(super) words: WordCounts,
    pub(super) costs: LocalCosts,
}

/// The encoding is stored, and is sent to other replicas. The default is for an empty market.
#[derive(Default, Decode, Encode)]
pub(crate) struct Fit {
    /// The prices that serve as comparables.
    pub(super) prices: Prices,
    /// `None` if they are too few for a model.
    pub(super) parameters: Option<Parameters>,
    /// Their number, without those in the future.
    pub(super) comparables: u64,
    /// The dated prices in the market's own square.
    pub(super) own_sales: u64,
    /// The date of the newest sale that is not in the future.
    pub(super) newest: Option<i32>,
    pub(crate) words: Option<WordWeights>,
    pub(super) ratios: RatioTable,
    pub(super) pricing: Pricing,
    pub(crate) costs: LocalCosts,
}

/// Identifies a fit. Field names are stored, and are sent to other replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Stamp {
    /// The time of the fit in Unix milliseconds, raised above that of every fit that it replaces.
    pub(super) version: u64,
    /// The hash of the encoded fit, which is the same for two fits of the same rows.
    pub(crate) hash: u64,
}

impl Stamp {
    /// Returns whether a replica that has the fit `own` should take this one instead.
    pub(super) fn supersedes(self, own: Stamp) -> bool {
        self > own && self.hash != own.hash
    }
}

fn market(blocks: &[Evidence]) -> Market {
    Market::new(blocks.iter().map(|one| one.block.clone()))
}

fn fit_words(blocks: &[Evidence]) -> Option<WordWeights> {
    let mut counts = WordCounts::default();
    blocks.iter().for_each(|one| counts.merge(&one.words));
    WordWeights::fit(&counts)
}

fn fit_pricing(blocks: &[Evidence], sales: &Market, today: i32) -> Pricing {
    let past = |of: fn(&Evidence) -> &[Repeat]| {
        Vec::from_iter(blocks.iter().flat_map(of).filter(|it| it.resold_on <= today).copied())
    };
    let levels = LazyCell::new(|| PriceLevels::new(sales, today + 1));
    let quick_resales = past(|one| &one.quick_resales).into_iter();
    let record = Record {
        repeats: deflated(past(|one| &one.repeats)).unwrap_or_default(),
        quick_resales: quick_resales.filter_map(|one| levels.deflated(one)).collect(),
        contests: blocks.iter().flat_map(|one| &one.contests).copied().collect(),
    };
    Pricing::fit(record, &|past| past_estimates(sales, past))
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// Returns the number of comparables up to `today`.
pub(super) fn count<'a>(blocks: impl Iterator<Item = &'a Arc<Block>>, today: i32) -> u64 {
    blocks.flat_map(|block| block.sales()).filter(|sale| sale.day <= today).count() as u64
}

impl Fit {
    /// Fits a market to its sales or leases, ignoring those after `today`. Also returns the models
    /// for earlier dates, which reuse most of this work.
    pub(super) fn new(
        tenure: Tenure,
        id: MarketId,
        blocks: &[Evidence],
        today: i32,
    ) -> (Fit, Models) {
        let sales = market(blocks);
        let newest = sales.latest(1, today + 1).first().map(|sale| sale.day);
        let pricing = fit_pricing(blocks, &sales, today);
        let models = Models::new(sales);
        let mut closings = Closings::default();
        blocks.iter().for_each(|one| closings.merge(&one.closings));
        let own = blocks.iter().filter(|one| MarketId::of(one.id) == id);
        let fit = Fit {
            prices: tenure.prices(),
            parameters: newest.and_then(|day| models.before(day + 1)).map(|it| Parameters::of(&it)),
            comparables: count(blocks.iter().map(|one| &one.block), today),
            own_sales: own.map(|one| one.block.sales().len() as u64).sum(),
            newest,
            words: fit_words(blocks),
            ratios: newest.map(|day| closings.ratios(day)).unwrap_or_default(),
            pricing,
            costs: LocalCosts::merged(blocks.iter().map(|one| &one.costs)),
        };
        (fit, models)
    }

    /// Replaces the model with that of the homes on the market.
    pub(super) fn with_offers(self, blocks: &[Evidence]) -> Fit {
        Fit {
            prices: Prices::Offers,
            parameters: Model::from_asking_prices(&market(blocks)).map(|it| Parameters::of(&it)),
            comparables: count(blocks.iter().map(|one| &one.block), 0),
            words: fit_words(blocks),
            costs: LocalCosts::merged(blocks.iter().map(|one| &one.costs)),
            ..self
        }
    }

    /// Returns the stamp and the stored form: the model's name, the version, and the fit's bytes.
    pub(super) fn encode(&self, version: u64) -> (Stamp, Vec<u8>) {
        let mut fit = Vec::new();
        codec::encode_into(self, &mut fit);
        let mut record = Vec::new();
        codec::encode_into(&(MODEL_VERSION, version, fit.as_slice()), &mut record);
        (Stamp { version, hash: hash(&fit) }, record)
    }

    pub(super) fn decode(tenure: Tenure, record: &[u8]) -> Result<(Stamp, Fit)> {
        let (model, version, bytes): (&str, u64, &[u8]) = codec::decode_borrowed(record)?;
        ensure!(model == MODEL_VERSION, "the fit is for the model {model}");
        let fit: Fit = codec::decode_borrowed(bytes)?;
        let is_valid = fit.parameters.as_ref().is_none_or(Parameters::is_valid);
        ensure!(is_valid && fit.prices.tenure() == tenure, "the fit is corrupt");
        Ok((Stamp { version, hash: hash(bytes) }, fit))
    }
}

//! The tax and fees that a listing states, and those that are typical of its neighbours.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use platbook_listing::{Field, Listing};
use platbook_valuation::{Home, HomeType, Sale};

/// A local estimate needs this many homes that state the cost.
const SAMPLE_MIN: usize = 10;
/// Costs rise, so only the newest sales count.
const SAMPLE_MAX: usize = 100;
/// Feeds put a token amount, or the rate, where they do not know the tax.
const TAX_MIN: u64 = 20;

/// The recurring costs of a home in dollars. The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) struct Costs {
    pub(crate) annual_tax: Option<u64>,
    pub(crate) monthly_fee: Option<u64>,
}

impl Costs {
    pub(crate) fn read(listing: &Listing<'_>, home: Option<&Home>) -> Costs {
        // Nearly every condominium has a fee, so silence about one does not mean that it is 0.
        let expects_fee = home
            .is_some_and(|it| it.facts().home_type == Some(HomeType::Condominium))
            && listing.flag(Field::AssociationYN) != Some(false);
        let fee = listing.monthly_fee().filter(|fee| *fee > 0.0 || !expects_fee);
        Costs {
            annual_tax: listing.money(Field::TaxAnnualAmount).filter(|tax| *tax >= TAX_MIN),
            monthly_fee: fee.map(|fee| fee.ceil() as u64),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
enum Figure {
    /// The tax as a fraction of the price.
    TaxRate,
    /// The fee of one type of home, among those that have a fee.
    Fee(Option<u8>),
}

/// A ZIP and one of its figures.
type Group = (u32, Figure);

fn groups(home: &Home) -> [Group; 2] {
    let fee = Figure::Fee(home.facts().home_type.map(|kind| kind as u8));
    [Figure::TaxRate, fee].map(|figure| (home.details().zip, figure))
}

fn figures(sale: &Sale, costs: Costs) -> impl Iterator<Item = (Group, f64)> {
    let rate = costs.annual_tax.map(|tax| tax as f64 / f64::from(sale.price));
    let fee = costs.monthly_fee.filter(|fee| *fee > 0).map(|fee| fee as f64);
    groups(&sale.home).into_iter().zip([rate, fee]).filter_map(|(group, it)| Some((group, it?)))
}

/// The dated costs of a block's homes, while its rows are read.
#[derive(Default)]
pub(crate) struct CostSamples(BTreeMap<Group, Vec<(i32, f64)>>);

impl CostSamples {
    pub(crate) fn add(&mut self, sale: &Sale, costs: Costs) {
        for (group, value) in figures(sale, costs) {
            self.0.entry(group).or_default().push((sale.day, value));
        }
    }

    pub(crate) fn medians(self) -> LocalCosts {
        let enough = self.0.into_iter().filter(|(_, sample)| sample.len() >= SAMPLE_MIN);
        let medians = enough.map(|(group, mut sample)| {
            let count = sample.len();
            sample.sort_by_key(|(day, _)| std::cmp::Reverse(*day));
            sample.truncate(SAMPLE_MAX);
            sample.sort_by(|a, b| a.1.total_cmp(&b.1));
            (group, (count, sample[sample.len() / 2].1))
        });
        LocalCosts(medians.collect())
    }
}

/// The number of homes that state each figure, and its median. The encoding is stored.
#[derive(Default, Decode, Encode)]
pub(crate) struct LocalCosts(BTreeMap<Group, (usize, f64)>);

impl LocalCosts {
    /// A ZIP that spans blocks takes each figure from the one with the most homes.
    pub(crate) fn merged<'a>(blocks: impl Iterator<Item = &'a LocalCosts>) -> LocalCosts {
        let mut all: Vec<_> = blocks.flat_map(|block| block.0.clone()).collect();
        all.sort_by_key(|(group, (count, _))| (*group, std::cmp::Reverse(*count)));
        all.dedup_by_key(|(group, _)| *group);
        LocalCosts(all.into_iter().collect())
    }

    /// Returns whether a median is one of the figures of this home.
    pub(crate) fn shows(&self, sale: &Sale, costs: Costs) -> bool {
        figures(sale, costs).any(|(group, own)| self.0.get(&group).is_some_and(|it| it.1 == own))
    }

    pub(crate) fn typical(&self, home: &Home, price: Option<u64>) -> Costs {
        let [rate, fee] = groups(home).map(|group| self.0.get(&group).map(|(_, median)| *median));
        let tax = rate.zip(price).map(|(rate, price)| rate * price as f64);
        Costs {
            annual_tax: tax.map(|tax| ((tax / 10.0).round() * 10.0) as u64),
            monthly_fee: fee.map(|fee| fee as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> (Sale, Costs) {
        let body = format!(r#"{{"Zip":"98103","SqFt":1500,"ListPrice":500000,{fields}}}"#);
        let listing = platbook_listing::read(body.as_bytes());
        let sale = Sale::offered("a", &listing).unwrap();
        (sale, Costs::read(&listing, Some(&sale.home)))
    }

    #[test]
    fn a_fee_is_zero_only_if_nothing_suggests_one() {
        for (fields, monthly_fee) in [
            (r#""TaxAnnualAmount":1"#, Some(0)),
            (r#""AssociationYN":true"#, None),
            (r#""PropertySubType":"Condominium""#, None),
            (r#""PropertySubType":"Condominium","AssociationYN":false"#, Some(0)),
        ] {
            assert_eq!(read(fields).1, Costs { annual_tax: None, monthly_fee }, "{fields}");
        }
    }

    #[test]
    fn a_local_estimate_needs_enough_neighbours_and_a_fee_those_of_the_same_type() {
        let (house, costs) = read(r#""TaxAnnualAmount":6000,"HOA":90"#);
        let (flat, _) = read(r#""PropertySubType":"Condominium""#);
        let typical = |count, home| {
            let mut samples = CostSamples::default();
            (0..count).for_each(|_| samples.add(&house, costs));
            let found = samples.medians().typical(home, Some(250_000));
            (found.annual_tax, found.monthly_fee)
        };
        assert_eq!(typical(SAMPLE_MIN - 1, &house.home), (None, None));
        assert_eq!(typical(SAMPLE_MIN, &house.home), (Some(3_000), Some(90)));
        assert_eq!(typical(SAMPLE_MIN, &flat.home), (Some(3_000), None));
    }
}

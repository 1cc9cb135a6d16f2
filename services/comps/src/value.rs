//! The market value of a home, which offers, profits and emails use instead of its estimate.

use platbook_criteria::strategy::inputs::Worth;
use platbook_listing::sales::PRICE_MIN;
use platbook_valuation::blend::Value;
use platbook_valuation::pricing::Pricing;
use platbook_valuation::{Caveat, Home};

use crate::closings::Ratios;
use crate::flag::Intervals;
use crate::valuation::{MarketValue, round};

/// What has become of a price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Offered,
    Unsold,
    Sold,
}

/// The terms on which a home is offered, or last was.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asking {
    pub(crate) price: u64,
    /// The time on the market.
    pub(crate) days: Option<u32>,
    pub(crate) stage: Stage,
}

impl Asking {
    /// Returns the quantiles of the factor by which the discount raises the closing price.
    pub(crate) fn premiums(self, pricing: &Pricing, estimate: f64) -> [f64; 3] {
        // A valuation keeps only the rounded estimate, and must agree with a ranking.
        pricing.bidding.premiums(estimate.round(), self.price as f64, self.days)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Values {
    pub(crate) as_is: MarketValue,
    /// Present if the home needs repair.
    pub(crate) after_repair: Option<MarketValue>,
    /// Present if it does not, but is flagged and may be improved.
    pub(crate) renovated: Option<MarketValue>,
}

impl Values {
    /// `ratios` are those of the sales that spent a similar time on the market.
    pub(crate) fn of(
        home: &Home,
        Intervals { as_is, after_repair }: &Intervals,
        asking: Option<Asking>,
        pricing: &Pricing,
        ratios: Option<Ratios>,
    ) -> Values {
        let has = |caveat| home.details().caveats.contains(caveat);
        let asking = asking.filter(|it| it.price >= PRICE_MIN && !has(Caveat::Fractional));
        let renovation = &pricing.renovation;
        let Some(asking @ Asking { price, days, stage }) = asking else {
            let repaired = |it| renovation.repaired(as_is, &it, as_is.estimate, as_is.estimate);
            let unpriced = |value| rounded(Value { asking_weight: 0.0, ..value }, None);
            return Values {
                as_is: unpriced(Value::unpriced(as_is)),
                after_repair: after_repair.map(repaired).map(unpriced),
                renovated: None,
            };
        };
        let ratios = ratios.filter(|_| !has(Caveat::Distressed));
        let ratio = ratios.map_or(1.0, |it| it.median);
        let (ratio, premium) = match stage {
            Stage::Offered if ratios.is_some() => {
                (ratio, asking.premiums(pricing, as_is.estimate)[1])
            }
            Stage::Offered | Stage::Sold => (1.0, 1.0),
            // Nobody paid this price, let alone a premium.
            Stage::Unsold => (ratio.min(1.0), 1.0),
        };
        // The blend learns the bidding as part of the recovered discount, so it starts without it.
        let anchor = price as f64 * ratio;
        let paid = anchor * premium;
        let mut value = pricing.blend.value(as_is, anchor, days).at_least(paid, as_is.estimate);
        if has(Caveat::Distressed) {
            // An opening bid may say nothing about the home.
            value.p90 = value.p90.max(as_is.estimate);
        }
        let repaired = after_repair.map(|it| renovation.repaired(as_is, &it, paid, value.price));
        let renovated = renovation.renovated(home, as_is, [price as f64, paid], value.price);
        let priced = |value| rounded(value, Some(price));
        Values {
            as_is: priced(value),
            after_repair: repaired.map(priced),
            renovated: renovated.map(priced),
        }
    }
}

pub(crate) fn worth(MarketValue { price, p10, .. }: MarketValue) -> Worth {
    Worth { price, p10 }
}

/// Rounds to a step of at most a twentieth of the interval, and 2% of the value.
fn rounded(value: Value, asking_price: Option<u64>) -> MarketValue {
    let limit = ((value.p90 - value.p10) / 20.0).min(value.price / 50.0).max(100.0);
    let power = 10_f64.powi(limit.log10() as i32);
    let step = if 5.0 * power <= limit { 5.0 * power } else { power };
    let [price, p10, p90] =
        [value.price, value.p10, value.p90].map(|exact| ((exact / step).round() * step) as u64);
    MarketValue {
        price,
        p10,
        p90,
        asking_weight: round(value.asking_weight, 2),
        resales: value.resales,
        discount: asking_price.map(|asking| round(1.0 - asking as f64 / price as f64, 4)),
    }
}

#[cfg(test)]
mod tests {
    use platbook_valuation::{Confidence, Interval};

    use super::*;

    #[test]
    fn a_value_is_rounded_and_ignores_a_price_that_is_not_for_the_home() {
        let [p02, p10, estimate, p90] = [400e3, 441_234.0, 501_234.0, 571_234.0];
        let as_is =
            Interval { p02, p10, estimate, p90, deviation: 0.1, confidence: Confidence::High };
        let value = |price, remarks: &str| {
            let body = format!(r#"{{"Zip":"98103","SqFt":1500,"PublicRemarks":"{remarks}"}}"#);
            let home = Home::read("a", &platbook_listing::read(body.as_bytes())).unwrap();
            let intervals = Intervals { as_is, after_repair: None };
            let asking = Some(Asking { price, days: Some(120), stage: Stage::Offered });
            let found = Values::of(&home, &intervals, asking, &Pricing::default(), None).as_is;
            (found.price, found.p90, found.asking_weight, found.discount)
        };
        assert_eq!(value(350_000, ""), (370_000, 470_000, 0.85, Some(0.0541)));
        assert_eq!(value(350_000, "Bank owned.").1, 500_000);
        for unpriced in [value(1, ""), value(60_000, "A 1/8 share.")] {
            assert_eq!(unpriced, (500_000, 570_000, 0.0, None));
        }
    }
}

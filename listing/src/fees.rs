//! The fees of homeowners' associations.

use crate::{Field, Frequency, Listing, value};

const FEES: [(Field, Field); 3] = [
    (Field::AssociationFee, Field::AssociationFeeFrequency),
    (Field::AssociationFee2, Field::AssociationFee2Frequency),
    (Field::AssociationFee3, Field::AssociationFee3Frequency),
];

impl Listing<'_> {
    /// Returns whether the listing states an association or a fee, even one of unknown size.
    pub fn has_association(&self) -> bool {
        self.flag(Field::AssociationYN) == Some(true)
            || self.flag(Field::AssociationFee) == Some(true)
            || self.number(Field::AssociationFeeMonthly).is_some()
            || FEES.iter().any(|(fee, _)| self.number(*fee).is_some())
    }

    /// Returns the sum of the recurring association fees per month, which is 0 without an
    /// association. Returns `None` if a fee is unstated, unreadable or has no fixed period.
    pub fn monthly_fee(&self) -> Option<f64> {
        let mut total = 0.0;
        for (fee, period) in FEES {
            total += match self.amount(fee) {
                // A monthly column restates the first fee.
                stated @ (None | Some(0.0)) if fee == Field::AssociationFee => {
                    let monthly = self.amount(Field::AssociationFeeMonthly)?;
                    if monthly > 0.0 { monthly } else { stated? }
                }
                Some(0.0) => 0.0,
                stated => stated? * f64::from(self.payments_per_year(fee, period)?) / 12.0,
            };
        }
        (total > 0.0 || !self.has_association()).then_some(total)
    }

    /// Returns 0 for a fee that is absent or `No`, and `None` for one that is unreadable.
    fn amount(&self, fee: Field) -> Option<f64> {
        let is_denied = || self.raw(fee).map(value::boolean) == Some(Ok(Some(false)));
        self.number(fee).or_else(|| (!self.is_unreadable(fee) || is_denied()).then_some(0.0))
    }

    /// A period in the fee's own value, as in `$1200/yr`, outranks that of the other field.
    fn payments_per_year(&self, fee: Field, period: Field) -> Option<u32> {
        let beside =
            || self.text(period).map_or(Some(Frequency::Monthly), |text| Frequency::parse(&text));
        match self.stated_period(fee).or_else(beside)? {
            Frequency::OneTime => Some(0),
            frequency => frequency.per_year(),
        }
    }
}

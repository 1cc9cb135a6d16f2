//! The public projection of a listing, as JSON and as searchable text.
//!
//! Both draw on the catalog's allowlist, so private remarks, owners' names and fields that a
//! provider adds later are never exposed.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use crate::feature::is_denial;
use crate::{Access, Address, Feature, Field, Frequency, Kind, Listing, PUBLIC_MARK, Visibility};

/// Text fields that are public but would only add false matches to a search.
const NOT_SEARCHABLE: [Field; 1] = [Field::ListOfficeName];

static SEARCHABLE: LazyLock<Vec<Field>> = LazyLock::new(|| {
    let texts = public_fields().filter(|field| matches!(field.kind(), Kind::Text | Kind::Lookups));
    texts.filter(|field| !NOT_SEARCHABLE.contains(field)).collect()
});

/// Writes whole numbers without a fraction.
fn number(number: f64) -> Value {
    if number.fract() == 0.0 { (number as i64).into() } else { number.into() }
}

fn public_fields() -> impl Iterator<Item = Field> {
    Field::ALL.iter().copied().filter(|field| field.access() != Access::Private)
}

impl Listing<'_> {
    /// Returns the normalized public fields under their RESO names, or `None` if the listing is
    /// hidden. `Address`, `Baths`, `Features`, `Market`, `Pictures` and `Price` are derived.
    pub fn public_json(&self) -> Option<Map<String, Value>> {
        let listing = self.clone().into_public()?;
        let address = listing.address();
        let price = listing.price().map(|price| {
            json!({
                "amount": price.amount,
                "label": price.label(),
                "unit": price.unit(),
                "text": price.to_string(),
            })
        });
        let derived = [
            ("Address", Some(address.to_string().into())),
            ("Baths", listing.baths().map(number)),
            ("Features", Some(listing.features().map(Feature::name).collect())),
            ("Market", Some(listing.market().name().into())),
            ("Pictures", Some(listing.photos().into())),
            ("Price", price),
        ];
        let fields = public_fields().map(|field| (field.name(), listing.project(field, &address)));
        let fields = fields.chain(derived);
        Some(fields.filter_map(|(name, value)| Some((name.to_string(), value?))).collect())
    }

    /// Returns the JSON that stands for the body of the listing `id` in the public view, or `None`
    /// if it is hidden. It has [`PUBLIC_MARK`], so the store refuses to have it written back.
    pub fn public_body(&self, id: &str) -> Option<String> {
        let mut fields = self.public_json()?;
        fields.insert("ListingKey".to_string(), id.into());
        fields.insert(PUBLIC_MARK.to_string(), "public".into());
        Some(Value::Object(fields).to_string())
    }

    /// Returns the public value of a field, which may be derived from other fields.
    fn project(&self, field: Field, address: &Address) -> Option<Value> {
        let monthly_fee = || self.number(Field::AssociationFeeMonthly);
        let lacks_fee = || self.number(Field::AssociationFee).is_none();
        Some(match field {
            Field::StandardStatus => self.status_name()?.into(),
            Field::PropertyType => self.type_name()?.into(),
            Field::PropertySubType => self.sub_type()?.into(),
            Field::ListPrice => self.list_price()?.into(),
            Field::ClosePrice if self.is_closed() => self.close_price()?.into(),
            // The agreed price is confidential until the transaction closes.
            Field::ClosePrice | Field::CloseDate
                if self.status().is_some_and(crate::Status::is_under_contract)
                    || crate::is_absent(self) =>
            {
                return None;
            }
            Field::LeaseAmountFrequency => self.lease_frequency()?.name().into(),
            Field::AssociationFee if lacks_fee() => number(monthly_fee()?),
            Field::AssociationFeeFrequency if lacks_fee() => {
                monthly_fee().map(|_| Frequency::Monthly.name())?.into()
            }
            Field::BedroomsTotal => self.beds()?.into(),
            Field::BathroomsTotalInteger => number(self.number(field).filter(|n| *n > 0.0)?),
            Field::BathroomsTotalDecimal => number(self.baths()?),
            Field::LivingArea => self.living_area()?.into(),
            Field::LotSizeSquareFeet => number(self.lot_square_feet()?),
            Field::Latitude => self.coordinates()?.0.into(),
            Field::Longitude => self.coordinates()?.1.into(),
            Field::City => address.city.clone()?.into(),
            Field::StateOrProvince => address.state.clone()?.into(),
            Field::PostalCode => address.postal_code.clone()?.into(),
            _ => return self.json(field),
        })
    }

    /// Returns the normalized value of one field, regardless of visibility.
    pub fn json(&self, field: Field) -> Option<Value> {
        Some(match field.kind() {
            Kind::Money | Kind::Count | Kind::Area | Kind::Year | Kind::Degrees => {
                number(self.number(field)?)
            }
            Kind::Flag => self.flag(field)?.into(),
            Kind::Date => self.date(field)?.to_string().into(),
            Kind::Time => {
                let millis = i64::try_from(self.time(field)?.0).ok()?;
                jiff::Timestamp::from_millisecond(millis).ok()?.to_string().into()
            }
            Kind::Lookups => Some(self.words(field)).filter(|words| !words.is_empty())?.into(),
            Kind::Frequency => Frequency::parse(&self.text(field)?)?.name().into(),
            _ => self.text(field)?.into(),
        })
    }

    /// Visits the public text fields, the subtype and each enumeration value in words. Values that
    /// deny a feature, such as `No Garage`, are skipped. A hidden listing has no text.
    pub fn for_each_public_text(&self, visit: impl FnMut(Field, &str)) {
        if self.visibility == Visibility::Public {
            self.for_each_text(visit);
        } else if let Some(listing) = self.clone().into_public() {
            listing.for_each_text(visit);
        }
    }

    fn for_each_text(&self, mut visit: impl FnMut(Field, &str)) {
        for &field in SEARCHABLE.iter().filter(|field| self.raw(**field).is_some()) {
            match field.kind() {
                Kind::Text => self.text(field).iter().for_each(|text| visit(field, text)),
                Kind::Lookups => self.for_each_word(field, |words| {
                    if !is_denial(words) {
                        visit(field, words);
                    }
                }),
                _ => {}
            }
        }
        if let Some(sub_type) = self.sub_type() {
            visit(Field::PropertySubType, &sub_type);
        }
    }
}

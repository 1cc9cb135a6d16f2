//! Locates and interprets the listing fields that Platbook uses.

use std::borrow::Cow;

use super::ListingError;
use super::model::{self, Mapping, Record, names};
use super::plan::Plan;
use super::postal::zip_of;
use super::price::Price;
use super::scan::{Found, Value};
use super::time::{WrittenTime, read_number, read_time};
use super::warning::{Warning, WarningKind};
use platbook_protocol::{ListingId, Zip};

/// Maximum number of characters of an invalid value to include in a message.
const SHOWN_CHARS_MAX: usize = 64;

/// JSON pointers (RFC 6901) of the fields in a listing; the defaults are RESO names.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FieldMap {
    /// The MLS provider's listing key, as a string or an integer.
    pub id: String,
    /// The postal code. The ZIP is `unknown` if this is null, absent or not a US postal code.
    pub zip: String,
    /// The modification time (see [`super::read_time`]). If it is unusable, `sent` is used instead.
    pub modified: String,
}

impl Default for FieldMap {
    fn default() -> FieldMap {
        FieldMap {
            id: "/ListingKey".to_string(),
            zip: "/PostalCode".to_string(),
            modified: "/ModificationTimestamp".to_string(),
        }
    }
}

/// A configured field location is not a valid JSON pointer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field {field} is {pointer:?}, which is not a JSON pointer to a field (\"/Name\")")]
pub struct FieldMapError {
    /// The name of the invalid [`FieldMap`] field.
    pub field: &'static str,
    /// Its value.
    pub pointer: String,
}

/// An extracted field. The discriminant is its plan slot relative to a base.
#[derive(Clone, Copy, Debug)]
pub(super) enum Field {
    Id,
    Zip,
    Modified,
    State,
    /// Extracted separately from the model because the digest depends on it.
    ListPrice,
}

/// Number of plan slots for one listing's fields.
pub(super) const FIELD_SLOTS: usize = Field::ListPrice as usize + 1;

const OTHER_FIELDS: [(Field, &str); 2] =
    [(Field::State, "StateOrProvince"), (Field::ListPrice, "ListPrice")];

impl FieldMap {
    /// Adds the fields of a listing located at `prefix`, using the slots from `base` onwards.
    pub(super) fn add_to(
        &self,
        plan: &mut Plan,
        prefix: Option<&str>,
        base: usize,
    ) -> Result<(), FieldMapError> {
        let pointers = [
            (Field::Id, "id", &self.id),
            (Field::Zip, "zip", &self.zip),
            (Field::Modified, "modified", &self.modified),
        ];
        for (field, name, pointer) in pointers {
            let tokens = pointer_tokens(pointer)
                .ok_or_else(|| FieldMapError { field: name, pointer: pointer.clone() })?;
            let path = prefix.into_iter().chain(tokens.iter().map(|token| &**token));
            plan.add(path, base + field as usize);
        }
        for (field, name) in OTHER_FIELDS {
            plan.add(prefix.into_iter().chain([name]), base + field as usize);
        }
        plan.collect(prefix, base / FIELD_SLOTS);
        Ok(())
    }

    /// Returns whether the ID is a top-level field of the listing.
    pub(super) fn id_is_direct(&self) -> bool {
        self.id.matches('/').count() == 1
    }
}

/// Splits a JSON pointer into tokens. Returns `None` if it is invalid or refers to the root.
pub(super) fn pointer_tokens(pointer: &str) -> Option<Vec<Cow<'_, str>>> {
    let token = |text| {
        let mut tildes = str::match_indices(text, '~').map(|(at, _)| text.as_bytes().get(at + 1));
        let well_formed = tildes.all(|next| matches!(next, Some(b'0' | b'1')));
        well_formed.then(|| match text.contains('~') {
            true => Cow::Owned(text.replace("~1", "/").replace("~0", "~")),
            false => Cow::Borrowed(text),
        })
    };
    pointer.strip_prefix('/')?.split('/').map(token).collect()
}

/// The raw field values of one listing.
pub(super) struct Fields<'f, 'a> {
    pub(super) found: &'f Found<'a>,
    pub(super) base: usize,
}

impl<'a> Fields<'_, 'a> {
    pub(super) fn get(&self, field: Field) -> Option<Value<'a>> {
        self.found.get(self.base + field as usize)
    }

    /// Returns the names and JSON of the top-level fields.
    pub(super) fn members(&self) -> &[(Cow<'a, str>, &'a str)] {
        &self.found.lists[self.base / FIELD_SLOTS]
    }

    /// The postal code as a ZIP.
    pub(super) fn zip(&self) -> Zip {
        zip_of(self.get(Field::Zip), self.get(Field::State))
    }

    /// Returns the modification time, or `None` if it is missing or invalid.
    pub(super) fn modified(&self) -> Option<WrittenTime> {
        let value = self.get(Field::Modified)?;
        match value.text() {
            Some(text) => read_time(&text),
            None if value.is_number() => read_number(value.raw),
            None => None,
        }
    }

    /// The price.
    pub(super) fn price(&self) -> Price {
        Price::read(self.get(Field::ListPrice))
    }

    /// Returns warnings for values that could not be interpreted.
    pub(super) fn warnings(
        &self,
        zip: &Zip,
        modified: Option<WrittenTime>,
        price: &Price,
        record: &Record<'_>,
    ) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let mut warn = |kind, field| {
            let found = self.get(field).map_or("missing", |value| value.raw);
            warnings.push(Warning { kind, found: shown(found) });
        };
        if *zip == Zip::Unknown {
            warn(WarningKind::UnknownZip, Field::Zip);
        }
        let has_time = self.get(Field::Modified).is_some_and(|value| !value.is_null());
        match modified {
            None if has_time => warn(WarningKind::UnreadableTime, Field::Modified),
            Some(time) if time.zoneless => warn(WarningKind::TimeWithoutZone, Field::Modified),
            Some(_) | None => {}
        }
        // A placeholder such as 0 is reported too, because price filters will skip the listing.
        let is_stated = price.is_unreadable || price.amount.is_some();
        let is_unreadable = |field: &model::Field| {
            record.is_unreadable(*field) || is_stated && record.list_price().is_none()
        };
        let prices = [model::Field::ListPrice, model::Field::CurrentPrice].into_iter();
        if let Some(found) = prices.filter(is_unreadable).find_map(|field| record.raw(field)) {
            warnings.push(Warning { kind: WarningKind::UnreadablePrice, found: shown(found) });
        }
        warnings
    }

    /// Returns the original JSON of the modification time, which is empty if the field is absent.
    pub(super) fn raw_modified(&self) -> &'a [u8] {
        self.get(Field::Modified).map_or(&[], |value| value.raw.as_bytes())
    }

    /// Interprets the listing with the shared model.
    pub(super) fn record(&self, mapping: &Mapping) -> Record<'a> {
        let fields = self.members().iter();
        Record::from_feed(mapping, fields.map(|(name, raw)| (&**name, *raw)))
    }

    /// Returns an ID whose name is spelled differently from `pointer`, such as `listing_key`.
    pub(super) fn respelled_id(&self, pointer: &str) -> Option<Value<'a>> {
        let wanted = pointer.strip_prefix('/').filter(|_| self.get(Field::Id).is_none())?;
        let mut fields = self.members().iter();
        fields.rfind(|(name, _)| names::same(name, wanted)).map(|(_, raw)| Value::detached(raw))
    }
}

/// Accepts a respelled ID, and with it the model's names for the ZIP and the modification time.
///
/// Those two are part of the digest, so they must not be reinterpreted in listings that earlier
/// releases could load.
pub(super) fn adopt_id<'a>(found: &mut Found<'a>, base: usize, id: Value<'a>, mapping: &Mapping) {
    let record = Fields { found, base }.record(mapping);
    found.put(1 << (base + Field::Id as usize), id);
    for (slot, field) in [
        (Field::Zip, model::Field::PostalCode),
        (Field::State, model::Field::StateOrProvince),
        (Field::Modified, model::Field::ModificationTimestamp),
    ] {
        let slot = base + slot as usize;
        if let (None, Some(raw)) = (found.get(slot), record.raw(field)) {
            found.put(1 << slot, Value::detached(raw));
        }
    }
}

/// Converts the value at the pointer `field` to a listing ID. An integer and its string form are
/// the same ID.
pub(super) fn id_of(value: Option<Value<'_>>, field: &str) -> Result<ListingId, ListingError> {
    let no_id = || ListingError::NoId { field: field.to_string(), instead: None };
    let value = value.filter(|value| !value.is_null()).ok_or_else(no_id)?;
    let whole = || whole_number(value.raw).map(Cow::Borrowed);
    let text = value.text().or_else(whole).ok_or_else(|| {
        bad_field(field, value, "a string, or an unsigned integer without an exponent,")
    })?;
    ListingId::try_new(&text)
        .map_err(|source| ListingError::BadId { field: field.to_string(), source })
}

/// Returns the digits of a non-negative integer. Exponents are rejected, because spreadsheets lose
/// digits when they write long keys that way.
fn whole_number(number: &str) -> Option<&str> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_whole = whole.bytes().all(|digit| digit.is_ascii_digit());
    (is_whole && fraction.bytes().all(|digit| digit == b'0')).then_some(whole)
}

pub(super) fn bad_field(field: &str, value: Value<'_>, expected: &'static str) -> ListingError {
    ListingError::BadField { field: field.to_string(), found: shown(value.raw), expected }
}

/// Truncates `text` for display.
pub(super) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Summary;
    use crate::scan::scan;

    fn summary(json: &str) -> Vec<u8> {
        with_fields(json, |fields| fields.record(&Mapping::default()).stored_summary().encode())
    }

    fn with_fields<T>(json: &str, read: impl FnOnce(Fields<'_, '_>) -> T) -> T {
        let mut plan = Plan::empty();
        FieldMap::default().add_to(&mut plan, None, 0).unwrap();
        let scanned = scan(json.as_bytes(), &plan).unwrap();
        read(Fields { found: &scanned.found, base: 0 })
    }

    #[test]
    fn modified_is_parsed_or_absent() {
        const MORNING: u64 = 1_714_979_289_123;
        let cases = [
            (r#""2024-05-06T07:08:09.123Z""#, Some((MORNING, false))),
            (r#""2024-05-06T07:08:09.123""#, Some((MORNING, true))),
            ("1714979289123", Some((MORNING, false))),
            (r#""1714979289123""#, Some((MORNING, false))),
            ("null", None),
            ("true", None),
            ("-5", None),
        ];
        for (value, expected) in cases {
            let json = format!("{{\"ModificationTimestamp\":{value}}}");
            let found = with_fields(&json, |fields| fields.modified());
            assert_eq!(found.map(|time| (time.at.0, time.zoneless)), expected, "{value}");
            assert_eq!(with_fields(&json, |f| f.raw_modified().to_vec()), value.as_bytes());
        }
        assert_eq!(with_fields("{}", |fields| fields.modified()), None);
    }

    #[test]
    fn warnings_include_the_invalid_value() {
        let json = r#"{"PostalCode":"L6A 1P9","ModificationTimestamp":"soon","ListPrice":"ask"}"#;
        let warnings = |json| {
            with_fields(json, |f| {
                f.warnings(&f.zip(), f.modified(), &f.price(), &f.record(&Mapping::default()))
            })
        };
        let found: Vec<String> = warnings(json).iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), 3, "{found:?}");
        for (warning, value) in found.iter().zip(["L6A 1P9", "soon", "ask"]) {
            assert!(warning.contains(value), "{warning}");
        }
        let fine = r#"{"PostalCode":98103,"ModificationTimestamp":null,"ListPrice":""}"#;
        assert_eq!(warnings(fine), []);
        assert_eq!(warnings("{}").len(), 1, "no ZIP, and nothing else is missing");
    }

    #[test]
    fn a_summary_keeps_only_usable_values() {
        let json = r#"{"ListPrice":450000.99,"StandardStatus":null,"MlsStatus":"active",
            "PropertyType":"Residential","BedroomsTotal":"3","BathroomsTotalDecimal":2.5,
            "LivingArea":1999.6,"Latitude":47.5112,"Longitude":-122.257}"#;
        let bytes = summary(json);
        let expected = Summary {
            price: Some(450_000),
            status: Some("Active"),
            property_type: Some("Residential"),
            beds: Some(3),
            baths_hundredths: Some(250),
            area: Some(2_000),
            latitude_e7: Some(475_112_000),
            longitude_e7: Some(-1_222_570_000),
        };
        assert_eq!(Summary::decode(&bytes), Ok(expected));
        let garbage = r#"{"ListPrice":-1,"StandardStatus":7,"PropertyType":"","BedroomsTotal":1e9,
            "BathroomsTotalInteger":"inf","LivingArea":"NaN","Latitude":91,"Longitude":{}}"#;
        let bytes = summary(garbage);
        assert_eq!(Summary::decode(&bytes), Ok(Summary::default()));
        let both = r#"{"BathroomsTotalInteger":3,"BathroomsTotalDecimal":2.5,"MlsStatus":"Odd",
            "StandardStatus":"Closed"}"#;
        let bytes = summary(both);
        let expected =
            Summary { baths_hundredths: Some(250), status: Some("Closed"), ..Summary::default() };
        assert_eq!(Summary::decode(&bytes), Ok(expected));
    }

    #[test]
    fn an_invalid_pointer_is_rejected_by_name() {
        for pointer in ["", "ListingKey", "/a~2", "/a~"] {
            let map = FieldMap { zip: pointer.to_string(), ..FieldMap::default() };
            let found = map.add_to(&mut Plan::empty(), None, 0);
            let expected = FieldMapError { field: "zip", pointer: pointer.to_string() };
            assert_eq!(found, Err(expected));
        }
        assert_eq!(
            pointer_tokens("/a~1b~01/0//"),
            Some(vec!["a/b~1", "0", "", ""].into_iter().map(Cow::from).collect())
        );
    }
}

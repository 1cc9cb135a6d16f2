//! Recognizes the records of RESO resources other than Property.
//!
//! An open house, a photo or a room carries the `ListingKey` of its listing, which it would replace
//! if it were stored.

use super::ListingError;
use super::extract::{FIELD_SLOTS, Field, Fields};
use super::model::{self, Mapping, names};

/// The keys of the resources that refer to a listing.
const KEYS: &str = "OpenHouseKey|OpenHouseKeyNumeric|OpenHouseId|MediaKey|MediaKeyNumeric|RoomKey|\
    RoomKeyNumeric|UnitTypeKey|UnitTypeKeyNumeric|GreenBuildingVerificationKey|PowerProductionKey|\
    PowerStorageKey|ShowingKey|ShowingId|ShowingAppointmentKey|ShowingRequestKey|\
    ShowingAvailabilityKey|ContactListingsKey|ListingNotesKey|HistoryTransactionalKey|\
    CaravanStopKey|LockOrBoxKey|TransactionKey";
/// Fields that identify such a resource if its key was not selected. Listings can repeat them.
const DETAILS: &str =
    "OpenHouseDate|OpenHouseStartTime|OpenHouseStatus|MediaURL|RoomLevel|UnitTypeType|ContactKey";
const PRICES: [model::Field; 4] = [
    model::Field::ListPrice,
    model::Field::CurrentPrice,
    model::Field::ClosePrice,
    model::Field::LeaseAmount,
];

/// Rejects a record of another resource. One with a price and a ZIP is a listing that was joined
/// with such a record.
pub(super) fn check(fields: &Fields<'_, '_>, mapping: &Mapping) -> Result<(), ListingError> {
    let has = |field| fields.get(field).is_some_and(|value| !value.is_null());
    let has_zip = has(Field::Zip);
    if has_zip && has(Field::ListPrice) {
        return Ok(());
    }
    let is_marker = |name: &str| {
        // Most names have another ending, and need no comparison with each key.
        let ending =
            name.as_bytes().last_chunk::<2>().map(|end| end.map(|b| b.to_ascii_lowercase()));
        matches!(ending.as_ref(), Some(b"ey" | b"id" | b"ic")) && names::is_any(name, KEYS)
            || !has_zip && !has(Field::ListPrice) && names::is_any(name, DETAILS)
    };
    let mut members = fields.found.lists[fields.base / FIELD_SLOTS].iter();
    let Some((name, _)) = members.find(|(name, raw)| *raw != "null" && is_marker(name)) else {
        return Ok(());
    };
    let record = fields.record(mapping);
    let has_price = PRICES.into_iter().any(|field| record.raw(field).is_some());
    if has_price && (has_zip || !names::is_any(name, KEYS)) {
        return Ok(());
    }
    Err(ListingError::BadField {
        field: format!("/{}", super::extract::shown(name)),
        found: "part of another RESO resource, which must not replace its listing".to_string(),
        expected: "a Property record",
    })
}

#[cfg(test)]
mod tests {
    use crate::Parser;
    use platbook_protocol::ListingId;

    #[test]
    fn other_resources_are_rejected_in_every_envelope_but_can_be_restored() {
        let parser = Parser::default();
        let id = ListingId::try_new("a").unwrap();
        for fields in [
            r#""OpenHouseKey":"1","PostalCode":"98103","StandardStatus":"Active""#,
            r#""OpenHouseDate":"2026-01-02""#,
            r#""room_key":7,"ListPrice":5"#,
            r#""MediaKey":"m""#,
        ] {
            let body = format!(r#"{{"ListingKey":"a",{fields}}}"#);
            let upsert = format!(r#"{{"op":"upsert","listing":{body}}}"#);
            for message in [&body, &upsert, &format!(r#"{{"data":{body}}}"#)] {
                let error = parser.message(message.as_bytes()).unwrap_err();
                assert!(error.to_string().contains("another RESO resource"), "{message}");
            }
            assert!(parser.listing(body.as_bytes(), &id).is_err(), "{body}");
            assert!(parser.stored_listing(body.as_bytes(), &id).is_ok(), "{body}");
        }
    }

    #[test]
    fn a_listing_may_describe_its_open_house_and_photos() {
        for fields in [
            r#""OpenHouseKey":"1","PostalCode":"98103","Price":5"#,
            r#""OpenHouseDate":"2026-01-02","PostalCode":"98103""#,
            r#""OpenHouseDate":"2026-01-02","Price":5"#,
            r#""OpenHouseKey":null,"Media":[{"MediaKey":"m"}]"#,
        ] {
            let body = format!(r#"{{"ListingKey":"a",{fields}}}"#);
            assert!(Parser::default().message(body.as_bytes()).is_ok(), "{body}");
        }
    }
}

//! Offers that have left their source's export.
//!
//! The source has not said what became of such a home, so it has no [`Status`](super::Status). Its
//! body stays as it was sent, and an annotation suspends the status in it.

use super::Record;

/// The annotation that holds the time at which a listing was taken off the market.
pub const ABSENT_SINCE: &str = "@platbook.absent_since";
/// What an absent listing shows in place of a status. No status is spelled like this, so summaries
/// and tables that keep only the name can still tell the two apart.
pub const OFF_THE_MARKET: &str = "Off the market";

/// Returns whether a listing has been taken off the market because an export lacked it.
pub fn is_absent(record: &Record<'_>) -> bool {
    record.status_name() == Some(OFF_THE_MARKET)
}

#[cfg(test)]
mod tests {
    use super::super::{Field, Mapping, Market, Status};
    use super::*;

    #[test]
    fn the_annotation_suspends_a_stated_or_assumed_status_and_nothing_else() {
        assert_eq!(Status::parse(OFF_THE_MARKET), None);
        for (status, market) in [(r#""For Rent""#, Market::Lease), ("null", Market::Sale)] {
            let body =
                format!(r#"{{"Status":{status},"Price":900,"{ABSENT_SINCE}":"2026-12-01"}}"#);
            let record = Record::read(&Mapping::default(), body.as_bytes()).unwrap();
            assert!(is_absent(&record) && !record.is_unreadable(Field::Status));
            assert_eq!(record.stored_summary().status, Some(OFF_THE_MARKET));
            assert_eq!((record.status(), record.market()), (None, market));
            assert_eq!(record.list_price(), Some(900));
        }
    }
}

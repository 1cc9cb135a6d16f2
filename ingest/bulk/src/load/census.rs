//! Counts what the records of a load are, so that a misread source shows in its summary.

use std::collections::BTreeMap;

use platbook_listing::{Date, Listing, Market};
use platbook_server::Clock;
use serde::Serialize;

use super::repeats::Repeats;

const STATUSES_SHOWN: usize = 10;

/// The counts in the summary. A listing can be in several.
#[derive(Debug, Default, Serialize)]
pub(super) struct Census {
    offers: u64,
    sales: u64,
    hidden_listings: u64,
    unrecognised_statuses: u64,
    #[serde(rename = "repeated_keys")]
    pub(super) repeats: Repeats,
    #[serde(skip)]
    details: Details,
}

#[derive(Debug, Default)]
struct Details {
    listings: u64,
    /// Offers that have no status.
    assumed: u64,
    /// Priced records that have no status, and are neither offers nor sales.
    undecided: u64,
    statuses: BTreeMap<String, u64>,
    latest_closing: Option<Date>,
}

impl Census {
    pub(super) fn add(&mut self, listing: &Listing<'_>) {
        let details = &mut self.details;
        details.listings += 1;
        details.latest_closing = details.latest_closing.max(listing.closed_on());
        self.offers += u64::from(listing.is_offer());
        self.sales += u64::from(listing.is_closed() && listing.market() != Market::Lease);
        self.hidden_listings += u64::from(!listing.is_public());
        match (listing.status(), listing.stated_status()) {
            _ if platbook_listing::is_absent(listing) => {}
            (None, Some(text)) => {
                self.unrecognised_statuses += 1;
                let text = format!("{text:.40}");
                if details.statuses.len() < STATUSES_SHOWN || details.statuses.contains_key(&text) {
                    *details.statuses.entry(text).or_default() += 1;
                }
            }
            (None, None) => {
                let price =
                    listing.list_price().or(listing.money(platbook_listing::Field::ClosePrice));
                details.undecided += u64::from(price.is_some());
            }
            (Some(_), None) => details.assumed += u64::from(listing.is_offer()),
            (Some(_), Some(_)) => {}
        }
    }

    /// Returns the counts as one line.
    pub(super) fn line(&self) -> String {
        let Census { offers, sales, hidden_listings, unrecognised_statuses, .. } = self;
        let repeated_keys = self.repeats.count;
        let assumed = match self.details.assumed {
            0 => String::new(),
            count => format!(" ({count} without a status)"),
        };
        format!(
            "{offers} offers{assumed}, {sales} sales, {hidden_listings} hidden, \
             {unrecognised_statuses} unrecognised statuses, {repeated_keys} repeated keys"
        )
    }

    /// Returns whether some listings are offers only for lack of a status.
    pub(super) fn has_assumed_offers(&self) -> bool {
        self.details.assumed > 0
    }

    /// Returns warnings about the counts.
    pub(super) fn advice(&self) -> Vec<String> {
        let Details { listings, undecided, statuses, .. } = &self.details;
        let mut advice = Vec::new();
        if !statuses.is_empty() {
            let counts: Vec<_> =
                statuses.iter().map(|(text, count)| format!("{text:?} ({count})")).collect();
            advice.push(format!(
                "{} of {listings} listings have an unrecognised status and are not offers: {}; \
                 translate it under [values.status], or set it under [constants], in a --mapping \
                 file",
                self.unrecognised_statuses,
                counts.join(", ")
            ));
        }
        if *undecided > 0 {
            advice.push(format!(
                "{undecided} of {listings} listings have no status and are neither offers nor \
                 complete sales; set status under [fields] or [constants] in a --mapping file"
            ));
        }
        advice.extend(self.repeats.advice(*listings));
        // It may already be tomorrow where the file comes from.
        let tomorrow = Date(Date::of(Clock::system().wall()).0 + 1);
        if let Some(day) = self.details.latest_closing.filter(|day| *day > tomorrow) {
            advice.push(format!(
                "the latest sale closes on {day}, which is in the future; check the order of day \
                 and month, and note that two-digit years stand for 1970 to 2069"
            ));
        }
        advice
    }
}

#[cfg(test)]
mod tests {
    use platbook_parser::{Parsed, Parser};

    use super::*;

    fn count(census: &mut Census, record: &str) {
        let Ok(parsed) = Parser::default().message(record.as_bytes()) else { return };
        census.repeats.add(&parsed, None);
        if let Parsed::Upsert(upsert) = parsed {
            census.add(&platbook_listing::read(&upsert.body));
        }
    }

    #[test]
    fn a_sale_in_the_future_is_reported() {
        let advice = |status: &str, date: &str| {
            let mut census = Census::default();
            let record = format!(r#"{{"ListingKey":1,"Status":"{status}","CloseDate":"{date}"}}"#);
            count(&mut census, &record);
            census.advice().concat()
        };
        assert!(advice("Sold", "09-Apr-68").contains("closes on 2068-04-09"));
        assert_eq!(advice("Sold", "09-Apr-98") + &advice("Pending", "09-Apr-68"), "");
    }

    #[test]
    fn listings_are_counted_in_every_envelope() {
        let mut census = Census::default();
        for record in [
            r#"{"ListingKey":1,"Price":5}"#,
            r#"{"op":"upsert","listing":{"ListingKey":"1","Status":"Sold"}}"#,
            r#"{"listing_key":"2","Status":"S","Price":5,"MlgCanView":false}"#,
            r#"{"ListingKey":"2","OpenHouseKey":"3"}"#,
            r#"{"op":"delete","ListingKey":"2","Price":5}"#,
        ] {
            count(&mut census, record);
        }
        let expected = "1 offers (1 without a status), 1 sales, 1 hidden, 1 unrecognised statuses, \
                        1 repeated keys";
        assert_eq!(census.line(), expected);
        assert!(census.advice()[0].contains(r#""S" (1)"#));
    }
}

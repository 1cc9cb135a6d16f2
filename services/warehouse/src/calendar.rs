//! The time zone that defines the days of the statistics.
//!
//! It is stored in the log of `listing_changes`, so every process that uses the tables agrees.

use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use platbook_delta::action::{Action, Domain};
use platbook_listing::{Date, Field, Kind, Listing};
use platbook_parser::{WrittenTime, Zone, read_time};
use platbook_protocol::TimeMs;

use crate::error::WarehouseError;
use crate::table::Table;

/// Domain key for the IANA name of the time zone.
const TIME_ZONE: &str = "platbook.time-zone";

#[derive(Debug, clap::Args)]
pub(crate) struct ZoneArgs {
    /// Time zone of the statistics' days and of timestamps without an offset, such as
    /// America/Chicago; it is saved in the tables, which start with UTC
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<Zone>,
}

impl ZoneArgs {
    /// Saves the time zone, if one was given.
    pub(crate) async fn save(&self, changes: &mut Table) -> Result<(), WarehouseError> {
        let Some(name) = self.time_zone.as_ref().map(Zone::to_string) else { return Ok(()) };
        let domain =
            Domain { domain: TIME_ZONE.into(), configuration: name.clone(), removed: false };
        let actions = [Action::DomainMetadata(domain)];
        changes
            .commit("SET TIME ZONE", &actions, |table| table.domains.get(TIME_ZONE) != Some(&name))
            .await?;
        Ok(())
    }
}

/// Converts between instants and local dates. The default is UTC.
#[derive(Clone, Debug, Default)]
pub(crate) struct Calendar(Option<(Zone, TimeZone)>);

impl Calendar {
    /// Returns the calendar that is saved in `listing_changes`.
    pub(crate) fn of(changes: &Table) -> Result<Calendar, WarehouseError> {
        match changes.snapshot().domains.get(TIME_ZONE).filter(|name| *name != "UTC") {
            Some(name) => {
                let zone = name.parse()?;
                Ok(Calendar(TimeZoneDatabase::bundled().get(name).ok().map(|rules| (zone, rules))))
            }
            None => Ok(Calendar::default()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.0.as_ref().and_then(|(_, rules)| rules.iana_name()).unwrap_or("UTC")
    }

    /// Returns the local date of an instant.
    pub(crate) fn day(&self, time: TimeMs) -> Date {
        let Some((_, rules)) = &self.0 else { return Date::of(time) };
        let instant = Timestamp::from_millisecond(time.0 as i64).unwrap_or(Timestamp::MAX);
        let offset_ms = i64::from(rules.to_offset(instant).seconds()) * 1_000;
        Date::of(TimeMs(time.0.saturating_add_signed(offset_ms)))
    }

    /// Converts a timestamp to an instant. One without an offset is a local time.
    pub(crate) fn resolve(&self, time: WrittenTime) -> TimeMs {
        time.in_zone(self.0.as_ref().map(|(zone, _)| zone)).at
    }

    /// Reads a timestamp field.
    pub(crate) fn time(&self, listing: &Listing<'_>, field: Field) -> Option<TimeMs> {
        let at = listing.time(field)?;
        let zoneless = self.0.is_some() && !has_offset(&listing.text(field)?);
        Some(self.resolve(WrittenTime { at, zoneless }))
    }

    /// Converts a date to the local date if the model took it from a timestamp with an offset.
    /// `sources` are the fields that the model considers, in its order of preference.
    pub(crate) fn localize(&self, listing: &Listing<'_>, date: Date, sources: &[Field]) -> Date {
        let converted = || {
            let field = *sources.iter().find(|field| listing.date(**field) == Some(date))?;
            let time = listing.time(field)?;
            let text = listing.text(field)?;
            // Many feeds write a plain date as a timestamp at midnight.
            let is_midnight = time == date.start() || text.contains("00:00:00");
            let is_plain_date = field.kind() == Kind::Date && is_midnight;
            (has_offset(&text) && !is_plain_date).then(|| self.day(time))
        };
        if self.0.is_some() { converted().unwrap_or(date) } else { date }
    }
}

fn has_offset(text: &str) -> bool {
    read_time(text).is_some_and(|time| !time.zoneless)
}

//! Named time zones for interpreting local timestamps. The zone database is bundled, so all routers
//! of one build agree regardless of their hosts.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use platbook_protocol::TimeMs;

/// A time zone of the IANA database, such as `America/New_York`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Zone(TimeZone);

/// An unknown time zone name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a time zone; give a name such as America/New_York or America/Chicago")]
pub struct BadZone {
    name: String,
}

impl FromStr for Zone {
    type Err = BadZone;

    fn from_str(name: &str) -> Result<Zone, BadZone> {
        let found = TimeZoneDatabase::bundled().get(name.trim());
        found.map(Zone).map_err(|_| BadZone { name: name.to_string() })
    }
}

impl TryFrom<String> for Zone {
    type Error = BadZone;

    fn try_from(name: String) -> Result<Zone, BadZone> {
        name.parse()
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.iana_name().unwrap_or("UTC"))
    }
}

impl Zone {
    /// Converts a local time, represented as if it were UTC, to UTC. An ambiguous time resolves to
    /// its first occurrence, and a skipped time uses the offset before the transition.
    pub(super) fn utc(&self, local: TimeMs) -> TimeMs {
        let read = i64::try_from(local.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let civil = read.map(|read| TimeZone::UTC.to_datetime(read));
        let found = civil.and_then(|civil| self.0.to_timestamp(civil).ok());
        let ms = found.and_then(|found| u64::try_from(found.as_millisecond()).ok());
        ms.map_or(local, TimeMs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_time;

    #[test]
    fn a_local_time_uses_the_offset_in_effect_on_its_date() {
        let zone: Zone = "America/New_York".parse().unwrap();
        for (local, utc) in [
            ("2024-01-06T07:08:09.123", "2024-01-06T12:08:09.123Z"),
            ("2024-07-06T07:08", "2024-07-06T11:08Z"),
            ("2024-03-10T02:30", "2024-03-10T07:30Z"),
            ("2024-11-03T01:30", "2024-11-03T05:30Z"),
        ] {
            let local_ms = parse_time(local).unwrap();
            assert_eq!(zone.utc(local_ms), parse_time(utc).unwrap(), "{local}");
        }
        assert_eq!(zone.to_string(), "America/New_York");
    }

    #[test]
    fn an_unknown_zone_is_rejected_with_an_example() {
        for name in ["", "Eastern", "Mars/Olympus", "../etc/passwd"] {
            let error = name.parse::<Zone>().unwrap_err().to_string();
            assert!(error.contains("America/New_York"), "{error}");
        }
    }
}

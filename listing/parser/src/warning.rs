//! Warnings about values that could not be interpreted. The listing is still stored.

use std::fmt;

/// The kind of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WarningKind {
    /// There is no valid US postal code, so the listing is stored under the ZIP `unknown`.
    UnknownZip,
    /// The modification time is invalid, so the message's send time is used.
    UnreadableTime,
    /// The modification time has no time zone, and none is configured.
    TimeWithoutZone,
    /// The price is invalid, so price filters exclude the listing.
    UnreadablePrice,
}

impl WarningKind {
    /// Every kind.
    pub const ALL: [WarningKind; 4] = [
        WarningKind::UnknownZip,
        WarningKind::UnreadableTime,
        WarningKind::TimeWithoutZone,
        WarningKind::UnreadablePrice,
    ];

    /// Returns the stable name used in responses and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            WarningKind::UnknownZip => "unknown_zip",
            WarningKind::UnreadableTime => "unreadable_time",
            WarningKind::TimeWithoutZone => "time_without_zone",
            WarningKind::UnreadablePrice => "unreadable_price",
        }
    }
}

/// A warning about one field of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The kind of warning.
    pub kind: WarningKind,
    /// The field's JSON value, truncated if it is long, or `missing`.
    pub found: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = &self.found;
        match self.kind {
            WarningKind::UnknownZip => write!(f, "postal code is {found}: the ZIP is `unknown`"),
            WarningKind::UnreadableTime => {
                write!(f, "modification timestamp is {found}, which cannot be parsed")
            }
            WarningKind::TimeWithoutZone => {
                write!(f, "modification timestamp is {found}, without a time zone")
            }
            WarningKind::UnreadablePrice => {
                write!(f, "price is {found}, which is not a valid price")
            }
        }
    }
}

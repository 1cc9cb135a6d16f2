//! The public data that the demo and the test generators replay.

/// The data's sources and licences.
pub const SOURCES: &str = include_str!("../data/SOURCES.md");
/// King County's home sales, as gzip-compressed CSV.
pub const SALES: &[u8] = include_bytes!("../data/king-county-sales.csv.gz");
/// The city of each ZIP code, as CSV.
pub const CITIES: &str = include_str!("../data/king-county-cities.csv");

//! Places homes that have a ZIP but no coordinates.
//!
//! Such a home gets a position beyond the pole, where it meets no real one. The ZIPs with the same
//! first three digits form one market and share its regression, but lie too far apart to supply
//! each other's comparables. The comps service stores these positions.

/// The first latitude in use, in 10^-7 degrees. Around 180 degrees, the projection is undistorted.
const SOUTH: i32 = 1_650_000_000;
const WEST: i32 = -1_800_000_000;
/// Twice the side of a market, which keeps the margin of one market out of the next.
const PREFIX_STEP: i32 = 30_000_000;
const PREFIXES_PER_ROW: i32 = 60;
/// A tenth of the side of a market.
const ZIP_STEP: i32 = 1_500_000;
/// The search radius that covers one ZIP.
pub(crate) const RADIUS_KM: f32 = 1.0;

/// Returns the position of a home, or `None` if `zip` is 0.
pub(crate) fn position(zip: u32, area: u32) -> Option<[i32; 2]> {
    let zip = i32::try_from(zip).ok().filter(|zip| *zip > 0)?;
    let prefix = zip / 100;
    let offset = |market: i32, digit: i32| market * PREFIX_STEP + digit * ZIP_STEP + ZIP_STEP / 2;
    // Spreading a ZIP over 50 m by size makes the nearest sales those of the most similar homes.
    let size = (f64::from(area).ln() * 1_000.0) as i32;
    Some([
        SOUTH + offset(prefix / PREFIXES_PER_ROW, zip / 10 % 10),
        WEST + offset(prefix % PREFIXES_PER_ROW, zip % 10) + size,
    ])
}

pub(crate) fn contains(position: [i32; 2]) -> bool {
    position[0] >= SOUTH
}

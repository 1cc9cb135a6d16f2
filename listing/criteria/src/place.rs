//! Geographic points and areas.
//!
//! An inverted index looks up terms, not areas. Each listing is therefore indexed under its
//! *cells*: the Web Mercator tiles that contain it at several zoom levels. A query selects the
//! cells that cover its area and then tests each candidate exactly.

use std::f64::consts::PI;
use std::ops::RangeInclusive;

use bincode::{Decode, Encode};

/// The zoom levels at which listings are indexed.
pub const LEVELS: [u8; 4] = [5, 8, 11, 14];
/// The mean radius of the earth used by search engines, in kilometres.
const EARTH_KM: f64 = 6_371.008_771_4;
/// The highest latitude in the Web Mercator projection.
const MAP_LAT_MAX: f64 = 85.051_128;

/// A point, in degrees.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Place {
    /// Latitude, positive north of the equator.
    pub lat: f64,
    /// Longitude, positive east of Greenwich.
    pub lon: f64,
}

/// An area of the map.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub enum Area {
    /// A bounding box.
    Bounds(Bounds),
    /// A circle.
    Circle {
        /// The centre.
        centre: Place,
        /// The radius in kilometres.
        km: f64,
    },
    /// A polygon, given by its vertices in order.
    Polygon(Vec<Place>),
}

/// A bounding box. It crosses the antimeridian if `west` is greater than `east`.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Bounds {
    /// Degrees of latitude.
    pub south: f64,
    /// Degrees of longitude.
    pub west: f64,
    /// Degrees of latitude.
    pub north: f64,
    /// Degrees of longitude.
    pub east: f64,
}

impl Place {
    /// Returns `None` if a coordinate is out of range.
    pub fn try_new(lat: f64, lon: f64) -> Option<Place> {
        let is_on_earth = lat.abs() <= 90.0 && lon.abs() <= 180.0;
        is_on_earth.then_some(Place { lat, lon })
    }

    /// Returns the column and row of the point's tile at a zoom level.
    pub fn tile(self, zoom: u8) -> (u32, u32) {
        let count = f64::from(1_u32 << zoom);
        let lat = self.lat.clamp(-MAP_LAT_MAX, MAP_LAT_MAX).to_radians();
        let (x, y) = ((self.lon + 180.0) / 360.0, (1.0 - lat.tan().asinh() / PI) / 2.0);
        let place = |share: f64| (share * count).clamp(0.0, count - 1.0) as u32;
        (place(x), place(y))
    }

    /// Returns the cell that contains the point at each zoom level.
    pub fn cells<const N: usize>(self, levels: [u8; N]) -> [u64; N] {
        levels.map(|zoom| {
            let (x, y) = self.tile(zoom);
            cell(zoom, x, y)
        })
    }

    fn km_to(self, other: Place) -> f64 {
        let (a, b) = (self.lat.to_radians(), other.lat.to_radians());
        let half = |angle: f64| (angle / 2.0).sin().powi(2);
        let across = half((other.lon - self.lon).to_radians());
        let h = half(b - a) + a.cos() * b.cos() * across;
        2.0 * EARTH_KM * h.sqrt().min(1.0).asin()
    }
}

fn cell(zoom: u8, x: u32, y: u32) -> u64 {
    u64::from(zoom) << 56 | u64::from(x) << 28 | u64::from(y)
}

impl Bounds {
    /// Returns whether the box contains a point.
    pub fn contains(&self, place: Place) -> bool {
        let Bounds { south, west, north, east } = *self;
        let is_between = match west <= east {
            true => (west..=east).contains(&place.lon),
            false => place.lon >= west || place.lon <= east,
        };
        is_between && (south..=north).contains(&place.lat)
    }

    /// Returns the finest covering of at most `most` cells, if one exists.
    fn cells(&self, levels: &[u8], most: u64) -> Option<Vec<u64>> {
        let is_few = |zoom: &u8| self.count_cells(*zoom) <= most;
        let zoom = levels.iter().copied().rev().find(is_few)?;
        let (first, columns) = self.columns(zoom);
        let rows = self.rows(zoom);
        let of_row = |y| (0..columns).map(move |x| cell(zoom, (first + x) % (1 << zoom), y));
        Some(rows.flat_map(of_row).collect())
    }

    /// Counts the cells at a zoom level that intersect the box.
    pub fn count_cells(&self, zoom: u8) -> u64 {
        let ((_, columns), rows) = (self.columns(zoom), self.rows(zoom));
        u64::from(columns) * (u64::from(rows.end() - rows.start()) + 1)
    }

    /// Returns the westernmost column and the number of columns.
    fn columns(&self, zoom: u8) -> (u32, u32) {
        let column = |lon| Place { lat: 0.0, lon }.tile(zoom).0;
        let (first, last, count) = (column(self.west), column(self.east), 1 << zoom);
        match self.west > self.east {
            true => (first, (count - first + last + 1).min(count)),
            false => (first, last - first + 1),
        }
    }

    fn rows(&self, zoom: u8) -> RangeInclusive<u32> {
        let row = |lat| Place { lat, lon: 0.0 }.tile(zoom).1;
        row(self.north)..=row(self.south)
    }
}

impl Area {
    /// Returns whether the area contains a point.
    pub fn contains(&self, place: Place) -> bool {
        match self {
            Area::Bounds(bounds) => bounds.contains(place),
            Area::Circle { centre, km } => centre.km_to(place) <= *km,
            Area::Polygon(corners) => is_within(corners, place),
        }
    }

    /// Covers the area with cells from one of `levels`, which are ordered from coarse to fine.
    /// Returns `None` if every level needs more than `most` cells.
    pub fn cells(&self, levels: &[u8], most: u64) -> Option<Vec<u64>> {
        self.bounds().cells(levels, most)
    }

    /// Returns the area's bounding box.
    pub fn bounds(&self) -> Bounds {
        match self {
            Area::Bounds(bounds) => *bounds,
            Area::Circle { centre, km } => around(*centre, *km),
            Area::Polygon(corners) => {
                let most = |of: fn(&Place) -> f64| corners.iter().map(of).fold(f64::MIN, f64::max);
                Bounds {
                    south: -most(|corner| -corner.lat),
                    west: -most(|corner| -corner.lon),
                    north: most(|corner| corner.lat),
                    east: most(|corner| corner.lon),
                }
            }
        }
    }
}

/// Returns the bounding box of a circle.
fn around(centre: Place, km: f64) -> Bounds {
    let angle = km / EARTH_KM;
    let (south, north) = (centre.lat - angle.to_degrees(), centre.lat + angle.to_degrees());
    let across = angle.sin() / centre.lat.to_radians().cos();
    if south <= -90.0 || north >= 90.0 || across >= 1.0 {
        return Bounds {
            south: south.max(-90.0),
            west: -180.0,
            north: north.min(90.0),
            east: 180.0,
        };
    }
    let turned = |lon: f64| (lon + 540.0).rem_euclid(360.0) - 180.0;
    let across = across.asin().to_degrees();
    // Widen the box slightly to absorb rounding errors.
    let (west, east) = (turned(centre.lon - across - 1e-9), turned(centre.lon + across + 1e-9));
    Bounds { south: south - 1e-9, west, north: north + 1e-9, east }
}

/// Tests containment by ray casting: an eastward ray from inside crosses an odd number of edges.
fn is_within(corners: &[Place], place: Place) -> bool {
    let next = corners.iter().cycle().skip(1);
    let is_crossed = |(a, b): &(&Place, &Place)| {
        let is_between = (a.lat > place.lat) != (b.lat > place.lat);
        is_between && place.lon < (b.lon - a.lon) * (place.lat - a.lat) / (b.lat - a.lat) + a.lon
    };
    corners.iter().zip(next).filter(is_crossed).count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn place(lat: f64, lon: f64) -> Place {
        Place::try_new(lat, lon).expect("on earth")
    }

    #[test]
    fn each_place_of_an_area_lies_in_one_of_its_cells() {
        let mut random = StdRng::seed_from_u64(1);
        let mut inside = 0;
        for _ in 0..3_000 {
            let centre =
                place(random.random_range(-89.0..89.0), random.random_range(-180.0..180.0));
            let km = 10_f64.powf(random.random_range(-1.0..3.5));
            let side = km / 100.0;
            let corner = |lat: f64, lon: f64| {
                let lat = (centre.lat + lat * side).clamp(-90.0, 90.0);
                place(lat, (centre.lon + lon * side).clamp(-180.0, 180.0))
            };
            let (low, high) = (corner(-1.0, -1.0), corner(1.0, 1.0));
            let (south, west, north, east) = (low.lat, low.lon, high.lat, high.lon);
            let areas = [
                Area::Circle { centre, km },
                Area::Bounds(Bounds { south, west, north, east }),
                Area::Polygon(vec![low, corner(-0.5, 1.0), high, corner(0.2, 0.0)]),
            ];
            for area in areas {
                let Some(cells) = area.cells(&LEVELS, 64) else { continue };
                assert!(cells.len() <= 64);
                for _ in 0..8 {
                    let lat = centre.lat + random.random_range(-1.5..1.5) * side;
                    let lon = centre.lon + random.random_range(-1.5..1.5) * side;
                    let lon = (lon + 540.0).rem_euclid(360.0) - 180.0;
                    let near = place(lat.clamp(-90.0, 90.0), lon);
                    if area.contains(near) {
                        inside += 1;
                        let found = near.cells(LEVELS).iter().any(|cell| cells.contains(cell));
                        assert!(found, "{near:?} in {area:?}");
                    }
                }
            }
        }
        assert!(inside > 10_000, "{inside} places were inside");
    }

    #[test]
    fn distances_and_bounds_are_those_of_the_earth() {
        let (seattle, portland) = (place(47.6062, -122.3321), place(45.5152, -122.6784));
        assert!((seattle.km_to(portland) - 234.0).abs() < 1.0);
        let fiji = Bounds { south: -21.0, west: 176.0, north: -12.0, east: -178.0 };
        assert!(fiji.contains(place(-17.7, 178.0)) && fiji.contains(place(-17.0, -179.9)));
        assert!(!fiji.contains(place(-17.0, 170.0)));
        assert_eq!(Place::try_new(-122.3, 47.6), None, "the other way round");
        assert_eq!(Place::try_new(f64::NAN, 0.0), None);
    }
}

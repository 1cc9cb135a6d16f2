//! Translates areas into queries that the engine accepts and answers like the embedded index.

use platbook_criteria::place::{Area, Bounds, Place};
use serde_json::{Value, json};

/// The engine rounds coordinates down by up to 360 / 2^32 degrees, about a centimetre.
const ROUNDING_DEGREES: f64 = 1e-7;
/// The engine rejects a radius of 0, and its distances are approximate.
const RADIUS_KM_MIN: f64 = 0.000_5;

pub(super) fn within(area: &Area) -> Value {
    let point = |place: &Place| json!({"lat": place.lat, "lon": place.lon});
    match area {
        Area::Bounds(bounds) => {
            let Bounds { south, west, north, east } = widen(*bounds);
            json!({"geo_bounding_box": {"place": {
                "top_left": {"lat": north, "lon": west},
                "bottom_right": {"lat": south, "lon": east},
            }}})
        }
        Area::Circle { centre, km } => json!({"geo_distance": {
            "distance": format!("{}km", km.max(RADIUS_KM_MIN)), "place": point(centre),
        }}),
        // `geo_shape` rejects repeated vertices and crossing edges, which drawn outlines often
        // have. This query counts crossings in the plane, as `Area::contains` does.
        Area::Polygon(corners) => {
            let ring: Vec<Value> = corners.iter().chain(corners.first()).map(point).collect();
            json!({"geo_polygon": {"place": {"points": ring}}})
        }
    }
}

/// Returns a box that is never flat, and includes the rounded points on the edges of `bounds`.
fn widen(bounds: Bounds) -> Bounds {
    let wider = Bounds {
        south: (bounds.south - ROUNDING_DEGREES).max(-90.0),
        west: (bounds.west - ROUNDING_DEGREES).max(-180.0),
        north: (bounds.north + ROUNDING_DEGREES).min(90.0),
        east: (bounds.east + ROUNDING_DEGREES).min(180.0),
    };
    // The edges of a box that almost circles the earth have passed each other.
    if bounds.west > bounds.east && wider.west <= wider.east {
        return Bounds { west: -180.0, east: 180.0, ..wider };
    }
    wider
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_widened_box_is_valid_and_keeps_its_side_of_the_earth() {
        for (lat, west, east) in
            [(47.6, -122.3, -122.3), (90.0, 180.0, 180.0), (-90.0, 180.0, -180.0), (0.0, 1e-8, 0.0)]
        {
            let bounds = Bounds { south: lat, west, north: lat, east };
            let wider = widen(bounds);
            assert!(wider.south < wider.north && wider.west != wider.east, "{wider:?}");
            assert!(Place::try_new(wider.south, wider.west).is_some());
            assert!(Place::try_new(wider.north, wider.east).is_some());
            for place in [west, east, 50.0].map(|lon| Place { lat, lon }) {
                assert_eq!(wider.contains(place), bounds.contains(place), "{wider:?}");
            }
        }
    }
}

//! Unusual areas. `make engines` expects the same answers from OpenSearch.

use platbook_chaos_tests::beside::store;
use serde_json::json;

use crate::service::{Service, client};

#[tokio::test(flavor = "multi_thread")]
async fn flat_closed_and_self_crossing_areas_are_answered() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    for (id, lat, lon) in [("a", 47.6, -122.3), ("b", 47.1, -122.5), ("c", 47.6, -122.9)] {
        let listing = json!({"PostalCode": "98103", "Latitude": lat, "Longitude": lon});
        client(&cluster).put(id, listing.to_string()).await.unwrap();
    }
    let service = Service::start(&cluster, dir.path(), &[]);
    service.ready().await;
    for (area, expected) in [
        ("bounds=47.6,-122.3,47.6,-122.3", "a"),
        ("bounds=47.6,-123,47.6,-122", "ac"),
        ("bounds=47.1,-122.5,47.6,-122.3", "ab"),
        ("bounds=90,180,90,180", ""),
        ("near=47.6,-122.3&km=0", "a"),
        ("polygon=47,-123,47,-122,48,-122,47,-123", "ab"),
        ("polygon=47,-123,47,-122,47,-122,48,-122", "ab"),
        // A bow tie, a triangle that is drawn twice, a line and a point.
        ("polygon=47,-123,48,-122,47,-122,48,-123", "ac"),
        ("polygon=47,-123,47,-122,48,-122,47,-123,47,-122,48,-122", ""),
        ("polygon=47,-123,47.5,-122.5,48,-122", ""),
        ("polygon=47,-123,47,-123,47,-123", ""),
        // More than half of the earth, clockwise.
        ("polygon=40,-170,50,-170,50,170,40,170", "abc"),
    ] {
        let (mut ids, _) = service.ids(area).await;
        ids.sort();
        assert_eq!(ids.concat(), expected, "{area}");
    }
}

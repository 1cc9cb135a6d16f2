//! Checks the tables of the configuration file.

use std::net::TcpListener;

use super::platbook;

/// Configuration tables whose keys have no corresponding flag.
const ROUTER: &str = r#"
[router.fields]
id = "/ListingKey"
zip = "/PostalCode"
modified = "/ModificationTimestamp"
[router.limits]
connections_max = 10_000
header_bytes_max = 32_768
header_ms_max = 10_000
idle_ms_max = 90_000
stalled_reader_ms = 30_000
drain_ms_max = 8_000
requests_max = 4_096
request_bytes_in_flight_max = 536_870_912
body_bytes_max = 67_108_864
listing_bytes_max = 1_048_576
ids_max = 100
deadline_ms = 10_000
deadline_ms_max = 60_000
sent_ahead_ms_max = 30_000
queue_wait_ms_max = 2_000
queue_bytes_max = 16_777_216
wave_messages_max = 4_096
bulk_lines_max = 100_000
scans_per_zip_max = 64
scans_max = 512
followers_max = 1_024
cache_bytes_max = 134_217_728
cache_entry_bytes_max = 33_554_432
"#;
const FIELDS: &str = r#"
[fields]
id = "/Ref"
zip = "/Location/Postcode"
modified = "/Changed"
price = "/Offer/Amount"
status = "/State"
type = "/Kind"
beds = "/Rooms/Beds"
baths = "/Rooms/Baths"
area = "/Size"
year = "/Built"
InternetEntireListingDisplayYN = "/ShowOnWeb"
"#;
const INGEST: &str = r#"
[ingest.fields]
id = "/ListingKey"
zip = "/PostalCode"
modified = "/ModificationTimestamp"
"#;

/// Settings that keep the AWS SDK from searching for credentials and a region.
const AWS: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "local"),
    ("AWS_SECRET_ACCESS_KEY", "local"),
    ("AWS_REGION", "us-east-1"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

#[test]
fn a_server_accepts_its_tables_and_refuses_unknown_keys() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("platbook.toml");
    let path = file.display().to_string();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("it is bound").to_string();
    let queue = format!("http://{address}/0/q");
    let router = ["router", "--nodes", &address];
    let ingest = ["ingest", "--queue-url", &queue];
    // A server that accepts its configuration then exits because its port is in use.
    for (text, server, code, refused) in [
        (ROUTER.to_string(), router, 1, "in use"),
        (FIELDS.to_string(), router, 1, "in use"),
        (INGEST.to_string(), ingest, 1, "in use"),
        (format!("{ROUTER}speed = 1"), router, 2, "router.limits"),
        ("log_format = \"json\"\n[router]\nspeed = 1".to_string(), router, 2, "unknown key"),
    ] {
        std::fs::write(&file, text).expect("a file");
        let listen = ["--listen", &address, "--config", &path];
        let output = platbook(server.iter().chain(&listen), &AWS);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{error}");
        assert!(error.contains(refused), "{error}");
    }
}

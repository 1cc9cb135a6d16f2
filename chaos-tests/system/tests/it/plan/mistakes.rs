//! Gives `platbook plan` inputs that it must refuse or warn about.

use std::process::Command;

use super::{MISSION, SERVER, plan, rows, text};

#[test]
fn inputs_that_would_be_misread_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let cases: [(&str, &[u8], &str); 17] = [
        ("--rate 50000/day", b"{}", "use --daily"),
        ("--users 1.2m", b"{}", "a capital letter, as in 1.2M"),
        ("--serve --node-price 300", b"{}", "cannot be used with"),
        ("--daily 5M", b"{}", "a --rate of at least 58/s"),
        ("", br#"{"event_peak_factor": 0.1}"#, "must be at least 1"),
        ("--emails many", b"{}", "or give `auto`"),
        ("--serve --log-hours 24", b"{}", "cannot be used with"),
        ("", br#"{"burst_seconds": 0}"#, "burst_seconds must be above 0"),
        ("--users 2,5M", b"{}", "a comma can only separate thousands"),
        ("--memory 128", b"{}", "give a unit"),
        ("--network 10Gbps", b"{}", "not bits"),
        ("--zips 0", b"{}", "at least 1"),
        ("", br#"{"cut_share": 5}"#, "cut_share is a fraction"),
        ("", br#"{"searches_per_zip": 0}"#, "searches_per_zip must be above 0"),
        ("", br#"{"copies": 5}"#, "the inputs of the store are fixed"),
        ("", br#"{"settings": {}}"#, "scale.py fit"),
        ("", b"\xff\xfe{\0}\0", "not UTF-8"),
    ];
    for (flags, costs, expected) in cases {
        let file = dir.path().join("costs.json");
        std::fs::write(&file, costs).expect("the file is written");
        let mut command = Command::new(crate::platbook_path());
        command.args(["plan", "--listings", "1M", "--costs"]).arg(file);
        let output = command.args(flags.split_whitespace()).output().expect("plan runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_probable_mistake_gets_a_warning_in_every_format() {
    for (flags, warning) in [
        ("--listings 350.000", "--listings 350.000 is a decimal number"),
        ("--listings 6M --zip-reads 1.500/s", "--zip-reads 1.500/s is a decimal number"),
        ("--listings 6M --history 5", "only 5 bytes"),
        ("--serve --listings 350k --bytes 10", "only 10 bytes"),
        ("--listings 1M --network 10G", "for 10 Gbit/s, give 1250MB/s"),
        ("--serve --listings 1M --events 70k", "fewer changes than events"),
        ("--listings 1.2M --rate 100 --events 70k --users 1M", "check --emails"),
        ("--serve --listings 500k --rate 50000", "changes 864 times a day"),
        ("--listings 15M --users 400k --emails 50000", "per user, not a total"),
        (
            "--listings 45k --users 3000 --events 2000 --emails auto",
            "28 emails a day; check --zips",
        ),
        ("--listings 1.2M --zips 98103", "--zips is a count"),
        ("--listings 45k --zips 300", "has 150 listings, but a read has 5000"),
    ] {
        assert!(plan(flags)["warnings"].to_string().contains(warning), "{flags}");
        assert!(text(flags, "table").contains(warning), "{flags}");
    }
    let active = "--listings 45k --users 3000 --events 2000 --emails auto --zips 300 --zip-reads 0";
    for flags in [MISSION, SERVER, active, "--nodes 10", "--listings 0", "--listings 10"] {
        assert!(rows(&plan(flags), "warnings").is_empty(), "{flags}");
    }
}

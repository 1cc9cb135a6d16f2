//! `load` and `reconcile` with copies that cover only part of the store or of a listing.

use std::path::Path;
use std::process::{Command, Output};

use platbook_chaos_tests::{beside, http};
use serde_json::{Value, json};

use crate::installation::report;

/// A working directory and the address of a store.
struct Site<'a> {
    dir: &'a Path,
    router: String,
}

fn home(key: usize, mls: &str) -> Value {
    json!({
        "ListingKey": key.to_string(), "OriginatingSystemName": mls, "PostalCode": "97053",
        "UnparsedAddress": format!("{key} {mls} St"), "ListPrice": 500_000, "BedroomsTotal": 3,
        "ModificationTimestamp": "2026-01-01T00:00:00Z",
    })
}

impl Site<'_> {
    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.join(name), text).unwrap();
    }

    fn page(&self, name: &str, records: impl IntoIterator<Item = Value>, next: Option<&str>) {
        let page = json!({"value": Vec::from_iter(records), "@odata.nextLink": next});
        self.write(name, &page.to_string());
    }

    fn run(&self, line: &str, code: i32) -> Output {
        let mut command = Command::new(crate::platbook_path());
        command.args(line.split(' ')).current_dir(self.dir).args(["--router", &self.router]);
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {error}");
        output
    }

    fn error(&self, line: &str) -> String {
        String::from_utf8(self.run(line, 1).stderr).unwrap()
    }

    /// Loads after a dry run, which must predict the result. Returns the report and the messages.
    fn load(&self, arguments: &str, code: i32) -> (Value, String) {
        let [dry, real] = ["load --dry-run", "load"]
            .map(|command| self.run(&format!("{command} {arguments}"), code));
        for name in ["lines", "rejected", "coverage"] {
            assert_eq!(report(&dry)[name], report(&real)[name], "{arguments}: {name}");
        }
        let messages = |output: &Output| {
            let text = String::from_utf8_lossy(&output.stderr);
            let lines =
                text.lines().filter(|line| line.starts_with("warning") || line.contains(".csv:"));
            lines.collect::<Vec<_>>().join("\n")
        };
        assert_eq!(messages(&dry), messages(&real));
        (report(&real), messages(&real))
    }

    fn count(&self, zip: &str, text: &str) -> usize {
        String::from_utf8_lossy(&self.run(&format!("zip {zip}"), 0).stdout).matches(text).count()
    }

    fn listings(&self) -> Vec<String> {
        let text = String::from_utf8(self.run("export", 0).stdout).unwrap();
        let mut lines: Vec<String> = text.lines().map(String::from).collect();
        lines.sort();
        lines
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_changes_only_what_it_is_evidence_for() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = beside::store(dir.path(), 1).await.unwrap();
    let site = Site { dir: dir.path(), router: format!("http://{}", cluster.router_address) };
    each_prefix_is_reconciled_alone(&site);
    site.page("metro.json", (1..=30).map(|key| home(key, "metro")), None);
    site.run("load metro.json", 0);
    let before = site.listings();
    partial_records_replace_nothing(&site);
    a_missing_page_deletes_nothing(&site);
    another_home_with_the_same_key_is_reported(&site);
    assert_eq!(site.listings(), before);

    // The flags override each safeguard, and the undo file passes the checks of a load.
    let flags = "--apply --overwrite --copy-wins --all-sources --complete --max-deletes=100%";
    site.run(&format!("reconcile coast.json {flags} --undo undo"), 0);
    assert_eq!(site.listings().len(), 2);
    site.run("load undo", 0);
    assert_eq!(site.listings(), before);
    assert_eq!(report(&site.run("load coast.json --overwrite --copy-wins", 0))["applied"], 2);

    an_export_may_drop_a_column_but_not_a_display_flag(&site);
    the_last_row_of_a_key_wins(&site);
    a_marked_delete_needs_its_mapping(&site);
    a_backlog_outranks_an_older_export(&site);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_loads_and_reconciles_its_own_export() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = beside::store(dir.path(), 1).await.unwrap();
    let site = Site { dir: dir.path(), router: format!("http://{}", cluster.router_address) };
    let put = async |key: usize, name: &str, value: &str| {
        let mut listing = home(key, "metro");
        listing[name] = value.into();
        let path = format!("/v1/listings/{key}");
        let mut router = http::Connection::to(&cluster.router_address);
        let response = router.put(&path, &[], listing.to_string()).await;
        assert_eq!(response.unwrap().status, 200);
    };
    put(1, "Removed", "Y").await;
    put(2, "action", "merge").await;
    put(3, "op", "sale").await;
    put(4, "Roof", "Tile").await;
    site.run("export --to all.ndjson", 0);
    assert_eq!(site.load("all.ndjson", 0).0["unchanged"], 4);
    site.run("load all.ndjson --overwrite", 0);
    assert_eq!(report(&site.run("reconcile all.ndjson --apply", 0))["equal"], 4);

    // Once the stored listing differs, the record may well be an operation.
    put(1, "Roof", "Slate").await;
    assert_eq!(site.load("all.ndjson", 1).0["rejected"], 1);
    assert!(site.error("reconcile all.ndjson --apply").contains("all.ndjson:"));
    each_command_suggests_verbatim_once(&site);
    assert_eq!(site.count("97053", "Slate"), 1);

    // Without the flag, these would be a delete, a record to convert, and a reason to stop.
    put(5, "op", "delete").await;
    put(6, "CloseDate", "31/01/2026").await;
    put(7, "Private", "Y").await;
    put(8, "Removed", "Y").await;
    site.run("export --to all.ndjson", 0);
    let exported = site.listings();
    each_command_suggests_verbatim_once(&site);
    for restore in ["load --copy-wins", "reconcile --apply"] {
        for key in 1..=8 {
            site.run(&format!("delete {key}"), 0);
        }
        site.run(&format!("{restore} all.ndjson --verbatim"), 0);
        assert_eq!(site.listings(), exported, "{restore}");
    }
    assert_eq!(report(&site.run("reconcile all.ndjson --verbatim", 0))["equal"], 8);
    site.write("table.csv", "ListingKey,PostalCode,ListPrice\n9,97053,500000\n");
    assert!(site.error("load table.csv --verbatim").contains("only JSON"));
    an_undo_restores_any_listing(&site);
    a_listing_that_is_read_as_a_delete_is_reported(&site);
}

fn each_command_suggests_verbatim_once(site: &Site<'_>) {
    for command in ["load", "load --dry-run", "reconcile"] {
        let error = site.error(&format!("{command} all.ndjson"));
        assert_eq!(error.matches("pass --verbatim").count(), 1, "{command}: {error}");
    }
}

fn an_undo_restores_any_listing(site: &Site<'_>) {
    let before = site.listings();
    site.write("new.ndjson", &home(20, "metro").to_string());
    // Only --verbatim compares the stored listing with "op":"delete", so the other run fails.
    for (flags, code, left) in [("--undo u1 --verbatim", 0, 1), ("--undo u2", 1, 2)] {
        let command = format!("reconcile new.ndjson --apply --complete --max-deletes=100% {flags}");
        let messages = String::from_utf8(site.run(&command, code).stderr).unwrap();
        assert_eq!(site.listings().len(), left, "{messages}");
        for text in ["1 line could not be read", r#"the stored listing "5" looks like a delete"#] {
            assert_eq!(messages.contains(text), code == 1, "{messages}");
        }
        site.run(&beside::suggested(&messages, "load"), 0);
        assert_eq!(site.listings(), before, "{flags}");
    }
}

fn a_listing_that_is_read_as_a_delete_is_reported(site: &Site<'_>) {
    let listing = json!({
        "ListingKey": "30", "PostalCode": "97053", "op": "delete", "id": "4", "type": "Residential",
        "StandardStatus": "Unheard of",
    });
    site.write("odd.ndjson", &listing.to_string());
    let warnings = site.load("odd.ndjson --verbatim", 0).1;
    assert!(
        warnings.contains("unrecognised status") && !warnings.contains("--mapping"),
        "{warnings}"
    );
    assert_eq!(site.count("97053", "Tile"), 1);

    let warning = r#"1 delete also has the fields of a whole listing, such as the delete of "4""#;
    assert!(site.error("reconcile odd.ndjson").contains(warning));
    assert!(site.load("odd.ndjson", 0).1.contains(warning));
    assert_eq!(site.count("97053", "Tile"), 0);
    site.write("plain.ndjson", r#"{"op":"delete","ListingKey":"3"}"#);
    assert_eq!(site.load("plain.ndjson", 0).1, "");
}

fn an_export_may_drop_a_column_but_not_a_display_flag(site: &Site<'_>) {
    let export = |names: &str, values: &str| {
        site.write(
            "d.csv",
            &format!("ListingKey,Zip,Status,Price{names}\nd,97055,Active,500000{values}\n"),
        );
    };
    export(",OptOut,Roof,Beds", ",Y,Tile,3");
    assert_eq!(site.load("d.csv", 0).0["coverage"]["beds"], 1);
    export(",OptOut,Roof", ",Y,Tile");
    assert!(site.load("d.csv", 0).1.contains(r#"lacks columns ("Beds")"#));
    export(",Roof", ",Tile");
    assert!(site.load("d.csv", 1).1.contains("partial_record"));
    site.run("reconcile d.csv --apply --keep-extra", 1);
    export(",OptOut", ",Y");
    site.run("reconcile d.csv --apply --keep-extra", 0);
    assert_eq!(["OptOut", "Roof"].map(|name| site.count("97055", name)), [1, 0]);
}

fn the_last_row_of_a_key_wins(site: &Site<'_>) {
    let export = |zip: &str, day: &str, statuses: [&str; 2]| {
        let mut text = "ListingKey,Zip,Status,Price,ModificationTimestamp\n".to_string();
        for status in statuses {
            text.extend((0..12).map(|key| format!("{zip}x{key},{zip},{status},500000,{day}\n")));
        }
        site.write("r.csv", &text);
    };
    for (zip, day) in [("97056", "2024-05-06T00:00:00Z"), ("97057", "")] {
        export(zip, day, ["Active", "Pending"]);
        site.load("r.csv --batch 5", 0);
        assert_eq!(site.count(zip, "Pending"), 12);
        export(zip, day, ["Pending", "Sold"]);
        site.run("reconcile r.csv --apply --keep-extra", 0);
        assert_eq!(site.count(zip, "Sold"), 12);
    }
    let (again, _) = site.load("r.csv", 0);
    assert_eq!(["applied", "unchanged", "stale"].map(|name| &again[name]), [0, 12, 12]);
}

fn a_marked_delete_needs_its_mapping(site: &Site<'_>) {
    site.write("m.toml", "id_prefix = 'm-'\ndeletes = { '/action' = 'delete' }");
    site.write("plain.toml", "id_prefix = 'm-'");
    let rows: String = (1..=4).map(|key| format!("update,{key},97058,Active,500000\n")).collect();
    let table = format!("action,ListingKey,Zip,Status,Price\ndelete,1,,,\n{rows}delete,2,,,\n");
    site.write("m.csv", &table);
    assert!(site.load("m.csv --mapping plain.toml", 1).1.contains("m.csv:7: unknown_op"));
    assert!(site.error("reconcile m.csv --mapping plain.toml --apply").contains("deletes = "));
    assert_eq!(site.count("97058", "Active"), 4);
    site.load("m.csv --mapping m.toml", 0);
    assert_eq!(site.count("97058", "Active"), 3);
    site.write("m.csv", &format!("{table}delete,3,,,\n"));
    site.run("reconcile m.csv --mapping m.toml --apply", 0);
    assert_eq!(site.count("97058", "Active"), 2);
}

fn a_backlog_outranks_an_older_export(site: &Site<'_>) {
    let taken = platbook_server::Clock::system().wall().0 - 7_200_000;
    let listing =
        |status: &str| json!({"ListingKey": "b", "PostalCode": "97059", "Status": status});
    site.write("b.json", &listing("Active").to_string());
    site.load(&format!("b.json --as-of {taken}"), 0);
    let message = json!({"op": "upsert", "sent": taken + 1_000, "listing": listing("Pending")});
    site.write("backlog.json", &message.to_string());
    site.run("load backlog.json", 0);
    assert_eq!(site.count("97059", "Pending"), 1);
    assert!(site.error("load b.json --as-of 2999-01-01").contains("in the future"));
    assert!(site.error("load metro.json --as-of 2025-01-01").contains("modified after --as-of"));
}

fn each_prefix_is_reconciled_alone(site: &Site<'_>) {
    let copy = |prefix: &str, count: usize| {
        let rows = (1..=count).map(|key| format!("{key},97054,Active,500000\n"));
        let header = "ListingKey,PostalCode,StandardStatus,ListPrice\n".to_string();
        site.write(&format!("{prefix}csv"), &rows.fold(header, |all, row| all + &row));
        site.write(&format!("{prefix}toml"), &format!("id_prefix = '{prefix}'"));
        format!("{prefix}csv --mapping {prefix}toml")
    };
    for (prefix, count) in [("a-", 40), ("a-b-", 4), ("c-", 3)] {
        site.run(&format!("load {}", copy(prefix, count)), 0);
    }
    let result = report(&site.run(&format!("reconcile {} --apply", copy("a-", 39)), 0));
    assert_eq!(["equal", "extra", "other_sources"].map(|name| &result[name]), [39, 1, 7]);
    assert!(site.error("reconcile a-csv --apply").contains("has IDs with a prefix"));
    assert_eq!(site.listings().len(), 46);
}

fn partial_records_replace_nothing(site: &Site<'_>) {
    let list = |name: &str, value: &str, time: &str| {
        let record = |key: usize| {
            let key = key.to_string();
            json!({"ListingKey": key, "ModificationTimestamp": time, name: value})
        };
        site.page("list.json", (1..=30).map(record), None);
    };
    list("PhotosChangeTimestamp", "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z");
    assert_eq!(report(&site.run("reconcile list.json --apply", 0))["keys_only"], 30);
    assert!(site.error("load list.json").contains("only a key"));
    for (time, code) in [("2026-01-01T00:00:00Z", 0), ("2026-02-01T00:00:00Z", 1)] {
        list("StandardStatus", "Active", time);
        assert_eq!(report(&site.run("reconcile list.json --apply", code))["partial"], 30);
        assert!(site.error("load list.json --copy-wins").contains("partial_record"));
    }
    let header = "ListingKey,PostalCode,UnparsedAddress,BedroomsTotal";
    site.write("narrow.csv", &format!("{header}\n1,97053,1 metro St,3\n"));
    let error = site.error("load narrow.csv");
    assert!(error.contains("partial_record") && error.contains("ListPrice"), "{error}");
    site.page("poll.json", [], None);
    assert_eq!(report(&site.run("load poll.json", 0))["lines"], 0);
    assert!(site.error("reconcile poll.json --apply").contains("the copy has no listings"));
}

fn a_missing_page_deletes_nothing(site: &Site<'_>) {
    for (first, last, reason) in [
        ("p1.json", "p3.json", "number 2 is missing"),
        ("first.json", "last.json", "as if a page or file of 10 were missing"),
    ] {
        site.page(first, (1..=10).map(|key| home(key, "metro")), Some("p?$skiptoken=x"));
        site.page(last, (21..=30).map(|key| home(key, "metro")), None);
        let command = format!("reconcile {first} {last} --apply");
        let error = site.error(&command);
        assert!(error.contains("nothing was changed") && error.contains(reason), "{error}");
        site.run(&format!("{command} --keep-extra"), 0);
    }
}

fn another_home_with_the_same_key_is_reported(site: &Site<'_>) {
    site.page("coast.json", [home(1, "coast"), home(2, "coast")], None);
    assert!(site.error("load coast.json --copy-wins").contains("coast.json:2: key_conflict"));
    let result = report(&site.run("reconcile coast.json --apply --list list", 1));
    assert_eq!(["conflicts", "extra"].map(|name| &result[name]), [2, 0]);
    let list = std::fs::read_to_string(site.dir.join("list")).unwrap();
    assert!(
        list.contains(r#"{"difference":"different","id":"1","withheld":"conflict"}"#),
        "{list}"
    );

    // Neither listing is in the store yet, so the load must compare them with each other.
    site.page("both.json", [home(99, "metro"), home(99, "coast")], None);
    assert!(site.error("load both.json").contains("both.json:2: key_conflict"));
    site.run("delete 99", 0);
}

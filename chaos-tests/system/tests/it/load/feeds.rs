//! Loads of real-world inputs: portal exports, mapped fields and copies with repeated listings.

use std::process::{Command, Output};

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, beside, http, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::installation::report;

/// A working directory with a configuration file and the sample exports.
struct Site {
    dir: TempDir,
    router: String,
}

impl Site {
    fn new(config: &str) -> Site {
        let router = free_addresses(1).unwrap().remove(0);
        let site = Site { dir: tempfile::tempdir().unwrap(), router };
        site.write("platbook.toml", config);
        let exports = package_path("../../ingest/input/tests/exports");
        for name in ["redfin.csv", "homeharvest.csv", "two-sheets.xlsx"] {
            std::fs::copy(exports.join(name), site.dir.path().join(name)).unwrap();
        }
        site
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    async fn start(&self) -> Process {
        let dir = self.dir.path().display();
        let mut args = vec![
            "dev".to_string(),
            "--nodes=1".to_string(),
            format!("--config={dir}/platbook.toml"),
            format!("--data={dir}/data"),
            format!("--listen={}", self.router),
            format!("--feed={}", free_addresses(1).unwrap()[0]),
        ];
        args.extend(["search", "alerts", "warehouse", "console"].map(|s| format!("--without={s}")));
        let process = Process::start(Program::new(
            "dev",
            crate::platbook_path(),
            args,
            self.dir.path().join("logs"),
        ));
        beside::ready(&self.router).await.unwrap();
        process.unwrap()
    }

    fn try_run(&self, line: &str) -> Output {
        let mut command = Command::new(crate::platbook_path());
        command.args(line.split(' ')).current_dir(&self.dir).arg("--config=platbook.toml");
        command.arg(format!("--router=http://{}", self.router)).output().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        let output = self.try_run(line);
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        output
    }

    /// Returns the sorted rows of `platbook zip`, with single spaces between cells.
    fn rows(&self, query: &str) -> Vec<String> {
        let table = String::from_utf8(self.run(&format!("zip {query} -o table")).stdout).unwrap();
        let squeeze = |row: &str| row.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut rows: Vec<String> = table.lines().skip(1).map(squeeze).collect();
        rows.pop();
        rows.sort();
        rows
    }
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn portal_exports_and_workbooks_load_without_configuration() {
    let site = Site::new("");
    let _dev = site.start().await;
    site.run("load redfin.csv homeharvest.csv two-sheets.xlsx --sheet Sold");
    let townhouse = ["R1 410000 Active 2 1.5 1100 5 Sample Way"];
    assert_eq!(site.rows("97033 --max-price 500000 --type Residential"), townhouse);
    assert_eq!(site.rows("97033 --type Townhouse"), townhouse);
    assert_eq!(site.rows("97033 --status Sold"), ["home-12 690000 Closed 4 2.5 2300 7 Sample Way"]);
    let expected = [
        "22 660000 Closed 3 2 1500 11 Sample Way",
        "2901 2400/mo Active 2 1.5 900 9 Sample Way #3",
        "805000000001 450000",
    ];
    assert_eq!(site.rows("02139"), expected);

    site.write("cost.csv", "ListingKey,PostalCode,Cost\na,97034,5\n");
    assert!(stderr(&site.run("load cost.csv")).contains("no listing has a price"));
}

#[tokio::test]
async fn a_load_stops_if_its_homes_are_stored_under_other_keys() {
    let site = Site::new("");
    let _dev = site.start().await;
    let export = |first_key: u32| {
        let row = |n: u32| format!("{},97033,{n} Sample Way,Active,410000\n", first_key + n);
        let rows: String = (1..=4).map(row).collect();
        site.write("a.csv", &format!("MLS#,Zip,Address,Status,Price\n{rows}"));
    };
    export(7000);
    site.write("m.toml", "id_prefix = 'm-'");
    site.run("load a.csv --mapping m.toml");
    for line in ["load a.csv --dry-run", "load a.csv"] {
        let refused = site.try_run(line);
        let message = stderr(&refused);
        assert!(refused.status.code() == Some(1) && message.contains(r#"id_prefix = "m-""#));
    }
    assert_eq!(site.rows("97033").len(), 4);
    // The refusal leaves no checkpoint that would block the corrected load.
    site.run("load a.csv --mapping m.toml");
    site.run("load a.csv --accept other-keys");
    // The same homes, listed again under new numbers, are other listings.
    export(8000);
    site.run("load a.csv --mapping m.toml");
    assert_eq!(site.rows("97033").len(), 12);
}

#[tokio::test]
async fn one_mapping_applies_to_every_command() {
    let keys = "id = '/MLS#'\nzip = '/ZIP OR POSTAL CODE'";
    let site = Site::new(&format!("[fields]\nprice = '/Cost'\n[router.fields]\n{keys}"));
    let _dev = site.start().await;
    site.write("a.csv", "MLS#,ZIP OR POSTAL CODE,Cost\na,97033,410000\nb,97033,690000\n");
    assert!(!stderr(&site.run("load a.csv")).contains("warning"));
    assert_eq!(site.rows("97033 --max-price 500000"), ["a 410000 Active"]);
    site.run("export --to copy.ndjson");
    assert_eq!(report(&site.run("reconcile copy.ndjson"))["equal"], 2);

    site.write("platbook.toml", "[fields]\nprise = '/Cost'");
    let invalid = site.try_run("load a.csv");
    assert!(invalid.status.code() == Some(2) && stderr(&invalid).contains("prise"));
}

#[tokio::test]
async fn the_newest_of_repeated_versions_wins_in_any_order() {
    let site = Site::new("");
    let _dev = site.start().await;
    let mut copy = "ListingKey,PostalCode,ListPrice,ModificationTimestamp\n".to_string();
    for (command, ids) in [("load a.csv", 0..10), ("reconcile --apply a.csv", 10..20)] {
        let count = ids.end;
        for id in ids {
            let mut versions = ["98121,2,2024-10-02", "98122,1,2024-10-01"];
            versions.rotate_left(id % 2);
            copy.extend(versions.map(|version| format!("{id},{version}T00:00:00Z\n")));
        }
        site.write("a.csv", &copy);
        site.run(command);
        assert_eq!((site.rows("98121").len(), site.rows("98122").len()), (count, 0), "{command}");
        assert_eq!(report(&site.run("reconcile a.csv"))["equal"], count);
    }
}

#[tokio::test]
async fn sold_homes_are_not_stored_as_offers_and_a_cut_rets_response_deletes_nothing() {
    let site = Site::new("");
    let _dev = site.start().await;
    let rows: String =
        (0..9).map(|n| format!("<DATA>\tR{n}\t97066\tCS\t390000\t</DATA>\n")).collect();
    let response = |rows: &str| {
        let columns = "<COLUMNS>\tML#\tZip\tStatus\tCurrent Price\t</COLUMNS>";
        format!("<RETS ReplyCode=\"0\">\n{columns}\n{rows}</RETS>\n")
    };
    site.write("a.xml", &response(&rows));
    for line in ["load a.xml", "reconcile --apply a.xml", "load --dry-run a.xml"] {
        let refused = site.try_run(line);
        assert_eq!(refused.status.code(), Some(1), "{line}");
        assert!(stderr(&refused).contains("9 of 9 offers look like closed sales"), "{line}");
    }
    assert_eq!(site.rows("97066"), [""; 0]);
    assert_eq!(report(&site.run("load --dry-run --accept sold-offers a.xml"))["offers"], 9);

    let mapping = String::from_utf8(site.run("load --suggest-mapping a.xml").stdout).unwrap();
    site.write("a.toml", &mapping);
    assert_eq!(report(&site.run("load --mapping a.toml a.xml"))["sales"], 9);

    site.write("cut.xml", &response(&format!("{}<MAXROWS/>", rows.split_once('\n').unwrap().1)));
    let cut = site.try_run("reconcile --apply --mapping a.toml cut.xml");
    assert!(stderr(&cut).contains("further pages"), "{}", stderr(&cut));
    assert_eq!(site.rows("97066").len(), 9);
}

#[test]
fn a_dry_run_explains_each_column_without_a_cluster() {
    let site = Site::new("");
    let column = |report: &Value, name: &str| {
        let mut columns = report["columns"].as_array().unwrap().iter();
        columns.find(|column| column["column"] == name).unwrap().clone()
    };
    let redfin = report(&site.run("load --dry-run redfin.csv"));
    assert_eq!(column(&redfin, "PRICE")["fields"], json!(["ListPrice", "ClosePrice"]));
    assert_eq!(column(&redfin, "ZIP OR POSTAL CODE")["fields"], json!(["PostalCode"]));
    assert_eq!(column(&redfin, "SOLD DATE")["read_as"], "2024-05-06");
    assert_eq!(column(&redfin, "$/SQUARE FEET")["fields"], json!([]));
    assert!(!site.dir.path().join("redfin.csv.load").exists());

    site.write("bad.csv", "ListingKey,MlgCanView\na,Y\nb,maybe\n,Y\n");
    let output = site.try_run("load --dry-run bad.csv");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("bad.csv:4:") && stderr(&output).contains("maybe"));
    assert_eq!(report(&output)["hidden"], json!({"unreadable": 1}));

    site.write("withheld.csv", "ListingKey,InternetAddressDisplayYN\na,Y\nb,N\n");
    assert_eq!(report(&site.try_run("load --dry-run withheld.csv"))["address_withheld"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclear_display_flag_stops_every_command_before_it_writes() {
    let site = Site::new("");
    let _store = site.start().await;
    let rows: String = (0..2_000).map(|number| format!("a{number},98103,5,,N\n")).collect();
    let header = "ListingKey,PostalCode,ListPrice,Private,Suppress Addr";
    site.write("a.csv", &format!("{header}\n{rows}b,98103,5,Y,Y\n"));
    for command in ["load", "load --dry-run", "reconcile --apply"] {
        let output = site.try_run(&format!("{command} a.csv"));
        assert_eq!(output.status.code(), Some(1), "{command}");
        assert!(stderr(&output).contains(r#""/Private" = "ignore""#), "{}", stderr(&output));
    }
    assert!(site.run("zip 98103").stdout.is_empty());

    site.write("a.toml", "[display]\n'/Private' = 'hides listing'\n");
    let dry = report(&site.run("load --dry-run --mapping a.toml a.csv"));
    assert_eq!(dry["hidden"], json!({"opt_out": 1}));
    let mut columns = dry["columns"].as_array().unwrap().iter();
    let private = columns.find(|one| one["column"] == "Private").unwrap();
    assert_eq!(private["mapped_to"], json!(["InternetEntireListingDisplayYN"]));
    let suppress = columns.find(|one| one["column"] == "Suppress Addr").unwrap();
    assert_eq!(suppress["fields"], json!(["InternetAddressDisplayYN"]));
    assert_eq!(suppress["read_as"], "true");
    assert_eq!(report(&site.run("load --mapping a.toml a.csv"))["hidden_listings"], 1);

    // The HTTP API has no mapping, so it accepts such a listing and withholds it.
    let body = r#"{"ListingKey":"c","PostalCode":"98103","ListPrice":5,"Internet":"N"}"#;
    http::post(&site.router, "/v1/listings", &[], body.to_string()).await.unwrap();
    let explained = String::from_utf8(site.run("explain c").stdout).unwrap();
    assert!(explained.contains(r#"The column is "/Internet""#), "{explained}");
    let metrics = http::get(&site.router, "/metrics", &[]).await.unwrap().text();
    assert!(metrics.contains("platbook_router_listings_withheld_total 1\n"), "{metrics}");
}

#[test]
fn a_dry_run_shows_where_a_mapping_puts_a_column() {
    let site = Site::new("");
    site.write("a.csv", "ref,cost,colour\na,500000,red\n");
    site.write("a.toml", "[fields]\nid = '/ref'\nprice = '/cost'\n");
    let table = site.run("load --dry-run --mapping a.toml a.csv -o table").stdout;
    let table = String::from_utf8(table).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    for row in ["ref -> ListingKey 1", "cost -> ListPrice 1", "colour (stored only) 1"] {
        assert!(table.contains(row), "{table}");
    }
}

#[tokio::test]
async fn commands_find_a_moved_dev_by_its_variables_or_by_themselves() {
    let site = Site::new("");
    let dev = site.start().await;
    site.run("load redfin.csv");
    let printed = async || {
        let log = std::fs::read_to_string(dev.log()).unwrap();
        let value = log.lines().find_map(|line| line.split_once("export PLATBOOK_MONITOR="));
        value
            .filter(|_| log.contains("The store is ready"))
            .map(|(_, value)| value.to_string())
            .ok_or(log.clone())
    };
    let monitor = wait::until("dev has started", TIMEOUT, printed).await.unwrap();
    let explained = site.run(&format!("explain R1 --monitor {monitor}"));
    assert!(String::from_utf8_lossy(&explained.stdout).contains("comps"), "{explained:?}");
    let log = std::fs::read_to_string(dev.log()).unwrap();
    assert!(log.contains(&format!("export PLATBOOK_ROUTER=http://{}\n", site.router)), "{log}");
    assert!(log.contains("export PLATBOOK_COMPS=http://"), "{log}");
    let ingest = monitor.split(',').find_map(|pair| pair.strip_prefix("ingest=http://"));
    beside::ready(ingest.unwrap()).await.unwrap();

    // A listener at a default address would get the command instead.
    for port in [8_080, 8_081, 8_082, 8_088] {
        std::net::TcpListener::bind(("127.0.0.1", port)).expect("the default ports are free");
    }
    let bare = |words: &[&str], state: &str| {
        let mut command = Command::new(crate::platbook_path());
        command.args(words).current_dir(site.dir.path()).env_clear();
        command.env("XDG_STATE_HOME", site.dir.path().join(state)).output().unwrap()
    };
    let found = bare(&["explain", "R1"], "logs");
    let notice = format!("using the installation at http://{}", site.router);
    assert!(found.status.success() && stderr(&found).contains(&notice), "{found:?}");
    assert!(String::from_utf8_lossy(&found.stdout).contains("comps"), "{found:?}");

    let message = r#"{"ListingKey":"Q1","PostalCode":"98004"}"#;
    std::fs::write(site.dir.path().join("message.ndjson"), message).unwrap();
    let sent = bare(&["feed", "send", "message.ndjson"], "logs");
    assert_eq!(sent.stdout, b"1 messages sent\n", "{sent:?}");
    let alone = bare(&["feed", "send", "message.ndjson"], "elsewhere");
    assert!(alone.status.code() == Some(2) && stderr(&alone).contains("--queue-url"), "{alone:?}");
}

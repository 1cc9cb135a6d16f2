//! Runs `platbook plan` on whole systems.

mod mistakes;

use std::collections::BTreeSet;
use std::process::Command;

use platbook_chaos_tests::beside::package_file;
use serde_json::Value;

const MISSION: &str = "--listings 200M --rate 16667/s --users 100M --history 800TB --changed 100";
/// 100 million searches, each of which accepts one in 100,000 events.
const SEARCHES: &str = "--listings 200M --users 100M --zips 10k --emails auto";
const SELECTIVITY: &str = r#""searches_per_zip": 2000, "matches_per_cut": 100"#;
const SERVER: &str = "--serve --listings 500k --users 1000";

fn text(flags: &str, format: &str) -> String {
    let mut command = Command::new(crate::platbook_path());
    let output = command.args(["plan", "-o", format]).args(flags.split(' ')).output();
    let output = output.expect("plan runs");
    assert!(output.status.success(), "{flags}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn plan(flags: &str) -> Value {
    serde_json::from_str(&text(flags, "json")).expect("JSON")
}

fn with_costs(flags: &str, costs: &str) -> Value {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, costs).expect("the file is written");
    plan(&format!("{flags} --costs {}", file.path().display()))
}

fn figure(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}

fn assert_guide_has(table: &str) {
    let guide = std::fs::read_to_string(package_file("../../docs/scale.md")).expect("the guide");
    for line in table.lines() {
        assert!(guide.contains(line.trim_end()), "docs/scale.md lacks: {line}");
    }
}

fn rows<'a>(plan: &'a Value, list: &str) -> &'a [Value] {
    plan[list].as_array().expect("a list")
}

fn number(plan: &Value, list: &str, name: &str, field: &str) -> f64 {
    let row = rows(plan, list).iter().find(|row| row["name"] == name).expect(name);
    row[field].as_f64().expect(field)
}

#[test]
fn a_small_system_has_two_replicas_of_everything_and_embedded_search() {
    let plan = plan("--listings 100k --users 10k");
    let components = rows(&plan, "components");
    let names: Vec<&str> = components.iter().filter_map(|row| row["name"].as_str()).collect();
    assert_eq!(
        names.join(" "),
        "routers ingesters search alerts PostgreSQL comps console warehouse backup kafka"
    );
    assert!(components.iter().all(|row| row["replicas"] == 2), "{components:?}");
    assert!(plan["first_bottleneck"]["load"].as_f64() < Some(0.1), "{plan}");
}

#[test]
fn the_guide_shows_the_plan_for_100_million_users() {
    let table = text(&format!("{MISSION} --emails auto"), "table");
    let start = table.find("COMPONENT").expect("the components");
    let end = table.find("\nmeasured\n").expect("the inputs");
    assert_guide_has(&table[start..end]);

    let plan = plan(MISSION);
    assert_eq!(plan["requests_per_second"], 2_500.0);
    assert_eq!(plan["routers"].as_f64(), Some(number(&plan, "components", "routers", "replicas")));
    assert_eq!(number(&plan, "components", "OpenSearch", "replicas") % 3.0, 0.0);
    let highest = plan["first_bottleneck"]["load"].as_f64();
    assert!(rows(&plan, "limits").iter().all(|limit| limit["load"].as_f64() <= highest));
}

#[test]
fn no_limit_is_exceeded_at_the_national_size() {
    for emails in ["1", "auto"] {
        let first = &plan(&format!("{MISSION} --emails {emails}"))["first_bottleneck"];
        assert!(figure(&first["load"]) <= 1.0, "{first}");
    }
}

#[test]
fn every_assumption_names_its_source() {
    let plan = plan(SERVER);
    let names = |group: &str| BTreeSet::from_iter(plan[group].as_object().expect(group).keys());
    assert_eq!(names("assumed"), names("sources"));
}

#[test]
fn an_input_that_the_user_gives_is_not_credited_to_another_source() {
    let given = |plan: Value| {
        let sources = plan["sources"].as_object().expect("the sources").iter();
        Vec::from_iter(sources.filter(|(_, from)| *from == "given").map(|(name, _)| name.clone()))
    };
    for flags in [SERVER, "--nodes 10", "--listings 1k --rate 50 --compaction universal"] {
        assert_eq!(given(plan(flags)), [""; 0], "{flags}");
    }
    let own = with_costs(&format!("{SERVER} --events 9 --memory 8GB"), r#"{"cut_share": 0.1}"#);
    assert_eq!(given(own), ["cut_share", "market_events_per_day", "memory_bytes"]);
    for (flags, input) in [
        ("--nodes 3", "zip_reads_per_second"),
        ("--listings 1M --requests 50", "users_per_request_per_second"),
    ] {
        assert_ne!(plan(flags)["sources"][input], "design target", "{flags}");
    }
}

#[test]
fn the_messages_of_a_day_change_the_bill_for_the_feed_but_not_for_reads() {
    let [usual, quiet, silent] =
        ["", " --daily 14400288", " --daily 0"].map(|daily| plan(&format!("{MISSION}{daily}")));
    assert_eq!(quiet["day"]["changes"], 14_400_288.0);
    assert_eq!(quiet["components"], usual["components"]);
    assert_eq!(quiet["warehouse_bytes_per_month"], (14_400_288.0 * 30.0 * 2_400.0_f64).round());
    let dollars = |plan, item| number(plan, "bill", item, "dollars_a_month");
    assert_eq!(
        [&usual, &quiet, &silent].map(|one| dollars(one, "queue requests")),
        [518.0, 52.0, 0.0]
    );
    let [usual, quiet, reads] =
        [&usual, &quiet, &silent].map(|one| dollars(one, "cross-zone traffic"));
    // The ZIP reads alone send 10.5 GB per second, two thirds of it across zones.
    assert!(reads > 36_288.0, "{reads}");
    assert!(((usual - reads) / 10.0 - (quiet - reads)).abs() < 2.0, "{usual} {quiet} {reads}");
}

#[test]
fn the_cache_that_spares_the_nodes_must_fit_in_memory() {
    let [small, large] = [25, 90].map(|percent| plan(&format!("{MISSION} --zip-cached {percent}")));
    assert_eq!(number(&small, "components", "routers", "memory_bytes"), 10_250.0 * 10.5e6);
    assert_eq!(small["fits"], true);
    assert!(large["fits"] == false && large["first_bottleneck"]["name"] == "router cache");
    assert!(text(&format!("{MISSION} --zip-cached 90"), "table").contains("does not fit"));
    assert_eq!(plan(&format!("{MISSION} --zip-cached 90 --zip-reads 0"))["fits"], true);
    // One server gives its router a 32nd of the budget, and half of 100 ZIPs take 525 MB.
    assert_eq!(plan(&format!("{SERVER} --zips 100 --zip-cached 50"))["memory_mib"], 16 * 1_024);
}

#[test]
fn emails_follow_the_events_of_a_day_and_not_the_rate_of_a_burst() {
    for rate in [1, 16_667] {
        let flags = format!("{SEARCHES} --events 100k --rate {rate}");
        let plan = with_costs(&flags, &format!("{{{SELECTIVITY}}}"));
        // With one match a day on average, 1/e of the 50 million digests are empty.
        assert_eq!(plan["day"]["emails"], 50e6 + 31_606_028.0);
        assert_eq!(plan["day"]["digests_from_events"], 31_606_028.0);
        assert_eq!(plan["emails_per_second"], 5_787.0 + 3_951.0);
        assert_eq!(plan["listings_shown_per_second"], 5_787.0 + 6_250.0);
        assert_eq!(number(&plan, "bill", "email", "dollars_a_month"), 244_818.0);
    }
    assert_eq!(plan(&format!("{SEARCHES} --events 0"))["emails_per_second"], 0.0);
}

#[test]
fn a_burst_of_cuts_lasts_20_minutes_and_is_held_to_the_limits_of_a_search() {
    let costs = format!(r#"{{{SELECTIVITY}, "cut_share": 1}}"#);
    let plan = with_costs(&format!("{SEARCHES} --events 0 --rate 20k/s"), &costs);
    assert_eq!(plan["day"]["events"], 24e6);
    // Each search has 240 matches, but sends six emails or one digest, with 20 listings each.
    assert_eq!(plan["day"]["emails"], 50e6 * 7.0);
    assert_eq!(plan["emails_per_second"], 256_250.0);
    assert_eq!(plan["listings_shown_per_second"], 256_250.0 * 20.0);
}

#[test]
fn each_listing_shown_costs_alerts_its_database_and_the_store() {
    for (component, input, listings) in [
        ("alerts", "alerts", 2_299.0),
        ("PostgreSQL", "postgresql", 2_299.0),
        ("routers", "store", 12_037.0),
    ] {
        let cores = |us: u32| {
            let costs = format!(r#"{{{SELECTIVITY}, "{input}_us_per_listing_shown": {us}}}"#);
            let plan = with_costs(&format!("{SEARCHES} --events 100k"), &costs);
            number(&plan, "components", component, "cores")
        };
        assert!((cores(1_000) - cores(0) - listings / 1e3).abs() < 0.02, "{component}");
    }
}

#[test]
fn one_digest_makes_the_database_keep_the_events_of_every_place() {
    let costs = r#"{"postgresql_bytes_per_history": 1000, "postgresql_us_per_history": 1000}"#;
    let [none, one] = [0, 2]
        .map(|users| with_costs(&format!("--listings 200M --events 8.64M --users {users}"), costs));
    let added = |field| {
        number(&one, "components", "PostgreSQL", field)
            - number(&none, "components", "PostgreSQL", field)
    };
    assert!((added("disk_bytes") - 8.0 * 8.64e9).abs() < 1e6);
    assert!((added("cores") - 1.0).abs() < 0.02);
}

#[test]
fn a_slow_relay_needs_more_connections_and_only_then_more_replicas() {
    let sized = |seconds: f64| {
        let plan = with_costs(MISSION, &format!(r#"{{"smtp_seconds": {seconds}}}"#));
        let replicas = number(&plan, "components", "alerts", "replicas");
        let each = figure(&plan["alerts_smtp_connections"]);
        assert!(each <= 1_024.0);
        assert!(each * replicas * 0.6 >= figure(&plan["emails_per_second"]) * seconds);
        replicas
    };
    assert_eq!(sized(0.05), sized(0.5));
    assert!(sized(10.0) > sized(0.5));
}

#[test]
fn compression_spares_the_routers_links_and_the_cache_spares_the_nodes() {
    let reads = |flags: &str| plan(&format!("--listings 200M {flags}"));
    let json = reads("--zip-reads 1000");
    let frames = reads("--zip-cached 0");
    let cached = reads("--zip-cached 50");
    assert_eq!(json["zip_reads"]["router_links_filled"], 40.0);
    assert_eq!(frames["zip_reads"]["router_links_filled"], 8.4);
    assert_eq!(frames, reads("--zip-reads 1000 --zip-format frames"));
    assert_eq!(frames["nodes"], json["nodes"]);
    assert!(figure(&cached["nodes"]) < figure(&frames["nodes"]));
    assert_eq!(cached["zip_reads"]["cache_bytes_per_router"], 20_500.0 * 10.5e6);
    let cores = |plan: &Value| number(plan, "components", "routers", "cores");
    assert!(cores(&reads("--zip-format gzip")) > cores(&json));
}

#[test]
fn consoles_are_not_billed_for_bodies() {
    let dollars = |users_per_stream: u32| {
        let costs =
            format!(r#"{{"summary_bytes_per_change": 0, "users_per_stream": {users_per_stream}}}"#);
        let plan = with_costs(MISSION, &costs);
        ["console", "cross-zone traffic"].map(|item| number(&plan, "bill", item, "dollars_a_month"))
    };
    let [few, many] = [1_000, 100].map(dollars);
    assert!(many[0] > few[0]);
    assert_eq!(many[1], few[1]);
}

#[test]
fn one_server_grows_with_its_workload_until_it_does_not_fit() {
    let table = text(SERVER, "table");
    assert_guide_has(table.split_once("LIMIT").expect("the limits").0);
    assert_eq!(plan(SERVER)["fits"], true);
    assert_eq!(plan("--serve --listings 0")["memory_mib"], 4_096);
    // The node gets a quarter of the budget, and needs 650 bytes for each listing.
    assert_eq!(plan("--serve --listings 1,00,00,000")["memory_mib"], 25 * 1_024);
    for (flags, limit) in [
        ("--memory 2GB", "memory"),
        ("--disk 2GB", "disk space"),
        ("--requests 1000/s", "CPU"),
        ("--zip-reads 100/s --cores 64", "network"),
    ] {
        let plan = plan(&format!("{SERVER} {flags}"));
        assert!(plan["fits"] == false && plan["first_bottleneck"]["name"] == limit, "{flags}");
    }
    let huge = "--serve --listings 200M --cores 4096 --memory 1PB --disk 1PB --zip-reads 0";
    assert!(text(huge, "table").contains("does not fit this server"));
}

#[test]
fn the_first_bottleneck_depends_on_the_workload_and_the_machine() {
    for (flags, expected) in [
        ("--listings 1M --users 100M --emails 0.01 --disk 50GB", "PostgreSQL disk"),
        ("--listings 1M --requests 1M/s", "PostgreSQL CPU"),
        ("--listings 1M --users 100M --rate 2000/s --disk 1PB --cores 4096", "PostgreSQL writes"),
        ("--listings 1M --users 100M --rate 2k/s --disk-writes 1T --cores 4096", "alerts matching"),
        ("--listings 10M --bytes 2MB", "store shards"),
    ] {
        let plan = with_costs(flags, r#"{"cut_share": 0.2}"#);
        assert_eq!(plan["first_bottleneck"]["name"], expected, "{flags}");
    }
}

#[test]
fn a_reload_is_sized_by_its_changed_share_the_compaction_strategy_and_the_disks() {
    let reload = |flags: &str| {
        plan(format!("--listings 200M --rate 166667/s --zip-reads 0 {flags}").trim_end())
    };
    let nodes = |flags| reload(flags)["nodes"].as_u64().expect("a number");
    assert_eq!(reload("--compaction universal")["limited_by"], "disk operations");
    assert!(nodes("--compaction universal --disk-iops 30000") * 2 < nodes(""));
    assert!(nodes("--rate-changed 2") * 3 < nodes(""));
    assert_eq!(reload("")["full_load_seconds"], 1_200.0);
    assert!(reload("--rate-changed 2")["full_load_seconds"].as_f64() > Some(6_000.0));
    assert_eq!(reload("--rate-changed 2")["changes_per_second"], 3_333.0);
    assert_eq!(reload("--rate-changed 2 --disk-iops 500")["limited_by"], "disk operations");
}

#[test]
fn users_add_load_to_the_services_but_not_to_the_backup() {
    let without = plan("--listings 200M --rate 16667/s");
    let with = plan(MISSION);
    let cores = |plan, name| number(plan, "components", name, "cores");
    for name in ["routers", "search API", "OpenSearch", "alerts", "PostgreSQL", "console"] {
        assert!(cores(&with, name) > cores(&without, name), "{name}");
    }
    assert_eq!(cores(&with, "backup"), cores(&without, "backup"));
    assert_eq!(with["nodes"], without["nodes"]);
}

#[test]
fn the_fields_of_the_store_remain_and_extreme_inputs_are_accepted() {
    let fields = "listings changes_per_second nodes routers shards disk_bytes_per_node \
                  memory_bytes_per_node dollars_a_month network_bytes_per_second \
                  cpu_us_per_change full_load_seconds";
    for flags in ["--nodes 10", "--listings 0 --rate 0", "--listings 1P --rate 1P --users 1000P"] {
        let plan = plan(flags);
        assert!(fields.split(' ').all(|field| plan[field].is_number()), "{plan}");
        assert!(
            plan["measured"]["router_us_per_kb"].is_number() && plan["assumed"]["copies"] == 3.0
        );
    }
}

#[test]
fn zip_reads_add_routers_for_their_cpu_time_and_their_traffic() {
    let routers = |flags: &str| {
        let plan = plan(&format!("--listings 1M --bytes 10k --zip-reads 600/s {flags}"));
        number(&plan, "components", "routers", "replicas")
    };
    assert_eq!(plan("--listings 1M --zip-reads 600/s")["limited_by"], "network");
    // 30 GB per second, over links of 1 GB per second that are 60% used.
    assert!((routers("--network 1G") - 50.0).abs() <= 1.0);
    assert!(routers("--network 1T") > routers("--network 1T --zip-cached 100"));
}

#[test]
fn nodes_use_cpu_time_without_any_load() {
    let plan = plan("--listings 1k --rate 0");
    let each = plan["measured"]["idle_cores_per_node"].as_f64().expect("a cost");
    let all = plan["node_cores"].as_f64().expect("a number");
    assert!(each > 0.0 && (all - 3.0 * each).abs() < 1e-9, "{plan}");
}

#[test]
fn zip_reads_default_to_the_design_target() {
    assert_eq!(plan(MISSION)["zip_reads"]["per_second"], 1_000.0);
    assert_eq!(plan("--listings 10M")["zip_reads"]["per_second"], 50.0);
    assert!(plan("--listings 10M --zip-reads 0")["zip_reads"].is_null());
}

#[test]
fn the_peak_of_emails_is_the_morning_of_the_largest_time_zone() {
    // 45% of 50 million digests within an hour, and the other emails at 2.5 times their average.
    assert_eq!(plan(MISSION)["emails_per_second"], 6_250.0 + 1_447.0);
}

#[test]
fn the_bill_has_every_component_and_the_email() {
    let plan = plan(MISSION);
    let dollars = |name| number(&plan, "bill", name, "dollars_a_month");
    for component in rows(&plan, "components") {
        assert!(dollars(component["name"].as_str().expect("a name")) > 0.0, "{component}");
    }
    assert_eq!(dollars("email"), 300_000.0);
    assert_eq!(plan["history"]["dollars_a_month"], dollars("warehouse storage"));
    assert_eq!(plan["dollars_a_month"].as_f64(), Some(dollars("nodes") + dollars("routers")));
    let items = rows(&plan, "bill").iter().filter_map(|item| item["dollars_a_month"].as_f64());
    assert_eq!(plan["total_dollars_a_month"], items.sum::<f64>());
    assert_eq!(plan["assumed"]["dollars_per_thousand_emails"], 0.1);
}

#[test]
fn matches_and_disk_writes_are_limits() {
    let load =
        |costs: &str, limit: &str| number(&with_costs(MISSION, costs), "limits", limit, "load");
    let matching = |share| {
        let costs = format!(r#"{{"cut_share": {share}, "postgresql_us_per_match": 10}}"#);
        load(&costs, "PostgreSQL CPU")
    };
    assert!(matching(1) > matching(0) + 1.0);
    // 16,667 changes of 30 KB fill a disk that writes 500 MB per second, and two replicas write
    // each.
    let replicas = number(&plan(MISSION), "components", "comps", "replicas");
    let writes = load(r#"{"comps_written_bytes_per_change": 30000}"#, "comps writes");
    assert!((writes - 2.0 / replicas).abs() < 0.01, "{writes} with {replicas} replicas");
}

#[test]
fn comps_has_enough_replicas_to_fit_on_small_machines() {
    for (flag, field, size) in [("--memory", "memory_bytes", 4e9), ("--disk", "disk_bytes", 4e10)] {
        let plan = plan(&format!("--listings 160M --rate 3000/s {flag} {size}"));
        assert!(number(&plan, "components", "comps", field) <= size, "{flag}");
    }
}

#[test]
fn a_replica_of_the_national_plan_fits_in_the_defaults_of_the_chart() {
    let values = std::fs::read_to_string(package_file("../../ops/helm/platbook/values.yaml"));
    let values = values.expect("the chart");
    let bytes = |component: &str, key: &str| {
        let (_, section) = values.split_once(&format!("\n{component}:\n")).expect(component);
        let (gib, _) = section.split_once(key).expect(key).1.split_once("Gi").expect("a size");
        gib.parse::<f64>().expect("a number") * f64::from(1 << 30)
    };
    let plan = plan(MISSION);
    for (component, field, key) in [
        ("comps", "disk_bytes", "storage: "),
        ("comps", "memory_bytes", "limits: {memory: "),
        ("console", "memory_bytes", "limits: {memory: "),
    ] {
        let needed = number(&plan, "components", component, field);
        assert!(needed <= bytes(component, key), "{component} needs {needed} for {field}");
    }
}

#[test]
fn the_table_reports_a_rate_that_cannot_carry_the_events() {
    let warns = |flags| text(flags, "table").contains("fewer changes than events");
    assert!(warns("--listings 200M"));
    assert!(!warns("--listings 2M") && !warns("--nodes 10") && !warns(MISSION));
}

#[test]
fn a_workload_does_not_fit_if_a_node_or_a_replica_exceeds_its_machine() {
    for (flags, limit) in [
        ("--nodes 3 --zip-reads 800/s --zip-format frames", "node network"),
        ("--listings 12M --rate 2000 --memory 2GB", "node memory"),
        ("--listings 12M --rate 2000 --disk 5GB", "replica disk"),
        ("--listings 1k --users 100M --memory 100MB", "replica memory"),
    ] {
        let plan = plan(flags);
        assert!(plan["fits"] == false && number(&plan, "limits", limit, "load") > 1.0, "{flags}");
    }
    assert_eq!(plan("--nodes 3 --zip-reads 100/s --zip-format frames")["fits"], true);
}

#[test]
fn the_links_of_ingesters_and_routers_carry_the_feed() {
    // 300 MB per second fill 60% of 40 links, and half of the messages reach the routers.
    let plan =
        plan("--listings 6M --rate 30000 --rate-changed 50 --network 12.5MB/s --zip-reads 0");
    let replicas =
        ["ingesters", "routers"].map(|name| number(&plan, "components", name, "replicas"));
    assert_eq!(replicas, [40.0, 20.0]);
    assert_eq!(number(&plan, "bill", "ingesters", "dollars_a_month"), 40_000.0);
}

#[test]
fn the_log_takes_at_most_a_quarter_of_a_small_disk() {
    for hours in ["", " --log-hours 1"] {
        let plan = plan(&format!("--listings 40k --rate 5 --disk 1GB{hours}"));
        assert_eq!(plan["log_bytes_per_node"], 250_000_000, "{hours}");
    }
}

#[test]
fn a_server_does_not_fit_if_its_disk_fills_within_a_month() {
    let busy = "--serve --listings 350k --rate 50/s";
    // 432,000 changes add 1.09 GB a day to the 5.8 GB of the first day.
    let small = plan(&format!("{busy} --disk 20GB"));
    assert!(small["fits"] == false && small["first_bottleneck"]["name"] == "disk space");
    assert_eq!(small["days_until_disk_is_full"], 13);
    assert_eq!(plan(&format!("{busy} --disk {}", small["disk_bytes"]))["fits"], true);
    assert!(plan(&format!("{busy} --daily 0"))["days_until_disk_is_full"].is_null());
}

#[test]
fn the_disk_holds_the_replaced_files_of_the_offers_for_their_retention() {
    let costs = |more: &str| {
        let sizes = r#""history_bytes_per_row": 100, "derivation_bytes_per_listing": 0"#;
        format!(r#"{{{sizes}, "market_bytes_per_listing": 0, {more}}}"#)
    };
    let server = |flags: &str, more| with_costs(&format!("--serve {flags}"), &costs(more));
    let quiet = r#""ended_change_share": 0"#;
    let day = server("--listings 7M", quiet);
    let week = server("--listings 7M --derived-retention-hours 168", quiet);
    // The table has 700 MB, and a month's first round replaces them. Each hour replaces a tenth,
    // which stays for the retention and up to a seventh more.
    assert_eq!(day["derived_bytes"], 1.4e9 + 10e6 * 8.0 * 24.0);
    assert_eq!(week["derived_bytes"], 1.4e9 + 10e6 * 8.0 * 168.0);
    assert!(figure(&week["disk_bytes"]) > figure(&day["disk_bytes"]) + 11e9);
    // If every change concerns an old sale, every round rewrites all listings.
    let edited = server("--listings 7M --rate 1000", r#""ended_change_share": 1"#);
    assert_eq!(edited["derived_bytes"], 1.4e9 + 100e6 * 8.0 * 24.0);
    assert_eq!(server("--listings 7M --daily 0", quiet)["derived_bytes_per_month"], 700e6);
    assert_eq!(plan("--listings 7M")["assumed"]["derived_retention_hours"], 168.0);
}

#[test]
fn a_backup_grows_by_its_changes_and_by_the_snapshots_that_they_cause() {
    // A listing takes 2,100 bytes, and a month has 30 days.
    let rows_per_day = |flags: &str| figure(&plan(flags)["backup_bytes_per_month"]) / 63_000.0;
    for kind in ["--serve --listings 700k", "--listings 700k"] {
        assert_eq!(rows_per_day(&format!("{kind} --daily 0")), 100_000.0, "weekly snapshots");
        assert_eq!(rows_per_day(&format!("{kind} --rate 100 --daily 1M")), 2e6, "earlier ones");
    }
    assert_eq!(rows_per_day("--listings 1k --rate 100 --daily 1M"), 1_024_000.0, "hourly ones");
}

#[test]
fn a_small_history_does_not_shrink_the_warehouse() {
    let disk = |flags: &str| figure(&plan(&format!("--serve --listings 12M{flags}"))["disk_bytes"]);
    assert_eq!(disk(" --history 10GB"), disk(""));
    assert_eq!(plan("--listings 12M --history 10GB")["history"]["bytes"], 2.4e9);
}

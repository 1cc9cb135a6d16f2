//! Renders the Helm chart, validates it against the Kubernetes schemas, and checks that values that
//! would lose data are rejected. `make setup` installs the required tools.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use platbook_chaos_tests::beside::{package_file, package_path};

/// Values that enable every optional component.
const ALL: &str = "ingesters.queueUrl=https://sqs.us-west-2.amazonaws.com/1/listings,\
                   warehouse.to=s3://bucket/warehouse,backup.to=s3://bucket/backup,\
                   pull.sources.metro.preset=spark,pull.sources.metro.secret=spark,\
                   kafka.brokers=kafka:9092,alerts.enabled=true,comps.enabled=true,\
                   console.exposed=true,console.operator=true,console.signIn.email=true,\
                   console.signIn.publicUrl=https://homes.example,console.warehouse=true,\
                   console.envFrom[0].secretRef.name=key,console.mapVolume.configMap.name=map,\
                   console.ingress.host=homes.example,console.ingress.tlsSecret=homes,\
                   alerts.ingress.host=homes.example,routers.ingress.host=api.example,\
                   routers.autoscaling.enabled=true,nodes.drain=always,nodes.replicas=5,\
                   monitoring.alarms=true,monitoring.scrape=true,monitoring.dashboard=true,\
                   monitoring.labels.release=prometheus,access=[revoked]";

/// Values that replicate every service, in addition to [`ALL`].
const REPLICATED: &str = "zoneSpread=required,serviceAccount.perComponent=true,\
                          warehouse.replicas=2,backup.replicas=2,backup.group=backup,\
                          kafka.parts=2,kafka.replicas=2,kafka.secret=kafka,comps.group=comps,\
                          search.replicas=2,search.engine.url=https://user:$(PASSWORD)@engine,\
                          search.engine.shards=8,search.engine.caSecret=ca,console.replicas=2,\
                          alerts.replicas=2,alerts.database.secret=database,alerts.smtpRate=7,\
                          alerts.envFrom[0].secretRef.name=smtp";

/// Helm exits within a moment, so collecting garbage and idle threads only cost CPU time.
const GO_SETTINGS: [(&str, &str); 2] = [("GOGC", "off"), ("GOMAXPROCS", "1")];

/// Runs the validator, which would otherwise parse all of Kubernetes' schemas for each manifest.
const VALIDATE: &str = "\
import functools, sys
from kubernetes_validate import __main__, utils
utils.schema_contents = functools.cache(utils.schema_contents)
sys.exit(__main__.main())";

fn helm(words: &[&str]) -> Output {
    let chart = package_path("../../ops/helm/platbook");
    let mut command = Command::new("helm");
    command.envs(GO_SETTINGS);
    command.arg(words[0]).args(["platbook"].iter().filter(|_| words[0] == "template"));
    command.arg(chart).args(&words[1..]).output().expect("`helm` is in PATH: run `make setup`")
}

fn render(values: &str) -> Result<String, String> {
    let output = helm(&["template", "--is-upgrade", "--set", values]);
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).expect("text")),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Validates manifests against the schemas of a Kubernetes release.
fn check(documents: &str, release: &str) {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test` sets PLATBOOK_PYTHON");
    let mut validator = Command::new(python)
        .args(["-c", VALIDATE, "--strict", "-k", release, "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("`make setup` installs it");
    let mut input = validator.stdin.take().expect("stdin is piped");
    input.write_all(documents.as_bytes()).expect("it reads");
    drop(input);
    let output = validator.wait_with_output().expect("the process exits");
    let said = String::from_utf8_lossy(&output.stdout);
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{complaint}");
    assert!(
        format!("{said}{complaint}").contains("statefulset/platbook-node"),
        "{said}{complaint}"
    );
}

#[test]
fn every_manifest_matches_the_kubernetes_schema() {
    let linted = helm(&["lint", "--strict"]);
    assert!(linted.status.success(), "{}", String::from_utf8_lossy(&linted.stdout));
    let replicated = format!("{ALL},{REPLICATED}");
    let changing = "search.engine.url=https://engine,search.engine.buildOnly=true,\
                    admin.enabled=true,tls.identities=perService,pods.priorityClassName=high,\
                    alerts.enabled=true,alerts.database.secret=database,\
                    alerts.database.migrate=true,settings=alerts.smtp = 'smtp://relay'";
    let job = "warehouse.to=s3://bucket/a,warehouse.job.command=verify,warehouse.job.parts=8,\
               sql.enabled=true,warehouse.derivedRetentionHours=24";
    let restore = "restore.from=s3://bucket/a,restore.parts=3,restore.exchange=s3://bucket/b";
    let import = "warehouse.to=s3://bucket/a,warehouse.job.command=import-versions";
    assert!(render(import).unwrap_err().contains("requires warehouse.job.files"));
    let import =
        format!("{import},warehouse.job.files={{s3://old/a}},warehouse.job.flags={{--ranges,8}}");
    let sets = [ALL, &replicated, changing, job, restore, &import];
    let all = sets.map(|set| render(set).expect(set));
    let words: String = all[5].split_whitespace().collect();
    assert!(words.contains(r#"---pod-$(JOB_COMPLETION_INDEX)/16-s3://old/a---ranges-"8""#));
    assert!(all[5].contains("completions: 32") && all[5].contains("maxFailedIndexes: 0"));
    assert!(all[3].contains("completions: 8") && all[3].contains("- $(JOB_COMPLETION_INDEX)/8"));
    let retention = "- --derived-retention-hours";
    assert!(all[3].contains(retention) && !all[0].contains(retention));
    for release in ["1.32", "1.37"] {
        check(&all.concat(), release);
    }
}

/// Runs one check of `python/chart.py`.
fn passes(name: &str) {
    passes_with(name, &[]);
}

/// Runs a check that takes further charts.
pub(crate) fn passes_with(name: &str, charts: &[&Path]) {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test` sets PLATBOOK_PYTHON");
    let script = &package_file("tests/python/chart.py");
    let values = format!("{ALL},{REPLICATED}");
    let mut command = Command::new(python);
    let output = command.args([script, name, &values]).args(charts).envs(GO_SETTINGS).output();
    let output = output.expect("Python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_service_has_replicas_spreading_a_budget_and_probes() {
    passes("redundancy");
}

#[test]
fn each_member_of_comps_has_an_address_that_its_certificate_names() {
    passes("members");
}

#[test]
fn the_sql_server_reads_the_warehouse_and_is_probed_over_tcp() {
    passes("sql");
}

#[test]
fn a_restore_runs_all_parts_at_once_while_the_services_are_stopped() {
    passes("restore");
}

#[test]
fn only_ingesters_can_write_and_existing_installations_keep_their_identity() {
    passes("identities");
}

#[test]
fn the_admin_pod_can_reach_every_service() {
    passes("administration");
}

#[test]
fn pod_settings_reach_every_pod_and_ingresses_reach_their_services() {
    passes("customisation");
}

#[test]
fn terraform_the_chart_values_and_the_release_workflow_agree() {
    passes("agreement");
}

#[test]
fn values_control_which_resources_are_rendered() {
    let (least, most) = (
        render("console.enabled=false").expect("valid values"),
        render(ALL).expect("valid values"),
    );
    for (found, wanted) in [
        (least.contains("kind: Job"), false),
        (most.contains("helm.sh/hook: pre-upgrade"), true),
        (least.contains("platbook-console"), false),
        (least.contains("--comps"), false),
        (most.matches("https://platbook-comps.default.svc:8088").count() == 2, true),
        (most.contains("--insecure"), true),
        (most.contains("--sign-in"), true),
        (most.contains("ingest=https://platbook-ingest.default.svc:9091"), true),
        (least.contains("--insecure"), false),
        (most.contains("alert: PlatbookNode"), true),
        (most.contains("platbook-node-5.platbook-node.default.svc:7000"), true),
    ] {
        assert_eq!(found, wanted, "{most}");
    }
}

#[test]
fn pictures_are_opt_in_and_a_disclaimer_is_passed_literally() {
    let default = render("alerts.enabled=true").expect("valid values");
    assert!(!default.contains("--pictures") && !default.contains("--disclaimer"), "{default}");
    for part in ["alerts", "console"] {
        let values = format!("alerts.enabled=true,{part}.pictures=true,{part}.disclaimer=$(HOME)");
        let documents = render(&values).expect("valid values");
        for flag in ["- --pictures\n", "- --disclaimer=$$(HOME)\n"] {
            assert_eq!(documents.matches(flag).count(), 1, "{part}: {flag}");
        }
    }
}

#[test]
fn a_site_has_members_and_keys_unless_it_is_chosen_to_be_public() {
    for (value, members) in [
        ("replicas=1", Some("--members=invited")),
        ("members={@a.org}", Some("--members=@a.org")),
        ("publicSite=true", None),
    ] {
        let documents = render(&format!("{ALL},sql.enabled=true,console.{value}")).unwrap();
        assert_eq!(documents.split_whitespace().find(|it| it.starts_with("--members=")), members);
        let has_keys = documents.contains("--keys=https://platbook-console.default.svc:8083");
        assert_eq!(has_keys, members.is_some(), "{value}");
    }
}

#[test]
fn unsafe_and_unknown_values_are_rejected() {
    for (values, named) in [
        ("nodes.replicas=2", "/nodes/replicas"),
        ("nodes.replicas=0", "/nodes/replicas"),
        ("nodes.replica=3", "'replica' not allowed"),
        ("backup.to=/tmp/backup", "/backup/to"),
        ("console.signIn.email=true", "requires alerts.enabled"),
        ("console.members={@example.com}", "requires console.signIn"),
        ("console.publicSite=true", "requires console.signIn"),
        ("console.members={example.com}", "/console/members"),
        ("tls.source=none", "/tls/source"),
        ("alerts.enabled=true,alerts.replicas=2", "requires alerts.database.secret"),
        ("alerts.enabled=true,alerts.database.migrate=true", "requires alerts.database.secret"),
        ("alerts.enabled=true,alerts.database.secret=database", "requires PLATBOOK_SMTP"),
        ("backup.to=s3://bucket,backup.replicas=2", "requires backup.group"),
        ("kafka.brokers=k:1,kafka.replicas=2,settings=kafka.fencing = 'off'", "require fencing"),
        ("search.engine.url=https://user:password@engine", "contains a password"),
        ("search.engine.url=https://user:pa$s@engine", "contains a password"),
        ("search.replicas=0", "/search/replicas"),
        ("console.exposed=true,console.ingress.host=a.example", "requires console.signIn"),
        ("console.ingress.host=a.example", "console.exposed"),
        ("alerts.ingress.host=a.example", "requires alerts.enabled"),
        ("routers.ingress.host=a.example,routers.ingress.gateway.name=a", "requires caConfigMap"),
        ("sql.enabled=true", "requires warehouse.to"),
        ("warehouse.derivedRetentionHours=169", "/warehouse/derivedRetentionHours"),
        ("comps.group=a/b", "/comps/group"),
        ("restore.from=s3://bucket/a,restore.parts=2", "requires restore.exchange"),
        ("restore.from=s3://bucket/a/,backup.to=s3://bucket/a", "must differ from restore.from"),
    ] {
        let refused = render(values).expect_err(values);
        assert!(refused.contains(named), "{values}: {refused}");
    }
}

#[test]
fn every_choice_of_a_value_renders() {
    for choices in [
        "tls.source=secret,nodes.drain=never,nodes.replicas=1,image.pullPolicy=Never",
        "nodes.drain=always,image.pullPolicy=Always,routers.service.type=LoadBalancer",
        "routers.service.type=NodePort",
    ] {
        render(choices).expect(choices);
    }
}

//! Tests `platbook setup`, and configuration files that several commands share.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::package_path;

const HOSTS: &str = "[hosts]\na = { node = 1, run = ['router'] }\n";

fn platbook(dir: &Path, words: &str, config: &str) -> Result<String, String> {
    fs::write(dir.join("config.toml"), config).unwrap();
    let mut command = Command::new(crate::platbook_path());
    command.args(words.split(' ')).env("PLATBOOK_CONFIG", "config.toml");
    let output = command.current_dir(dir).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn setup(dir: &Path, more: &str) -> Result<String, String> {
    fs::write(dir.join("site.toml"), format!("{HOSTS}{more}")).unwrap();
    platbook(dir, "setup site.toml --out site", "")
}

#[test]
fn a_later_run_issues_only_what_changed_and_never_replaces_the_ca() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let secrets = ["ca/ca.key", "ca/session.key", "hosts/a/node/tls.key"];
    let secrets = secrets.map(|name| dir.join("site").join(name));
    let read = || secrets.each_ref().map(|path| fs::read(path).unwrap());
    assert!(setup(dir, "").unwrap().contains("4 issued, 0 kept"));
    let before = read();
    assert!(setup(dir, "").unwrap().contains("0 issued, 4 kept"));
    assert!(setup(dir, "b = { node = 2 }").unwrap().contains("1 issued, 4 kept"));
    fs::write(dir.join("site/admin/tls.key"), "damaged").unwrap();
    assert!(setup(dir, "b = { node = 2, aliases = ['c'] }").unwrap().contains("2 issued, 3 kept"));
    assert_eq!(read(), before);
    assert!(secrets.iter().all(|path| fs::metadata(path).unwrap().mode() & 0o777 == 0o600));
    fs::remove_dir_all(dir.join("site/ca")).unwrap();
    assert!(setup(dir, "").unwrap_err().contains("restore the key"));
}

#[test]
fn replicas_divide_their_work_and_an_added_node_joins() {
    let dir = tempfile::tempdir().unwrap();
    let more = "b = { run = ['kafka', 'backup'] }\n\
                c = { node = 2, join = true, run = ['kafka', 'backup'] }\n\
                [kafka]\nbrokers = '127.0.0.1:9'\n[backup]\nto = 's3://b/p'\n[ports]\nnode = 7";
    setup(dir.path(), "").unwrap();
    setup(dir.path(), more).unwrap();
    for (process, line) in [
        ("b/kafka", r#"part = "0/2""#),
        ("c/kafka", r#"part = "1/2""#),
        ("c/backup", r#"group = "backup""#),
        ("c/node", r#"peers = ["1=a:7"]"#),
        ("c/node", "join = true"),
    ] {
        let path = dir.path().join(format!("site/hosts/{process}/platbook.toml"));
        let text = fs::read_to_string(path).unwrap();
        assert!(text.contains(line), "{line} in {text}");
    }
}

fn generated(dir: &Path, path: &str) -> String {
    fs::read_to_string(dir.join("site").join(path)).expect(path)
}

#[test]
fn nodes_of_an_earlier_release_only_join_and_removed_ones_admit_their_successors() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    setup(dir, "b = { node = 2 }").unwrap();
    assert!(generated(dir, "hosts/a/node/platbook.toml").contains("1=a:7001"));
    fs::remove_dir_all(dir.join("site/state")).unwrap();
    setup(dir, "b = { node = 2 }").unwrap();
    assert!(generated(dir, "hosts/a/node/platbook.toml").contains(r#"peers = ["2=b:7001"]"#));

    fs::write(dir.join("site/hosts/b/notes"), "not generated").unwrap();
    assert!(setup(dir, "c = { node = 3 }").unwrap().contains("Removed: node@b."));
    assert!(generated(dir, "hosts/c/node/platbook.toml").contains("2=b:7001"));
    assert_eq!(fs::read_dir(dir.join("site/hosts/b")).unwrap().count(), 1, "only the notes stay");
    assert!(setup(dir, "b = { node = 2 }").unwrap().contains("Removed: node@c."));
}

#[test]
fn an_adopted_server_keeps_its_ca_and_the_files_that_its_settings_name() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    setup(dir, "").unwrap();
    let server = dir.join("host/it's");
    fs::create_dir_all(server.join("run")).unwrap();
    fs::create_dir(server.join("node")).unwrap();
    fs::rename(dir.join("site/ca"), server.join("ca")).unwrap();
    fs::remove_dir_all(dir.join("site")).unwrap();
    let handover = "dir = \"/it's\"\nservices = ['node', 'router', 'ingest']\n\
                    tables.ingest = { queue_url = 'http://127.0.0.1:9/q', mapping = 'a b.toml' }";
    for (name, text) in [("run/handover.toml", handover), ("node/identity", ""), ("a b.toml", "")] {
        fs::write(server.join(name), text).unwrap();
    }
    let adopt = || platbook(dir, "setup site.toml --out site --adopt host/it's", "");
    assert!(adopt().unwrap_err().contains(r#"add ["ingest"]"#));
    fs::write(dir.join("site.toml"), HOSTS.replace("'router'", "'router', 'ingest'")).unwrap();
    adopt().unwrap();
    assert!(adopt().unwrap_err().contains("omit --adopt"));
    assert_eq!(generated(dir, "ca/ca.key"), fs::read_to_string(server.join("ca/ca.key")).unwrap());
    let node = generated(dir, "hosts/a/node/platbook.toml");
    assert!(node.contains("readdress = true") && !node.contains("peers"), "{node}");
    let mapping = "var/lib/platbook/ingest/a b.toml";
    assert!(generated(dir, "hosts/a/ingest/platbook.toml").contains(mapping));
    for (root, succeeds) in [("other", false), ("host", true), ("host", true)] {
        let mut install = Command::new("sh");
        install.arg(dir.join("site/hosts/a/install.sh")).env("DESTDIR", dir.join(root));
        assert_eq!(install.output().unwrap().status.success(), succeeds);
        for path in [mapping, "var/lib/platbook/node/identity"] {
            assert_eq!(dir.join(root).join(path).exists(), succeeds, "{path}");
        }
    }
}

#[test]
fn an_adopted_server_opens_its_tables_and_its_backup_location_to_the_other_services() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let site = "[hosts]\na = { node = 1, run = ['router', 'warehouse'] }\n";
    fs::write(dir.join("site.toml"), site).unwrap();
    let script = r#"umask 077
        "$0" setup site.toml --out first
        mkdir -p host/s/run host/s/node host/s/warehouse/t host/b/generation-1
        mv first/ca host/s
        touch host/s/node/identity host/s/warehouse/t/file
        printf '%s\n' "dir = '/s'" "generation = '/b/generation-1'" "tables = {}" \
            "services = ['node', 'router', 'warehouse']" >host/s/run/handover.toml
        "$0" setup site.toml --out site --adopt host/s
        DESTDIR=$PWD/host sh site/hosts/a/install.sh"#;
    let mut shell = Command::new("sh");
    let output = shell.args(["-ec", script, crate::platbook_path()]).current_dir(dir).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for (path, mode) in [
        ("var/lib/platbook/warehouse/t", 0o750),
        ("var/lib/platbook/warehouse/t/file", 0o640),
        ("var/lib/platbook/node/identity", 0o600),
        ("b", 0o710),
    ] {
        assert_eq!(dir.join("host").join(path).metadata().unwrap().mode() & 0o777, mode, "{path}");
    }
}

#[test]
fn units_wait_for_their_mounts_and_only_readers_can_enter_the_tables() {
    let dir = tempfile::tempdir().unwrap();
    let more = "b = { run = ['warehouse', 'sql', 'ingest'] }\n[warehouse]\nto = '/mnt/t'\n\
                [ingest]\nqueue_url = 'http://127.0.0.1:9/1/q'";
    setup(dir.path(), more).unwrap();
    for (service, uses_tables) in [("warehouse", true), ("sql", true), ("ingest", false)] {
        let unit = generated(dir.path(), &format!("hosts/b/platbook-{service}.service"));
        let (dependencies, _) = unit.split_once("[Service]").unwrap();
        assert_eq!(dependencies.contains("\nRequiresMountsFor=/mnt/t\n"), uses_tables, "{unit}");
        assert_eq!(unit.contains("=platbook-warehouse\n"), uses_tables, "{unit}");
    }
}

#[test]
fn the_feed_of_a_new_cluster_waits_for_the_warehouse_and_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let more = "b = { run = ['warehouse', 'backup', 'ingest'] }\n[backup]\nto = '/mnt/b'\n\
                [ingest]\nqueue_url = 'http://127.0.0.1:9/1/q'";
    setup(dir.path(), more).unwrap();
    let file = generated(dir.path(), "hosts/b/ingest/platbook.toml");
    assert!(file.contains("\nwait_for = \"https://b:8084,https://b:8085\"\n"), "{file}");
}

#[test]
fn a_password_that_others_can_read_causes_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let more = "[common]\notlp = 'http://user:hunter2@127.0.0.1:9'";
    fs::write(dir.path().join("site.toml"), "").unwrap();
    for (mode, warns) in [(0o644, true), (0o600, false)] {
        let permissions = fs::Permissions::from_mode(mode);
        fs::set_permissions(dir.path().join("site.toml"), permissions).unwrap();
        let printed = setup(dir.path(), more).unwrap();
        assert_eq!(printed.contains("others can read `otlp`"), warns, "{printed}");
        assert!(!printed.contains("hunter2"), "{printed}");
    }
}

#[test]
fn the_manual_lists_the_permissions_that_setup_and_the_chart_grant() {
    let read = |path| fs::read_to_string(package_path(path)).unwrap();
    let quoted = |cell: &str| cell.split('`').skip(1).step_by(2).map(String::from).collect();
    let manual = read("../../docs/reference/security.md");
    let (_, section) = manual.split_once("| Identity | Permissions |").unwrap();
    let mut listed = BTreeMap::new();
    for row in section.lines().skip(2).take_while(|line| line.starts_with('|')) {
        let cells: Vec<Vec<String>> = row.split('|').map(quoted).collect();
        listed.extend(cells[1].iter().map(|name| (name.clone(), cells[2].clone())));
    }
    for table in [
        "../../ops/installation/launch/src/setup/permissions.json",
        "../../ops/helm/platbook/files/permissions.json",
    ] {
        let granted: BTreeMap<String, Vec<String>> = serde_json::from_str(&read(table)).unwrap();
        assert_eq!(listed, granted, "{table}");
    }
}

#[test]
fn only_a_console_that_calls_alerts_acts_for_users() {
    for (more, expected) in [
        ("b = { run = ['console', 'alerts'] }", 1),
        ("b = { run = ['console'] }\n[console]\nalerts = 'https://c'", 1),
        ("b = { run = ['console'] }", 0),
        ("b = { run = ['alerts'] }", 0),
    ] {
        let dir = tempfile::tempdir().unwrap();
        setup(dir.path(), more).unwrap();
        let rules = fs::read_to_string(dir.path().join("site/hosts/a/access.toml")).unwrap();
        assert_eq!(rules.matches("\"users\"").count(), expected, "{more}: {rules}");
        assert!(!rules.contains("\"write\""), "{rules}");
    }
}

#[test]
fn only_an_ingester_that_tracks_the_history_may_read() {
    let readers = |is_tracking: bool| {
        let dir = tempfile::tempdir().unwrap();
        let ingest = "b = { run = ['ingest'] }\n[ingest]\nqueue_url = 'https://q/1/l'";
        setup(dir.path(), &format!("{ingest}\ntrack_history = {is_tracking}")).unwrap();
        let rules = fs::read_to_string(dir.path().join("site/hosts/a/access.toml")).unwrap();
        rules.matches("\"read\"").count()
    };
    assert_eq!(readers(true), readers(false) + 1);
}

#[test]
fn members_turn_on_sign_in_and_keys_and_a_mistyped_list_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let site = "b = { run = ['console', 'alerts', 'warehouse', 'sql'] }\n\
                [console]\npublic_url = 'https://homes.example'\nmembers =";
    for (members, expected) in [("[]", "is empty"), ("['example.com']", "@DOMAIN")] {
        assert!(setup(dir, &format!("{site} {members}")).unwrap_err().contains(expected));
    }
    // Without --alerts, this console could not start in any case.
    let empty = platbook(dir, "console --sign-in --listen 127.0.0.1:0", "[console]\nmembers = []");
    assert!(empty.unwrap_err().contains("is empty"));
    setup(dir, &format!("{site} ['@example.com']")).unwrap();
    for (path, text) in [
        ("hosts/b/console/platbook.toml", "session_key"),
        ("hosts/b/sql/platbook.toml", r#"keys = ["https://b:8083"]"#),
        ("hosts/a/access.toml", "\"users\",\n    \"ingest\""),
        ("admin.toml", "[console.invite]"),
    ] {
        assert!(generated(dir, path).contains(text), "{text} in {path}");
    }
}

#[test]
fn a_certificate_states_the_permissions_of_its_service_and_follows_their_changes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let allowed = |holder: &str| {
        let shown = platbook(dir, &format!("certs show site/{holder} -o json"), "").unwrap();
        serde_json::from_str::<serde_json::Value>(&shown).unwrap()[0]["permissions"].to_string()
    };
    setup(dir, "b = { run = ['console'] }").unwrap();
    assert_eq!([allowed("prometheus"), allowed("hosts/b/console")], ["[]", r#"["read","follow"]"#]);
    setup(dir, "b = { run = ['console', 'alerts'] }").unwrap();
    assert_eq!(allowed("hosts/b/console"), r#"["read","follow","users"]"#);
}

#[test]
fn a_site_is_closed_unless_it_is_chosen_to_be_public_or_was_public_before_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let site = "b = { run = ['console', 'alerts'] }\n\
                [console]\nsign_in = true\npublic_url = 'https://homes.example'\n";
    let is_public = |keys: &str| {
        setup(dir, &format!("{site}{keys}")).unwrap();
        !generated(dir, "hosts/b/console/platbook.toml").contains(r#"members = ["invited"]"#)
    };
    let as_earlier_release = || {
        let record = generated(dir, "state/record.json").replace("inherits_public_site", "unknown");
        fs::write(dir.join("site/state/record.json"), record).unwrap();
    };
    assert!(!is_public(""));
    assert!(generated(dir, "admin.toml").contains("[console.invite]"));
    as_earlier_release();
    assert!(!is_public(""), "a closed site stays closed");
    assert!(is_public("public_site = true"));
    as_earlier_release();
    assert!(is_public("") && is_public(""), "a public site stays public");
    assert!(is_public("public_site = true"));
    assert!(!is_public(""), "removing the key closes the site");
}

#[test]
fn an_invalid_description_is_explained_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (more, expected) in [
        ("b = { node = 1 }", "IDs must be unique"),
        ("b = { run = ['node'] }", "node = ID"),
        ("b = { run = ['serch'] }", "serch"),
        ("'b c' = { node = 2 }", "invalid host"),
        ("'..' = { node = 2 }", "invalid host"),
        ("b = { run = ['ingest'] }", "queue_url"),
        ("b = { run = ['alerts'] }\nc = { run = ['alerts'] }", "database"),
        ("b = { run = ['backup'] }\nc = { run = ['backup'] }\n[backup]\nto = '/b'", "s3://"),
        ("b = { run = ['search'] }\n[search]\nspeed = 1", "unknown key `search.speed`"),
        ("[ruoter]", "ruoter"),
        ("b = { run = ['console'] }\n[console]\npublic_site = true", "needs `sign_in`"),
        (
            "b = { run = ['console', 'alerts'] }\n\
             [access.certificates.'spiffe://platbook/platbook/client/console']\nallow = ['write']",
            "add \"users\"",
        ),
        ("[search]", "no host runs search"),
        ("[router]\ninsecure = true", "remove `insecure`"),
        ("[node]\ndata = '/a b'", "invalid directory"),
        ("[ports]\nnode = 8080", "port 8080 twice"),
        ("[access.revoked]\nids = ['1']", "revocation ID"),
        ("b = { run = ['sql'] }", "needs the warehouse"),
        ("b = { run = ['sql'] }\n[sql]\nat = '/a%h'", "invalid directory"),
        ("[restore]\nfrom = '/b'", "add backup"),
        ("b = { run = ['backup'] }\n[backup]\nto = '/a'\n[restore]\nfrom = '/b'\nat = 'x'", "--at"),
        ("b = { run = ['backup'] }\n[backup]\nto = '/b/'\n[restore]\nfrom = '/b'", "change `to`"),
    ] {
        let error = setup(dir.path(), more).expect_err(more);
        assert!(error.contains(expected), "{more}: {error}");
        assert!(!dir.path().join("site").exists(), "{more}");
    }
}

#[test]
fn one_file_configures_the_servers_and_their_administrator() {
    let dir = tempfile::tempdir().unwrap();
    let servers = "routers = ['http://r1', 'http://r2']\nnodes = ['n1:1', 'n2:1']\n\
                   [router]\ntls = 'of-router'\n[alerts]\ntls = 'of-alerts'\n\
                   [comps]\ntls = 'of-comps'\nbearer_file = 'of-comps'\n[get]\ntls = 'of-get'\n";
    let all = format!("{servers}[client]\ntls = 'of-admin'");
    // The help shows the configured values as defaults.
    let help = |command: &str, file: &str| platbook(dir.path(), &format!("{command} -h"), file);
    for (command, present, absent) in [
        ("router", "n2:1", "of-admin"),
        ("dev", "--nodes", "n1:1"),
        ("node", "--router", "http://r1"),
        ("search", "http://r1,http://r2", "of-admin"),
        ("comps", "of-comps", "of-admin"),
        ("comps verify", "of-admin", "of-comps"),
        ("alerts backup", "of-admin", "of-alerts"),
        ("cluster status", "of-admin", "of-router"),
        ("get", "of-get", "of-admin"),
    ] {
        let text = help(command, &all).unwrap();
        assert!(text.contains(present) && !text.contains(absent), "{command}: {text}");
    }
    assert!(help("comps verify", servers).unwrap().contains("of-comps"));
    assert!(help("get", "router = 'a'\n[router]").unwrap_err().contains("`routers`"));
    assert!(help("get", "[client]\nspeed = 1").unwrap_err().contains("`client.speed`"));
}

#[test]
fn setup_names_what_a_lost_disk_would_destroy() {
    let dir = tempfile::tempdir().unwrap();
    let host = "b = { run = ['alerts', 'warehouse'] }\n[alerts]\nsmtp = 'maildir:/mail'\n";
    for (keys, expected) in [
        ("", [true, true]),
        ("backup_dir = '/mnt/a'\n[warehouse]\nto = '/mnt/w'", [false, true]),
        ("[warehouse]\nto = '/mnt/w'\noff_host = true", [true, false]),
    ] {
        let printed = setup(dir.path(), &format!("{host}{keys}")).unwrap();
        let warns = ["saved searches", "the history"].map(|part| printed.contains(part));
        assert_eq!(warns, expected, "{printed}");
    }
}

#[test]
fn the_doctor_learns_of_the_sql_server_and_of_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let more = "b = { run = ['backup', 'warehouse', 'sql'] }\n\
                [backup]\nto = '/new'\n[restore]\nfrom = '/old'";
    setup(dir.path(), more).unwrap();
    let admin = fs::read_to_string(dir.path().join("site/admin.toml")).unwrap();
    for setting in ["sql=postgresql://b:5433", "[doctor]\nrestoring = true"] {
        assert!(admin.contains(setting), "{admin}");
    }
    platbook(dir.path(), "doctor --help", &admin).unwrap();
}

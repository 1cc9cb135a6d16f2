//! Queries `platbook sql serve` with real drivers, and compares its answers with PostgreSQL's.

use std::path::Path;

use platbook_chaos_tests::beside::{package_path, program};

use crate::analysis::import;
use crate::store::{python, succeeded};

fn run(script: &str, dir: &Path) {
    let mut command = python();
    command.arg("-B").arg(package_path(script)).arg(program("platbook")).current_dir(dir);
    succeeded(&command.output().expect("Python runs"));
}

#[test]
fn postgresql_clients_query_the_tables_within_their_permissions_and_limits() {
    let dir = tempfile::tempdir().expect("a directory");
    import(dir.path(), "2026-12-01", 400_000).run("compact");
    run("tests/serve/sessions.py", dir.path());
}

#[test]
fn a_session_without_the_grant_sees_only_what_the_pages_show_today() {
    let dir = tempfile::tempdir().expect("a directory");
    run("tests/serve/public.py", dir.path());
}

#[test]
fn joins_groupings_windows_and_set_operations_have_the_results_of_postgresql() {
    let dir = tempfile::tempdir().expect("a directory");
    run("tests/serve/differential.py", dir.path());
}

#[test]
fn queries_and_drivers_get_the_answers_of_postgresql_or_an_error_or_a_warning() {
    let dir = tempfile::tempdir().expect("a directory");
    run("tests/serve/compatibility.py", dir.path());
}

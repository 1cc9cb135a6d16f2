//! Queries `platbook sql serve` with psql and psycopg.

use platbook_chaos_tests::beside::{package_path, program};

use crate::analysis::import;
use crate::store::{python, succeeded};

#[test]
fn postgresql_clients_query_the_tables_within_their_permissions_and_limits() {
    let dir = tempfile::tempdir().expect("a directory");
    import(dir.path(), "2026-12-01", 400_000).run("compact");
    let mut command = python();
    command.arg(package_path("tests/clients.py")).arg(program("platbook")).current_dir(&dir);
    succeeded(&command.output().expect("Python runs"));
}

//! Compares the defaults and the Python API with their recordings in `tests/released`.

use crate::python::run_script;

#[test]
fn a_default_changes_only_with_an_upgrade_step() {
    run_script("tests/released/defaults.py", &["check"]);
}

#[test]
fn the_python_api_of_every_release_is_available() {
    run_script("tests/released/python_api.py", &["check"]);
}

//! The `platbook-alerts` executable, which `platbook alerts` runs.

fn main() {
    platbook_alerts::main();
}

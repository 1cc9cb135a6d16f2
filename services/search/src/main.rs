//! The `platbook-search` executable, which `platbook search` runs.

fn main() {
    platbook_search::program::main();
}

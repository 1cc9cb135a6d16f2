//! The `platbook-console` binary, which `platbook console` runs.

fn main() {
    platbook_console::main();
}
